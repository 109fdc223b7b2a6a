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
use std::collections::BTreeSet;
use std::net::IpAddr;

use super::store::StoreState;
use super::{LocalNode, Machine, REQUEST_TIMEOUT_TICKS, RETRY_TICKS, group};
use crate::frame::{Body, ClusterSummary, Frame, Hello};
use crate::id::{ClusterId, NodeId};
use crate::raft::RaftNode;
use crate::raft::state::JoinRequest;
use crate::record::{Generation, Identity, Joining};
use crate::refusal::Refusal;
use crate::topology::{Address, Admission, Applied, RaftId};

/// How long a node tries to join one cluster before it considers another (30 s).
const JOIN_TIMEOUT_TICKS: u32 = 1200;
/// How long a node tries one sponsor before it switches to another member of the same cluster (1 s).
const SPONSOR_TIMEOUT_TICKS: u32 = 40;
/// How long a join takes before the node looks for other sponsors among its seeds (5 s).
const STALLED_JOIN_TICKS: u32 = 200;
/// Timeout of MEET once the other node has replied (20 s). Admissions are serial, and slow on a busy host.
const ADMISSION_TIMEOUT_TICKS: u32 = 800;
/// Maximum number of pending MEET commands.
const PENDING_MEETS_MAX: usize = 1024;

/// A CLUSTER MEET that waits until the target node and this one are in the same cluster.
#[derive(Debug)]
struct PendingMeet {
    client: u64,
    ip: IpAddr,
    bus_port: u16,
    /// The target's ID, once it has replied.
    node: Option<NodeId>,
    age: u32,
}

impl PendingMeet {
    fn is_timed_out(&self) -> bool {
        match self.node {
            Some(_) => self.age >= ADMISSION_TIMEOUT_TICKS,
            None => self.age >= REQUEST_TIMEOUT_TICKS,
        }
    }
}

/// The pending CLUSTER MEET commands, oldest first. Each gets one reply.
#[derive(Debug, Default)]
pub(super) struct Meets {
    pending: Vec<PendingMeet>,
}

impl Meets {
    /// Returns whether the command was accepted.
    pub(super) fn add(
        &mut self,
        client: u64,
        ip: IpAddr,
        bus_port: u16,
        local: &mut LocalNode,
    ) -> bool {
        if self.pending.len() >= PENDING_MEETS_MAX {
            local.reply(client, Err(Refusal::TooManyMeets));
            return false;
        }
        self.pending.push(PendingMeet {
            client,
            ip,
            bus_port,
            node: None,
            age: 0,
        });
        true
    }

    fn targets(&self, node: NodeId) -> bool {
        self.pending.iter().any(|meet| meet.node == Some(node))
    }

    fn identify_target(&mut self, from: NodeId, hello: &Hello, source_ip: Option<IpAddr>) {
        for meet in &mut self.pending {
            let is_target = meet.bus_port == hello.address.bus_port
                && [source_ip, hello.address.ip].contains(&Some(meet.ip));
            if is_target {
                meet.node = Some(from);
            }
        }
    }

    /// Completes every pending MEET with an address of this node. Setup scripts send the same MEET to all nodes.
    pub(super) fn reached_self(&mut self, ip: IpAddr, bus_port: u16, local: &mut LocalNode) {
        for meet in &mut self.pending {
            if (meet.ip, meet.bus_port) == (ip, bus_port) {
                meet.node = Some(local.id());
            }
        }
        self.check(local);
    }

    /// Fails every pending MEET that targets `from`.
    pub(super) fn fail(&mut self, from: NodeId, refusal: &Refusal, local: &mut LocalNode) {
        for meet in self.pending.extract_if(.., |meet| meet.node == Some(from)) {
            local.reply(meet.client, Err(refusal.clone()));
        }
    }

    /// Returns the addresses to dial again.
    pub(super) fn tick(&mut self, local: &LocalNode) -> BTreeSet<(IpAddr, u16)> {
        let mut redial = BTreeSet::new();
        let is_joining = local.is_joining() || !local.has_log();
        for meet in &mut self.pending {
            meet.age += 1;
            // Do not redial once the join is under way: each attempt opens a new connection, and the target may be
            // busy admitting many nodes.
            let is_under_way = is_joining && meet.node.is_some();
            if !meet.is_timed_out() && !is_under_way && is_retry_due(meet.age) {
                redial.insert((meet.ip, meet.bus_port));
            }
        }
        redial
    }

    pub(super) fn expire(&mut self, local: &mut LocalNode) {
        for meet in self.pending.extract_if(.., |meet| meet.is_timed_out()) {
            let refusal = match meet.node {
                Some(_) => Refusal::JoinTimedOut,
                None => Refusal::BusUnreachable,
            };
            local.reply(meet.client, Err(refusal));
        }
    }

    /// Completes every pending MEET whose target is now a member.
    pub(super) fn check(&mut self, local: &mut LocalNode) {
        let is_member = |node| local.member(node).is_some() && local.has_log();
        let is_met = |meet: &&PendingMeet| meet.node.is_some_and(is_member);
        let met = self.pending.iter().filter(is_met);
        let met: Vec<u64> = met.map(|meet| meet.client).collect();
        self.pending.retain(|meet| !met.contains(&meet.client));
        for client in met {
            local.reply(client, Ok(Applied::Done));
        }
    }
}

/// The part of a request to join that is not persisted; [`Identity::joining`] has the rest.
#[derive(Debug, Default)]
pub(super) struct JoinAttempt {
    /// Ticks since the attempt started.
    age: u32,
    /// The sponsor's cluster, if the attempt started with a `Hello`.
    cluster: Option<ClusterId>,
    /// Whether the node was known to have keys when the direction of the join was chosen.
    pub(super) had_keys: bool,
}

impl JoinAttempt {
    /// Continues a stalled join through another member, because the sponsor may have died. Both forward the request to the same
    /// Raft leader, so the join number stays. If a stranger has taken the sponsor's address, as after a hard reset, the
    /// attempt expires early.
    fn replace_sponsor(&mut self, cluster: ClusterId, sender: Joining, local: &mut LocalNode) {
        let Some(sponsor) = &local.identity().joining else {
            return;
        };
        if self.age < SPONSOR_TIMEOUT_TICKS {
            return;
        }
        let bus = |node: &Joining| (node.address.ip, node.address.bus_port);
        if self.cluster == Some(cluster) {
            local.set_sponsor(Some(sender));
        } else if local.is_alone() && sender.via != sponsor.via && bus(&sender) == bus(sponsor) {
            self.age = self.age.max(JOIN_TIMEOUT_TICKS);
        }
    }

    /// Gives up the request to join. If it is accepted after all, the node withdraws.
    pub(super) fn cancel(&mut self, local: &mut LocalNode, store: &mut StoreState) {
        local.set_sponsor(None);
        *self = JoinAttempt::default();
        store.persist_identity(local);
    }

    /// Whether this node must admit `applicant` instead of joining it. Two nodes try to join each other if one gained
    /// its first key or lost its last between their greetings.
    fn breaks_mutual_join(&self, applicant: NodeId, local: &LocalNode) -> bool {
        let sponsor = local.identity().joining.as_ref().map(|joining| joining.via);
        sponsor == Some(applicant)
            && local.id() < applicant
            && local.identity().group.is_none()
            && local.is_alone()
            && !local.is_superseded()
            && self.age >= SPONSOR_TIMEOUT_TICKS
    }
}

/// Which side of a MEET joins the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum JoinDirection {
    WeJoin,
    TheyJoin,
    Neither,
}

pub(super) fn join_direction(
    us: (ClusterSummary, NodeId),
    them: (ClusterSummary, NodeId),
) -> JoinDirection {
    match (us.0.members > 1, them.0.members > 1) {
        (true, true) => return JoinDirection::Neither,
        (false, true) => return JoinDirection::WeJoin,
        (true, false) => return JoinDirection::TheyJoin,
        (false, false) => {}
    }
    // The side that holds data stays. Ties go to the higher precedence, then to the lower node ID.
    let weight = |(summary, _): (ClusterSummary, NodeId)| (summary.holds_data, summary.precedence);
    match weight(us).cmp(&weight(them)).then(them.1.cmp(&us.1)) {
        Ordering::Less => JoinDirection::WeJoin,
        _ => JoinDirection::TheyJoin,
    }
}

impl Machine {
    /// Returns a `Hello` that makes the node at `ip` join if it is alone. Unlike MEET, it never starts a merge.
    pub fn invitation(&self, ip: IpAddr) -> Frame {
        self.frame(self.hello_body(Some(ip), false))
    }

    pub(super) fn dial(&mut self, ip: IpAddr, bus_port: u16) {
        let frame = self.invitation(ip);
        self.local.emit(super::Effect::Dial {
            ip,
            bus_port,
            frame,
        });
    }

    pub(super) fn hello_body(&self, receiver_ip: Option<IpAddr>, is_reply: bool) -> Body {
        Body::Hello(Hello {
            receiver_ip,
            is_reply,
            ..self.hello_with(self.holds_keys)
        })
    }

    /// Builds this node's `Hello` reply with the given `holds_keys` flag.
    pub(crate) fn hello_with(&self, holds_keys: bool) -> Hello {
        let mut summary = self.local.summary(holds_keys);
        // A node that starts from a Redis `nodes.conf` counts as a single node, so that it can join the new cluster.
        if self.is_adopting() {
            summary.members = 1;
        }
        Hello {
            summary,
            address: self.address(),
            receiver_ip: None,
            is_reply: true,
            group: self.identity().group.clone(),
        }
    }

    /// Sends a newly connected member a `Hello` with its observed source IP.
    pub(super) fn on_link_up(&mut self, node: NodeId, source_ip: IpAddr) {
        if self.local.member(node).is_some() {
            let hello = self.hello_body(Some(source_ip), false);
            self.local.send(node, hello);
        }
    }

    pub(super) fn on_hello(
        &mut self,
        from: NodeId,
        cluster: ClusterId,
        hello: Hello,
        source_ip: Option<IpAddr>,
    ) {
        self.own_address
            .observe(from, hello.receiver_ip, &self.local);
        self.meets.identify_target(from, &hello, source_ip);
        if self.peers.is_older_than(from, self.topology().version()) {
            let refusal = Refusal::NeedsUpgrade(from);
            return self.meets.fail(from, &refusal, &mut self.local);
        }
        let sender = sponsor(from, &hello.address, source_ip);
        self.join_attempt
            .replace_sponsor(cluster, sender.clone(), &mut self.local);
        if let Some(obstacle) = self.local.join_obstacle(cluster, &hello, self.holds_keys) {
            let refusal = Refusal::Incompatible(obstacle);
            self.meets.fail(from, &refusal, &mut self.local);
        }
        let is_same_group = hello.group == self.identity().group;
        let is_ours = cluster == self.identity().cluster;
        // Nodes that are still waiting to adopt a Redis cluster's `nodes.conf` files do not admit each other.
        let awaits_adoption = self.is_adopting() && hello.summary.members <= 1;
        let us = (self.hello_with(self.holds_keys).summary, self.local.id());
        let them = (hello.summary, from);
        let direction = match (&hello.group, is_ours || awaits_adoption || !is_same_group) {
            (_, true) => None,
            (None, false) => Some(join_direction(us, them)),
            (Some(_), false) => Some(group::join_direction(us, them)),
        };
        match direction {
            Some(JoinDirection::WeJoin) if !self.topology().databases().homes().is_empty() => {
                let refusal = Refusal::MergeLosesDatabase;
                self.meets.fail(from, &refusal, &mut self.local);
            }
            Some(JoinDirection::WeJoin) => self.start_join(sender, cluster),
            // Only an operator's MEET starts a merge, not a `Hello` from an unrelated cluster whose node has taken over
            // a member's address.
            Some(JoinDirection::Neither) if self.meets.targets(from) => {
                self.offer_merge(from, false)
            }
            Some(JoinDirection::TheyJoin | JoinDirection::Neither) | None => {}
        }
        if !hello.is_reply {
            self.local.send(from, self.hello_body(source_ip, true));
        }
        self.meets.check(&mut self.local);
    }

    pub(super) fn start_join(&mut self, sponsor: Joining, cluster: ClusterId) {
        // The first cluster may already have admitted this node, so try another only after a timeout.
        let is_joining = self.local.is_joining() && self.join_attempt.age < JOIN_TIMEOUT_TICKS;
        if !is_joining && self.may_start_join() && (self.local.is_alone() || self.is_adopting()) {
            self.persist_joining(sponsor);
            self.join_attempt.cluster = Some(cluster);
            self.join_attempt.had_keys = self.holds_keys;
        }
    }

    /// Whether this node has asked to join one cluster for so long that it may try another.
    pub(crate) fn has_join_expired(&self) -> bool {
        self.local.is_joining()
            && self.local.is_alone()
            && self.join_attempt.age >= JOIN_TIMEOUT_TICKS
    }

    /// Whether this node is alone and has no sponsor, or one that may have died or left its cluster.
    pub fn needs_sponsor(&self) -> bool {
        self.is_unattached()
            || (self.local.is_alone() && self.join_attempt.age >= STALLED_JOIN_TICKS)
    }

    /// Whether no change is pending. Joining discards this log, so a change that committed after the join request would
    /// be acknowledged and then lost.
    pub(super) fn may_start_join(&self) -> bool {
        !self.proposals.is_in_flight() && !self.membership.has_admissions()
    }

    pub(super) fn persist_joining(&mut self, joining: Joining) {
        self.local.start_join(joining);
        self.join_attempt = JoinAttempt::default();
        if self.is_adopting() {
            // The node has never been in a Raft log, so reusing a join number is safe.
            return;
        }
        // Persist the join number so that it is never reused.
        self.store.persist_identity(&mut self.local);
    }

    /// Handles a join request. If `target_generation` is set, the sender is rejoining its own cluster and needs at
    /// least that generation.
    pub(super) fn on_join(
        &mut self,
        mut applicant: JoinRequest,
        target_generation: Option<Generation>,
        source_ip: Option<IpAddr>,
    ) {
        let Admission { node, join_seq, .. } = applicant.admission;
        // Without a sponsor, this node would keep the applicant waiting until a third node appears.
        let has_given_up = self.has_join_expired() && !self.local.is_superseded();
        if has_given_up || self.join_attempt.breaks_mutual_join(node, &self.local) {
            return self.join_attempt.cancel(&mut self.local, &mut self.store);
        }
        let is_higher = target_generation > Some(self.identity().generation);
        let version = self.local.raft().log_version();
        let is_too_old = self.peers.is_older_than(node, version);
        if self.local.is_joining() || !self.local.has_log() || is_higher || is_too_old {
            return;
        }
        if applicant.admission.address.ip.is_none() {
            applicant.admission.address.ip = source_ip;
        }
        if !self.is_leader() {
            if let Some(leader) = self.leader() {
                let body = Body::Join {
                    applicant,
                    target_generation,
                };
                self.local.send(leader, body);
            }
            return;
        }
        let member = self.local.member(node);
        let is_configured =
            member.is_some_and(|member| self.local.is_in_raft_config(member.raft_id));
        match member.map(|member| member.join_seq.cmp(&join_seq)) {
            // The node missed its `Accepted`.
            Some(Ordering::Equal) if is_configured => {
                self.local.send_accepted(node, join_seq);
            }
            // A copy of an old request must not remove a live member.
            Some(Ordering::Greater) => {}
            // The node was removed while it was in a lower generation.
            None if target_generation.is_some() && self.topology().has_left(node) => {
                self.local.send(node, Body::RejoinRejected { join_seq });
            }
            // The node was admitted and has left since.
            None if self.local.raft().state().has_joined(node, join_seq) => {}
            Some(Ordering::Less | Ordering::Equal) | None => {
                self.membership.request_admission(applicant);
                self.advance_membership();
            }
        }
    }

    pub(super) fn on_accepted(
        &mut self,
        via: NodeId,
        cluster: ClusterId,
        generation: Generation,
        raft_id: RaftId,
        join_seq: u64,
    ) {
        // The sponsor may have joined another cluster since and forwarded the request.
        let is_own = cluster == self.identity().cluster;
        let is_acceptable = match self.identity().newer_generation {
            Some(newer) => is_own && generation >= newer,
            None => {
                !is_own && (self.local.is_alone() || self.is_adopting() || self.local.is_merging())
            }
        };
        let is_awaited = is_acceptable && self.local.awaits_admission(join_seq);
        if raft_id == 0 || (is_own && !is_awaited) {
            return;
        }
        if !is_awaited && let Some(adoption) = &self.adoption {
            // The node has restarted since it sent the request, which was not persisted.
            return adoption.send_config(via, &mut self.local);
        }
        if !is_awaited {
            return self.local.send(via, Body::JoinWithdrawn { join_seq });
        }
        if self.local.is_merging() {
            // Any queued failover is obsolete: the primary has moved to the other cluster, not failed.
            self.drop_queued_proposals();
        }
        let identity = Identity {
            cluster,
            generation,
            raft_id,
            sponsor: self.identity().joining.clone(),
            joining: None,
            newer_generation: None,
            ..self.identity().clone()
        };
        // The node reports its old topology until the first snapshot arrives.
        let mut state = self.local.raft().state().clone();
        if self.is_adopting() {
            // The adopted topology already describes the new cluster.
            state.topology.cluster = cluster;
        }
        let log = RaftNode::empty_log(state);
        self.replace_log(identity, log, Vec::new(), None);
    }

    pub(super) fn tick_join(&mut self) {
        let Some(joining) = self.identity().joining.clone() else {
            return;
        };
        let age = self.join_attempt.age;
        let due = if !age.is_multiple_of(RETRY_TICKS) {
            None
        } else if self.local.is_merging() {
            self.merge
                .advance(&joining, &mut self.local, &mut self.store)
        } else {
            (self.local.is_superseded() || is_retry_due(age)).then_some(joining)
        };
        if let Some(joining) = due {
            let attempt = age / RETRY_TICKS;
            // The node that reported the higher generation may be down, so alternate with other members.
            let (to, address) = match self.local.pick_peer(attempt / 2) {
                Some(alternate) if self.local.is_superseded() && attempt % 2 == 1 => alternate,
                _ => (joining.via, Some(joining.address)),
            };
            let body = Body::Join {
                applicant: self.local.join_request(&self.address()),
                target_generation: self.identity().newer_generation,
            };
            self.local.send_to(to, address, body);
        }
        self.join_attempt.age = age.wrapping_add(1);
    }
}

/// Retries slow down to one a second, because many nodes may be waiting for the same few.
fn is_retry_due(age: u32) -> bool {
    let slow = 5 * RETRY_TICKS;
    age.is_multiple_of(if age < slow { RETRY_TICKS } else { slow })
}

pub(super) fn sponsor(via: NodeId, address: &Address, source_ip: Option<IpAddr>) -> Joining {
    let address = Address {
        ip: address.ip.or(source_ip),
        ..address.clone()
    };
    Joining { via, address }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(members: u32, holds_data: bool, precedence: u64) -> ClusterSummary {
        ClusterSummary {
            members,
            holds_data,
            precedence,
        }
    }

    #[test]
    fn both_sides_agree_on_join_direction() {
        let summaries = [
            summary(1, false, 0),
            summary(1, false, 5),
            summary(1, true, 0),
            summary(1, true, 2),
            summary(3, false, 0),
        ];
        let (a, b) = (NodeId::new([1; 20]), NodeId::new([2; 20]));
        for us in summaries {
            for them in summaries {
                let (ours, theirs) = (
                    join_direction((us, a), (them, b)),
                    join_direction((them, b), (us, a)),
                );
                let expected = match ours {
                    JoinDirection::WeJoin => JoinDirection::TheyJoin,
                    JoinDirection::TheyJoin => JoinDirection::WeJoin,
                    JoinDirection::Neither => JoinDirection::Neither,
                };
                assert_eq!(theirs, expected, "{us:?} {them:?}");
            }
        }
        let join_direction = |us, them| join_direction((us, b), (them, a));
        assert_eq!(
            join_direction(summaries[0], summaries[4]),
            JoinDirection::WeJoin
        );
        assert_eq!(
            join_direction(summaries[2], summaries[1]),
            JoinDirection::TheyJoin
        );
        assert_eq!(
            join_direction(summaries[3], summaries[2]),
            JoinDirection::TheyJoin
        );
        assert_eq!(
            join_direction(summaries[0], summaries[0]),
            JoinDirection::WeJoin
        );
        assert_eq!(
            join_direction(summaries[4], summaries[4]),
            JoinDirection::Neither
        );
    }
}
