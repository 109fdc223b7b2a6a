//! Replies that are held until the writes they depend on are persisted or replicated.

use std::collections::VecDeque;

use almandine_catalog::params::Demand;
use almandine_engine::journal::{Awaited, Journal, Verdict};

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
    demand: Demand,
    /// `None` if the batch waits only for earlier batches.
    awaited: Option<Awaited>,
    /// When the batch was held, on the reply gate's clock.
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

    fn verdict(&self, journal: &Journal) -> Verdict {
        self.awaited.map_or(Verdict::Safe, |awaited| {
            journal.verdict(self.demand, awaited)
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
        demand: Demand,
        awaited: Option<Awaited>,
        since: u64,
    ) {
        let batch = Batch {
            chunks,
            demand,
            awaited,
            since,
        };
        self.bytes += batch.len();
        self.batches.push_back(batch);
    }

    /// Returns whether [`HeldReplies::pop`] would return a batch, ignoring timeouts.
    pub(super) fn may_go(&self, journal: &Journal) -> bool {
        let first = self.batches.front();
        first.is_some_and(|batch| batch.verdict(journal) != Verdict::Waits)
    }

    /// Returns whether the first batch belongs to an earlier acknowledgement epoch, and so can never be confirmed.
    pub(super) fn is_given_up(&self, journal: &Journal) -> bool {
        let awaited = self.batches.front().and_then(|batch| batch.awaited);
        awaited.is_some_and(|awaited| awaited.ack_epoch != journal.ack_epoch())
    }

    /// Removes the first batch once its result is known. A batch held since before `oldest` has timed out and is
    /// uncertain.
    pub(super) fn pop(&mut self, journal: &Journal, oldest: u64) -> Option<Released> {
        let first = self.batches.front()?;
        let verdict = match first.verdict(journal) {
            Verdict::Waits if first.since < oldest => Verdict::Uncertain,
            verdict => verdict,
        };
        if verdict == Verdict::Waits {
            return None;
        }
        let batch = self.batches.pop_front()?;
        self.bytes -= batch.len();
        Some(match verdict {
            Verdict::Uncertain => Released::Uncertain(batch.chunks, uncertain::UNCONFIRMED),
            Verdict::Unwritten => Released::Uncertain(batch.chunks, uncertain::UNWRITTEN),
            Verdict::Safe | Verdict::Waits => Released::Safe(batch.chunks),
        })
    }
}
