//! Tracks pending cluster commands. Each proposal gets a request ID, which the state machine returns with the result.

use std::collections::{BTreeMap, VecDeque};

use almandine_cluster::machine::{Event, Order};
use almandine_cluster::refusal::Refusal;
use almandine_cluster::topology::Applied;
use almandine_engine::cluster::change::{ClusterChange, Force};
use almandine_engine::node::orders::ClusterRequest;

use crate::actors::shard::messages::Decided;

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
    number: u64,
    /// Keyed by the request ID of the current proposal.
    under_way: BTreeMap<u64, Waiting>,
}

#[derive(Debug)]
struct Waiting {
    /// The blocked client's ticket, or `None` for an internal request.
    ticket: Option<u64>,
    rest: VecDeque<Order>,
}

impl PendingRequests {
    /// Starts a request. Returns its route, or the reply if it completes immediately.
    pub(super) fn begin(&mut self, request: ClusterRequest) -> Result<Route, Decided> {
        let ticket = Some(request.ticket);
        match request.change {
            ClusterChange::Orders(orders) => {
                let mut rest = VecDeque::from(orders);
                match rest.pop_front() {
                    Some(order) => Ok(Route::machine(self.order(order, Waiting { ticket, rest }))),
                    None => Err(done(request.ticket)),
                }
            }
            ClusterChange::Meet { ip, bus_port } => {
                let client = self.wait(Waiting::last(ticket));
                Ok(Route::machine(Event::Meet {
                    client,
                    ip,
                    bus_port,
                }))
            }
            // `ConfigActor` replaces a name that resolves by its address.
            ClusterChange::MeetHost { host, port, .. } => Err(Decided {
                ticket: request.ticket,
                outcome: Err(Refusal::UnknownHost(format!("{host}:{port}"))),
            }),
            ClusterChange::Reset { is_hard, .. } => {
                let client = self.wait(Waiting::last(ticket));
                Ok(Route::machine(Event::Reset { client, is_hard }))
            }
            ClusterChange::FailOver(force) => {
                let client = self.wait(Waiting::last(ticket));
                Ok(Route::FailOver { client, force })
            }
            ClusterChange::AbortFailover => {
                let client = self.wait(Waiting::last(ticket));
                Ok(Route::AbortFailover { client })
            }
            ClusterChange::Save => Err(done(request.ticket)),
        }
    }

    /// Allocates a request ID that no client waits for.
    pub(super) fn own(&mut self) -> u64 {
        self.wait(Waiting::last(None))
    }

    /// Handles a result. Returns the request's next proposal, the reply for its client, or `None` if no client is
    /// waiting.
    pub(super) fn go_on(
        &mut self,
        client: u64,
        outcome: Result<Applied, Refusal>,
    ) -> Option<Result<Event, Decided>> {
        let mut waiting = self.under_way.remove(&client)?;
        let next = match outcome {
            Ok(_) => waiting.rest.pop_front(),
            Err(_) => None,
        };
        match next {
            Some(order) => Some(Ok(self.order(order, waiting))),
            None => {
                let ticket = waiting.ticket?;
                Some(Err(Decided { ticket, outcome }))
            }
        }
    }

    fn order(&mut self, order: Order, waiting: Waiting) -> Event {
        let client = self.wait(waiting);
        Event::Propose { client, order }
    }

    fn wait(&mut self, waiting: Waiting) -> u64 {
        self.number += 1;
        self.under_way.insert(self.number, waiting);
        self.number
    }
}

impl Waiting {
    fn last(ticket: Option<u64>) -> Waiting {
        Waiting {
            ticket,
            rest: VecDeque::new(),
        }
    }
}

fn done(ticket: u64) -> Decided {
    Decided {
        ticket,
        outcome: Ok(Applied::Done),
    }
}

#[cfg(test)]
mod tests {
    use almandine_cluster::id::NodeId;

    use super::*;

    fn orders(count: u8) -> ClusterChange {
        let forget = |node| Order::Forget(NodeId::new([node; 20]));
        ClusterChange::Orders((0..count).map(forget).collect())
    }

    fn told(told: Route) -> Event {
        match told {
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
    fn orders_of_one_request_go_one_after_the_other_and_are_answered_once() {
        let mut requests = PendingRequests::default();
        let first = requests.begin(ClusterRequest {
            ticket: 7,
            change: orders(2),
        });
        let first = client(&told(first.expect("there is an order")));
        let second = requests.go_on(first, Ok(Applied::Done));
        let second = client(&second.expect("known").expect("another order"));
        let end = requests.go_on(second, Ok(Applied::Done));
        let end = end.expect("known").expect_err("no more orders");
        assert_eq!((end.ticket, end.outcome), (7, Ok(Applied::Done)));
        assert!(requests.go_on(second, Ok(Applied::Done)).is_none());
    }

    #[test]
    fn a_refusal_ends_the_orders_of_its_wish() {
        let mut requests = PendingRequests::default();
        let first = requests.begin(ClusterRequest {
            ticket: 7,
            change: orders(3),
        });
        let first = client(&told(first.expect("there is an order")));
        let refusal = Refusal::LastNode;
        let end = requests.go_on(first, Err(refusal.clone()));
        let end = end.expect("known").expect_err("no more orders");
        assert_eq!((end.ticket, end.outcome), (7, Err(refusal)));
    }

    #[test]
    fn what_the_node_itself_wants_answers_nobody() {
        let mut requests = PendingRequests::default();
        let own = requests.own();
        assert!(requests.go_on(own, Ok(Applied::Done)).is_none());
    }
}
