//! Membership changes on the Raft leader: removing members, admitting nodes and choosing voters, one change at a time.

use std::collections::BTreeMap;

use super::Machine;
use super::ask::Proposer;
use super::placement::{Candidate, Liveness, Placement, Vote};
use crate::frame::Body;
use crate::id::NodeId;
use crate::raft::state::{JoinRequest, Membership, Order, Request};
use crate::switches::{Rule, is_off};
use crate::topology::{Change, Member, RaftId};

/// Interval between notifications to members that do not replicate the log yet (1 s).
const WELCOME_AGAIN: u32 = 40;

/// How long a voter must be unreachable before it is replaced (5 s).
const GONE: u32 = 200;

/// Membership changes that the Raft leader has yet to propose. Their senders retry, so a new leader starts with none.
#[derive(Debug, Default)]
pub(super) struct MembershipQueue {
    admissions: BTreeMap<NodeId, JoinRequest>,
    removals: Vec<Request>,
    /// Ticks since the leader last notified the members that do not replicate its log yet.
    announcement_age: u32,
}

impl MembershipQueue {
    pub(super) fn has_admissions(&self) -> bool {
        !self.admissions.is_empty()
    }

    pub(super) fn clear(&mut self) {
        self.admissions.clear();
        self.removals.clear();
    }

    /// Makes the next tick notify the members that have not joined this generation.
    pub(super) fn announce_soon(&mut self) {
        self.announcement_age = WELCOME_AGAIN;
    }
}

impl Machine {
    pub(super) fn request_admission(&mut self, request: JoinRequest) {
        self.membership
            .admissions
            .insert(request.admission.node, request);
        self.govern();
    }

    pub(super) fn request_removal(&mut self, request: Request) {
        if !self.membership.removals.contains(&request) {
            self.membership.removals.push(request);
            self.govern();
        }
    }

    pub(super) fn govern(&mut self) {
        if !self.knows_the_log() || !self.engine.may_change_members() || self.is_merging() {
            return;
        }
        // A demotion that an earlier leader proposed can commit after this node's election, and voters ignore a learner's fences.
        if !self.engine.is_voter() {
            self.step_back();
            return;
        }
        if !self.dismiss_next() && !self.admit_next() && !self.remove_stray() {
            self.balance_voters();
        }
    }

    /// Removes a Raft ID that belongs to no member. One is left behind if a node is removed while it is being
    /// readmitted.
    fn remove_stray(&mut self) -> bool {
        let conf = self.engine.log().conf();
        let mut names = conf.voters.iter().chain(&conf.learners);
        let is_stray = |&&id: &&RaftId| self.topology().member_by_raft_id(id).is_none();
        let Some(&stray) = names.find(is_stray).filter(|&&id| id != self.engine.id()) else {
            return false;
        };
        self.engine
            .propose_membership(stray, &Membership::Supersede(stray))
    }

    /// Handles the next queued removal. Returns whether it started a change.
    fn dismiss_next(&mut self) -> bool {
        let Some(request) = self.membership.removals.first().cloned() else {
            return false;
        };
        let node = match request.order {
            Order::Forget(node) => node,
            _ => request.origin,
        };
        let Some(raft_id) = self.topology().member(node).map(|member| member.raft_id) else {
            self.membership.removals.remove(0);
            // Already removed. A normal entry delivers that result to the proposer.
            return self.engine.propose(&request);
        };
        if raft_id == self.engine.id() {
            return self.step_back();
        }
        if self.engine.log().conf().voters == [raft_id] {
            return false;
        }
        self.membership.removals.remove(0);
        self.engine
            .propose_membership(raft_id, &Membership::Dismiss(request))
    }

    /// Transfers Raft leadership so that another leader can remove this node. Returns whether it took a step toward
    /// that.
    fn step_back(&mut self) -> bool {
        let voters = self.engine.log().conf().voters.clone();
        let others = voters.iter().filter(|&&voter| voter != self.engine.id());
        let matched = |voter: RaftId| self.engine.progress_of(voter).map(|(matched, _)| matched);
        let successor = others.copied().max_by_key(|&voter| matched(voter));
        match successor {
            Some(successor) => {
                self.engine.transfer(successor);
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
        let known = member.map(|member| (member.join, member.raft_id));
        match known {
            Some((join, raft_id))
                if join > request.admission.join
                    || (join == request.admission.join && self.takes_part(raft_id)) =>
            {
                self.membership.admissions.remove(&request.admission.node);
                self.welcome_one(request.admission.node, request.admission.join);
                false
            }
            Some((_, raft_id)) if self.takes_part(raft_id) => self
                .engine
                .propose_membership(raft_id, &Membership::Supersede(raft_id)),
            None if self
                .engine
                .state()
                .has_joined(request.admission.node, request.admission.join) =>
            {
                // The node was admitted and has left since.
                self.membership.admissions.remove(&request.admission.node);
                false
            }
            _ => {
                let raft_id = match known.filter(|_| is_off(Rule::NamesAreNew)) {
                    Some((_, old)) => old,
                    None => self.topology().next_raft_id(),
                };
                self.engine
                    .propose_membership(raft_id, &Membership::Admit(request))
            }
        }
    }

    /// Whether `raft_id` is a voter or a learner. A member may be neither: a new generation starts with only its
    /// creator in the Raft configuration.
    pub(super) fn takes_part(&self, raft_id: RaftId) -> bool {
        let conf = self.engine.log().conf();
        conf.voters.contains(&raft_id) || conf.learners.contains(&raft_id)
    }

    /// Sends `Accepted` to the nodes whose admission has been applied.
    pub(super) fn welcome(&mut self) {
        if !self.engine.is_leader() {
            return;
        }
        let joins: Vec<_> = self
            .membership
            .admissions
            .values()
            .map(|request| (request.admission.node, request.admission.join))
            .collect();
        for (node, join) in joins {
            if self.welcome_one(node, join) {
                self.membership.admissions.remove(&node);
            }
        }
    }

    pub(super) fn welcome_one(&mut self, node: NodeId, join: u64) -> bool {
        let member = self.topology().member(node);
        let Some(raft_id) = member
            .filter(|member| member.join == join && self.takes_part(member.raft_id))
            .map(|member| member.raft_id)
        else {
            return false;
        };
        self.send(node, Body::Accepted { raft_id, join });
        true
    }

    /// Periodically resends `Accepted` to learners that have not responded, and invites members outside the Raft
    /// configuration to rejoin.
    pub(super) fn welcome_again(&mut self) {
        self.membership.announcement_age += 1;
        if self.membership.announcement_age < WELCOME_AGAIN || !self.engine.is_leader() {
            return;
        }
        self.membership.announcement_age = 0;
        let conf = self.engine.log().conf();
        let is_silent = |id: RaftId| matches!(self.engine.progress_of(id), Some((0, _)));
        let silent = conf.learners.iter().filter(|&&id| is_silent(id));
        let members = silent.filter_map(|&id| self.topology().member_by_raft_id(id));
        let joins: Vec<_> = members.map(|(node, member)| (node, member.join)).collect();
        for (node, join) in joins {
            self.welcome_one(node, join);
        }
        let members = self.topology().members().iter();
        let absent = members.filter(|(_, member)| !self.takes_part(member.raft_id));
        let absent: Vec<NodeId> = absent.map(|(&node, _)| node).collect();
        for node in absent {
            self.send(node, Body::Call);
        }
    }

    /// Removes a member that reports being in another cluster, unless it was admitted with a join number higher than
    /// `join`.
    pub(super) fn let_go(&mut self, node: NodeId, join: u64) {
        let member = self.topology().member(node);
        let is_it = member.is_some_and(|member| member.join <= join);
        if is_it && self.engine.is_leader() && self.asks.is_idle() && !self.is_merging() {
            self.ask(Proposer::Nobody, Order::Change(Change::FlushSlots { node }));
            self.ask(Proposer::Nobody, Order::Forget(node));
        }
    }

    fn balance_voters(&mut self) {
        if let Some((id, change)) = self.placement().next_change() {
            self.engine.propose_membership(id, &change);
        }
    }

    fn placement(&self) -> Placement<'_> {
        let members = self.topology().members().iter();
        Placement::new(members.filter_map(|(&node, member)| {
            Some(Candidate {
                member,
                zone: self.peers.zone(node).unwrap_or_default(),
                liveness: self.liveness(node),
                vote: self.vote(member)?,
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
        let is_displaced = self
            .topology()
            .sharing_address(node)
            .any(|other| self.peers.silence(other).is_none());
        match (silence >= GONE || is_displaced) && !is_off(Rule::DeadVotersAreReplaced) {
            true => Liveness::Dead,
            false => Liveness::Silent,
        }
    }

    /// Returns the member's Raft role, or `None` if it has not joined this generation.
    fn vote(&self, member: &Member) -> Option<Vote> {
        let log = self.engine.log();
        let (matched, is_active) = self.engine.progress_of(member.raft_id)?;
        Some(match member.raft_id {
            id if id == self.engine.id() => Vote::Leader,
            id if log.conf().voters.contains(&id) => Vote::Follower,
            _ if is_active && matched > 0 && matched >= log.commit() => Vote::Eligible,
            _ => Vote::Lagging,
        })
    }

    fn promote_learner(&mut self) -> bool {
        self.placement()
            .best_learner()
            .is_some_and(|id| self.engine.propose_membership(id, &Membership::Promote(id)))
    }
}
