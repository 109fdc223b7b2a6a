//! Membership changes on the Raft leader: removing members, admitting nodes and choosing voters, one change at a time.

use std::collections::BTreeMap;

use super::placement::{Candidate, Liveness, Placement, RaftRole};
use super::proposals::Proposer;
use super::{Machine, TICK_MS};
use crate::frame::Body;
use crate::id::NodeId;
use crate::raft::state::{JoinRequest, Membership, Proposal, Request};
use crate::switches::{Rule, test_disables};
use crate::topology::{Change, Layout, Member, RaftId};
use crate::version::ClusterVersion;

/// Interval between notifications to members that do not replicate the log yet (1 s).
const ANNOUNCE_TICKS: u32 = 40;

/// How long a voter must be unreachable before it is replaced (5 s).
const DEAD_VOTER_TICKS: u32 = 200;
/// Interval between attempts to move Raft leadership off a node that the operator may soon stop (5 s). No entry is
/// appended during an attempt.
const TRANSFER_TICKS: u32 = 200;

/// Membership changes that the Raft leader has yet to propose. Their senders retry, so a new leader starts with none.
#[derive(Debug, Default)]
pub(super) struct MembershipQueue {
    admissions: BTreeMap<NodeId, JoinRequest>,
    removals: Vec<Request>,
    /// Ticks since the leader last notified the members that do not replicate its log yet.
    announcement_age: u32,
    /// Remaining ticks of [`TRANSFER_TICKS`].
    transfer_delay: u32,
}

impl MembershipQueue {
    pub(super) fn tick(&mut self) {
        self.transfer_delay = self.transfer_delay.saturating_sub(1);
    }

    pub(super) fn has_admissions(&self) -> bool {
        !self.admissions.is_empty()
    }

    pub(super) fn clear(&mut self) {
        self.admissions.clear();
        self.removals.clear();
    }

    /// Makes the next tick notify the members that have not joined this [generation](crate::record::Generation).
    pub(super) fn announce_soon(&mut self) {
        self.announcement_age = ANNOUNCE_TICKS;
    }
}

impl Machine {
    pub(super) fn request_admission(&mut self, request: JoinRequest) {
        self.membership
            .admissions
            .insert(request.admission.node, request);
        self.advance_membership();
    }

    /// Whether a member can do without new entries until the queued nodes are admitted. Otherwise every node of a forming
    /// cluster would fsync each admission separately, which is quadratic.
    pub(super) fn defers_entries_to(&self, id: RaftId) -> bool {
        let topology = self.topology();
        self.membership.admissions.len() > 1
            && topology
                .member_by_raft_id(id)
                .is_some_and(|(_, it)| !topology.holds_data(it.shard))
    }

    pub(super) fn request_removal(&mut self, request: Request) {
        if !self.membership.removals.contains(&request) {
            self.membership.removals.push(request);
            self.advance_membership();
        }
    }

    pub(super) fn advance_membership(&mut self) {
        if !self.has_log() || !self.engine.may_change_members() || self.is_merging() {
            return;
        }
        // A leader becomes a learner if an earlier leader's proposal to demote it commits after its election. It must
        // then give up leadership, because voters ignore the failover requests of a learner.
        if !self.engine.is_voter() {
            self.transfer_leadership();
            return;
        }
        if !self.remove_next() && !self.admit_next() && !self.remove_orphaned_id() {
            self.balance_voters();
        }
    }

    /// Removes a Raft ID that belongs to no member. One is left behind if a node is removed while it is being
    /// readmitted.
    fn remove_orphaned_id(&mut self) -> bool {
        let conf = self.engine.log().conf();
        let mut ids = conf.voters.iter().chain(&conf.learners);
        let is_orphaned = |&&id: &&RaftId| self.topology().member_by_raft_id(id).is_none();
        let Some(&orphan) = ids.find(is_orphaned).filter(|&&id| id != self.engine.id()) else {
            return false;
        };
        self.engine
            .propose_membership(orphan, &Membership::Supersede(orphan))
    }

    /// Handles the next queued removal. Returns whether it started a change.
    fn remove_next(&mut self) -> bool {
        let Some(request) = self.membership.removals.first().cloned() else {
            return false;
        };
        let node = match request.proposal {
            Proposal::Forget(node) => node,
            _ => request.origin,
        };
        let Some(raft_id) = self.topology().member(node).map(|member| member.raft_id) else {
            self.membership.removals.remove(0);
            // Already removed. A normal entry delivers that result to the proposer.
            return self.engine.propose(&request);
        };
        if raft_id == self.engine.id() {
            return self.transfer_leadership();
        }
        if self.engine.log().conf().voters == [raft_id] {
            return false;
        }
        self.membership.removals.remove(0);
        self.engine
            .propose_membership(raft_id, &Membership::Remove(request))
    }

    /// Transfers Raft leadership so that another leader can remove this node. Returns whether it took a step toward
    /// that.
    fn transfer_leadership(&mut self) -> bool {
        let voters = self.engine.log().conf().voters.clone();
        let other_voters = voters.iter().filter(|&&voter| voter != self.engine.id());
        let matched = |voter: RaftId| self.engine.progress_of(voter).map(|(matched, _)| matched);
        let successor = other_voters.copied().max_by_key(|&voter| matched(voter));
        match successor {
            Some(successor) => {
                self.engine.transfer_leader(successor);
                true
            }
            // There is no other voter yet.
            None => self.promote_learner(),
        }
    }

    fn admit_next(&mut self) -> bool {
        let Some(request) = self.membership.admissions.values().next().cloned() else {
            return false;
        };
        let member = self.topology().member(request.admission.node);
        let known = member.map(|member| (member.join_seq, member.raft_id));
        match known {
            Some((join_seq, raft_id))
                if join_seq > request.admission.join_seq
                    || (join_seq == request.admission.join_seq
                        && self.is_in_raft_config(raft_id)) =>
            {
                self.membership.admissions.remove(&request.admission.node);
                self.send_accepted(request.admission.node, request.admission.join_seq);
                false
            }
            Some((_, raft_id)) if self.is_in_raft_config(raft_id) => self
                .engine
                .propose_membership(raft_id, &Membership::Supersede(raft_id)),
            None if self
                .engine
                .state()
                .has_joined(request.admission.node, request.admission.join_seq) =>
            {
                // The node was admitted and has left since.
                self.membership.admissions.remove(&request.admission.node);
                false
            }
            None if !self.taken_slots(&request).is_empty() => {
                self.membership.admissions.remove(&request.admission.node);
                self.refuse_slots(&request);
                false
            }
            None if self.pairs_by_zone(&request) => true,
            _ => {
                let raft_id = match known.filter(|_| test_disables(Rule::RaftIdsAreFresh)) {
                    Some((_, old)) => old,
                    None => self.topology().next_raft_id(),
                };
                self.engine
                    .propose_membership(raft_id, &Membership::Admit(request))
            }
        }
    }

    /// Assigns the replicas of a new cluster with zones before its last node is admitted. Returns whether the admission
    /// must wait.
    fn pairs_by_zone(&mut self, request: &JoinRequest) -> bool {
        let joiner = &request.admission;
        if !self.topology().is_completed_by(joiner)
            || !request.slots.is_empty()
            || !self.has_zones()
        {
            return false;
        }
        if self.awaits_zone(joiner.node) {
            // A node that joins through another member has no link to the leader. The greeting opens one, on which
            // the node announces its zone. It repeats its request, so a node that has died holds up no admission.
            self.membership.admissions.remove(&joiner.node);
            let hello = self.hello_body(None, true);
            self.send_to(joiner.node, Some(joiner.address.clone()), hello);
            return true;
        }
        if self.awaits_zones() || !self.proposals.is_idle() {
            return true;
        }
        let Some(change) = self
            .topology()
            .next_pairing(joiner, |node| self.peers.zone(node))
        else {
            return false;
        };
        self.propose(Proposer::Internal, Proposal::Change(change));
        true
    }

    /// Returns the next assignment of a replica in a restored cluster.
    pub(crate) fn next_restored_replica(&self, layout: Layout) -> Option<Change> {
        if !self.has_zones() {
            return self.topology().next_replica();
        }
        if self.awaits_zones() {
            return None;
        }
        self.topology()
            .next_restored_pairing(layout, |node| self.peers.zone(node))
    }

    fn has_zones(&self) -> bool {
        let mut members = self.topology().members().keys();
        members.any(|&node| self.peers.zone(node).is_some_and(|zone| !zone.is_empty()))
    }

    fn awaits_zones(&self) -> bool {
        self.topology()
            .members()
            .keys()
            .any(|&node| self.awaits_zone(node))
    }

    /// Whether `node` has yet to announce its zone, as it does on each new link and then every two seconds.
    fn awaits_zone(&self, node: NodeId) -> bool {
        let will_announce = match self.peers.version(node) {
            Some(version) => version >= ClusterVersion::MANAGED,
            // In a large cluster, only the voters have links to all members.
            None => {
                self.peers.silence(node).is_none()
                    && (self.engine.is_voter() || !self.topology().is_large())
            }
        };
        will_announce && self.peers.zone(node).is_none()
    }

    /// Whether `raft_id` is a voter or a learner. A member may be neither: a new generation starts with only its
    /// creator in the Raft configuration.
    pub(super) fn is_in_raft_config(&self, raft_id: RaftId) -> bool {
        let conf = self.engine.log().conf();
        conf.voters.contains(&raft_id) || conf.learners.contains(&raft_id)
    }

    /// Sends `Accepted` to the nodes whose admission has been applied.
    pub(super) fn notify_admitted(&mut self) {
        if !self.engine.is_leader() {
            return;
        }
        let joins: Vec<_> = self
            .membership
            .admissions
            .values()
            .map(|request| (request.admission.node, request.admission.join_seq))
            .collect();
        for (node, join_seq) in joins {
            if self.send_accepted(node, join_seq) {
                self.membership.admissions.remove(&node);
            }
        }
    }

    pub(super) fn send_accepted(&mut self, node: NodeId, join_seq: u64) -> bool {
        let member = self.topology().member(node);
        let Some(raft_id) = member
            .filter(|member| member.join_seq == join_seq && self.is_in_raft_config(member.raft_id))
            .map(|member| member.raft_id)
        else {
            return false;
        };
        self.send(node, Body::Accepted { raft_id, join_seq });
        true
    }

    /// Periodically resends `Accepted` to learners that have not responded, and invites members outside the Raft
    /// configuration to rejoin.
    pub(super) fn tick_announcements(&mut self) {
        self.membership.announcement_age += 1;
        if self.membership.announcement_age < ANNOUNCE_TICKS || !self.engine.is_leader() {
            return;
        }
        self.membership.announcement_age = 0;
        let conf = self.engine.log().conf();
        let is_silent = |id: RaftId| matches!(self.engine.progress_of(id), Some((0, _)));
        let silent = conf.learners.iter().filter(|&&id| is_silent(id));
        let members = silent.filter_map(|&id| self.topology().member_by_raft_id(id));
        let joins: Vec<_> = members
            .map(|(node, member)| (node, member.join_seq))
            .collect();
        for (node, join_seq) in joins {
            self.send_accepted(node, join_seq);
        }
        let members = self.topology().members().iter();
        let absent = members.filter(|(_, member)| !self.is_in_raft_config(member.raft_id));
        let absent: Vec<NodeId> = absent.map(|(&node, _)| node).collect();
        for node in absent {
            self.send(node, Body::Rejoin);
        }
    }

    /// Removes a member that reports being in another cluster, unless it was admitted with a join number higher than
    /// `join_seq`.
    pub(super) fn on_join_withdrawn(&mut self, node: NodeId, join_seq: u64) {
        let member = self.topology().member(node);
        let is_withdrawn = member.is_some_and(|member| member.join_seq <= join_seq);
        if is_withdrawn && self.engine.is_leader() && self.proposals.is_idle() && !self.is_merging()
        {
            self.propose(
                Proposer::Internal,
                Proposal::Change(Change::FlushSlots { node }),
            );
            self.propose(Proposer::Internal, Proposal::Forget(node));
        }
    }

    fn balance_voters(&mut self) {
        let placement = self.placement();
        let commit = self.engine.log().commit();
        let is_caught_up = |&id: &RaftId| {
            self.engine
                .progress_of(id)
                .is_some_and(|(matched, is_active)| is_active && matched >= commit)
        };
        let successor = placement.better_leaders().find(is_caught_up);
        if let Some(successor) = successor.filter(|_| self.membership.transfer_delay == 0) {
            self.membership.transfer_delay = TRANSFER_TICKS;
            self.engine.transfer_leader(successor);
        } else if let Some((id, change)) = placement.next_change() {
            self.engine.propose_membership(id, &change);
        }
    }

    fn placement(&self) -> Placement<'_> {
        let members = self.topology().members().iter();

        Placement::new(members.filter_map(|(&node, member)| {
            Some(Candidate {
                member,
                zone: self.peers.zone(node).unwrap_or_default(),
                liveness: match self.liveness(node) {
                    Liveness::Reachable if self.topology().is_draining(node) => Liveness::Draining,
                    Liveness::Reachable if self.topology().is_dispensable(node) => {
                        Liveness::Dispensable
                    }
                    liveness => liveness,
                },
                role: self.raft_role(member)?,
            })
        }))
    }

    fn liveness(&self, node: NodeId) -> Liveness {
        let Some(silence) = self
            .peers
            .silence(node)
            .filter(|_| node != self.identity.node)
        else {
            return Liveness::Reachable;
        };
        let is_address_reused = self
            .topology()
            .sharing_address(node)
            .any(|other| self.peers.silence(other).is_none());
        match (silence >= self.dead_voter_ticks() || is_address_reused)
            && !test_disables(Rule::DeadVotersAreReplaced)
        {
            true => Liveness::Dead,
            false => Liveness::Suspected,
        }
    }

    /// A node loses its vote before the planner replaces it. Otherwise its shard would look repaired while the next
    /// failure could still cost the quorum.
    fn dead_voter_ticks(&self) -> u32 {
        let half_grace = self.topology().goal().map(|it| it.grace_ms / 2 / TICK_MS);
        let half_grace = half_grace.and_then(|ticks| u32::try_from(ticks).ok());
        half_grace.map_or(DEAD_VOTER_TICKS, |it| {
            it.clamp(DEAD_VOTER_TICKS / 10, DEAD_VOTER_TICKS)
        })
    }

    /// Returns the member's Raft role, or `None` if it has not joined this generation.
    fn raft_role(&self, member: &Member) -> Option<RaftRole> {
        let log = self.engine.log();
        let (matched, is_active) = self.engine.progress_of(member.raft_id)?;
        Some(match member.raft_id {
            id if id == self.engine.id() => RaftRole::Leader,
            id if log.conf().voters.contains(&id) => RaftRole::Follower,
            _ if is_active && matched > 0 && matched >= log.commit() => RaftRole::Eligible,
            _ => RaftRole::Lagging,
        })
    }

    fn promote_learner(&mut self) -> bool {
        self.placement()
            .best_learner()
            .is_some_and(|id| self.engine.propose_membership(id, &Membership::Promote(id)))
    }
}
