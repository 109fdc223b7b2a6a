//! CLUSTER MEET and the join protocol.
//!
//! ```text
//!   A ── Hello ─────▶ B    each side reports its member count and whether it holds data
//!   A ◀── Hello ───── B    both compute the same join direction
//!   A ── Join ──────▶ B    retried until A is admitted; B is its sponsor
//!   A ◀── Accepted ── B    carries A's Raft ID; A discards its log and receives a snapshot
//! ```
//!
//! A single node joins the other side; `merge.rs` handles two clusters of several nodes. A joining node admits no other
//! node, so none is left behind in a discarded log.

use std::cmp::Ordering;
use std::net::IpAddr;

use super::{AGAIN, Machine, PATIENCE, admission, group};
use crate::frame::{Body, Frame, Hello, Standing};
use crate::id::{ClusterId, NodeId};
use crate::raft::Engine;
use crate::raft::state::JoinRequest;
use crate::record::{Generation, Identity, Joining};
use crate::refusal::Refusal;
use crate::slot::SlotSet;
use crate::topology::{Address, Applied, RaftId, Role};

/// How long a node tries to join one cluster before it considers another (30 s).
const LOYALTY: u32 = 1200;
/// How long a node tries one sponsor before it switches to another member of the same cluster (1 s).
const SPONSOR_TIMEOUT: u32 = 40;
/// Timeout of MEET once the other node has replied (20 s). Admissions are serial, and slow on a busy host.
const ADMISSION: u32 = 800;
/// Maximum number of pending MEET commands.
const MEETINGS_MAX: usize = 1024;

/// A CLUSTER MEET that waits until the target node and this one are in the same cluster.
#[derive(Debug)]
pub(super) struct Meeting {
    client: u64,
    ip: IpAddr,
    bus_port: u16,
    /// The target's ID, once it has replied.
    node: Option<NodeId>,
    age: u32,
}

impl Meeting {
    fn is_late(&self) -> bool {
        self.age >= self.node.map_or(PATIENCE, |_| ADMISSION)
    }
}

/// The part of a request to join that is not persisted; [`Identity::joining`] has the rest.
#[derive(Debug, Default)]
pub(super) struct JoinAttempt {
    /// Ticks since the attempt started.
    age: u32,
    /// The sponsor's cluster, if the attempt started with a `Hello`.
    cluster: Option<ClusterId>,
}

/// Which side of a MEET joins the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum JoinDirection {
    WeJoin,
    TheyJoin,
    Neither,
}

pub(super) fn judge(us: (Standing, NodeId), them: (Standing, NodeId)) -> JoinDirection {
    match (us.0.members > 1, them.0.members > 1) {
        (true, true) => return JoinDirection::Neither,
        (false, true) => return JoinDirection::WeJoin,
        (true, false) => return JoinDirection::TheyJoin,
        (false, false) => {}
    }
    // The side that holds data stays. Ties go to the higher epoch, then to the lower node ID.
    let weight = |(standing, _): (Standing, NodeId)| (standing.holds_data, standing.epoch);
    match weight(us).cmp(&weight(them)).then(them.1.cmp(&us.1)) {
        Ordering::Less => JoinDirection::WeJoin,
        _ => JoinDirection::TheyJoin,
    }
}

impl Machine {
    pub(super) fn meet(&mut self, client: u64, ip: IpAddr, bus_port: u16) {
        if self.meetings.len() >= MEETINGS_MAX {
            return self.answer(client, Err(Refusal::TooManyMeets));
        }
        self.meetings.push(Meeting {
            client,
            ip,
            bus_port,
            node: None,
            age: 0,
        });
        self.dial(ip, bus_port);
    }

    /// Returns a `Hello` that makes the node at `ip` join if it is alone. Unlike MEET, it never starts a merge.
    pub fn invitation(&self, ip: IpAddr) -> Frame {
        self.frame(self.introduction(Some(ip), false))
    }

    fn dial(&mut self, ip: IpAddr, bus_port: u16) {
        let frame = self.invitation(ip);
        self.effects.push(super::Effect::Dial {
            ip,
            bus_port,
            frame,
        });
    }

    pub(super) fn introduction(&self, you: Option<IpAddr>, is_answer: bool) -> Body {
        Body::Hello(Hello {
            you,
            is_answer,
            ..self.hello_with(self.holds_keys)
        })
    }

    /// Describes this node in a reply.
    pub(crate) fn hello_with(&self, holds_keys: bool) -> Hello {
        Hello {
            standing: self.standing_with(holds_keys),
            address: self.address(),
            you: None,
            is_answer: true,
            group: self.identity.group.clone(),
        }
    }

    /// Sends a newly connected member a `Hello` with its observed source IP.
    pub(super) fn greet(&mut self, node: NodeId, seen: IpAddr) {
        if self.topology().member(node).is_some() {
            let hello = self.introduction(Some(seen), false);
            self.send(node, hello);
        }
    }

    pub(super) fn hello(
        &mut self,
        from: NodeId,
        cluster: ClusterId,
        hello: Hello,
        seen: Option<IpAddr>,
    ) {
        self.note_seen(from, hello.you);
        self.note_who_answers(from, &hello, seen);
        self.replace_sponsor(cluster, sponsor(from, &hello.address, seen));
        if let Some(obstacle) = self.obstacle(cluster, &hello, self.holds_keys) {
            self.refuse(from, &Refusal::Incompatible(obstacle));
        }
        let is_kin = hello.group == self.identity.group;
        let is_ours = cluster == self.identity.cluster;
        // Nodes that are still waiting for an adoption do not admit each other.
        let waits = self.is_adopting() && hello.standing.members <= 1;
        let (us, them) = (
            (self.standing(), self.identity.node),
            (hello.standing, from),
        );
        let judgement = match (&hello.group, is_ours || waits || !is_kin) {
            (_, true) => None,
            (None, false) => Some(judge(us, them)),
            (Some(_), false) => Some(group::judge(us, them)),
        };
        match judgement {
            Some(JoinDirection::WeJoin) => self.begin_joining(from, cluster, &hello.address, seen),
            // Only an operator's MEET starts a merge. A reused address must not.
            Some(JoinDirection::Neither)
                if self.meetings.iter().any(|it| it.node == Some(from)) =>
            {
                self.offer_merge(from, false)
            }
            Some(JoinDirection::TheyJoin | JoinDirection::Neither) | None => {}
        }
        if !hello.is_answer {
            let body = self.introduction(seen, true);
            self.send(from, body);
        }
        self.look_at_meetings();
    }

    fn note_who_answers(&mut self, from: NodeId, hello: &Hello, seen: Option<IpAddr>) {
        for meeting in &mut self.meetings {
            let is_it = meeting.bus_port == hello.address.bus_port
                && [seen, hello.address.ip].contains(&Some(meeting.ip));
            if is_it || meeting.node == Some(from) {
                meeting.node = Some(from);
            }
        }
    }

    /// Fails every pending MEET that targets `from`.
    pub(super) fn refuse(&mut self, from: NodeId, refusal: &Refusal) {
        let is_it = |meeting: &Meeting| meeting.node == Some(from);
        let refused: Vec<Meeting> = self
            .meetings
            .extract_if(.., |meeting| is_it(meeting))
            .collect();
        for meeting in refused {
            self.answer(meeting.client, Err(refusal.clone()));
        }
    }

    pub(super) fn begin_joining(
        &mut self,
        by: NodeId,
        cluster: ClusterId,
        address: &Address,
        seen: Option<IpAddr>,
    ) {
        // The first cluster may already have admitted this node, so try another only after a timeout.
        let asks = self.identity.joining.is_some() && self.join_attempt.age < LOYALTY;
        if !asks && self.may_begin_joining() && (self.is_alone() || self.is_adopting()) {
            self.persist_joining(sponsor(by, address, seen));
            self.join_attempt.cluster = Some(cluster);
        }
    }

    /// Continues a stalled join through another member, because the sponsor may have died. Both forward the request to the same
    /// Raft leader, so the join number stays.
    fn replace_sponsor(&mut self, cluster: ClusterId, member: Joining) {
        let attempt = &self.join_attempt;
        if attempt.cluster == Some(cluster)
            && attempt.age >= SPONSOR_TIMEOUT
            && let Some(sponsor) = &mut self.identity.joining
        {
            *sponsor = member;
        }
    }

    /// Whether no change is pending. An acknowledged change must carry over into the other cluster.
    pub(super) fn may_begin_joining(&self) -> bool {
        !self.asks.is_under_way() && !self.membership.has_admissions()
    }

    pub(super) fn persist_joining(&mut self, joining: Joining) {
        self.identity.join += 1;
        self.identity.joining = Some(joining);
        self.join_attempt = JoinAttempt::default();
        if self.is_adopting() {
            // The node has never been in a Raft log, so reusing a join number is safe.
            return;
        }
        // Persist the join number so that it is never reused.
        let identity = crate::record::of_identity(&self.identity);
        self.persist(vec![identity], super::Pending::Nothing);
    }

    fn is_alone(&self) -> bool {
        self.topology().members().len() == 1 && self.knows_the_log()
    }

    fn applicant(&self) -> JoinRequest {
        let topology = self.topology();
        let shard = match topology.role(self.identity.node) {
            Some(Role::Primary(shard)) => topology.shards().get(&shard),
            _ => None,
        };
        let member = topology
            .member(self.identity.node)
            .filter(|_| self.is_merging());
        JoinRequest {
            admission: admission(&self.identity, &self.address()),
            shard: member.map_or(self.identity.shard, |member| member.shard),
            slots: shard.map_or_else(SlotSet::default, |shard| shard.slots.clone()),
            epoch: shard.map_or(0, |shard| shard.epoch),
        }
    }

    /// Handles a join request. If `target_generation` is set, the sender is rejoining its own cluster and needs at
    /// least that generation.
    pub(super) fn join(
        &mut self,
        mut applicant: JoinRequest,
        line: Option<Generation>,
        seen: Option<IpAddr>,
    ) {
        let is_higher = line.is_some_and(|line| line > self.identity.generation);
        if self.identity.joining.is_some() || !self.knows_the_log() || is_higher {
            return;
        }
        if applicant.admission.address.ip.is_none() {
            applicant.admission.address.ip = seen;
        }
        if !self.engine.is_leader() {
            if let Some(leader) = self.node_of(self.engine.leader()) {
                self.send(leader, Body::Join { applicant, line });
            }
            return;
        }
        let node = applicant.admission.node;
        let join = applicant.admission.join;
        let member = self.topology().member(node);
        match member.map(|member| (member.join.cmp(&join), self.takes_part(member.raft_id))) {
            // The node missed its `Accepted`.
            Some((Ordering::Equal, true)) => {
                self.welcome_one(node, join);
            }
            // A copy of an old request must not remove a live member.
            Some((Ordering::Greater, _)) => {}
            // The node was removed while it was in a lower generation.
            None if line.is_some() && self.topology().has_left(node) => {
                self.send(node, Body::Dismissed { join });
            }
            // The node was admitted and has left since.
            None if self.engine.state().has_joined(node, join) => {}
            Some((Ordering::Less | Ordering::Equal, _)) | None => self.request_admission(applicant),
        }
    }

    pub(super) fn accepted(
        &mut self,
        by: NodeId,
        cluster: ClusterId,
        generation: Generation,
        raft_id: RaftId,
        join: u64,
    ) {
        // The sponsor may have joined another cluster since and forwarded the request.
        let is_own = cluster == self.identity.cluster;
        let is_fit = match self.identity.superior {
            Some(superior) => is_own && generation >= superior,
            None => !is_own && (self.is_alone() || self.is_adopting() || self.is_merging()),
        };
        let is_awaited = is_fit && self.identity.joining.is_some() && join == self.identity.join;
        if raft_id == 0 || (is_own && !is_awaited) {
            return;
        }
        if !is_awaited && self.is_adopting() {
            // The node has restarted since it sent the request, which was not persisted.
            return self.tell_legacy(by);
        }
        if !is_awaited {
            return self.send(by, Body::Elsewhere { join });
        }
        if self.is_merging() {
            // A queued failover was meant for a primary that had only moved.
            self.drop_queued_proposals();
        }
        let identity = Identity {
            cluster,
            generation,
            raft_id,
            sponsor: self.identity.joining.clone(),
            joining: None,
            superior: None,
            ..self.identity.clone()
        };
        // The node reports its old topology until the first snapshot arrives.
        let mut state = self.engine.state().clone();
        if self.is_adopting() {
            // The adopted topology already describes the new cluster.
            state.topology.cluster = cluster;
        }
        let log = Engine::empty_log(state);
        self.begin_log(identity, log, Vec::new(), None);
    }

    pub(super) fn tick_meetings(&mut self) {
        self.ask_to_join();
        let mut again = Vec::new();
        let mut late = Vec::new();
        let is_joining = self.identity.joining.is_some() || !self.knows_the_log();
        for meeting in &mut self.meetings {
            meeting.age += 1;
            match meeting.age {
                _ if meeting.is_late() => late.push((meeting.client, meeting.node.is_some())),
                // Every attempt is a new connection, and a seed may be admitting many nodes.
                _ if is_joining && meeting.node.is_some() => {}
                age if age % AGAIN == 0 => again.push((meeting.ip, meeting.bus_port)),
                _ => {}
            }
        }
        self.meetings.retain(|meeting| !meeting.is_late());
        for (ip, bus_port) in again {
            self.dial(ip, bus_port);
        }
        for (client, has_answered) in late {
            let refusal = match has_answered {
                true => Refusal::JoinTimedOut,
                false => Refusal::BusUnreachable,
            };
            self.answer(client, Err(refusal));
        }
    }

    fn ask_to_join(&mut self) {
        let Some(joining) = self.identity.joining.clone() else {
            return;
        };
        let due = match self.join_attempt.age.is_multiple_of(AGAIN) {
            true if self.is_merging() => self.advance_merge(&joining),
            is_due => is_due.then_some(joining),
        };
        if let Some(joining) = due {
            let turn = self.join_attempt.age / AGAIN;
            let (by, address) = (joining.by, Some(joining.address));
            let elsewhere = self.somebody(turn / 2).filter(|_| self.is_superseded());
            // The node that reported the higher generation may be down, so alternate with other members.
            let (to, address) = match elsewhere {
                Some(elsewhere) if turn % 2 == 1 => elsewhere,
                _ => (by, address),
            };
            let (applicant, line) = (self.applicant(), self.identity.superior);
            self.send_to(to, address, Body::Join { applicant, line });
        }
        self.join_attempt.age = self.join_attempt.age.wrapping_add(1);
    }

    /// Completes every pending MEET whose target is now a member.
    pub(super) fn look_at_meetings(&mut self) {
        let members = self.topology();
        let is_met = |meeting: &Meeting| {
            let member = meeting.node.filter(|&node| members.member(node).is_some());
            member.is_some() && self.knows_the_log()
        };
        let met: Vec<u64> = self
            .meetings
            .iter()
            .filter(|meeting| is_met(meeting))
            .map(|meeting| meeting.client)
            .collect();
        self.meetings
            .retain(|meeting| !met.contains(&meeting.client));
        for client in met {
            self.answer(client, Ok(Applied::Done));
        }
    }
}

fn sponsor(by: NodeId, address: &Address, seen: Option<IpAddr>) -> Joining {
    let address = Address {
        ip: address.ip.or(seen),
        ..address.clone()
    };
    Joining { by, address }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn standing(members: u32, holds_data: bool, epoch: u64) -> Standing {
        Standing {
            members,
            holds_data,
            epoch,
        }
    }

    #[test]
    fn both_sides_come_to_the_same_judgement() {
        let standings = [
            standing(1, false, 0),
            standing(1, false, 5),
            standing(1, true, 0),
            standing(1, true, 2),
            standing(3, false, 0),
        ];
        let (a, b) = (NodeId::new([1; 20]), NodeId::new([2; 20]));
        for us in standings {
            for them in standings {
                let (ours, theirs) = (judge((us, a), (them, b)), judge((them, b), (us, a)));
                let expected = match ours {
                    JoinDirection::WeJoin => JoinDirection::TheyJoin,
                    JoinDirection::TheyJoin => JoinDirection::WeJoin,
                    JoinDirection::Neither => JoinDirection::Neither,
                };
                assert_eq!(theirs, expected, "{us:?} {them:?}");
            }
        }
        let judge = |us, them| judge((us, b), (them, a));
        assert_eq!(judge(standings[0], standings[4]), JoinDirection::WeJoin);
        assert_eq!(judge(standings[2], standings[1]), JoinDirection::TheyJoin);
        assert_eq!(judge(standings[3], standings[2]), JoinDirection::TheyJoin);
        assert_eq!(judge(standings[0], standings[0]), JoinDirection::WeJoin);
        assert_eq!(judge(standings[4], standings[4]), JoinDirection::Neither);
    }
}
