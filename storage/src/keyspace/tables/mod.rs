//! The keys of one database, in 64 groups of hash tables. A group moves to another thread without copying.
//!
//! Cluster nodes count, list, delete and migrate keys by slot, so they have a table for each slot with keys. Other
//! nodes have one table per group.
//!
//! Architecture invariant: the caller supplies the function that maps keys to slots; see [`Layout`].
//!
//! A whole database has the same tables, although all its keys belong to one slot, its *home*. No key moves when a
//! database changes its kind, and a node can load its files before it knows the kind.
//!
//! A record is "marked" if its key has a TTL. A "hidden" slot holds copies of keys that another shard owns, as during a
//! slot import.

mod group;
mod layout;
mod scan;
mod sparse;
mod sums;

use std::ops::Range;
use std::sync::Arc;

use self::group::{Count, Group, Totals};
use self::layout::TableId;
pub use self::layout::{GROUPS, KeyHasher, Layout, SLOTS, SlotOf};
pub(crate) use self::scan::has_scanned;
use crate::primitives::table::Record;
use crate::{Table, TableStats};

/// The hash tables of one database.
#[derive(Debug)]
pub struct Tables<R: Record> {
    /// Empty in an unused database, since a node may have thousands.
    groups: Box<[Group<R>]>,
    hasher: KeyHasher,
    /// The hash of the current request's key.
    cached_hash: CachedHash,
    totals: Totals,
    /// Whether each slot is hidden, if any is.
    hidden: Option<Arc<[bool]>>,
}

/// A key's hash, cached by the key's address and length.
#[derive(Debug, Default)]
struct CachedHash {
    address: usize,
    len: usize,
    hash: u64,
}

impl<R: Record> Tables<R> {
    /// Creates empty tables. `seed` protects against hash flooding.
    pub(crate) fn new(layout: Layout, seed: u64) -> Self {
        let home = None;
        Tables {
            groups: Box::default(),
            hasher: KeyHasher { layout, seed, home },
            cached_hash: CachedHash::default(),
            totals: Totals::default(),
            hidden: None,
        }
    }

    /// Creates empty tables with the same layout, seed, home and hidden slots.
    pub(crate) fn empty_like(&self) -> Self {
        Tables {
            hasher: self.hasher,
            hidden: self.hidden.clone(),
            ..Tables::new(self.hasher.layout, self.hasher.seed)
        }
    }

    #[inline]
    fn allocate_groups(&mut self) {
        if self.groups.is_empty() {
            self.groups = (0..GROUPS)
                .map(|_| Group::new(self.hasher.layout))
                .collect();
        }
    }

    /// Moves `groups` to `target`, which must not have them. Using a key of an absent group panics.
    pub(crate) fn move_groups(&mut self, groups: Range<usize>, target: &mut Tables<R>) {
        self.allocate_groups();
        if target.groups.is_empty() {
            target.groups = (0..GROUPS).map(|_| Group::absent()).collect();
        }
        target.hasher = self.hasher;
        target.hidden.clone_from(&self.hidden);
        let moved = &mut self.groups[groups.clone()];
        for count in 0..self.totals.len() {
            let records: usize = moved.iter().map(|group| group.totals[count]).sum();
            self.totals[count] -= records;
            target.totals[count] += records;
        }
        moved.swap_with_slice(&mut target.groups[groups]);
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.totals[Count::Visible as usize] + self.hidden_len()
    }

    /// Returns the number of records in hidden slots.
    #[inline]
    pub(crate) fn hidden_len(&self) -> usize {
        self.totals[Count::Hidden as usize]
    }

    /// Returns the number of marked records.
    #[inline]
    pub(crate) fn marked(&self) -> usize {
        self.totals[Count::Marked as usize]
    }

    #[inline]
    pub(crate) fn has_hidden_slots(&self) -> bool {
        self.hidden.is_some()
    }

    #[inline]
    pub(crate) fn is_hidden(&self, slot: u16) -> bool {
        self.hidden
            .as_ref()
            .is_some_and(|hidden| hidden[usize::from(slot)])
    }

    /// Returns the slot that all keys belong to, if the database is whole.
    #[inline]
    pub fn home(&self) -> Option<u16> {
        self.hasher.home
    }

    pub(crate) fn set_home(&mut self, home: Option<u16>) {
        self.hasher.home = home;
    }

    /// Replaces the set of hidden tables, which random picks and active expiry skip. It outlasts flushes and full resyncs.
    pub(crate) fn set_hidden(&mut self, hidden: Option<Arc<[bool]>>) {
        let mut changed = Vec::new();
        let slots = if self.len() == 0 { 0 } else { SLOTS as u16 };
        for slot in 0..slots {
            if hidden.as_ref().is_some_and(|it| it[usize::from(slot)]) != self.is_hidden(slot) {
                changed.extend(self.take_slot(slot).map(|table| (slot, table)));
            }
        }
        self.hidden = hidden;
        for (slot, table) in changed {
            self.put(TableId::of_slot(slot), table);
        }
    }

    /// Takes over the home and the hidden slots of `other`.
    pub(crate) fn assign_like(&mut self, other: &Self) {
        self.set_home(other.home());
        self.set_hidden(other.hidden.clone());
    }

    /// Adjusts a table's counts of records and marks.
    #[inline]
    fn count(&mut self, id: TableId, records: isize, marks: isize) {
        let is_hidden = self.is_hidden(id.slot());
        let mut add = |count: Count, delta: isize| {
            if delta != 0 {
                let total = &mut self.totals[count as usize];
                *total = total.wrapping_add_signed(delta);
                self.groups[id.group].add(count, id.index, delta);
            }
        };
        if is_hidden {
            add(Count::Hidden, records);
        } else {
            add(Count::Visible, records);
            add(Count::Marked, marks);
        }
    }

    /// Reserves capacity for `count` records. Does nothing for per-slot tables, whose sizes are unknown.
    pub fn reserve(&mut self, count: usize) {
        if !self.hasher.has_slots() && count >= GROUPS {
            self.allocate_groups();
            for group in 0..GROUPS {
                self.table_or_create(TableId { group, index: 0 })
                    .reserve(count / GROUPS);
            }
        }
    }

    /// Returns the size of the tables in bytes, excluding records.
    pub fn memory(&self) -> usize {
        self.groups.iter().map(Group::memory).sum()
    }

    /// Returns the number of buckets, excluding chained ones.
    pub fn buckets(&self) -> usize {
        self.iter().map(Table::buckets).sum()
    }

    /// Iterates over the existing tables.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Table<R>> {
        self.groups.iter().flat_map(Group::iter)
    }

    /// Iterates over all records, table by table.
    pub(crate) fn records(&self) -> impl Iterator<Item = &R> {
        self.iter().flatten()
    }

    /// Returns the combined statistics of all tables; see [`Table::stats`].
    pub fn stats(&self, full: bool) -> TableStats {
        let per_table = self.iter().map(|table| table.stats(full));
        per_table.reduce(TableStats::merge).unwrap_or_default()
    }

    pub fn hasher(&self) -> KeyHasher {
        self.hasher
    }

    /// Hashes `key`. The result is valid only for these tables.
    #[inline]
    pub fn hash(&self, key: &[u8]) -> u64 {
        let cached = &self.cached_hash;
        if (cached.address, cached.len) == (key.as_ptr().addr(), key.len()) {
            debug_assert_eq!(cached.hash, self.hasher.hash(key));
            return cached.hash;
        }
        self.hasher.hash(key)
    }

    /// Makes `hash` return this value for the same slice (address and length) without computing it. The slice's bytes
    /// must not change until [`Tables::clear_cached_hash`].
    #[inline]
    pub fn cache_hash(&mut self, key: &[u8], hash: u64) {
        self.cached_hash = CachedHash {
            address: key.as_ptr().addr(),
            len: key.len(),
            hash,
        };
    }

    /// Undoes [`Tables::cache_hash`].
    #[inline]
    pub fn clear_cached_hash(&mut self) {
        self.cached_hash = CachedHash::default();
    }

    /// See [`KeyHasher::slot`].
    #[inline]
    pub fn slot_of_hash(&self, hash: u64) -> Option<u16> {
        self.hasher.slot(hash)
    }

    /// See [`KeyHasher::table_slot`].
    #[inline]
    pub(crate) fn table_slot(&self, hash: u64) -> Option<u16> {
        self.hasher.table_slot(hash)
    }

    #[inline]
    fn table(&self, id: TableId) -> Option<&Table<R>> {
        self.groups.get(id.group)?.table(id.index)
    }

    #[inline]
    fn table_mut(&mut self, id: TableId) -> Option<&mut Table<R>> {
        self.groups.get_mut(id.group)?.table_mut(id.index)
    }

    /// Borrows a table to resize or remove it, without allocating anything for a group that has had no record.
    #[inline]
    fn existing_header(&mut self, id: TableId) -> Option<&mut Option<Table<R>>> {
        let group = self.groups.get_mut(id.group)?;
        group
            .has_header(id.index)
            .then(|| group.header_mut(id.index))
    }

    #[inline]
    fn table_or_create(&mut self, id: TableId) -> &mut Table<R> {
        let header = self.groups[id.group].header_mut(id.index);
        header.get_or_insert_with(|| Table::new(self.hasher.seed))
    }

    /// Returns the table in which to look up `hash`, if it exists.
    #[inline]
    pub(crate) fn table_for(&self, hash: u64) -> Option<&Table<R>> {
        self.table(TableId::of_hash(hash))
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&R> {
        self.get_hashed(self.hash(key), key)
    }

    /// Like [`Tables::get`], with a precomputed hash.
    #[inline]
    pub(crate) fn get_hashed(&self, hash: u64, key: &[u8]) -> Option<&R> {
        self.table_for(hash)?.get_hashed(hash, key)
    }

    /// Like `get_hashed`, but identifies the record with `is_match` instead of its key.
    pub(crate) fn get_where(&self, hash: u64, is_match: impl Fn(&R) -> bool) -> Option<&R> {
        self.table_for(hash)?.get_where(hash, is_match)
    }

    /// Borrows a record mutably. It may be modified or replaced, but its key must not change.
    pub(crate) fn get_mut(&mut self, key: &[u8]) -> Option<&mut R> {
        self.get_mut_hashed(self.hash(key), key)
    }

    /// Like [`Tables::get_mut`], with a precomputed hash.
    #[inline]
    pub(crate) fn get_mut_hashed(&mut self, hash: u64, key: &[u8]) -> Option<&mut R> {
        self.table_mut(TableId::of_hash(hash))?
            .get_mut_hashed(hash, key)
    }

    /// Inserts an unmarked record whose key must not be present, and returns a reference to it.
    pub(crate) fn insert_new(&mut self, hash: u64, record: R) -> &mut R {
        let id = TableId::of_hash(hash);
        self.allocate_groups();
        self.count(id, 1, 0);
        self.table_or_create(id).insert_new(hash, record)
    }

    #[inline]
    pub(crate) fn remove_hashed(&mut self, hash: u64, key: &[u8]) -> Option<R> {
        self.change(TableId::of_hash(hash), |table| {
            table.remove_hashed(hash, key)
        })?
    }

    /// Sets or clears the mark of `key`.
    pub(crate) fn mark(&mut self, hash: u64, key: &[u8], on: bool) {
        self.change(TableId::of_hash(hash), |table| table.mark(hash, key, on));
    }

    /// Lets `change` remove or mark records in a table, and updates the counts. Returns `None` if there is no table.
    fn change<T>(&mut self, id: TableId, change: impl FnOnce(&mut Table<R>) -> T) -> Option<T> {
        let has_slots = self.hasher.has_slots();
        let header = self.existing_header(id)?;
        let table = header.as_mut()?;
        let (records, marks) = (table.len(), table.marked());
        let result = change(table);
        let delta = |now: usize, before: usize| now as isize - before as isize;
        let (records, marks) = (delta(table.len(), records), delta(table.marked(), marks));
        if table.is_empty() && has_slots {
            *header = None;
        }
        self.count(id, records, marks);
        Some(result)
    }

    /// Stage 1: prefetches the header of the per-slot table for `hash`, about 200 ns before the lookup.
    /// Without slots, the few headers stay in the cache.
    #[inline]
    pub fn prefetch_table(&self, hash: u64) {
        let id = TableId::of_hash(hash);
        if self.hasher.has_slots()
            && let Some(group) = self.groups.get(id.group)
        {
            group.prefetch(id.index);
        }
    }

    fn slot_id(&self, slot: u16) -> Option<TableId> {
        (self.hasher.has_slots() && usize::from(slot) < SLOTS).then(|| TableId::of_slot(slot))
    }

    /// Returns a slot's table, or `None` if it is empty or there are no per-slot tables.
    pub(crate) fn slot(&self, slot: u16) -> Option<&Table<R>> {
        self.table(self.slot_id(slot)?)
    }

    /// Removes and returns a slot's table.
    pub(crate) fn take_slot(&mut self, slot: u16) -> Option<Table<R>> {
        self.take(self.slot_id(slot)?)
    }

    fn take(&mut self, id: TableId) -> Option<Table<R>> {
        let table = self.existing_header(id)?.take()?;
        self.count(id, -(table.len() as isize), -(table.marked() as isize));
        Some(table)
    }

    fn put(&mut self, id: TableId, table: Table<R>) {
        self.count(id, table.len() as isize, table.marked() as isize);
        *self.groups[id.group].header_mut(id.index) = Some(table);
    }
}

#[cfg(test)]
pub(crate) mod tests;
