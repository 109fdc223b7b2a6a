//! This node's Raft proposals. One is in flight at a time, and it is retried until it is applied, because messages can
//! be lost and the leader can change. The state machine discards duplicates by sequence number.

use std::collections::VecDeque;

use super::{AGAIN, Machine, PATIENCE};
use crate::frame::Body;
use crate::raft::state::{Order, Request, Stamp};
use crate::refusal::Refusal;
use crate::topology::Applied;

/// Maximum number of queued proposals.
const QUEUE_MAX: usize = 1024;

/// The proposal in flight and the queue behind it.
#[derive(Debug, Default)]
pub(super) struct Proposals {
    number: u64,
    /// True if no abandoned proposal of this node can still take effect, because a later one has been applied.
    is_settled: bool,
    current: Option<PendingProposal>,
    queue: VecDeque<Waiting>,
}

/// The recipient of a proposal's result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Proposer {
    /// The state machine itself.
    Nobody,
    Client(u64),
    /// A forced failover; see `forced_failover.rs`.
    Failover,
}

#[derive(Debug)]
struct PendingProposal {
    request: Request,
    by: Proposer,
    age: u32,
}

#[derive(Debug)]
struct Waiting {
    order: Order,
    by: Proposer,
    age: u32,
}

impl Proposals {
    pub(super) fn is_idle(&self) -> bool {
        self.current.is_none() && self.queue.is_empty()
    }

    /// Whether a proposal has been sent and has no result yet.
    pub(super) fn is_under_way(&self) -> bool {
        self.current.is_some()
    }

    /// Whether no abandoned proposal can still take effect.
    pub(super) fn is_settled(&self) -> bool {
        self.is_settled
    }

    /// Abandons the proposal in flight.
    pub(super) fn forget(&mut self) {
        self.is_settled &= self.current.take().is_none();
    }

    /// Abandons the proposal to leave. Once the node has left, it no longer receives the log that has the result.
    pub(super) fn forget_leaving(&mut self) {
        self.queue.retain(|waiting| waiting.order != Order::Leave);
        let is_it = |asking: &mut PendingProposal| asking.request.order == Order::Leave;
        self.is_settled &= self.current.take_if(is_it).is_none();
    }

    /// Abandons the proposals of a forced failover.
    pub(super) fn forget_failover(&mut self) {
        self.queue
            .retain(|waiting| waiting.by != Proposer::Failover);
        let is_it = |asking: &mut PendingProposal| asking.by == Proposer::Failover;
        self.is_settled &= self.current.take_if(is_it).is_none();
    }

    /// Ages the queue by one tick, removes client proposals that have timed out, and returns their clients.
    fn late(&mut self) -> Vec<u64> {
        let mut late = Vec::new();
        self.queue.retain_mut(|waiting| {
            waiting.age += 1;
            match waiting.by {
                Proposer::Client(client) if waiting.age > PATIENCE => {
                    late.push(client);
                    false
                }
                _ => true,
            }
        });
        late
    }
}

impl Machine {
    pub(super) fn ask(&mut self, by: Proposer, order: Order) {
        if let (Proposer::Client(client), Order::Change(change)) = (by, &order)
            && self.is_confirmed(client, change)
        {
            return;
        }
        self.ask_log(by, order);
    }

    pub(super) fn ask_log(&mut self, by: Proposer, order: Order) {
        if self.asks.queue.len() >= QUEUE_MAX {
            if let Proposer::Client(client) = by {
                self.answer(client, Err(Refusal::TooManyChanges));
            }
            return;
        }
        self.asks.queue.push_back(Waiting { order, by, age: 0 });
        self.ask_next();
    }

    /// Sends the next queued proposal. A node that is joining another cluster proposes nothing, because the change
    /// would not carry over.
    fn ask_next(&mut self) {
        let is_going = self.identity.joining.is_some();
        if self.asks.current.is_some() || is_going || !self.knows_the_log() {
            return;
        }
        let Some(Waiting { order, by, age }) = self.asks.queue.pop_front() else {
            return;
        };
        self.asks.number += 1;
        let request = Request {
            origin: self.identity.node,
            stamp: Stamp {
                start: self.identity.start,
                number: self.asks.number,
            },
            order,
        };
        self.asks.current = Some(PendingProposal {
            request: request.clone(),
            by,
            age,
        });
        self.carry(request);
    }

    pub(super) fn drop_queued_proposals(&mut self) {
        for waiting in std::mem::take(&mut self.asks.queue) {
            match waiting.by {
                Proposer::Client(client) => self.answer(client, Err(Refusal::NotProposed)),
                Proposer::Failover => self.promoted(Err(Refusal::NotProposed)),
                Proposer::Nobody => {}
            }
        }
    }

    /// Passes a request to the Raft leader, if one is known.
    fn carry(&mut self, request: Request) {
        if self.engine.is_leader() {
            self.take(request);
        } else if let Some(leader) = self.node_of(self.engine.leader()) {
            self.send(leader, Body::Ask(request));
        }
    }

    /// Handles a proposal on the Raft leader.
    pub(super) fn take(&mut self, request: Request) {
        if !self.engine.is_leader() {
            return;
        }
        let goes = match request.order {
            // Appended as a normal entry, which every node rejects when applying it.
            Order::Forget(node) if node == request.origin => None,
            Order::Forget(node) => Some(node),
            Order::Leave => Some(request.origin),
            Order::Change(_) => None,
        };
        match goes.filter(|&node| self.topology().member(node).is_some()) {
            Some(_) => self.request_removal(request),
            // If Raft drops the proposal, its sender retries.
            None => {
                self.engine.propose(&request);
            }
        }
    }

    /// Completes the proposal in flight if it has this sequence number.
    pub(super) fn answered(&mut self, stamp: Stamp, outcome: Result<Applied, Refusal>) {
        let is_awaited = |asking: &mut PendingProposal| asking.request.stamp == stamp;
        let Some(asking) = self.asks.current.take_if(is_awaited) else {
            return;
        };
        self.asks.is_settled = true;
        match asking.by {
            Proposer::Client(client) => self.answer(client, outcome),
            Proposer::Failover => self.promoted(outcome),
            Proposer::Nobody => {
                if asking.request.order == Order::Leave
                    && let Err(refusal) = outcome
                    && let Some(client) = self.departure.cancel_reset()
                {
                    self.answer(client, Err(refusal));
                }
            }
        }
        self.ask_next();
    }

    pub(super) fn tick_asks(&mut self) {
        for client in self.asks.late() {
            self.answer(client, Err(Refusal::NotProposed));
        }
        let Some(asking) = &mut self.asks.current else {
            return self.ask_next();
        };
        asking.age += 1;
        let Request { origin, stamp, .. } = asking.request;
        let is_late = asking.age > PATIENCE && matches!(asking.by, Proposer::Client(_));
        if self.engine.state().has_dealt_with(origin, stamp) {
            return self.answered(stamp, Err(Refusal::OutcomeUnknown));
        }
        if is_late {
            self.answered(stamp, Err(Refusal::Uncommitted));
            self.asks.is_settled = false;
            return;
        }
        if asking.age % AGAIN == 0 && self.identity.joining.is_none() {
            let request = asking.request.clone();
            self.carry(request);
        }
    }
}
