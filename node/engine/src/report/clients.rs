//! INFO clients.

use std::sync::atomic::{AtomicU64, Ordering};

use super::Source;
use super::endpoint::Endpoint;
use super::fields::Fields;
use crate::clients::{Client, Peer};

#[derive(Debug, Clone, Default)]
pub struct Clients {
    /// Connections other than those of replicas.
    pub connected: u64,
    /// `maxclients`.
    pub limit: u64,
    /// Size of the largest query buffer.
    pub longest_input: u64,
    /// Size of the largest output buffer.
    pub longest_output: u64,
    /// Clients that are blocked or paused.
    pub blocked: u64,
    /// CLIENT TRACKING.
    pub tracking: u64,
    /// Clients with subscriptions.
    pub subscribed: u64,
    /// Number of watching clients and of watched keys.
    pub watching: (u64, u64),
    /// Clients blocked with a timeout.
    pub with_deadline: u64,
    /// Keys that have blocked clients.
    pub blocking_keys: u64,
    pub endpoint: Option<Endpoint>,
}

impl Clients {
    pub fn collect(source: &Source<'_>) -> Clients {
        let (node, registries) = (source.shared.node, source.registries);
        let all = node.clients.all();
        let longest = |buffer: fn(&Client) -> &AtomicU64| {
            let sizes = all
                .iter()
                .map(|client| buffer(client).load(Ordering::Relaxed));
            sizes.max().unwrap_or(0)
        };
        let (watching, watched) = registries.watches.counts();
        let endpoint = source.shared.params.has_endpoint().then(|| {
            let forwarded = all.iter().filter(|client| client.is_forwarded);
            Endpoint::collect(node, forwarded.count() as u64)
        });
        Clients {
            endpoint,
            connected: all
                .iter()
                .filter(|client| client.profile().peer != Peer::Replica)
                .count() as u64,
            limit: source.shared.params.maxclients as u64,
            longest_input: longest(|client| &client.query_buffer),
            longest_output: longest(|client| &client.output_buffer),
            blocked: (registries.blocked.count() + node.pause.waiting()) as u64,
            tracking: registries.tracking.client_count() as u64,
            subscribed: registries.pubsub.borrow().subscriber_count() as u64,
            watching: (watching as u64, watched as u64),
            with_deadline: registries.blocked.deadline_count() as u64,
            blocking_keys: registries.blocked.key_count() as u64,
        }
    }

    /// Writes the INFO fields.
    pub fn fields(&self, out: &mut dyn Fields) {
        out.numbers(&[
            ("connected_clients", self.connected),
            ("cluster_connections", 0),
            ("maxclients", self.limit),
            ("client_recent_max_input_buffer", self.longest_input),
            ("client_recent_max_output_buffer", self.longest_output),
            ("blocked_clients", self.blocked),
            ("tracking_clients", self.tracking),
            ("pubsub_clients", self.subscribed),
            ("watching_clients", self.watching.0),
            ("clients_in_timeout_table", self.with_deadline),
            ("total_watched_keys", self.watching.1),
            ("total_blocking_keys", self.blocking_keys),
            ("total_blocking_keys_on_nokey", 0),
        ]);
        if let Some(endpoint) = &self.endpoint {
            endpoint.fields(out);
        }
    }
}
