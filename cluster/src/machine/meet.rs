//! How two clusters become one: CLUSTER MEET.
//!
//! ```text
//!   A ── Hello ──▶ B        each says how many it is and whether it holds data
//!   A ◀── Hello ── B        both come to the same judgement: one of them joins the other
//!   A ── Join ──▶ B         ... and asks again until it is in
//!   A ◀─ Accepted ─ B       the name under which it takes part; it forgets its own log, and gets a snapshot of the other
//! ```
//!
//! A node that is alone joins the other side; `merge.rs` handles two clusters of several nodes. A joining node admits no
//! other node, so none is left behind in a log that has ended.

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

/// Ticks for which a node asks to be taken in before it would ask others (30 s).
const LOYALTY: u32 = 1200;
/// Ticks for which a node asks one sponsor before it turns to another member of the same cluster (1 s).
const SPONSOR_TIMEOUT: u32 = 40;
/// Ticks for which MEET waits once the other node has replied (20 s). Admissions are serial, and slow on a busy machine.
const ADMISSION: u32 = 800;
/// Clients whose MEET waits.
const MEETINGS_MAX: usize = 1024;

/// A client waits until the node at an address is in the same cluster as this one.
#[derive(Debug)]
pub(super) struct Meeting {
    client: u64,
    ip: IpAddr,
    bus_port: u16,
    /// Once it has answered.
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
    /// The sponsor's cluster, if the attempt started with a greeting.
    cluster: Option<ClusterId>,
}

/// Who joins whom.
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
    // Who holds data stays, then who has the higher epoch, then the smaller name.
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

    /// A greeting that makes the node at `ip` join if it is alone. Unlike MEET, it never starts a merge.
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

    /// Members tell each other where they see each other.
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
        // Of those who wait for others nobody takes anybody in.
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

    /// Whoever waits for that node waits in vain.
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
        // Where it has asked it may be counted in already: it goes elsewhere only if nothing comes of that.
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

    /// A change that is acknowledged must come along into the other cluster, so none may be pending.
    pub(super) fn may_begin_joining(&self) -> bool {
        !self.asks.is_under_way() && !self.membership.has_admissions()
    }

    pub(super) fn persist_joining(&mut self, joining: Joining) {
        self.identity.join += 1;
        self.identity.joining = Some(joining);
        self.join_attempt = JoinAttempt::default();
        if self.is_adopting() {
            // It has had no part in any log, so a number may be used again.
            return;
        }
        // The number must not be used again.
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

    /// A node wants to be taken in; by this line or a higher one of its own cluster, if `line` is given.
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
            // It did not hear that it is in.
            Some((Ordering::Equal, true)) => {
                self.welcome_one(node, join);
            }
            // A copy of an old request must not remove a live member.
            Some((Ordering::Greater, _)) => {}
            // It was let go while it was in a lower line.
            None if line.is_some() && self.topology().has_left(node) => {
                self.send(node, Body::Dismissed { join });
            }
            // It has left since.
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
        // Whom it asked may have joined others since, and passed the request on.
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
            // It was started again, and has forgotten that it asked.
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
        // Until the first snapshot is here, the node shows what it was.
        let mut state = self.engine.state().clone();
        if self.is_adopting() {
            // It has been with these nodes before.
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
            // Who has told of a higher line may be gone by now; others may be in it.
            let (to, address) = match elsewhere {
                Some(elsewhere) if turn % 2 == 1 => elsewhere,
                _ => (by, address),
            };
            let (applicant, line) = (self.applicant(), self.identity.superior);
            self.send_to(to, address, Body::Join { applicant, line });
        }
        self.join_attempt.age = self.join_attempt.age.wrapping_add(1);
    }

    /// Whoever is in the same cluster now has been met.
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
