//! This node's Raft proposals. One is in flight at a time, and it is retried until it is applied, because messages can
//! be lost and the leader can change. The state machine discards duplicates by sequence number.
//!
//! As an exception, the leader has several promotions in flight, so that shards which fail together share messages and
//! fsyncs. If a later one overtakes an earlier one, the earlier one is discarded, and its failover proposes it again.

use std::collections::VecDeque;

use super::{LocalNode, REQUEST_TIMEOUT_TICKS, RETRY_TICKS};
use crate::id::NodeId;
use crate::raft::state::{Proposal, Request, RequestSeq};
use crate::refusal::Refusal;
use crate::topology::Change;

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
pub(super) struct PendingProposal {
    pub(super) request: Request,
    pub(super) proposer: Proposer,
    age: u32,
}

impl PendingProposal {
    /// Returns the error to complete the proposal with, if its result is no longer expected.
    pub(super) fn failure(&self, local: &LocalNode) -> Option<Refusal> {
        let Request { origin, seq, .. } = self.request;
        if local.raft().state().has_processed(origin, seq) {
            return Some(Refusal::OutcomeUnknown);
        }
        let is_client = matches!(self.proposer, Proposer::Client(_));
        (is_client && self.age > REQUEST_TIMEOUT_TICKS).then_some(Refusal::Uncommitted)
    }

    pub(super) fn is_retry_due(&self, local: &LocalNode) -> bool {
        self.age.is_multiple_of(RETRY_TICKS) && !local.is_joining()
    }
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

    pub(super) fn is_settled(&self) -> bool {
        self.is_settled
    }

    /// Returns false if the queue is full.
    pub(super) fn enqueue(
        &mut self,
        proposer: Proposer,
        proposal: Proposal,
        local: &mut LocalNode,
    ) -> bool {
        if self.queue.len() >= QUEUE_MAX {
            if let Proposer::Client(client) = proposer {
                local.reply(client, Err(Refusal::TooManyChanges));
            }
            return false;
        }
        self.queue.push_back(QueuedProposal {
            proposal,
            proposer,
            age: 0,
        });
        true
    }

    /// Gives the next queued proposal its sequence number, and returns the request to send. A node that is joining
    /// another cluster proposes nothing, because the change would not carry over.
    pub(super) fn start_next(&mut self, local: &LocalNode) -> Option<Request> {
        let has_turn = !self.is_in_flight() || (local.raft().is_leader() && self.may_overlap());
        if local.is_joining() || !local.has_log() || !has_turn {
            return None;
        }
        let queued = self.queue.pop_front()?;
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
        Some(request)
    }

    /// Removes a proposal in flight. One that is abandoned may still take effect.
    pub(super) fn complete(
        &mut self,
        seq: RequestSeq,
        is_abandoned: bool,
    ) -> Option<PendingProposal> {
        let pending = self.take(|it| it.request.seq == seq)?;
        self.is_settled = !is_abandoned;
        Some(pending)
    }

    /// Empties the queue, and returns the proposers that waited in it.
    pub(super) fn take_queue(&mut self) -> Vec<Proposer> {
        self.queue.drain(..).map(|it| it.proposer).collect()
    }

    pub(super) fn abandon_in_flight(&mut self, local: &mut LocalNode) {
        for lost in self.in_flight.drain(..) {
            self.is_settled = false;
            if let Proposer::Client(client) = lost.proposer {
                local.reply(client, Err(Refusal::Uncommitted));
            }
        }
    }

    fn take(&mut self, is_match: impl Fn(&PendingProposal) -> bool) -> Option<PendingProposal> {
        let at = self.in_flight.iter().position(is_match)?;
        Some(self.in_flight.remove(at))
    }

    /// Returns whether the first queued proposal may join those in flight on a leader.
    fn may_overlap(&self) -> bool {
        let is_promotion = |proposer, proposal: &Proposal| {
            matches!(proposer, Proposer::Client(_))
                && matches!(proposal, Proposal::Change(Change::Promote { .. }))
        };
        let (next, mut in_flight) = (self.queue.front(), self.in_flight.iter());
        self.in_flight.len() < PROMOTIONS_MAX
            && next.is_some_and(|it| is_promotion(it.proposer, &it.proposal))
            && in_flight.all(|it| is_promotion(it.proposer, &it.request.proposal))
    }

    /// Abandons the proposals of a forced failover.
    pub(super) fn abandon_failover(&mut self) {
        self.queue
            .retain(|queued| queued.proposer != Proposer::Failover);
        self.is_settled &= self.take(|it| it.proposer == Proposer::Failover).is_none();
    }

    /// Refuses the queued proposals of clients that have timed out, and returns the proposals in flight.
    pub(super) fn tick(&mut self, local: &mut LocalNode) -> Vec<PendingProposal> {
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
        self.in_flight.iter_mut().for_each(|it| it.age += 1);
        self.in_flight.clone()
    }

    /// Fails a proposal that `node` may not support. The next tick sends the next one.
    pub(super) fn on_unsupported(&mut self, seq: RequestSeq, node: NodeId, local: &mut LocalNode) {
        if let Some(pending) = self.complete(seq, true)
            && let Proposer::Client(client) = pending.proposer
        {
            local.reply(client, Err(Refusal::NeedsUpgrade(node)));
        }
    }
}
