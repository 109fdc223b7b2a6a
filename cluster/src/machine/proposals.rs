//! This node's Raft proposals. One is in flight at a time, and it is retried until it is applied, because messages can
//! be lost and the leader can change. The state machine discards duplicates by sequence number.
//!
//! As an exception, the leader has several promotions in flight, so that shards which fail together share messages and
//! fsyncs. If a later one overtakes an earlier one, the earlier one is discarded, and its failover proposes it again.

use std::collections::VecDeque;

use super::{LocalNode, Machine, REQUEST_TIMEOUT_TICKS, RETRY_TICKS};
use crate::frame::Body;
use crate::id::NodeId;
use crate::raft::state::{Proposal, Request, RequestSeq};
use crate::refusal::Refusal;
use crate::topology::{Applied, Change};

/// Maximum number of queued proposals.
const QUEUE_MAX: usize = 1024;
/// Maximum number of promotions in flight.
const PROMOTIONS_MAX: usize = 64;

/// The proposals in flight and the queue behind them.
#[derive(Debug, Default)]
pub(super) struct Proposals {
    last_number: u64,
    /// True if no abandoned proposal of this node can still take effect, because a later one has been applied.
    is_settled: bool,
    in_flight: Vec<PendingProposal>,
    queue: VecDeque<QueuedProposal>,
}

/// The recipient of a proposal's result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Proposer {
    /// The state machine itself.
    Internal,
    Client(u64),
    /// A forced failover; see `forced_failover.rs`.
    Failover,
}

#[derive(Debug, Clone)]
struct PendingProposal {
    request: Request,
    proposer: Proposer,
    age: u32,
}

#[derive(Debug)]
struct QueuedProposal {
    proposal: Proposal,
    proposer: Proposer,
    age: u32,
}

impl Proposals {
    pub(super) fn is_idle(&self) -> bool {
        self.in_flight.is_empty() && self.queue.is_empty()
    }

    /// Whether a proposal has been sent and has no result yet.
    pub(super) fn is_in_flight(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// Returns the highest sequence number that this process has used.
    pub(super) fn last_seq(&self, local: &LocalNode) -> RequestSeq {
        RequestSeq {
            incarnation: local.identity().incarnation,
            number: self.last_number,
        }
    }

    /// Gives a proposal its sequence number, and returns the request to send.
    fn start(&mut self, queued: QueuedProposal, local: &LocalNode) -> Request {
        self.last_number += 1;
        let request = Request {
            origin: local.id(),
            seq: self.last_seq(local),
            proposal: queued.proposal,
        };
        self.in_flight.push(PendingProposal {
            request: request.clone(),
            proposer: queued.proposer,
            age: queued.age,
        });
        request
    }

    fn take(&mut self, is_match: impl Fn(&PendingProposal) -> bool) -> Option<PendingProposal> {
        let at = self.in_flight.iter().position(is_match)?;
        Some(self.in_flight.remove(at))
    }

    /// Returns whether the first queued proposal may join those in flight on a leader.
    fn may_overlap(&self) -> bool {
        let is_promotion = |proposer, proposal: &Proposal| {
            matches!(
                (proposer, proposal),
                (
                    Proposer::Client(_),
                    Proposal::Change(Change::Promote { .. })
                )
            )
        };
        self.in_flight.len() < PROMOTIONS_MAX
            && self
                .queue
                .front()
                .is_some_and(|it| is_promotion(it.proposer, &it.proposal))
            && self
                .in_flight
                .iter()
                .all(|it| is_promotion(it.proposer, &it.request.proposal))
    }

    /// Abandons the proposals of a forced failover.
    pub(super) fn abandon_failover(&mut self) {
        self.queue
            .retain(|queued| queued.proposer != Proposer::Failover);
        self.is_settled &= self.take(|it| it.proposer == Proposer::Failover).is_none();
    }

    /// Ages the queue by one tick, and refuses client proposals that have timed out.
    fn expire(&mut self, local: &mut LocalNode) {
        self.queue.retain_mut(|queued| {
            queued.age += 1;
            match queued.proposer {
                Proposer::Client(client) if queued.age > REQUEST_TIMEOUT_TICKS => {
                    local.reply(client, Err(Refusal::NotProposed));
                    false
                }
                _ => true,
            }
        });
    }

    /// Fails a proposal that `node` may not support. The next tick sends the next one.
    pub(super) fn on_unsupported(&mut self, seq: RequestSeq, node: NodeId, local: &mut LocalNode) {
        let Some(pending) = self.take(|it| it.request.seq == seq) else {
            return;
        };
        self.is_settled = false;
        if let Proposer::Client(client) = pending.proposer {
            local.reply(client, Err(Refusal::NeedsUpgrade(node)));
        }
    }
}

impl Machine {
    pub(super) fn propose(&mut self, proposer: Proposer, proposal: Proposal) {
        if let (Proposer::Client(client), Proposal::Change(change)) = (proposer, &proposal)
            && self.proposals.is_settled
            && self
                .no_ops
                .try_confirm(client, change, &mut self.local, &mut self.read_index)
        {
            return;
        }
        self.enqueue_proposal(proposer, proposal);
    }

    pub(super) fn enqueue_proposal(&mut self, proposer: Proposer, proposal: Proposal) {
        if self.proposals.queue.len() >= QUEUE_MAX {
            if let Proposer::Client(client) = proposer {
                self.local.reply(client, Err(Refusal::TooManyChanges));
            }
            return;
        }
        self.proposals.queue.push_back(QueuedProposal {
            proposal,
            proposer,
            age: 0,
        });
        self.propose_next();
    }

    /// Sends the next queued proposals. A node that is joining another cluster proposes nothing, because the change
    /// would not carry over.
    fn propose_next(&mut self) {
        while !self.local.is_joining()
            && self.local.has_log()
            && (!self.proposals.is_in_flight()
                || (self.is_leader() && self.proposals.may_overlap()))
            && let Some(queued) = self.proposals.queue.pop_front()
        {
            let request = self.proposals.start(queued, &self.local);
            self.forward_to_leader(request);
        }
    }

    pub(super) fn drop_queued_proposals(&mut self) {
        for queued in std::mem::take(&mut self.proposals.queue) {
            match queued.proposer {
                Proposer::Client(client) => self.local.reply(client, Err(Refusal::NotProposed)),
                Proposer::Failover => self.on_promotion_result(Err(Refusal::NotProposed)),
                Proposer::Internal => {}
            }
        }
    }

    /// Fails all changes that this node has proposed. Called when it leaves its cluster: it no longer receives their
    /// results, and must not apply them to the new cluster that it forms alone.
    pub(super) fn fail_proposals(&mut self) {
        self.no_ops.fail_all(&mut self.local);
        self.drop_queued_proposals();
        for lost in std::mem::take(&mut self.proposals.in_flight) {
            self.proposals.is_settled = false;
            if let Proposer::Client(client) = lost.proposer {
                self.local.reply(client, Err(Refusal::Uncommitted));
            }
        }
        self.finish_forced_failover(Err(Refusal::ForceUncommitted));
    }

    /// Passes a request to the Raft leader, if one is known.
    fn forward_to_leader(&mut self, request: Request) {
        if self.is_leader() {
            self.on_proposal(request);
        } else if let Some(leader) = self.leader() {
            match self.peers.is_older_than(leader, request.proposal.version()) {
                true => self
                    .proposals
                    .on_unsupported(request.seq, leader, &mut self.local),
                false => self.local.send(leader, Body::Propose(request)),
            }
        }
    }

    /// Handles a proposal on the Raft leader.
    pub(super) fn on_proposal(&mut self, request: Request) {
        if !self.is_leader() || !self.check_version(&request) {
            return;
        }
        let to_remove = match request.proposal {
            // A node cannot forget itself. The request is appended as a normal entry, which every node rejects when
            // applying it.
            Proposal::Forget(node) if node == request.origin => None,
            Proposal::Forget(node) => Some(node),
            Proposal::Leave => Some(request.origin),
            Proposal::Change(_) => None,
        };
        match to_remove.filter(|&node| self.local.member(node).is_some()) {
            Some(_) => {
                if self.membership.request_removal(request) {
                    self.advance_membership();
                }
            }
            // Every entry goes to every member, so appending retries would slow a busy leader further.
            None if self.local.raft().has_logged(&request) => {}
            // If Raft drops the proposal, its sender retries.
            None => {
                self.local.raft_mut().propose(&request);
            }
        }
    }

    /// Completes the proposal in flight that has this sequence number.
    pub(super) fn complete_proposal(&mut self, seq: RequestSeq, outcome: Result<Applied, Refusal>) {
        let Some(pending) = self.proposals.take(|it| it.request.seq == seq) else {
            return;
        };
        self.proposals.is_settled = true;
        match pending.proposer {
            Proposer::Client(client) => self.local.reply(client, outcome),
            Proposer::Failover => self.on_promotion_result(outcome),
            Proposer::Internal => {
                if pending.request.proposal == Proposal::Leave
                    && let Err(refusal) = outcome
                    && let Some(client) = self.departure.cancel_reset()
                {
                    self.local.reply(client, Err(refusal));
                }
            }
        }
        self.propose_next();
    }

    pub(super) fn tick_proposals(&mut self) {
        self.proposals.expire(&mut self.local);
        if !self.proposals.is_in_flight() {
            return self.propose_next();
        }
        self.proposals
            .in_flight
            .iter_mut()
            .for_each(|it| it.age += 1);
        for pending in self.proposals.in_flight.clone() {
            let Request { origin, seq, .. } = pending.request;
            if self.local.raft().state().has_processed(origin, seq) {
                self.complete_proposal(seq, Err(Refusal::OutcomeUnknown));
            } else if pending.age > REQUEST_TIMEOUT_TICKS
                && matches!(pending.proposer, Proposer::Client(_))
            {
                self.complete_proposal(seq, Err(Refusal::Uncommitted));
                self.proposals.is_settled = false;
            } else if pending.age % RETRY_TICKS == 0 && !self.local.is_joining() {
                self.forward_to_leader(pending.request);
            }
        }
    }
}
