//! Enforces `maxmemory-clients` within a round, which cannot stop a batch to send its replies.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// A partition updates the shared total in steps of this size.
const STEP_BYTES: usize = 64 << 10;
/// A batch may always have this much, as it may on the command thread.
const BATCH_BYTES: usize = 1 << 20;

/// The limit, and the reply bytes of all partitions.
pub(super) struct SharedBudget {
    pub(super) limit: usize,
    pub(super) used: AtomicUsize,
}

/// One partition's part of the budget. Its jobs are ordered by batch.
#[derive(Default)]
pub(super) struct ReplyBudget {
    counted: usize,
    /// The running batch, and where its replies start.
    batch: (u32, usize),
    evicted: Vec<u32>,
}

impl ReplyBudget {
    /// Returns whether `batch` gets another reply, given the partition's reply `bytes`. If not, its client is evicted.
    #[inline]
    pub(super) fn allows(&mut self, shared: &SharedBudget, batch: u32, bytes: usize) -> bool {
        if batch != self.batch.0 {
            self.batch = (batch, bytes);
        }
        if bytes - self.counted >= STEP_BYTES {
            let added = bytes - std::mem::replace(&mut self.counted, bytes);
            let used = shared.used.fetch_add(added, Relaxed) + added;
            if used > shared.limit && bytes - self.batch.1 > BATCH_BYTES {
                self.evict(batch);
            }
        }
        self.evicted.last() != Some(&batch)
    }

    /// Gives the running `batch` no further replies, and has its client evicted.
    pub(super) fn evict(&mut self, batch: u32) {
        self.evicted.push(batch);
    }

    /// Ends the round, and returns the batches whose clients must be evicted.
    pub(super) fn take_evicted(&mut self) -> impl Iterator<Item = usize> + use<> {
        let evicted = std::mem::take(self).evicted;
        evicted.into_iter().map(|batch| batch as usize)
    }
}
