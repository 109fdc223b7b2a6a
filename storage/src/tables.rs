//! The keys of one database, in a single hash table or in one table per cluster slot.
//!
//! Cluster nodes count, list, delete and migrate keys by slot, so they use per-slot tables. A slot's table exists only
//! while it has keys. The slot is embedded in each key's hash, so the hash alone locates the table:
//!
//! ```text
//! hash    | tag 8 bits | slot 14 bits | bucket selection 42 bits |
//! cursor  | cursor within the slot's table 50 bits | slot 14 bits |
//! ```
//!
//! Architecture invariant: the caller supplies the function that maps keys to slots; see [`Layout`].
//!
//! A record is "marked" if its key has a TTL. A "hidden" slot holds copies of keys that another shard owns, as during a
//! slot import. The "tag" is the byte of a hash that buckets store to filter lookups.

mod slots;
mod sums;

use std::ops::Range;

use self::slots::Slots;
use crate::table::{Iter, Record};
use crate::{Rng, Table, TableStats};

/// Number of cluster slots, a power of two.
pub const SLOTS: usize = 1 << SLOT_BITS;
const SLOT_BITS: u32 = 14;

/// Maps a key to its slot, which must be below [`SLOTS`].
pub type SlotOf = fn(&[u8]) -> u16;

/// How a database's keys are partitioned.
#[derive(Debug, Clone, Copy)]
pub enum Layout {
    /// A single table.
    Single,
    /// One table per slot.
    BySlot(SlotOf),
}

/// The hash tables of one database, in either [`Layout`].
#[derive(Debug)]
pub(crate) enum Tables<R: Record> {
    Single(Table<R>),
    BySlot(Box<Slots<R>>),
}

/// The tables of a slot range in transit between command threads.
#[derive(Debug)]
pub(crate) struct SlotRangeTables<R: Record> {
    tables: Vec<(usize, Table<R>)>,
    /// An empty table with the same hash seed.
    blank: Table<R>,
}

impl<R: Record> Tables<R> {
    /// Creates empty tables. `seed` protects against hash flooding.
    pub(crate) fn new(layout: Layout, seed: u64) -> Self {
        let table = Table::new(seed);
        match layout {
            Layout::Single => Tables::Single(table),
            Layout::BySlot(slot_of) => Tables::BySlot(Box::new(Slots::new(table, slot_of))),
        }
    }

    /// Creates empty tables with the same layout and seed.
    pub(crate) fn empty_like(&self) -> Self {
        match self {
            Tables::Single(table) => Tables::Single(table.empty_like()),
            Tables::BySlot(slots) => Tables::BySlot(Box::new(slots.empty_like())),
        }
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        match self {
            Tables::Single(table) => table.len(),
            Tables::BySlot(slots) => slots.len(),
        }
    }

    /// Returns the number of records in hidden slots.
    #[inline]
    pub(crate) fn hidden_len(&self) -> usize {
        match self {
            Tables::Single(_) => 0,
            Tables::BySlot(slots) => slots.hidden_len(),
        }
    }

    pub(crate) fn is_hidden(&self, slot: u16) -> bool {
        matches!(self, Tables::BySlot(slots) if slots.is_hidden(slot.into()))
    }

    /// Excludes slots from random picks, [`Tables::marked`] and [`Tables::drain_marked`].
    pub(crate) fn set_hidden(&mut self, is_hidden: &dyn Fn(u16) -> bool) {
        if let Tables::BySlot(slots) = self {
            slots.set_hidden(is_hidden);
        }
    }

    /// Reserves capacity for `count` records. Does nothing for per-slot tables, whose sizes are unknown.
    pub(crate) fn reserve(&mut self, count: usize) {
        if let Tables::Single(table) = self {
            table.reserve(count);
        }
    }

    /// Returns the number of marked records.
    #[inline]
    pub(crate) fn marked(&self) -> usize {
        match self {
            Tables::Single(table) => table.marked(),
            Tables::BySlot(slots) => slots.marked(),
        }
    }

    /// Returns the size of the tables in bytes, excluding records.
    pub(crate) fn memory(&self) -> usize {
        let tables: usize = self.iter().map(Table::memory).sum();
        match self {
            Tables::Single(_) => tables,
            Tables::BySlot(slots) => tables + slots.memory(),
        }
    }

    /// Returns the number of buckets, excluding chained ones.
    pub(crate) fn buckets(&self) -> usize {
        self.iter().map(Table::buckets).sum()
    }

    /// Iterates over the existing tables in slot order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Table<R>> {
        let (single, slots) = match self {
            Tables::Single(table) => (Some(table), None),
            Tables::BySlot(slots) => (None, Some(slots.iter())),
        };
        single.into_iter().chain(slots.into_iter().flatten())
    }

    /// Iterates over all records, table by table.
    pub(crate) fn records(&self) -> impl Iterator<Item = &R> {
        self.iter().flatten()
    }

    /// Returns the combined statistics of all tables; see [`Table::stats`].
    pub(crate) fn stats(&self, full: bool) -> TableStats {
        let per_table = self.iter().map(|table| table.stats(full));
        per_table.reduce(TableStats::merge).unwrap_or_default()
    }

    /// Hashes `key`. The result is valid only for these tables.
    #[inline]
    pub(crate) fn hash(&self, key: &[u8]) -> u64 {
        match self {
            Tables::Single(table) => table.hash(key),
            Tables::BySlot(slots) => slots.hash(key),
        }
    }

    /// Makes `hash` return this value for the same slice (address and length) without computing it. The slice's bytes
    /// must not change until [`Tables::clear_cached_hash`].
    #[inline]
    pub(crate) fn cache_hash(&mut self, key: &[u8], hash: u64) {
        if let Tables::BySlot(slots) = self {
            slots.cache_hash(key, hash);
        }
    }

    /// Undoes [`Tables::cache_hash`].
    #[inline]
    pub(crate) fn clear_cached_hash(&mut self) {
        if let Tables::BySlot(slots) = self {
            slots.clear_cached_hash();
        }
    }

    /// Extracts the slot from a hash. Returns `None` without per-slot tables.
    #[inline]
    pub(crate) fn slot_of_hash(&self, hash: u64) -> Option<u16> {
        match self {
            Tables::Single(_) => None,
            Tables::BySlot(_) => Some(slots::slot_of_hash(hash) as u16),
        }
    }

    /// Returns the table in which to look up `hash`.
    #[inline]
    fn table(&self, hash: u64) -> &Table<R> {
        match self {
            Tables::Single(table) => table,
            Tables::BySlot(slots) => slots.table(hash),
        }
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&R> {
        self.get_hashed(self.hash(key), key)
    }

    /// Like [`Tables::get`], with a precomputed hash.
    #[inline]
    pub(crate) fn get_hashed(&self, hash: u64, key: &[u8]) -> Option<&R> {
        self.table(hash).get_hashed(hash, key)
    }

    /// Like `get_hashed`, but identifies the record with `is_match` instead of its key.
    pub(crate) fn get_where(&self, hash: u64, is_match: impl Fn(&R) -> bool) -> Option<&R> {
        self.table(hash).get_where(hash, is_match)
    }

    /// Borrows a record mutably. It may be modified or replaced, but its key must not change.
    pub(crate) fn get_mut(&mut self, key: &[u8]) -> Option<&mut R> {
        self.get_mut_hashed(self.hash(key), key)
    }

    /// Like [`Tables::get_mut`], with a precomputed hash.
    #[inline]
    pub(crate) fn get_mut_hashed(&mut self, hash: u64, key: &[u8]) -> Option<&mut R> {
        let table = match self {
            Tables::Single(table) => table,
            Tables::BySlot(slots) => slots.table_mut(hash)?,
        };
        table.get_mut_hashed(hash, key)
    }

    /// Inserts an unmarked record whose key must not be present, and returns a reference to it.
    #[inline]
    pub(crate) fn insert_new(&mut self, hash: u64, record: R) -> &mut R {
        match self {
            Tables::Single(table) => table.insert_new(hash, record),
            Tables::BySlot(slots) => slots.insert_new(hash, record),
        }
    }

    #[inline]
    pub(crate) fn remove_hashed(&mut self, hash: u64, key: &[u8]) -> Option<R> {
        match self {
            Tables::Single(table) => table.remove_hashed(hash, key),
            Tables::BySlot(slots) => slots.change(hash, |table| table.remove_hashed(hash, key))?,
        }
    }

    /// Sets or clears the mark of `key`.
    pub(crate) fn mark(&mut self, hash: u64, key: &[u8], on: bool) {
        match self {
            Tables::Single(table) => table.mark(hash, key, on),
            Tables::BySlot(slots) => {
                slots.change(hash, |table| table.mark(hash, key, on));
            }
        }
    }

    /// Like [`Table::drain_marked`], across all tables that have marked records.
    pub(crate) fn drain_marked(
        &mut self,
        start: usize,
        count: usize,
        should_remove: &mut dyn FnMut(&R) -> bool,
        out: &mut Vec<R>,
    ) -> usize {
        match self {
            Tables::Single(table) => table.drain_marked(start, count, should_remove, out),
            Tables::BySlot(slots) => slots.drain_marked(start, count, should_remove, out),
        }
    }

    /// Like [`Table::scan`]: a record that exists throughout the scan is visited at least once.
    pub(crate) fn scan(&self, cursor: u64, visit: &mut dyn FnMut(&R)) -> u64 {
        match self {
            Tables::Single(table) => table.scan(cursor, visit),
            Tables::BySlot(slots) => slots.scan(cursor, visit),
        }
    }

    /// Like [`Tables::scan`], with mutable access. Keys must not change.
    pub(crate) fn scan_mut(&mut self, cursor: u64, visit: &mut dyn FnMut(&mut R)) -> u64 {
        match self {
            Tables::Single(table) => table.scan_mut(cursor, visit),
            Tables::BySlot(slots) => slots.scan_mut(cursor, visit),
        }
    }

    /// Returns a uniformly random record.
    pub(crate) fn random(&self, rng: &mut Rng) -> Option<&R> {
        match self {
            Tables::Single(table) => table.random(rng),
            Tables::BySlot(slots) => slots.random(rng),
        }
    }

    /// Returns a uniformly random marked record.
    pub(crate) fn random_marked(&self, rng: &mut Rng) -> Option<&R> {
        match self {
            Tables::Single(table) => table.random_marked(rng),
            Tables::BySlot(slots) => slots.random_marked(rng),
        }
    }

    /// Like [`Table::iter_from_random`], but stays within one slot.
    pub(crate) fn iter_from_random(&self, rng: &mut Rng, marked: bool) -> Option<Iter<'_, R>> {
        match self {
            Tables::Single(table) => table.iter_from_random(rng, marked),
            Tables::BySlot(slots) => slots.iter_from_random(rng, marked),
        }
    }

    /// Prefetches the header of the per-slot table for `hash`.
    #[inline]
    pub(crate) fn prefetch_table(&self, hash: u64) {
        if let Tables::BySlot(slots) = self {
            slots.prefetch_table(hash);
        }
    }

    /// See [`Table::prefetch_bucket`].
    #[inline]
    pub(crate) fn prefetch_bucket(&self, hash: u64) {
        self.table(hash).prefetch_bucket(hash);
    }

    /// See [`Table::prefetch_record`].
    #[inline]
    pub(crate) fn prefetch_record(&self, hash: u64) -> bool {
        self.table(hash).prefetch_record(hash)
    }

    /// See [`Table::prefetch_chained`].
    #[inline]
    pub(crate) fn prefetch_chained(&self, hash: u64) {
        self.table(hash).prefetch_chained(hash);
    }

    /// See [`Table::prefetch_rest`].
    #[inline]
    pub(crate) fn prefetch_rest(&self, hash: u64, size: impl Fn(&R) -> usize) {
        self.table(hash).prefetch_rest(hash, size);
    }

    /// Returns a slot's table, or `None` if it is empty or there are no per-slot tables.
    pub(crate) fn slot(&self, slot: u16) -> Option<&Table<R>> {
        match self {
            Tables::Single(_) => None,
            Tables::BySlot(slots) => slots.slot(slot),
        }
    }

    /// Removes and returns a slot's table.
    pub(crate) fn take_slot(&mut self, slot: u16) -> Option<Table<R>> {
        match self {
            Tables::Single(_) => None,
            Tables::BySlot(slots) => slots.take_slot(slot.into()),
        }
    }

    /// Returns whether a table exists for `hash`.
    pub(crate) fn has_table_for(&self, hash: u64) -> bool {
        match self {
            Tables::Single(_) => true,
            Tables::BySlot(slots) => slots.has_table(hash),
        }
    }

    /// Takes from `other` the tables of slots that have none here, and returns the rest.
    ///
    /// # Panics
    /// If the layouts differ.
    pub(crate) fn merge_missing(&mut self, mut other: Tables<R>) -> Tables<R> {
        match (&mut *self, &mut other) {
            (Tables::Single(_), Tables::Single(_)) => {}
            (Tables::BySlot(slots), Tables::BySlot(other_slots)) => {
                slots.merge_missing(other_slots)
            }
            _ => unreachable!("table layouts must match"),
        }
        other
    }

    /// Splits the slots into `count` ranges with similar record counts and returns the first slot of every range but
    /// the first. Returns `None` if a range would be empty or there are no per-slot tables.
    pub(crate) fn split_points(&self, count: usize) -> Option<Vec<usize>> {
        match self {
            Tables::Single(_) => None,
            Tables::BySlot(slots) => slots.split_points(count),
        }
    }

    /// Removes and returns the tables of `slots`, or `None` without per-slot tables.
    pub(crate) fn take_range(&mut self, slots: Range<usize>) -> Option<SlotRangeTables<R>> {
        match self {
            Tables::Single(_) => None,
            Tables::BySlot(by_slot) => Some(by_slot.take_range(slots)),
        }
    }

    /// Inserts transferred tables. If there are no records yet, also adopts their hash seed.
    ///
    /// # Panics
    /// If a slot already has a table, or there are no per-slot tables.
    pub(crate) fn put_range(&mut self, range: SlotRangeTables<R>) {
        match self {
            Tables::Single(_) => unreachable!("slot ranges require the per-slot layout"),
            Tables::BySlot(slots) => slots.put_range(range),
        }
    }

    /// Inserts a slot's table. Gives it back if the slot already has one, or if there are no per-slot tables.
    pub(crate) fn try_insert_slot(&mut self, slot: u16, table: Table<R>) -> Option<Table<R>> {
        match self {
            Tables::Single(_) => Some(table),
            Tables::BySlot(slots) => slots.try_insert_slot(slot.into(), table),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
