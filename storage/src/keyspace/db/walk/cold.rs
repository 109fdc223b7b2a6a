//! The cold values of a snapshot. A record never changes, so the walk only notes it, and a writer need not wait for
//! its read.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Poll;

use super::{EncodeCursor, Entry, Snapshot, SnapshotWalk, Tables, WalkContext};
use crate::ValueRef;
use crate::keyspace::tier::{Reads, Tier, Unreadable, Window};
use crate::types::node_deque::{Ends, Parted};

/// The scan pauses while this many values wait for their read to start.
const NOTED_MAX: usize = 256;
/// Writers and eviction wait at this many, because a note takes as much memory as its key.
const BACKLOG_MAX: usize = 4096;

/// Copies of cold entries that have yet to be saved.
#[derive(Debug, Default)]
pub(super) struct ColdQueue {
    noted: VecDeque<Entry>,
    /// Up to two batches: one is read while the other is saved.
    batches: VecDeque<(Vec<Entry>, Reads)>,
    failure: Option<Unreadable>,
    omits_unreadable: bool,
    /// Whether the failure is in the middle of a value.
    is_torn: bool,
}

impl ColdQueue {
    pub(super) fn push(&mut self, entry: Entry) {
        self.noted.push_back(entry);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.noted.is_empty() && self.batches.is_empty() && self.failure.is_none()
    }

    pub(super) fn is_full(&self) -> bool {
        self.noted.len() >= BACKLOG_MAX
    }

    /// Whether a value has a part that is known to be unreadable. It can be left out only before any of it is saved.
    pub(super) fn skips_damaged(&mut self, entry: &Entry) -> bool {
        let is_damaged = entry.has_parts()
            && entry
                .value()
                .and_then(ValueRef::parted)
                .is_some_and(Parted::is_damaged);
        if is_damaged && !self.omits_unreadable {
            self.failure = Some(Unreadable::new("a part of it is damaged"));
        }
        is_damaged
    }

    /// Returns whether the encoder can continue with a value that is partly saved.
    pub(super) fn load_part(&mut self, entry: &mut Entry, at: &mut EncodeCursor) -> bool {
        let outcome = entry.load_for(at);
        if let Poll::Ready(Err(error)) = outcome {
            self.failure = Some(error);
            self.is_torn = true;
            return false;
        }
        outcome.is_ready()
    }

    fn is_due(&self, is_scanned: bool) -> bool {
        self.noted.len() >= if is_scanned { 1 } else { NOTED_MAX }
    }

    fn start_batch(&mut self) {
        let (mut window, mut reads) = (Window::default(), Reads::default());
        let count = self
            .noted
            .iter()
            .filter_map(Entry::cold)
            .take_while(|it| window.admit(it))
            .count();
        let entries = Vec::from_iter(self.noted.drain(..count));
        reads.request(entries.iter().filter_map(Entry::cold));
        self.batches.push_back((entries, reads));
    }
}

impl SnapshotWalk {
    /// Starts reading a batch, or saves one value that has been read. Returns `false` if neither is possible.
    pub(super) fn advance_cold(
        &mut self,
        tables: &Tables<Entry>,
        context: WalkContext,
        budget: &mut usize,
    ) -> bool {
        if self.cold.batches.len() < 2 && self.cold.is_due(self.is_scanned()) {
            self.cold.start_batch();
            return true;
        }
        let Some((entries, reads)) = self
            .cold
            .batches
            .front_mut()
            .filter(|(_, reads)| reads.are_done())
        else {
            return false;
        };
        let Some(entry) = entries.pop() else {
            return self.cold.batches.pop_front().is_some();
        };
        match entry.thawed(reads) {
            Ok(thawed) => {
                let before = self.writer_work;
                thawed
                    .into_iter()
                    .for_each(|it| drop(self.take_over(it, context)));
                *budget = budget
                    .saturating_sub(std::mem::replace(&mut self.writer_work, before) - before);
            }
            Err(error) => {
                let both = tables
                    .get(entry.key())
                    .and_then(Entry::cold)
                    .zip(entry.cold());
                both.inspect(|(current, copy)| current.share_damage_of(copy));
                self.cold.failure = (!self.cold.omits_unreadable).then_some(error);
            }
        }
        true
    }

    /// Whether the walk can do nothing until reads finish, or ever again.
    pub(super) fn awaits_disk(&self) -> bool {
        let ColdQueue {
            batches, failure, ..
        } = &self.cold;
        let has_other_work = match self.cold.is_due(self.is_scanned()) {
            true => batches.len() < 2,
            false => !self.is_scanned(),
        };
        let is_reading = batches.front().is_some_and(|(_, reads)| !reads.are_done());
        let awaits_part = self
            .current
            .as_ref()
            .is_some_and(|current| !current.at.reads.are_done());
        failure.is_some()
            || awaits_part
            || (is_reading && !has_other_work && !self.has_large_value_pending())
    }
}

impl Snapshot {
    /// Whether the walk has begun to save the key's large value, or is about to.
    pub(in crate::keyspace::db) fn is_saving(&self, key: &[u8]) -> bool {
        let walk = self.walk.as_ref();
        walk.is_some_and(|walk| {
            walk.is_current(key) || walk.queued.iter().any(|queued| queued == key)
        })
    }

    /// Whether the snapshot waits for the tier.
    pub fn awaits_disk(&self) -> bool {
        self.walk.as_ref().is_some_and(|walk| walk.awaits_disk())
    }

    /// Lets the snapshot continue without the values that it cannot read. Returns `false` if it has saved a part of one
    /// already; the next snapshot can then leave that value out.
    pub fn omit_unreadable(&mut self) -> bool {
        let Some(walk) = &mut self.walk else {
            return true;
        };
        if !walk.cold.is_torn {
            walk.cold.failure = None;
            walk.cold.omits_unreadable = true;
        }
        !walk.cold.is_torn
    }

    /// Estimates the bytes of the parts of the frozen and removed values that the snapshot holds.
    pub(crate) fn retained_parts(&self) -> usize {
        let Some(walk) = &self.walk else { return 0 };
        let current = walk
            .current
            .as_ref()
            .and_then(|current| current.entry.as_ref());
        walk.removed
            .iter()
            .chain(current)
            .filter_map(|entry| entry.value()?.parted())
            .map(Parted::spilled_estimate)
            .sum()
    }

    /// Spills a part of a frozen or removed value that the snapshot holds. Returns its size.
    pub(crate) fn spill_retained(&mut self, tier: &Arc<Tier>) -> Option<usize> {
        let SnapshotWalk {
            current, removed, ..
        } = self.walk.as_deref_mut()?;
        let current = current.as_mut().and_then(|current| current.entry.as_mut());
        removed
            .iter_mut()
            .rev()
            .chain(current)
            .find_map(|entry| entry.parted_mut()?.spill(Ends::Stay, tier))
    }

    /// Returns why the snapshot has stopped.
    pub fn failure(&self) -> Option<&Unreadable> {
        self.walk.as_ref()?.cold.failure.as_ref()
    }
}
