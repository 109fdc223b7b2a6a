//! Publishes the size of a connection's buffers, for CLIENT LIST, `maxmemory-clients` and eviction, and checks the
//! query buffer limit.

use std::sync::atomic::Ordering;

use almandine_engine::clients::reply_limit::client_memory_limit;
use almandine_protocol::Limits;
use almandine_resources::buffers::{Account, MemoryCharge};
use tracing::debug;

use super::ConnectionActor;

/// A connection's contribution to the node-wide total of client memory, [`Account::Clients`].
#[derive(Debug)]
pub(super) struct BufferMemory {
    buffers: MemoryCharge,
    /// Commands queued by MULTI.
    transaction: MemoryCharge,
}

impl Default for BufferMemory {
    fn default() -> Self {
        BufferMemory {
            buffers: MemoryCharge::new(Account::Clients, 0),
            transaction: MemoryCharge::new(Account::Clients, 0),
        }
    }
}

impl BufferMemory {
    /// Returns the bytes of the commands queued by MULTI, as last published.
    pub(super) fn queued(&self) -> usize {
        self.transaction.bytes()
    }
}

impl ConnectionActor {
    /// Whether the unexecuted requests have reached their limit. If so, logs and counts the disconnection.
    pub(super) fn exceeds_query_limit(&self) -> bool {
        let limit = match self.is_authenticated() {
            true => self.node.params().client_query_buffer_limit,
            false => Limits::UNAUTHENTICATED_QUERY as u64,
        };
        let bytes = (self.query_buf.len() + self.memory.queued()) as u64;
        if bytes >= limit {
            debug!(
                client = self.client.id,
                bytes, "Closing client that reached max query buffer length"
            );
            self.traffic().query_too_long();
        }
        bytes >= limit || self.evict_if_above_limit(bytes)
    }

    /// A request that cannot fit `maxmemory-clients` is not read to its end.
    fn evict_if_above_limit(&self, bytes: u64) -> bool {
        let limit = client_memory_limit(&self.node.params());
        let evicts = limit.is_some_and(|it| bytes > it as u64) && !self.client.profile().no_evict;
        if evicts {
            self.node.clients.evict(&self.client);
        }
        evicts
    }

    /// Publishes the current sizes. Writes to shared memory only where a size has changed.
    pub(super) fn publish_buffer_sizes(&mut self) {
        // Space reserved for the rest of a large argument counts only as its bytes arrive.
        let query = self.query_buf.capacity().min(2 * self.query_buf.len());
        let allocated = query + self.deferred.memory() + self.outbox.memory() + self.held.len();
        self.memory.buffers.set(allocated);
        if let Some(session) = &self.session {
            let queued = session.transaction.as_ref().map(|queue| queue.memory);
            self.memory.transaction.set(queued.unwrap_or(0));
        }
        for (gauge, bytes) in [
            (
                &self.client.query_buffer,
                self.query_buf.len() + self.deferred.len(),
            ),
            (&self.client.output_buffer, self.outbox.len()),
            // `allocated` excludes pub/sub messages that subscribers share, so that the total counts them once. For
            // `maxmemory-clients` eviction, they count against every subscriber that still has them queued.
            (&self.client.buffer_memory, allocated.max(self.outbox.len())),
        ] {
            if gauge.load(Ordering::Relaxed) != bytes as u64 {
                gauge.store(bytes as u64, Ordering::Relaxed);
            }
        }
    }
}
