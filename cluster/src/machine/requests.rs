//! Routes proposals from their proposer to the Raft leader, and their results back.
//!
//! ```text
//!   client, ForcedFailover, this node ──▶ NoOps or Proposals ──▶ leader: version gate ──▶ MembershipQueue or the log
//! ```

use std::net::IpAddr;

use super::forced_failover::{Context, ForceRequest, ForcedFailover, Step};
use super::membership::Pairing;
use super::no_ops::PendingNoOp;
use super::proposals::Proposer;
use super::version_gate::{self, Gate};
use super::{JoinRequest, Machine, Proposal, Request, RequestSeq};
use crate::frame::Body;
use crate::id::NodeId;
use crate::record::{Generation, Takeover};
use crate::refusal::Refusal;
use crate::slot::SlotSet;
use crate::topology::{Applied, Change};

// The proposer's side.
impl Machine {
    pub(super) fn propose(&mut self, proposer: Proposer, proposal: Proposal) {
        if let (Proposer::Client(client), Proposal::Change(change)) = (proposer, &proposal)
            && self.proposals.is_settled()
            && self
                .no_ops
                .try_confirm(client, change, &mut self.local, &mut self.read_index)
        {
            return;
        }
        self.enqueue_proposal(proposer, proposal);
    }

    fn enqueue_proposal(&mut self, proposer: Proposer, proposal: Proposal) {
        if self.proposals.enqueue(proposer, proposal, &mut self.local) {
            self.propose_next();
        }
    }

    fn propose_next(&mut self) {
        while let Some(request) = self.proposals.start_next(&self.local) {
            self.forward_to_leader(request);
        }
    }

    /// Passes a request to the Raft leader, if one is known.
    fn forward_to_leader(&mut self, request: Request) {
        if self.is_leader() {
            self.on_proposal(request);
        } else if let Some(leader) = self.leader() {
            let (proposals, local) = (&mut self.proposals, &mut self.local);
            match self.peers.is_older_than(leader, request.proposal.version()) {
                true => proposals.on_unsupported(request.seq, leader, local),
                false => local.send(leader, Body::Propose(request)),
            }
        }
    }

    pub(super) fn tick_proposals(&mut self) {
        let in_flight = self.proposals.tick(&mut self.local);
        if in_flight.is_empty() {
            return self.propose_next();
        }
        for pending in in_flight {
            if let Some(refusal) = pending.failure(&self.local) {
                self.complete_proposal(pending.request.seq, Err(refusal));
            } else if pending.is_retry_due(&self.local) {
                self.forward_to_leader(pending.request);
            }
        }
    }

    /// Completes the proposal in flight that has this sequence number.
    pub(super) fn complete_proposal(&mut self, seq: RequestSeq, outcome: Result<Applied, Refusal>) {
        let is_abandoned = outcome == Err(Refusal::Uncommitted);
        let Some(pending) = self.proposals.complete(seq, is_abandoned) else {
            return;
        };
        let is_reset =
            pending.proposer == Proposer::Internal && pending.request.proposal == Proposal::Leave;
        if is_reset
            && outcome.is_err()
            && let Some(reset) = self.departure.take_reset()
        {
            self.local.reply(reset.client, outcome);
        } else {
            self.report(pending.proposer, outcome);
        }
        self.propose_next();
    }

    fn report(&mut self, proposer: Proposer, outcome: Result<Applied, Refusal>) {
        match proposer {
            Proposer::Client(client) => self.local.reply(client, outcome),
            Proposer::Failover => self.step_forced_failover(|it, cx| it.on_result(outcome, cx)),
            Proposer::Internal => {}
        }
    }

    pub(super) fn drop_queued_proposals(&mut self) {
        for proposer in self.proposals.take_queue() {
            self.report(proposer, Err(Refusal::NotProposed));
        }
    }

    /// Fails all changes that this node has proposed. Called when it leaves its cluster: it no longer receives their
    /// results, and must not apply them to the new cluster that it forms alone.
    pub(super) fn fail_proposals(&mut self) {
        self.no_ops.fail_all(&mut self.local);
        self.drop_queued_proposals();
        self.proposals.abandon_in_flight(&mut self.local);
        self.step_forced_failover(|it, cx| it.finish(Err(Refusal::ForceUncommitted), cx));
    }

    /// Replies to clients whose read index has been applied. A change that is no longer a no-op is proposed instead.
    pub(super) fn check_no_ops(&mut self) {
        for PendingNoOp { client, change, .. } in self.no_ops.take_applied(self.applied()) {
            match self.topology().is_no_op(&change) {
                true => self.local.reply(client, Ok(Applied::Done)),
                false => self.enqueue_proposal(Proposer::Client(client), Proposal::Change(change)),
            }
        }
    }

    /// Proposes all pending no-ops. Called when the log is replaced, which invalidates their read indexes.
    pub(super) fn propose_pending_no_ops(&mut self) {
        for PendingNoOp { client, change, .. } in self.no_ops.take_all() {
            self.enqueue_proposal(Proposer::Client(client), Proposal::Change(change));
        }
    }
}

// The Raft leader's side.
impl Machine {
    pub(super) fn on_proposal(&mut self, request: Request) {
        if !self.is_leader() {
            return;
        }
        let (required, seq) = (request.proposal.version(), request.seq);
        match version_gate::check(required, &self.local, &self.peers, &self.membership) {
            Gate::Open => {
                if self.membership.on_proposal(request, &mut self.local) {
                    self.advance_membership();
                }
            }
            Gate::Undecided => {}
            Gate::Blocked(node) if request.origin == self.local.id() => {
                self.proposals.on_unsupported(seq, node, &mut self.local)
            }
            Gate::Blocked(node) => self
                .local
                .send(request.origin, Body::Unsupported { seq, node }),
        }
    }

    /// Handles a join request. If `target_generation` is set, the sender is rejoining its own cluster and needs at
    /// least that generation.
    pub(super) fn on_join(
        &mut self,
        mut applicant: JoinRequest,
        target_generation: Option<Generation>,
        source_ip: Option<IpAddr>,
    ) {
        let node = applicant.admission.node;
        if self.joins.yield_to(node, &mut self.local, &mut self.store) {
            return;
        }
        if applicant.admission.address.ip.is_none() {
            applicant.admission.address.ip = source_ip;
        }
        let (membership, local) = (&mut self.membership, &mut self.local);
        if membership.on_join(applicant, target_generation, local, &self.peers) {
            self.advance_membership();
        }
    }

    /// Removes a member that reports being in another cluster, unless it was admitted with a join number higher than
    /// `join_seq`.
    pub(super) fn on_join_withdrawn(&mut self, node: NodeId, join_seq: u64) {
        let member = self.local.member(node);
        let is_withdrawn = member.is_some_and(|member| member.join_seq <= join_seq);
        if is_withdrawn && self.is_leader() && self.proposals.is_idle() && !self.local.is_merging()
        {
            self.propose_change(Change::FlushSlots { node });
            self.propose(Proposer::Internal, Proposal::Forget(node));
        }
    }

    pub(super) fn advance_membership(&mut self) {
        let (is_idle, local) = (self.proposals.is_idle(), &mut self.local);
        match self.membership.advance(local, &self.peers, is_idle) {
            Some(Pairing::Greet(joiner)) => {
                let hello = self.hello_body(None, true);
                self.local.send_to(joiner.node, Some(joiner.address), hello);
            }
            Some(Pairing::Assign(change)) => self.propose_change(change),
            Some(Pairing::Wait) | None => {}
        }
    }
}

// The changes that this node proposes for itself.
impl Machine {
    fn propose_change(&mut self, change: Change) {
        self.propose(Proposer::Internal, Proposal::Change(change));
    }

    pub(super) fn on_slots_taken(&mut self, join_seq: u64, slots: SlotSet) {
        if let Some(change) = self.with_joins(|joins, cx| joins.on_slots_taken(join_seq, slots, cx))
        {
            self.propose_while_alone(change);
        }
    }

    pub(super) fn claim_all_slots(&mut self) {
        if self.topology().layout().is_some() {
            self.propose_while_alone(Change::AdoptSlots {
                node: self.local.id(),
                slots: SlotSet::full(),
                epoch: 1,
            });
        }
    }

    /// Appends a change to the log of this single node now, or not at all: a queued one could end up in the log of a
    /// cluster that the node joins.
    fn propose_while_alone(&mut self, change: Change) {
        if self.is_unattached()
            && self.is_leader()
            && self.proposals.is_idle()
            && !self.membership.has_admissions()
        {
            self.propose_change(change);
        }
    }

    pub(super) fn tick_address(&mut self) {
        self.own_address.tick(&self.local);
        if self.own_address.is_query_due(&self.local) {
            for peer in self.local.other_members() {
                self.local.send(peer, self.hello_body(None, false));
            }
        }
        let change = self.own_address.change(&self.local);
        for peer in self.own_address.tick_announcement(change.is_some()) {
            // Marked as a reply (`true`), so that the peer sends no `Hello` back.
            self.local.send(peer, self.hello_body(None, true));
        }
        // A join request carries the address.
        let may_propose =
            self.local.has_log() && self.proposals.is_idle() && !self.local.is_joining();
        if let Some(change) = change.filter(|_| may_propose) {
            self.propose_change(change);
        }
        let is_idle = self.proposals.is_idle();
        if let Some(change) = self.own_address.client_change(is_idle, &self.local) {
            self.propose_change(change);
        }
    }

    pub(super) fn repeat_takeover(&mut self) {
        if self.is_current()
            && self.proposals.is_idle()
            && let Some(Takeover { shard, epoch, .. }) =
                self.local_state.undone_takeover(&self.local)
        {
            self.propose_change(Change::forced(shard, epoch, self.local.id(), true));
        }
    }

    pub(super) fn force(&mut self, request: ForceRequest) {
        if !self.is_adopting() {
            self.step_forced_failover(|failover, cx| failover.start(request, cx));
        } else if request.is_takeover {
            // Create the cluster without the missing nodes.
            self.create_adopted_cluster(Some(request.client));
        } else {
            self.local
                .reply(request.client, Err(Refusal::AdoptionIncomplete));
        }
    }

    pub(super) fn step_forced_failover(
        &mut self,
        step: impl FnOnce(&mut ForcedFailover, &mut Context<'_>) -> Option<Step>,
    ) {
        let mut cx = Context {
            is_current: self.is_current(),
            local: &mut self.local,
            local_state: &mut self.local_state,
            proposals: &mut self.proposals,
            peers: &self.peers,
            contact: &self.contact,
        };
        match step(&mut self.forced_failover, &mut cx) {
            Some(Step::Propose(change)) => {
                self.propose(Proposer::Failover, Proposal::Change(change))
            }
            Some(Step::ReplaceLog(next)) => {
                let (identity, generation) = *next;
                self.replace_log(identity, generation.log, generation.results, None);
            }
            None => {}
        }
    }
}
