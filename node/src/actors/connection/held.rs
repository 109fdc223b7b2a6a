//! Replies that are held until the writes they depend on are persisted or replicated.

use std::collections::VecDeque;

use almandine_catalog::params::AofDurability;
use almandine_journal::journal::{Journal, ReplyStatus, WriteBarrier};

use super::outbox::Chunk;
use super::uncertain;

/// The limits for [`HeldReplies::is_full`].
const BYTES_MAX: usize = 1 << 20;
const BATCHES_MAX: usize = 64;

/// The held replies of one connection, in request order.
#[derive(Debug, Default)]
pub(super) struct HeldReplies {
    batches: VecDeque<Batch>,
    bytes: usize,
}

/// Replies that are released or failed together.
#[derive(Debug)]
struct Batch {
    chunks: Vec<Chunk>,
    durability: AofDurability,
    /// `None` if the batch waits only for earlier batches.
    barrier: Option<WriteBarrier>,
    /// When the batch was held, in ticks of the per-thread clock that times out held replies.
    since: u64,
}

/// A batch that no longer waits.
pub(super) enum Released {
    Safe(Vec<Chunk>),
    /// The write was not confirmed, so the error replaces each reply.
    Uncertain(Vec<Chunk>, &'static [u8]),
}

impl Batch {
    fn len(&self) -> usize {
        self.chunks.iter().map(|chunk| chunk.len()).sum()
    }

    fn status(&self, journal: &Journal) -> ReplyStatus {
        self.barrier.map_or(ReplyStatus::Safe, |barrier| {
            journal.reply_status(self.durability, barrier)
        })
    }
}

impl HeldReplies {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Returns whether so much is held that the connection must stop executing requests.
    pub(super) fn is_full(&self) -> bool {
        self.bytes > BYTES_MAX || self.batches.len() > BATCHES_MAX
    }

    /// Returns the number of bytes held.
    pub(super) fn len(&self) -> usize {
        self.bytes
    }

    /// Discards all held replies.
    pub(super) fn clear(&mut self) {
        *self = HeldReplies::default();
    }

    /// Holds `chunks` until `barrier` has reached `durability` and all earlier batches are released.
    pub(super) fn push(
        &mut self,
        chunks: Vec<Chunk>,
        durability: AofDurability,
        barrier: Option<WriteBarrier>,
        since: u64,
    ) {
        let batch = Batch {
            chunks,
            durability,
            barrier,
            since,
        };
        self.bytes += batch.len();
        self.batches.push_back(batch);
    }

    /// Returns whether [`HeldReplies::pop`] would return a batch, ignoring timeouts.
    pub(super) fn is_ready(&self, journal: &Journal) -> bool {
        let first = self.batches.front();
        first.is_some_and(|batch| batch.status(journal) != ReplyStatus::Pending)
    }

    /// Returns whether the first batch can never be confirmed, because the node has since given up on its unconfirmed
    /// writes (which changes `ack_epoch`).
    pub(super) fn is_abandoned(&self, journal: &Journal) -> bool {
        let barrier = self.batches.front().and_then(|batch| batch.barrier);
        barrier.is_some_and(|barrier| barrier.ack_epoch != journal.ack_epoch())
    }

    /// Removes the first batch once its result is known. A batch held since before `oldest` has timed out and is
    /// uncertain.
    pub(super) fn pop(&mut self, journal: &Journal, oldest: u64) -> Option<Released> {
        let first = self.batches.front()?;
        let status = match first.status(journal) {
            ReplyStatus::Pending if first.since < oldest => ReplyStatus::Uncertain,
            status => status,
        };
        if status == ReplyStatus::Pending {
            return None;
        }
        let batch = self.batches.pop_front()?;
        self.bytes -= batch.len();
        Some(match status {
            ReplyStatus::Uncertain => Released::Uncertain(batch.chunks, uncertain::UNCONFIRMED),
            ReplyStatus::DiskFull => Released::Uncertain(batch.chunks, uncertain::DISK_FULL),
            ReplyStatus::Safe | ReplyStatus::Pending => Released::Safe(batch.chunks),
        })
    }
}
