//! Tracks pending cluster commands. Each proposal gets a request ID, which the state machine returns with the result,
//! in fields named `client`.

use std::collections::{BTreeMap, VecDeque};

use almandine_cluster::machine::{Event, Proposal};
use almandine_cluster::refusal::Refusal;
use almandine_cluster::topology::Applied;
use almandine_engine::cluster::change::{ClusterChange, Force};
use almandine_engine::node::effects::ClusterRequest;

use crate::actors::shard::messages::ClusterReply;

/// Where a request is handled.
#[derive(Debug)]
pub(super) enum Route {
    Machine(Box<Event>),
    /// CLUSTER FAILOVER, which goes to the failure detector first.
    FailOver {
        client: u64,
        force: Force,
    },
    /// CLUSTER FAILOVER ABORT, which goes to the failure detector.
    AbortFailover {
        client: u64,
    },
}

impl Route {
    fn machine(event: Event) -> Route {
        Route::Machine(Box::new(event))
    }
}

/// The requests that await a result.
#[derive(Debug, Default)]
pub(super) struct PendingRequests {
    last_id: u64,
    /// Keyed by the request ID of the current proposal.
    in_flight: BTreeMap<u64, Pending>,
}

#[derive(Debug)]
struct Pending {
    /// The ID by which the command thread finds the blocked client, or `None` for an internal request.
    ticket: Option<u64>,
    rest: VecDeque<Proposal>,
}

impl PendingRequests {
    /// Starts a request and returns its route. `Err` is the reply to a request that completes immediately, successfully
    /// or not.
    pub(super) fn start(&mut self, request: ClusterRequest) -> Result<Route, ClusterReply> {
        let ticket = Some(request.ticket);
        match request.change {
            ClusterChange::Proposals(proposals) => {
                let mut rest = VecDeque::from(proposals);
                match rest.pop_front() {
                    Some(proposal) => Ok(Route::machine(
                        self.proposal(proposal, Pending { ticket, rest }),
                    )),
                    None => Err(done(request.ticket)),
                }
            }
            ClusterChange::ConfirmOwner(expected) => Ok(Route::machine(
                self.proposal(expected.barrier(), Pending::single(ticket)),
            )),
            ClusterChange::Meet { ip, bus_port } => {
                let client = self.register(Pending::single(ticket));
                Ok(Route::machine(Event::Meet {
                    client,
                    ip,
                    bus_port,
                }))
            }
            // The name did not resolve; otherwise `ConfigActor` would have replaced it with an address.
            ClusterChange::MeetHost { host, port, .. } => Err(ClusterReply {
                ticket: request.ticket,
                outcome: Err(Refusal::UnknownHost(format!("{host}:{port}"))),
            }),
            ClusterChange::Reset { is_hard, .. } => {
                let client = self.register(Pending::single(ticket));
                Ok(Route::machine(Event::Reset { client, is_hard }))
            }
            ClusterChange::Failover(force) => {
                let client = self.register(Pending::single(ticket));
                Ok(Route::FailOver { client, force })
            }
            ClusterChange::AbortFailover => {
                let client = self.register(Pending::single(ticket));
                Ok(Route::AbortFailover { client })
            }
            ClusterChange::Save => Err(done(request.ticket)),
        }
    }

    /// Allocates a request ID that no client waits for.
    pub(super) fn internal_id(&mut self) -> u64 {
        self.register(Pending::single(None))
    }

    /// Handles a result. Returns the request's next proposal as `Ok`, its final reply (successful or not) as `Err`, or
    /// `None` if no client is waiting.
    pub(super) fn on_result(
        &mut self,
        client: u64,
        outcome: Result<Applied, Refusal>,
    ) -> Option<Result<Event, ClusterReply>> {
        let mut pending = self.in_flight.remove(&client)?;
        let next = match outcome {
            Ok(_) => pending.rest.pop_front(),
            Err(_) => None,
        };
        match next {
            Some(proposal) => Some(Ok(self.proposal(proposal, pending))),
            None => {
                let ticket = pending.ticket?;
                Some(Err(ClusterReply { ticket, outcome }))
            }
        }
    }

    fn proposal(&mut self, proposal: Proposal, pending: Pending) -> Event {
        let client = self.register(pending);
        Event::Propose { client, proposal }
    }

    fn register(&mut self, pending: Pending) -> u64 {
        self.last_id += 1;
        self.in_flight.insert(self.last_id, pending);
        self.last_id
    }
}

impl Pending {
    fn single(ticket: Option<u64>) -> Pending {
        Pending {
            ticket,
            rest: VecDeque::new(),
        }
    }
}

fn done(ticket: u64) -> ClusterReply {
    ClusterReply {
        ticket,
        outcome: Ok(Applied::Done),
    }
}

#[cfg(test)]
mod tests {
    use almandine_cluster::id::NodeId;

    use super::*;

    fn proposals(count: u8) -> ClusterChange {
        let forget = |node| Proposal::Forget(NodeId::new([node; 20]));
        ClusterChange::Proposals((0..count).map(forget).collect())
    }

    fn machine_event(route: Route) -> Event {
        match route {
            Route::Machine(event) => *event,
            other => panic!("{other:?}"),
        }
    }

    fn client(event: &Event) -> u64 {
        match event {
            Event::Propose { client, .. } => *client,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn proposes_sequentially_and_replies_once() {
        let mut requests = PendingRequests::default();
        let first = requests.start(ClusterRequest {
            ticket: 7,
            change: proposals(2),
        });
        let first = client(&machine_event(first.expect("a first proposal")));
        let second = requests.on_result(first, Ok(Applied::Done));
        let second = client(
            &second
                .expect("the request is pending")
                .expect("a second proposal"),
        );
        let reply = requests.on_result(second, Ok(Applied::Done));
        let reply = reply
            .expect("the request is pending")
            .expect_err("no more proposals");
        assert_eq!((reply.ticket, reply.outcome), (7, Ok(Applied::Done)));
        assert!(requests.on_result(second, Ok(Applied::Done)).is_none());
    }

    #[test]
    fn refusal_cancels_remaining_proposals() {
        let mut requests = PendingRequests::default();
        let first = requests.start(ClusterRequest {
            ticket: 7,
            change: proposals(3),
        });
        let first = client(&machine_event(first.expect("a first proposal")));
        let refusal = Refusal::LastNode;
        let reply = requests.on_result(first, Err(refusal.clone()));
        let reply = reply
            .expect("the request is pending")
            .expect_err("no more proposals");
        assert_eq!((reply.ticket, reply.outcome), (7, Err(refusal)));
    }

    #[test]
    fn internal_request_has_no_reply() {
        let mut requests = PendingRequests::default();
        let internal_id = requests.internal_id();
        assert!(requests.on_result(internal_id, Ok(Applied::Done)).is_none());
    }
}
