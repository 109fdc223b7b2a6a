//! Enforces `maxmemory-clients` by closing the connections that use the most memory.

use super::Shard;
use crate::clients::Peer;
use crate::commands::client;
use crate::process::buffers::Account;

/// Interval between scans of all connections while their buffers are below the limit.
const INTERVAL_MS: i64 = 50;

/// The timer of client eviction.
#[derive(Debug, Default)]
pub(super) struct ClientEviction {
    /// Unix time in milliseconds.
    next_check_ms: i64,
}

impl Shard {
    /// Returns the bytes of client buffers that closing clients is about to free: those above `maxmemory-clients`, except for the
    /// buffers of clients that are never closed.
    pub(super) fn client_excess(&self) -> usize {
        let Some(limit) = self.params.maxmemory_clients.of(self.params.maxmemory) else {
            return 0;
        };
        let kept = limit.max(self.node.clients.unevictable_memory());
        let buffers = Account::Clients.total() + self.others.outgoing.memory();
        buffers.saturating_sub(usize::try_from(kept).unwrap_or(usize::MAX))
    }

    /// Closes the largest connections until the total is within the limit. Replication links and CLIENT NO-EVICT
    /// clients are exempt.
    pub(super) fn close_largest_clients(&mut self) {
        let limit = self.params.maxmemory_clients.of(self.params.maxmemory);
        let is_due = self.now_ms >= self.client_eviction.next_check_ms || self.client_excess() > 0;
        let Some(limit) = limit.filter(|_| self.partition.is_first() && is_due) else {
            return;
        };
        self.client_eviction.next_check_ms = self.now_ms + INTERVAL_MS;
        let (mut held, mut closable) = (0, Vec::new());
        for client in self.node.clients.all() {
            let profile = client.profile();
            let memory = client.memory(&profile);
            held += memory;
            if profile.peer == Peer::Client && !profile.no_evict {
                drop(profile);
                closable.push((memory, client));
            }
        }
        let evictable: u64 = closable.iter().map(|(memory, _)| memory).sum();
        self.node.clients.set_unevictable_memory(held - evictable);
        if held <= limit {
            return;
        }
        closable.sort_by_key(|(memory, _)| *memory);
        while held > limit
            && let Some((memory, client)) = closable.pop()
        {
            held -= memory;
            client.kill();
            client::forget(
                &self.node.clients,
                &mut self.others,
                &mut self.dbs,
                client.id,
            );
            self.stats.evicted_clients += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::rc::Rc;
    use std::sync::Arc;
    use std::sync::atomic::Ordering;

    use almandine_catalog::params::{MemoryOrPercent, Params};

    use super::*;
    use crate::clients::testing::client;
    use crate::commands::table;
    use crate::node::Node;

    #[test]
    fn those_go_that_hold_most_until_the_others_fit() {
        let params = Params {
            maxmemory_clients: MemoryOrPercent::Bytes(1 << 20),
            ..Params::default()
        };
        let node = Arc::new(Node::new(params, table::index(), 1));
        let mut shard = Shard::new(node, Rc::new(RefCell::default()), 1);
        for (id, held) in [(1, 700 << 10), (2, 10), (3, 500 << 10), (4, 900 << 10)] {
            let client = client(id);
            client.buffer_memory.store(held, Ordering::Relaxed);
            client.profile().no_evict = id == 1;
            shard.node.clients.add(client);
        }
        shard.close_largest_clients();
        let left: Vec<u64> = shard
            .node
            .clients
            .all()
            .iter()
            .map(|client| client.id)
            .collect();
        assert_eq!((left, shard.stats.evicted_clients), (vec![1, 2], 2));
    }
}
