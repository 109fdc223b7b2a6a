//! How the slots of the node are divided among its shards at this moment, as all threads see it.
//!
//! ```text
//!   gathered   the first shard has all slots, and does everything alone, as the shard of a node with one
//!   spread     each shard has a stretch of the slots, and runs what concerns keys of one of these slots alone
//! ```
//! See `shard/share.rs` for what is run where, and `actors/shard/sharing.rs` for how keys come from one shard to another.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use almandine_cluster::slot::Slot;
use almandine_storage::{Db, SLOTS};
use arc_swap::{ArcSwapOption, Guard};

use crate::stats::hot_keys::{HotKeys, Plan};
use crate::stats::tally::Tally;

/// See the module.
#[derive(Debug)]
pub struct Spread {
    shards: usize,
    stretches: ArcSwapOption<SlotRanges>,
    /// What the shards have counted that are not the first, and the first has not taken over yet.
    tallies: Mutex<Vec<Tally>>,
    /// What the shards beside the first hold together, as they have said last.
    held: Mutex<Holding>,
    /// What HOTKEYS measures, and since when.
    measured: Mutex<Option<(Plan, i64)>>,
    is_to_end: AtomicBool,
    /// How often the slots were spread.
    times: AtomicU64,
}

/// Which slots each shard has.
#[derive(Debug, PartialEq, Eq)]
pub struct SlotRanges {
    /// Where each stretch but the first begins.
    begins: Vec<u16>,
}

impl SlotRanges {
    /// Stretches that follow each other and begin there, but for the first, which begins with slot 0.
    pub fn new(begins: Vec<u16>) -> Self {
        debug_assert!(begins.is_sorted());
        SlotRanges { begins }
    }

    /// The number of the shard that has a slot.
    #[inline]
    pub fn shard_of(&self, slot: Slot) -> usize {
        let slot = u16::from(slot);
        self.begins.partition_point(|begin| *begin <= slot)
    }

    /// The slots of a shard.
    pub fn of(&self, shard: usize) -> Range<u16> {
        let begin = |stretch: usize| self.begins.get(stretch).copied();
        let start = shard.checked_sub(1).and_then(begin).unwrap_or(0);
        start..begin(shard).unwrap_or(SLOTS as u16)
    }
}

impl Spread {
    /// All slots are with the first of so many shards.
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

    /// How many shards the node has.
    pub fn shards(&self) -> usize {
        self.shards
    }

    /// Which shard has which slots; none = the first has all. Old already when it is read: a shard has the last word.
    #[inline]
    pub fn stretches(&self) -> Guard<Option<Arc<SlotRanges>>> {
        self.stretches.load()
    }

    /// From now on requests go to the shards that have their slots.
    pub fn begin(&self, stretches: SlotRanges) {
        self.is_to_end.store(false, Ordering::Release);
        self.times.fetch_add(1, Ordering::Relaxed);
        self.stretches.store(Some(Arc::new(stretches)));
    }

    /// From now on all requests go to the first shard.
    pub fn end(&self) {
        self.stretches.store(None);
    }

    /// A shard has no key any more: the slots are to be divided anew.
    pub fn ask_to_end(&self) {
        self.is_to_end.store(true, Ordering::Release);
    }

    /// Whether [`Spread::ask_to_end`] was called since the slots were spread.
    pub fn is_to_end(&self) -> bool {
        self.is_to_end.load(Ordering::Acquire)
    }

    /// How often the slots were spread.
    pub fn times(&self) -> u64 {
        self.times.load(Ordering::Relaxed)
    }

    /// What the shards beside the first hold together.
    pub fn held(&self) -> Holding {
        *self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A shard beside the first holds `now` in place of what it has said last.
    pub fn hold(&self, last: Holding, now: Holding) {
        let mut held = self.held.lock().unwrap_or_else(PoisonError::into_inner);
        *held = *held - last + now;
    }

    /// A measurement of HOTKEYS for shards that are given slots from now on; none = there is none.
    pub fn measure(&self, plan: Option<(Plan, i64)>) {
        *self.measured.lock().unwrap_or_else(PoisonError::into_inner) = plan;
    }

    /// See [`Spread::measure`].
    pub fn measured(&self) -> Option<HotKeys> {
        let measured = *self.measured.lock().unwrap_or_else(PoisonError::into_inner);
        measured.map(|(plan, began_ms)| HotKeys::beside(plan, began_ms))
    }

    /// What a shard has counted.
    pub fn add_tally(&self, tally: Tally) {
        let tallies = self.tallies.lock();
        tallies.unwrap_or_else(PoisonError::into_inner).push(tally);
    }

    /// What the shards have counted since the last call.
    pub fn take_tallies(&self) -> Vec<Tally> {
        let tallies = self.tallies.lock();
        std::mem::take(&mut *tallies.unwrap_or_else(PoisonError::into_inner))
    }
}

/// What a shard has of database 0, the only one of a node with several shards.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Holding {
    /// Keys.
    pub keys: u64,
    /// Those of them with a time to live.
    pub expires: u64,
    /// Hashes with fields that have a time to live.
    pub timed_keys: u64,
    /// Bytes of tables.
    pub tables: u64,
}

impl Holding {
    /// What a database holds; without keys the room for some is nothing.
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
