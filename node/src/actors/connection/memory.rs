//! Publishes the size of a connection's buffers, for CLIENT LIST, `maxmemory-clients` and eviction.

use std::sync::atomic::Ordering;

use almandine_engine::process::buffers::{Account, MemoryCharge};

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

impl ConnectionActor {
    /// Publishes the current sizes. Writes to shared memory only where a size has changed.
    pub(super) fn publish_buffer_sizes(&mut self) {
        // Space reserved for the rest of a large argument counts only as its bytes arrive.
        let query = self.query_buf.capacity().min(2 * self.query_buf.len());
        let allocated = query + self.outbox.memory() + self.held.len();
        self.memory.buffers.set(allocated);
        if let Some(session) = &self.session {
            let queued = session.transaction.as_ref().map(|queue| queue.memory);
            self.memory.transaction.set(queued.unwrap_or(0));
        }
        for (gauge, bytes) in [
            (&self.client.query_buffer, self.query_buf.len()),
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
