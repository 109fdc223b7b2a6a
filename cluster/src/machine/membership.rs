//! Membership changes on the Raft leader: removing members, admitting nodes and choosing voters, one change at a time.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use super::peers::Peers;
use super::placement::Primaries;
use super::proposals::Proposer;
use super::{LocalNode, Machine};
use crate::frame::Body;
use crate::id::NodeId;
use crate::planted::Bug;
use crate::raft::state::{JoinRequest, Membership, Proposal, Request};
use crate::raft::{Message, RaftNode};
use crate::record::Generation;
use crate::topology::{Admission, Change, Layout, RaftId};

/// Interval between notifications to members that do not replicate the log yet (1 s).
const ANNOUNCE_TICKS: u32 = 40;

/// Interval between attempts to move Raft leadership off a node that should lose its vote (5 s). No entry is
/// appended during an attempt.
const TRANSFER_TICKS: u32 = 200;
/// How long leadership stays after the last sign of a partial cut (1 s). A node that restarts briefly looks like one too.
const PIN_TICKS: u32 = 40;

/// Membership changes that the Raft leader has yet to propose. Their senders retry, so a new leader starts with none.
#[derive(Debug, Default)]
pub(super) struct MembershipQueue {
    admissions: BTreeMap<NodeId, JoinRequest>,
    removals: Vec<Request>,
    /// Ticks since the leader last notified the members that do not replicate its log yet.
    announcement_age: u32,
    /// Remaining ticks of [`TRANSFER_TICKS`].
    transfer_delay: u32,
    primaries: Primaries,
}

impl MembershipQueue {
    pub(super) fn tick(&mut self) {
        self.transfer_delay = self.transfer_delay.saturating_sub(1);
        self.primaries.tick();
    }

    pub(super) fn postpone_transfer(&mut self) {
        self.transfer_delay = self.transfer_delay.max(PIN_TICKS);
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

    pub(super) fn request_admission(&mut self, request: JoinRequest) {
        self.admissions.insert(request.admission.node, request);
    }

    /// Answers or forwards a request to join. Returns whether it was queued.
    pub(super) fn on_join(
        &mut self,
        applicant: JoinRequest,
        target_generation: Option<Generation>,
        local: &mut LocalNode,
        peers: &Peers,
    ) -> bool {
        let Admission { node, join_seq, .. } = applicant.admission;
        let is_higher = target_generation > Some(local.identity().generation);
        let version = local.raft().log_version();
        let is_too_old = peers.is_older_than(node, version);
        if local.is_joining() || !local.has_log() || is_higher || is_too_old {
            return false;
        }
        if !local.raft().is_leader() {
            if let Some(leader) = local.node_of(local.raft().leader()) {
                let body = Body::Join {
                    applicant,
                    target_generation,
                };
                local.send(leader, body);
            }
            return false;
        }
        let member = local.member(node);
        let is_configured = member.is_some_and(|member| local.is_in_raft_config(member.raft_id));
        match member.map(|member| member.join_seq.cmp(&join_seq)) {
            // The node missed its `Accepted`.
            Some(Ordering::Equal) if is_configured => {
                local.send_accepted(node, join_seq);
            }
            // A copy of an old request must not remove a live member.
            Some(Ordering::Greater) => {}
            // The node was removed while it was in a lower generation.
            None if target_generation.is_some() && local.topology().has_left(node) => {
                local.send(node, Body::RejoinRejected { join_seq });
            }
            // The node was admitted and has left since.
            None if local.raft().state().has_joined(node, join_seq) => {}
            Some(Ordering::Less | Ordering::Equal) | None => {
                self.request_admission(applicant);
                return true;
            }
        }
        false
    }

    /// Returns whether the request is new.
    pub(super) fn request_removal(&mut self, request: Request) -> bool {
        let is_new = !self.removals.contains(&request);
        self.removals.extend(is_new.then_some(request));
        is_new
    }

    pub(super) fn send_raft(&self, messages: Vec<Message>, local: &mut LocalNode) {
        for message in messages {
            // A member without data can do without new entries until the queued nodes are admitted. Otherwise every
            // node of a forming cluster would fsync each admission separately, which is quadratic.
            let member = local.topology().member_by_raft_id(message.to);
            let is_deferred = self.admissions.len() > 1
                && member.is_some_and(|(_, member)| !local.topology().holds_data(member.shard));
            if local.raft_mut().should_skip(&message, is_deferred) {
                continue;
            }
            if let Some(node) = local.node_of(message.to) {
                local.send(node, Body::Raft(RaftNode::to_bytes(&message)));
            }
        }
    }

    /// Handles the next queued removal. Returns whether it started a change.
    fn remove_next(&mut self, local: &mut LocalNode, peers: &Peers) -> bool {
        let Some(request) = self.removals.first().cloned() else {
            return false;
        };
        let node = match request.proposal {
            Proposal::Forget(node) => node,
            _ => request.origin,
        };
        let Some(raft_id) = local.member(node).map(|member| member.raft_id) else {
            self.removals.remove(0);
            // Already removed. A normal entry delivers that result to the proposer.
            return local.raft_mut().propose(&request);
        };
        if raft_id == local.raft().id() {
            return local.transfer_leadership(peers);
        }
        if local.raft().log().conf().voters == [raft_id] {
            return false;
        }
        self.removals.remove(0);
        local
            .raft_mut()
            .propose_membership(raft_id, &Membership::Remove(request))
    }

    /// Sends `Accepted` to the nodes whose admission has been applied.
    pub(super) fn notify_admitted(&mut self, local: &mut LocalNode) {
        if local.raft().is_leader() {
            self.admissions
                .retain(|&node, request| !local.send_accepted(node, request.admission.join_seq));
        }
    }

    /// Periodically resends `Accepted` to learners that have not responded, and invites members outside the Raft
    /// configuration to rejoin.
    pub(super) fn tick_announcements(&mut self, local: &mut LocalNode) {
        self.announcement_age += 1;
        if self.announcement_age < ANNOUNCE_TICKS || !local.raft().is_leader() {
            return;
        }
        self.announcement_age = 0;
        let conf = local.raft().log().conf();
        let is_silent = |id: RaftId| matches!(local.raft().progress_of(id), Some((0, _)));
        let silent = conf.learners.iter().filter(|&&id| is_silent(id));
        let members = silent.filter_map(|&id| local.topology().member_by_raft_id(id));
        let joins: Vec<_> = members
            .map(|(node, member)| (node, member.join_seq))
            .collect();
        for (node, join_seq) in joins {
            local.send_accepted(node, join_seq);
        }
        let members = local.topology().members().iter();
        let absent = members.filter(|(_, member)| !local.is_in_raft_config(member.raft_id));
        let absent: Vec<NodeId> = absent.map(|(&node, _)| node).collect();
        for node in absent {
            local.send(node, Body::Rejoin);
        }
    }

    fn balance_voters(&mut self, local: &mut LocalNode, peers: &Peers) {
        let is_settled = self.primaries.observe(local.topology());
        let placement = peers.placement(local, is_settled);
        let commit = local.raft().log().commit();
        let is_caught_up = |&id: &RaftId| {
            let progress = local.raft().progress_of(id);
            progress.is_some_and(|(matched, is_active)| is_active && matched >= commit)
        };
        let successor = placement.better_leaders().into_iter().find(is_caught_up);
        if let Some(successor) = successor.filter(|_| self.transfer_delay == 0) {
            self.transfer_delay = TRANSFER_TICKS;
            local.raft_mut().transfer_leader(successor);
        } else if let Some((id, change)) = placement.next_change() {
            local.raft_mut().propose_membership(id, &change);
        }
    }
}

impl Machine {
    pub(super) fn advance_membership(&mut self) {
        if !self.local.has_log()
            || !self.local.raft().may_change_members()
            || self.local.is_merging()
        {
            return;
        }
        // A leader becomes a learner if an earlier leader's proposal to demote it commits after its election. It must
        // then give up leadership, because voters ignore the failover requests of a learner.
        if !self.local.raft().is_voter() {
            self.local.transfer_leadership(&self.peers);
            return;
        }
        if !self.membership.remove_next(&mut self.local, &self.peers)
            && !self.admit_next()
            && !self.local.remove_orphaned_id()
        {
            self.membership.balance_voters(&mut self.local, &self.peers);
        }
    }

    fn admit_next(&mut self) -> bool {
        let Some(request) = self.membership.admissions.values().next().cloned() else {
            return false;
        };
        let Admission { node, join_seq, .. } = request.admission;
        let member = self.local.member(node);
        let known = member.map(|member| (member.join_seq, member.raft_id));
        let is_configured =
            member.is_some_and(|member| self.local.is_in_raft_config(member.raft_id));
        match known {
            Some((seq, _)) if seq > join_seq || (seq == join_seq && is_configured) => {
                self.local.send_accepted(node, join_seq);
            }
            Some((_, id)) if is_configured => {
                let change = Membership::Supersede(id);
                return self.local.raft_mut().propose_membership(id, &change);
            }
            // The node was admitted and has left since.
            None if self.local.raft().state().has_joined(node, join_seq) => {}
            None if !self.local.taken_slots(&request).is_empty() => self.refuse_slots(&request),
            None if self.pairs_by_location(&request) => return true,
            _ => {
                let raft_id = match known.filter(|_| Bug::ReusedRaftId.is_planted()) {
                    Some((_, old)) => old,
                    None => self.topology().next_raft_id(),
                };
                let change = Membership::Admit(request);
                return self.local.raft_mut().propose_membership(raft_id, &change);
            }
        }
        self.membership.admissions.remove(&node);
        false
    }

    /// Assigns the replicas of a new cluster with regions or zones before its last node is admitted. Returns whether the admission
    /// must wait.
    fn pairs_by_location(&mut self, request: &JoinRequest) -> bool {
        let joiner = &request.admission;
        if !self.topology().is_completed_by(joiner)
            || !request.slots.is_empty()
            || !self.peers.has_locations(&self.local)
        {
            return false;
        }
        if self.peers.awaits_location(joiner.node, &self.local) {
            // A node that joins through another member has no link to the leader. The greeting opens one, on which
            // the node announces its location. It repeats its request, so a node that has died holds up no admission.
            self.membership.admissions.remove(&joiner.node);
            let hello = self.hello_body(None, true);
            self.local
                .send_to(joiner.node, Some(joiner.address.clone()), hello);
            return true;
        }
        if self.peers.awaits_locations(&self.local) || !self.proposals.is_idle() {
            return true;
        }
        let location = |node| self.peers.location(node);
        let Some(change) = self.topology().next_pairing(joiner, location) else {
            return false;
        };
        self.propose(Proposer::Internal, Proposal::Change(change));
        true
    }

    /// Returns the next assignment of a replica in a restored cluster.
    pub(crate) fn next_restored_replica(&self, layout: Layout) -> Option<Change> {
        if !self.peers.has_locations(&self.local) {
            return self.topology().next_replica();
        }
        if self.peers.awaits_locations(&self.local) {
            return None;
        }
        self.topology()
            .next_restored_pairing(layout, |node| self.peers.location(node))
    }

    /// Removes a member that reports being in another cluster, unless it was admitted with a join number higher than
    /// `join_seq`.
    pub(super) fn on_join_withdrawn(&mut self, node: NodeId, join_seq: u64) {
        let member = self.local.member(node);
        let is_withdrawn = member.is_some_and(|member| member.join_seq <= join_seq);
        if is_withdrawn && self.is_leader() && self.proposals.is_idle() && !self.local.is_merging()
        {
            let flush = Change::FlushSlots { node };
            self.propose(Proposer::Internal, Proposal::Change(flush));
            self.propose(Proposer::Internal, Proposal::Forget(node));
        }
    }
}
