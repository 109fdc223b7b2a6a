//! The current distribution of the node's slots over its shards, shared by all threads.
//!
//! ```text
//!   consolidated   the first shard owns all slots and runs every command, as in a single-shard node
//!   distributed    each shard owns a slot range and runs the single-slot commands for that range
//! ```
//! `shard/share.rs` decides which shard runs a command, and `actors/shard/sharing.rs` moves keys between shards.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use almandine_cluster::slot::Slot;
use almandine_storage::{Db, SLOTS};
use arc_swap::{ArcSwapOption, Guard};

use crate::stats::hot_keys::{HotKeys, Plan};
use crate::stats::tally::Tally;

#[derive(Debug)]
pub struct Spread {
    shards: usize,
    stretches: ArcSwapOption<SlotRanges>,
    /// Statistics from the other shards that the first shard has not merged yet.
    tallies: Mutex<Vec<Tally>>,
    /// Sum of the last reported sizes of all shards but the first.
    held: Mutex<Holding>,
    /// The active HOTKEYS plan and its start time.
    measured: Mutex<Option<(Plan, i64)>>,
    is_to_end: AtomicBool,
    /// Number of times that the slots were distributed.
    times: AtomicU64,
}

/// The slot range of each shard.
#[derive(Debug, PartialEq, Eq)]
pub struct SlotRanges {
    /// First slot of each range except the first.
    begins: Vec<u16>,
}

impl SlotRanges {
    /// Creates contiguous ranges. The first starts at slot 0 and the rest at `starts`.
    pub fn new(begins: Vec<u16>) -> Self {
        debug_assert!(begins.is_sorted());
        SlotRanges { begins }
    }

    /// Returns the index of the shard that owns `slot`.
    #[inline]
    pub fn shard_of(&self, slot: Slot) -> usize {
        let slot = u16::from(slot);
        self.begins.partition_point(|begin| *begin <= slot)
    }

    /// Returns the slots of `shard`.
    pub fn of(&self, shard: usize) -> Range<u16> {
        let begin = |stretch: usize| self.begins.get(stretch).copied();
        let start = shard.checked_sub(1).and_then(begin).unwrap_or(0);
        start..begin(shard).unwrap_or(SLOTS as u16)
    }
}

impl Spread {
    /// Creates the state with all slots on the first shard.
    pub fn new(shards: usize) -> Self {
        Spread {
            shards,
            stretches: ArcSwapOption::empty(),
            tallies: Mutex::default(),
            held: Mutex::default(),
            measured: Mutex::default(),
            is_to_end: AtomicBool::new(false),
            times: AtomicU64::new(0),
        }
    }

    pub fn shards(&self) -> usize {
        self.shards
    }

    /// Returns the slot ranges, or `None` if the first shard owns all slots. The result may be stale; the shard is
    /// authoritative.
    #[inline]
    pub fn stretches(&self) -> Guard<Option<Arc<SlotRanges>>> {
        self.stretches.load()
    }

    /// Starts routing requests by `ranges`.
    pub fn begin(&self, stretches: SlotRanges) {
        self.is_to_end.store(false, Ordering::Release);
        self.times.fetch_add(1, Ordering::Relaxed);
        self.stretches.store(Some(Arc::new(stretches)));
    }

    /// Routes all requests to the first shard again.
    pub fn end(&self) {
        self.stretches.store(None);
    }

    /// Requests that the slots be redistributed, because a shard has become empty.
    pub fn ask_to_end(&self) {
        self.is_to_end.store(true, Ordering::Release);
    }

    /// Returns whether [`SlotDistribution::request_rebalance`] was called since the last distribution.
    pub fn is_to_end(&self) -> bool {
        self.is_to_end.load(Ordering::Acquire)
    }

    /// Returns the number of times that the slots were distributed.
    pub fn times(&self) -> u64 {
        self.times.load(Ordering::Relaxed)
    }

    /// Returns the total size of all shards but the first.
    pub fn held(&self) -> Holding {
        *self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces the size that a shard other than the first last reported.
    pub fn hold(&self, last: Holding, now: Holding) {
        let mut held = self.held.lock().unwrap_or_else(PoisonError::into_inner);
        *held = *held - last + now;
    }

    /// Sets or clears the HOTKEYS plan for shards that receive slots later.
    pub fn measure(&self, plan: Option<(Plan, i64)>) {
        *self.measured.lock().unwrap_or_else(PoisonError::into_inner) = plan;
    }

    /// Returns a tracker for the active HOTKEYS plan, if any.
    pub fn measured(&self) -> Option<HotKeys> {
        let measured = *self.measured.lock().unwrap_or_else(PoisonError::into_inner);
        measured.map(|(plan, began_ms)| HotKeys::beside(plan, began_ms))
    }

    /// Queues a shard's statistics for the first shard to merge.
    pub fn add_tally(&self, tally: Tally) {
        let tallies = self.tallies.lock();
        tallies.unwrap_or_else(PoisonError::into_inner).push(tally);
    }

    /// Takes the statistics queued since the last call.
    pub fn take_tallies(&self) -> Vec<Tally> {
        let tallies = self.tallies.lock();
        std::mem::take(&mut *tallies.unwrap_or_else(PoisonError::into_inner))
    }
}

/// The size of a shard's part of database 0, the only database on a multi-shard node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Holding {
    pub keys: u64,
    /// Keys with a TTL.
    pub expires: u64,
    /// Hashes that have fields with a TTL.
    pub timed_keys: u64,
    /// Bytes used by hash tables.
    pub tables: u64,
}

impl Holding {
    /// Measures `db`. An empty database counts as zero even if its tables are allocated.
    pub fn of(db: &Db) -> Holding {
        if db.is_empty() {
            return Holding::default();
        }
        Holding {
            keys: db.len() as u64,
            expires: db.expires() as u64,
            timed_keys: db.timed_keys() as u64,
            tables: db.table_memory() as u64,
        }
    }
}

impl std::ops::Add for Holding {
    type Output = Holding;

    fn add(self, other: Holding) -> Holding {
        Holding {
            keys: self.keys + other.keys,
            expires: self.expires + other.expires,
            timed_keys: self.timed_keys + other.timed_keys,
            tables: self.tables + other.tables,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_slot_is_in_the_stretch_of_its_shard() {
        for begins in [vec![], vec![1], vec![8192], vec![100, 101, 16383]] {
            let stretches = SlotRanges::new(begins.clone());
            let mut shards = Vec::new();
            for slot in Slot::all() {
                let shard = stretches.shard_of(slot);
                assert!(stretches.of(shard).contains(&u16::from(slot)));
                shards.push(shard);
            }
            shards.dedup();
            assert_eq!(shards, (0..=begins.len()).collect::<Vec<_>>());
        }
    }
}
