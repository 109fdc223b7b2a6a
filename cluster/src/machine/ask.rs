//! What this node wants of the cluster. One thing at a time, asked again until the log says that it is done: a message may be
//! lost, a leader may go. The log tells copies apart by their stamp.

use std::collections::VecDeque;

use super::{AGAIN, Machine, PATIENCE};
use crate::frame::Body;
use crate::raft::state::{Order, Request, Stamp};
use crate::refusal::Refusal;
use crate::topology::Applied;

/// Clients that wait for their turn.
const QUEUE_MAX: usize = 1024;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Proposals {
    number: u64,
    /// Nothing that this node has asked for earlier can still be made: the log has come to a later request.
    is_settled: bool,
    current: Option<PendingProposal>,
    queue: VecDeque<Waiting>,
}

/// Who wants it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Proposer {
    /// The machine itself.
    Nobody,
    Client(u64),
    /// Its failover: see `force.rs`.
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

    /// Whether the cluster has been asked for something, and has not answered yet.
    pub(super) fn is_under_way(&self) -> bool {
        self.current.is_some()
    }

    /// See the field.
    pub(super) fn is_settled(&self) -> bool {
        self.is_settled
    }

    /// What is asked for now is not wanted any more.
    pub(super) fn forget(&mut self) {
        self.is_settled &= self.current.take().is_none();
    }

    /// The node has gone; the log that it was to be let go from will not say so any more.
    pub(super) fn forget_leaving(&mut self) {
        self.queue.retain(|waiting| waiting.order != Order::Leave);
        let is_it = |asking: &mut PendingProposal| asking.request.order == Order::Leave;
        self.is_settled &= self.current.take_if(is_it).is_none();
    }

    /// The failover is not wanted any more.
    pub(super) fn forget_failover(&mut self) {
        self.queue
            .retain(|waiting| waiting.by != Proposer::Failover);
        let is_it = |asking: &mut PendingProposal| asking.by == Proposer::Failover;
        self.is_settled &= self.current.take_if(is_it).is_none();
    }

    /// Clients whose turn does not come. They are not kept in the queue.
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

    /// While the node asks others to take it in, its own log is not changed any more: they would never hear of that.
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

    /// To the leader, whoever it is.
    fn carry(&mut self, request: Request) {
        if self.engine.is_leader() {
            self.take(request);
        } else if let Some(leader) = self.node_of(self.engine.leader()) {
            self.send(leader, Body::Ask(request));
        }
    }

    /// The leader has got a request.
    pub(super) fn take(&mut self, request: Request) {
        if !self.engine.is_leader() {
            return;
        }
        let goes = match request.order {
            // Refused where all see it.
            Order::Forget(node) if node == request.origin => None,
            Order::Forget(node) => Some(node),
            Order::Leave => Some(request.origin),
            Order::Change(_) => None,
        };
        match goes.filter(|&node| self.topology().member(node).is_some()) {
            Some(_) => self.request_removal(request),
            // It is refused only where it will be asked again.
            None => {
                self.engine.propose(&request);
            }
        }
    }

    /// The log has come to a request of this node.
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
