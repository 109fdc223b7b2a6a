//! The clients and incidents of a node's endpoint.

use std::sync::atomic::{AtomicU64, Ordering};

use super::fields::{Fields, Figure};
use crate::node::Node;

#[derive(Debug, Clone)]
pub struct Endpoint {
    /// The connections to this node's endpoint.
    pub clients: u64,
    pub gauges: [Figure; 2],
    pub counters: [Figure; 4],
}

impl Endpoint {
    /// `forwarded` is the number of sessions that this node runs for entry nodes.
    pub fn collect(node: &Node, forwarded: u64) -> Endpoint {
        let clients = node.clients.entry_count() as u64;
        let figure = |name, help, value| Figure { name, help, value };
        let counter =
            |name, help, count: &AtomicU64| figure(name, help, count.load(Ordering::Relaxed));
        let counts = &node.endpoint;
        Endpoint {
            clients,
            gauges: [
                figure(
                    "endpoint_clients",
                    "Connections to this node's endpoint.",
                    clients,
                ),
                figure(
                    "forwarded_clients",
                    "Clients of any entry node that this primary serves.",
                    forwarded,
                ),
            ],
            counters: [
                counter(
                    "endpoint_retried_batches",
                    "Batches of writes that were in flight when their primary was lost.",
                    &counts.retried,
                ),
                counter(
                    "endpoint_replayed_batches",
                    "Retried batches that were answered from a receipt.",
                    &counts.replayed,
                ),
                counter(
                    "endpoint_uncertain_batches",
                    "Batches of writes whose result could not be found out.",
                    &counts.uncertain,
                ),
                counter(
                    "endpoint_timed_out_batches",
                    "Batches that failed after endpoint-timeout.",
                    &counts.timed_out,
                ),
            ],
        }
    }

    pub fn fields(&self, out: &mut dyn Fields) {
        for figure in self.gauges.iter().chain(&self.counters) {
            out.number(figure.name, figure.value);
        }
    }
}
