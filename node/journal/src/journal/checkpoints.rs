//! Remembers which database the stream had selected at some offsets. The stream can only be parsed forwards, so finding
//! the database at another offset starts from the checkpoint before it.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;

use super::Journal;

/// Bytes of the stream between checkpoints, at least.
const INTERVAL: u64 = 4 << 10;

/// An offset between two requests of the stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Checkpoint {
    pub offset: u64,
    /// The database that is selected there, if it is known.
    pub db: Option<usize>,
}

/// The checkpoints within the backlog, oldest first.
#[derive(Debug)]
pub(super) struct Checkpoints(VecDeque<Checkpoint>);

impl Checkpoints {
    pub(super) fn starting_at(offset: u64) -> Checkpoints {
        Checkpoints(VecDeque::from([Checkpoint { offset, db: None }]))
    }
}

impl Journal {
    /// Returns whether a stream that ends at `offset` needs [`Journal::add_checkpoint`].
    #[inline]
    pub fn is_checkpoint_due(&self, offset: u64) -> bool {
        offset >= self.next_checkpoint.load(Ordering::Relaxed)
    }

    /// Records that a write at the current offset goes to `db`, unless a SELECT precedes it.
    pub fn add_checkpoint(&self, db: usize) {
        let mut inner = self.lock();
        let (start, offset) = (inner.backlog.start(), inner.backlog.end());
        let list = &mut inner.checkpoints.0;
        list.drain(..list.partition_point(|it| it.offset < start));
        let db = Some(db);
        list.push_back(Checkpoint { offset, db });
        self.next_checkpoint
            .store(offset + INTERVAL, Ordering::Relaxed);
    }

    /// Returns a checkpoint at or before `offset` from which the backlog or the AOF holds the stream.
    pub fn checkpoint_before(&self, offset: u64) -> Option<Checkpoint> {
        let inner = self.lock();
        let last = inner.checkpoints.0.iter().rfind(|it| it.offset <= offset);
        let in_backlog = last
            .copied()
            .filter(|it| it.offset >= inner.backlog.start());
        drop(inner);
        let known = in_backlog.filter(|it| it.db.is_some());
        known
            .or_else(|| self.files.checkpoint_before(offset))
            .or(in_backlog)
    }
}
