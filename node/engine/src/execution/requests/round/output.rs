//! What one partition produces in a round.

use std::ops::Range;
use std::time::Duration;

use almandine_catalog::{CommandError, CommandId};
use almandine_datatypes::changes::{Notification, WriteBuffer};
use almandine_storage::SharedBytes;

use super::RETAINED_BYTES;

/// The replies and writes of a partition's jobs, in order.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(super) struct Output {
    pub(super) replies: Vec<u8>,
    /// Where each job's reply starts, and where the last one ends.
    pub(super) reply_offsets: Vec<usize>,
    /// Large values that the replies reference, by position.
    pub(super) spliced: Vec<(usize, SharedBytes)>,
    /// `None` while the journal is disabled.
    pub(super) writes: Option<WriteBuffer>,
    /// Like `reply_offsets`, for `writes`.
    pub(super) write_offsets: Vec<usize>,
    /// The number of each router's first job.
    pub(super) first_jobs: Vec<usize>,
}

/// An effect on node-wide state, which the shard applies after the round.
#[derive(Debug)]
pub(super) enum Event {
    /// A watched or tracked key has changed.
    Touched(Vec<u8>),
    Notified(Notification),
    /// The named command replied with an error.
    Failed(&'static str, CommandError),
    /// A pipeline of such commands would outlast a turn.
    Slow,
    /// A command that the slow log, the latency monitor, HOTKEYS or the slot statistics may record.
    Timed {
        id: CommandId,
        took: Duration,
        reply_bytes: usize,
    },
}

impl Output {
    /// Empties the buffers, and returns the one for writes if `is_journalled`.
    pub(super) fn reset(&mut self, is_journalled: bool) -> Option<WriteBuffer> {
        self.replies.clear();
        self.first_jobs.clear();
        for offsets in [&mut self.reply_offsets, &mut self.write_offsets] {
            offsets.clear();
            offsets.push(0);
        }
        let writes = self.writes.take();
        is_journalled.then(|| writes.unwrap_or_default().into_part())
    }

    #[inline]
    pub(super) fn job_count(&self) -> usize {
        self.reply_offsets.len() - 1
    }

    /// Returns the position of the replies to `jobs`.
    #[inline]
    pub(super) fn reply_range(&self, jobs: Range<usize>) -> Range<usize> {
        self.reply_offsets[jobs.start]..self.reply_offsets[jobs.end]
    }

    /// Returns the size of the replies to `jobs`, including spliced values.
    pub(super) fn reply_bytes(&self, jobs: Range<usize>) -> usize {
        let range = self.reply_range(jobs);
        range.len()
            + self
                .spliced_in(&range)
                .iter()
                .map(|(_, value)| value.len())
                .sum::<usize>()
    }

    pub(super) fn spliced_in(&self, range: &Range<usize>) -> &[(usize, SharedBytes)] {
        let before = |offset| self.spliced.partition_point(|(at, _)| *at < offset);
        &self.spliced[before(range.start)..before(range.end)]
    }

    pub(super) fn release_large_replies(&mut self) {
        self.spliced.clear();
        if self.replies.capacity() > RETAINED_BYTES {
            self.replies = Vec::new();
        }
    }
}
