//! Membership changes on the Raft leader: removing members, admitting nodes and choosing voters, one change at a time.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

use super::LocalNode;
use super::peers::Peers;
use super::placement::Primaries;
use crate::frame::Body;
use crate::id::NodeId;
use crate::planted::Bug;
use crate::raft::state::{JoinRequest, Membership, Proposal, Request};
use crate::raft::{Message, RaftNode};
use crate::record::Generation;
use crate::topology::{Admission, Change, RaftId};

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

/// What must happen before the last node of a new cluster with regions or zones is admitted.
pub(super) enum Pairing {
    /// A location or the result of a proposal is missing.
    Wait,
    /// The node needs a `Hello`. If it joins through another member, it has no link to the leader. The greeting opens
    /// one, on which the node announces its location.
    Greet(Admission),
    /// This assignment of a replica must be proposed.
    Assign(Change),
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
            if let Some(leader) = local.leader() {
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
                self.admissions.insert(node, applicant);
                return true;
            }
        }
        false
    }

    /// Appends a proposal to the leader's log, or queues it if it removes a member. Returns whether it was queued.
    pub(super) fn on_proposal(&mut self, request: Request, local: &mut LocalNode) -> bool {
        let to_remove = match request.proposal {
            // A node cannot forget itself. The request is appended as a normal entry, which every node rejects when
            // applying it.
            Proposal::Forget(node) if node == request.origin => None,
            Proposal::Forget(node) => Some(node),
            Proposal::Leave => Some(request.origin),
            Proposal::Change(_) => None,
        };
        if to_remove.is_some_and(|node| local.member(node).is_some()) {
            let is_new = !self.removals.contains(&request);
            self.removals.extend(is_new.then_some(request));
            return is_new;
        }
        // Every entry goes to every member, so appending retries would slow a busy leader further.
        if !local.raft().has_logged(&request) {
            // If Raft drops the proposal, its sender retries.
            local.raft_mut().propose(&request);
        }
        false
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

    /// Starts the next change, if this node is the leader and none is pending. `is_idle` is false while the node has
    /// proposals without a result.
    pub(super) fn advance(
        &mut self,
        local: &mut LocalNode,
        peers: &Peers,
        is_idle: bool,
    ) -> Option<Pairing> {
        if !local.has_log() || !local.raft().may_change_members() || local.is_merging() {
            return None;
        }
        // A leader becomes a learner if an earlier leader's proposal to demote it commits after its election. It must
        // then give up leadership, because voters ignore the failover requests of a learner.
        if !local.raft().is_voter() {
            transfer_leadership(local, peers);
            return None;
        }
        if self.remove_next(local, peers) {
            return None;
        }
        if let ControlFlow::Break(pairing) = self.admit_next(local, peers, is_idle) {
            return pairing;
        }
        match orphaned_id(local) {
            Some(id) => propose(local, id, &Membership::Supersede(id)),
            None => self.balance_voters(local, peers),
        }
        None
    }

    /// Handles the next queued admission. Breaks if that starts a change or must wait for a pairing.
    fn admit_next(
        &mut self,
        local: &mut LocalNode,
        peers: &Peers,
        is_idle: bool,
    ) -> ControlFlow<Option<Pairing>> {
        let Some(request) = self.admissions.values().next().cloned() else {
            return ControlFlow::Continue(());
        };
        let Admission { node, join_seq, .. } = request.admission;
        let known = local
            .member(node)
            .map(|member| (member.join_seq, member.raft_id));
        let is_configured = known.is_some_and(|(_, id)| local.is_in_raft_config(id));
        match known {
            Some((seq, _)) if seq > join_seq || (seq == join_seq && is_configured) => {
                local.send_accepted(node, join_seq);
            }
            // The applicant has the node ID of the only voter, which cannot be removed.
            Some((_, id)) if local.raft().log().conf().voters == [id] => {}
            Some((_, id)) if is_configured => {
                propose(local, id, &Membership::Supersede(id));
                return ControlFlow::Break(None);
            }
            // The node was admitted and has left since.
            None if local.raft().state().has_joined(node, join_seq) => {}
            None if let slots = local.taken_slots(&request)
                && !slots.is_empty() =>
            {
                let address = Some(request.admission.address);
                local.send_to(node, address, Body::SlotsTaken { join_seq, slots });
            }
            None if let Some(pairing) = next_pairing(&request, local, peers, is_idle) => {
                // The node repeats its request, so one that has died holds up no admission.
                if matches!(pairing, Pairing::Greet(_)) {
                    self.admissions.remove(&node);
                }
                return ControlFlow::Break(Some(pairing));
            }
            _ => {
                let raft_id = match known.filter(|_| Bug::ReusedRaftId.is_planted()) {
                    Some((_, old)) => old,
                    None => local.topology().next_raft_id(),
                };
                propose(local, raft_id, &Membership::Admit(request));
                return ControlFlow::Break(None);
            }
        }
        self.admissions.remove(&node);
        ControlFlow::Continue(())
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
            return transfer_leadership(local, peers);
        }
        self.removals.remove(0);
        propose(local, raft_id, &Membership::Remove(request));
        true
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
            propose(local, id, &change);
        }
    }
}

/// Proposes a change of the Raft configuration. If Raft drops it, a later [`MembershipQueue::advance`] tries again.
fn propose(local: &mut LocalNode, id: RaftId, change: &Membership) {
    let raft = local.raft();
    let voters = &raft.log().conf().voters;
    // The quorums of two configurations overlap only if they differ by one voter.
    assert!(
        raft.may_change_members(),
        "{change:?} overlaps another change"
    );
    match change {
        // A node without its log would vote a second time in a term, and count for entries that it lacks.
        Membership::Admit(_) => assert!(
            local.topology().member_by_raft_id(id).is_none() || Bug::ReusedRaftId.is_planted(),
            "Raft ID {id} is in use"
        ),
        // A lagging voter would hold up every commit that needs it.
        Membership::Promote(_) => assert!(
            raft.progress_of(id)
                .is_some_and(|(matched, _)| matched >= raft.log().commit()),
            "learner {id} lacks committed entries"
        ),
        Membership::Demote(_) | Membership::Supersede(_) | Membership::Remove(_) => {
            assert!(*voters != [id], "{change:?} leaves no voter")
        }
    }
    local.raft_mut().propose_membership(id, change);
}

/// Transfers Raft leadership so that another leader can remove this node. Returns whether it took a step toward that.
fn transfer_leadership(local: &mut LocalNode, peers: &Peers) -> bool {
    let raft = local.raft();
    let voters = raft.log().conf().voters.iter().copied();
    let matched = |&voter: &RaftId| raft.progress_of(voter).map(|(matched, _)| matched);
    if let Some(successor) = voters.filter(|&id| id != raft.id()).max_by_key(matched) {
        local.raft_mut().transfer_leader(successor);
    } else if let Some(id) = peers.placement(local, false).best_learner() {
        propose(local, id, &Membership::Promote(id));
    } else {
        return false;
    }
    true
}

/// Returns a Raft ID that belongs to no member. One is left behind if a node is removed while it is being readmitted.
fn orphaned_id(local: &LocalNode) -> Option<RaftId> {
    let conf = local.raft().log().conf();
    let mut ids = conf.voters.iter().chain(&conf.learners).copied();
    let orphan = ids.find(|&id| local.topology().member_by_raft_id(id).is_none());
    orphan.filter(|&id| id != local.raft().id())
}

/// Returns `None` if the applicant can be admitted.
fn next_pairing(
    request: &JoinRequest,
    local: &LocalNode,
    peers: &Peers,
    is_idle: bool,
) -> Option<Pairing> {
    let (joiner, topology) = (&request.admission, local.topology());
    if !topology.is_completed_by(joiner) || !request.slots.is_empty() || !peers.has_locations(local)
    {
        return None;
    }
    if peers.awaits_location(joiner.node, local) {
        return Some(Pairing::Greet(joiner.clone()));
    }
    if peers.awaits_locations(local) || !is_idle {
        return Some(Pairing::Wait);
    }
    let change = topology.next_pairing(joiner, |node| peers.location(node));
    change.map(Pairing::Assign)
}
