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
    /// Returns the bytes of client buffers that client eviction is about to free: the amount above `maxmemory-clients`,
    /// or above the memory of exempt clients if that is larger.
    pub(super) fn client_excess(&self) -> usize {
        let Some(limit) = self
            .params
            .maxmemory_clients
            .to_bytes(self.params.maxmemory)
        else {
            return 0;
        };
        let kept = limit.max(self.node.clients.unevictable_memory());
        let buffers = Account::Clients.total() + self.registries.outgoing.memory();
        buffers.saturating_sub(usize::try_from(kept).unwrap_or(usize::MAX))
    }

    /// Closes the largest connections until the total is within the limit. Replication links and CLIENT NO-EVICT
    /// clients are exempt.
    pub(super) fn evict_clients(&mut self) {
        let limit = self
            .params
            .maxmemory_clients
            .to_bytes(self.params.maxmemory);
        let is_due = self.now_ms >= self.client_eviction.next_check_ms || self.client_excess() > 0;
        let Some(limit) = limit.filter(|_| is_due) else {
            return;
        };
        self.client_eviction.next_check_ms = self.now_ms + INTERVAL_MS;
        let (mut used, mut closable) = (0, Vec::new());
        for client in self.node.clients.all() {
            let profile = client.profile();
            let memory = client.memory(&profile);
            used += memory;
            if profile.peer == Peer::Client && !profile.no_evict {
                drop(profile);
                closable.push((memory, client));
            }
        }
        let evictable: u64 = closable.iter().map(|(memory, _)| memory).sum();
        self.node.clients.set_unevictable_memory(used - evictable);
        if used <= limit {
            return;
        }
        closable.sort_by_key(|(memory, _)| *memory);
        while used > limit
            && let Some((memory, client)) = closable.pop()
        {
            used -= memory;
            client.kill();
            client::unregister(
                &self.node.clients,
                &mut self.registries,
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
    fn evicts_largest_clients_first() {
        let params = Params {
            maxmemory_clients: MemoryOrPercent::Bytes(1 << 20),
            ..Params::default()
        };
        let node = Arc::new(Node::new(params, table::index(), 1));
        let mut shard = Shard::new(node, Rc::new(RefCell::default()), 1);
        for (id, used) in [(1, 700 << 10), (2, 10), (3, 500 << 10), (4, 900 << 10)] {
            let client = client(id);
            client.buffer_memory.store(used, Ordering::Relaxed);
            client.profile().no_evict = id == 1;
            shard.node.clients.add(client);
        }
        shard.evict_clients();
        let remaining: Vec<u64> = shard
            .node
            .clients
            .all()
            .iter()
            .map(|client| client.id)
            .collect();
        assert_eq!((remaining, shard.stats.evicted_clients), (vec![1, 2], 2));
    }
}
