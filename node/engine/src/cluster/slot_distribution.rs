//! The current distribution of the node's slots over its command threads, shared by all threads.
//!
//! ```text
//!   consolidated   the first command thread owns all slots and runs every command, as in a node with one command thread
//!   distributed    each command thread owns a slot range and runs the single-slot commands for that range
//! ```
//! `shard/partition.rs` decides which command thread runs a command, and `actors/shard/slots.rs` moves keys between
//! command threads.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use almandine_cluster::slot::Slot;
use almandine_storage::{Db, SLOTS};
use arc_swap::{ArcSwapOption, Guard};

use crate::stats::delta::StatsDelta;
use crate::stats::hot_keys::{HotKeys, Plan};

#[derive(Debug)]
pub struct SlotDistribution {
    command_threads: usize,
    ranges: ArcSwapOption<SlotRanges>,
    /// Statistics from the other command threads that the first command thread has not merged yet.
    pending_stats: Mutex<Vec<StatsDelta>>,
    /// Sum of the last reported sizes of all command threads but the first.
    secondary_size: Mutex<KeyspaceSize>,
    /// The plan (the options of HOTKEYS START) of the active tracking, and its start time.
    hot_keys: Mutex<Option<(Plan, i64)>>,
    needs_rebalance: AtomicBool,
    /// Number of times that the slots were distributed.
    distributions: AtomicU64,
}

/// The slot range of each command thread.
#[derive(Debug, PartialEq, Eq)]
pub struct SlotRanges {
    /// First slot of each range except the first.
    starts: Vec<u16>,
}

impl SlotRanges {
    /// Creates contiguous ranges. The first starts at slot 0 and the rest at `starts`.
    pub fn new(starts: Vec<u16>) -> Self {
        debug_assert!(starts.is_sorted());
        SlotRanges { starts }
    }

    /// Returns the index of the command thread that owns `slot`.
    #[inline]
    pub fn thread_of(&self, slot: Slot) -> usize {
        let slot = u16::from(slot);
        self.starts.partition_point(|start| *start <= slot)
    }

    /// Returns the slots of a command thread.
    pub fn range_of(&self, thread: usize) -> Range<u16> {
        let start_of = |index: usize| self.starts.get(index).copied();
        let start = thread.checked_sub(1).and_then(start_of).unwrap_or(0);
        start..start_of(thread).unwrap_or(SLOTS as u16)
    }
}

impl SlotDistribution {
    /// Creates the state with all slots on the first command thread.
    pub fn new(command_threads: usize) -> Self {
        SlotDistribution {
            command_threads,
            ranges: ArcSwapOption::empty(),
            pending_stats: Mutex::default(),
            secondary_size: Mutex::default(),
            hot_keys: Mutex::default(),
            needs_rebalance: AtomicBool::new(false),
            distributions: AtomicU64::new(0),
        }
    }

    pub fn command_threads(&self) -> usize {
        self.command_threads
    }

    /// Returns the slot ranges, or `None` if the first command thread owns all slots. The result may be stale; the
    /// command thread is authoritative.
    #[inline]
    pub fn ranges(&self) -> Guard<Option<Arc<SlotRanges>>> {
        self.ranges.load()
    }

    /// Starts routing requests by `ranges`.
    pub fn distribute(&self, ranges: SlotRanges) {
        self.needs_rebalance.store(false, Ordering::Release);
        self.distributions.fetch_add(1, Ordering::Relaxed);
        self.ranges.store(Some(Arc::new(ranges)));
    }

    /// Routes all requests to the first command thread again.
    pub fn consolidate(&self) {
        self.ranges.store(None);
    }

    /// Requests that the slots be redistributed, because a command thread has no keys left.
    pub fn request_rebalance(&self) {
        self.needs_rebalance.store(true, Ordering::Release);
    }

    /// Returns whether [`SlotDistribution::request_rebalance`] was called since the last distribution.
    pub fn needs_rebalance(&self) -> bool {
        self.needs_rebalance.load(Ordering::Acquire)
    }

    /// Returns the number of times that the slots were distributed.
    pub fn distributions(&self) -> u64 {
        self.distributions.load(Ordering::Relaxed)
    }

    /// Returns the total keyspace size of all command threads but the first.
    pub fn secondary_size(&self) -> KeyspaceSize {
        *self
            .secondary_size
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces the size that a command thread other than the first last reported.
    pub fn update_size(&self, old: KeyspaceSize, new: KeyspaceSize) {
        let mut secondary_size = self
            .secondary_size
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        *secondary_size = *secondary_size - old + new;
    }

    /// Sets or clears the HOTKEYS plan for command threads that receive slots later.
    pub fn set_hot_keys_plan(&self, plan: Option<(Plan, i64)>) {
        *self.hot_keys.lock().unwrap_or_else(PoisonError::into_inner) = plan;
    }

    /// Returns a tracker for the active HOTKEYS plan, if any.
    pub fn hot_keys(&self) -> Option<HotKeys> {
        let hot_keys = self.hot_keys.lock().unwrap_or_else(PoisonError::into_inner);
        hot_keys
            .clone()
            .map(|(plan, started_ms)| HotKeys::for_secondary_thread(plan, started_ms))
    }

    /// Queues a command thread's statistics for the first command thread to merge.
    pub fn push_stats(&self, stats: StatsDelta) {
        let pending_stats = self.pending_stats.lock();
        pending_stats
            .unwrap_or_else(PoisonError::into_inner)
            .push(stats);
    }

    /// Takes the statistics queued since the last call.
    pub fn take_stats(&self) -> Vec<StatsDelta> {
        let pending_stats = self.pending_stats.lock();
        std::mem::take(&mut *pending_stats.unwrap_or_else(PoisonError::into_inner))
    }
}

/// The size of a command thread's part of database 0, the only database on a node with several command threads.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KeyspaceSize {
    pub keys: u64,
    /// Keys with a TTL.
    pub expires: u64,
    /// Hashes that have fields with a TTL.
    pub keys_with_field_ttls: u64,
    /// Bytes used by hash tables.
    pub table_bytes: u64,
}

impl KeyspaceSize {
    /// Measures `db`. An empty database counts as zero even if its tables are allocated.
    pub fn of(db: &Db) -> KeyspaceSize {
        if db.is_empty() {
            return KeyspaceSize::default();
        }
        KeyspaceSize {
            keys: db.visible_len() as u64,
            expires: db.expires() as u64,
            keys_with_field_ttls: db.keys_with_field_ttls() as u64,
            table_bytes: db.table_memory() as u64,
        }
    }
}

impl std::ops::Add for KeyspaceSize {
    type Output = KeyspaceSize;

    fn add(self, other: KeyspaceSize) -> KeyspaceSize {
        KeyspaceSize {
            keys: self.keys + other.keys,
            expires: self.expires + other.expires,
            keys_with_field_ttls: self.keys_with_field_ttls + other.keys_with_field_ttls,
            table_bytes: self.table_bytes + other.table_bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_slot_is_in_its_threads_range() {
        for starts in [vec![], vec![1], vec![8192], vec![100, 101, 16383]] {
            let ranges = SlotRanges::new(starts.clone());
            let mut command_threads = Vec::new();
            for slot in Slot::all() {
                let thread = ranges.thread_of(slot);
                assert!(ranges.range_of(thread).contains(&u16::from(slot)));
                command_threads.push(thread);
            }
            command_threads.dedup();
            assert_eq!(command_threads, (0..=starts.len()).collect::<Vec<_>>());
        }
    }
}
