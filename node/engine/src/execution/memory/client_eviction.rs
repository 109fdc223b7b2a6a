//! Enforces `maxmemory-clients` by closing the connections that use the most memory.

use std::sync::atomic::Ordering::Relaxed;

use almandine_catalog::params::Params;
use almandine_resources::buffers::Account;

use crate::clients::Peer;
use crate::clients::reply_limit::client_memory_limit;
use crate::commands::client;
use crate::execution::Core;
use crate::registries::Delivery;

/// Interval between scans of all connections while their buffers are below the limit.
const INTERVAL_MS: i64 = 50;

/// Smaller clients are closed only by the periodic scan.
const LARGE_CLIENT_BYTES: u64 = 64 << 10;

#[derive(Debug, Default)]
pub(in crate::execution) struct ClientEviction {
    /// Unix time in milliseconds.
    next_check_ms: i64,
    /// The excess at the start of the last batch.
    excess: usize,
}

/// Returns the bytes of client buffers that client eviction is about to free: the amount above `maxmemory-clients`,
/// or above the memory of exempt clients if that is larger.
#[inline]
pub(super) fn client_excess(core: &Core) -> usize {
    client_memory_limit(&core.params).map_or(0, |limit| {
        let kept = limit.max(core.node.clients.unevictable_memory() as usize);
        (Account::Clients.total() + core.registries.outgoing.memory()).saturating_sub(kept)
    })
}

/// Counts messages against their receivers until those have measured their buffers again.
pub(in crate::execution) fn charge_receivers(params: &Params, deliveries: &[Delivery]) {
    if client_memory_limit(params).is_some() {
        for Delivery { client, bytes, .. } in deliveries {
            client.buffer_memory.fetch_add(bytes.len() as u64, Relaxed);
        }
    }
}

impl ClientEviction {
    /// Closes large clients if their buffers have grown further past the limit. Called before each batch.
    #[inline]
    pub(in crate::execution) fn check_buffers(&mut self, core: &mut Core) {
        let excess = client_excess(core);
        if excess > std::mem::replace(&mut self.excess, excess) {
            evict_largest(core, LARGE_CLIENT_BYTES);
        }
        core.stats.evicted_clients += core.node.clients.take_evictions();
    }

    /// The periodic scan, which also sees watched keys, subscriptions and names.
    pub(in crate::execution) fn evict_clients(&mut self, core: &mut Core) {
        if core.keyspace.now_ms >= self.next_check_ms || client_excess(core) > 0 {
            self.next_check_ms = core.keyspace.now_ms + INTERVAL_MS;
            evict_largest(core, 0);
        }
        core.stats.evicted_clients += core.node.clients.take_evictions();
    }
}

/// Closes the largest connections of at least `bytes_min` until the total is within the limit. Replication links and
/// CLIENT NO-EVICT clients are exempt.
#[cold]
fn evict_largest(core: &mut Core, bytes_min: u64) {
    let (Some(limit), clients) = (client_memory_limit(&core.params), &core.node.clients) else {
        return;
    };
    let (mut used, mut closable) = (0, Vec::new());
    for client in clients.all().into_iter().chain(clients.entries()) {
        let profile = client.profile();
        let memory = client.memory(&profile);
        used += memory;
        if profile.peer == Peer::Client && !profile.no_evict {
            drop(profile);
            closable.push((memory, client));
        }
    }
    let evictable: u64 = closable.iter().map(|(memory, _)| memory).sum();
    clients.set_unevictable_memory(used - evictable);
    if used <= limit as u64 {
        return;
    }
    closable.sort_by_key(|(memory, _)| *memory);
    while used > limit as u64
        && let Some((memory, client)) = closable.pop_if(|(memory, _)| *memory >= bytes_min)
    {
        used -= memory;
        clients.evict(&client);
        client::unregister(
            clients,
            &mut core.registries,
            &mut core.keyspace.dbs,
            client.id,
        );
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::rc::Rc;
    use std::sync::Arc;
    use std::sync::atomic::Ordering;

    use almandine_catalog::params::{MemoryOrPercent, Params};

    use crate::clients::testing::client;
    use crate::commands::table;
    use crate::execution::Engine;
    use crate::node::Node;

    #[test]
    fn evicts_largest_clients_first() {
        let params = Params {
            maxmemory_clients: MemoryOrPercent::Bytes(1 << 20),
            ..Params::default()
        };
        let node = Arc::new(Node::new(params, table::index(), 1));
        let mut engine = Engine::new(node, Rc::new(RefCell::default()), 1);
        for (id, used) in [(1, 700 << 10), (2, 10), (3, 500 << 10), (4, 900 << 10)] {
            let client = client(id);
            client.buffer_memory.store(used, Ordering::Relaxed);
            client.profile().no_evict = id == 1;
            engine.core.node.clients.add(client);
        }
        engine.client_eviction.evict_clients(&mut engine.core);
        let remaining: Vec<u64> = engine
            .core
            .node
            .clients
            .all()
            .iter()
            .map(|client| client.id)
            .collect();
        assert_eq!(
            (remaining, engine.core.stats.evicted_clients),
            (vec![1, 2], 2)
        );
    }
}
