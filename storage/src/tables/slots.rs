//! A table for each slot that has keys.
//!
//! A record is "marked" if its key has a TTL. A "hidden" slot holds copies of keys that another shard owns, as during a
//! slot import. The "tag" is the byte of a hash that buckets store to filter lookups.

use std::fmt;
use std::ops::Range;

use super::sums::PrefixSums;
use super::{SLOT_BITS, SLOTS, SlotOf, SlotRangeTables};
use crate::table::{Iter, Record, prefetch};
use crate::{Rng, Table};

/// Position of the slot within a hash, between the bucket bits and the tag byte.
const SHIFT: u32 = 56 - SLOT_BITS;

/// Per-slot hash tables with their record counts.
pub(crate) struct Slots<R: Record> {
    headers: Box<[SlotHeader<R>; SLOTS]>,
    /// An always empty placeholder for slots without a table. All tables share its hash seed.
    blank: Table<R>,
    slot_of: SlotOf,
    /// The hash of the current request's key.
    cached_hash: CachedHash,
    /// Record count per visible slot.
    records: PrefixSums,
    /// Marked record count per visible slot.
    marks: PrefixSums,
    /// The slots that random picks and [`Slots::drain_marked`] skip, if there are any.
    hidden: Option<Hidden>,
}

/// Hidden slots and their record counts.
struct Hidden {
    slots: Box<[bool]>,
    records: PrefixSums,
}

/// A key's hash, cached by the key's address and length. That memory must not change while it is cached.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct CachedHash {
    address: usize,
    len: usize,
    hash: u64,
}

impl CachedHash {
    #[inline]
    fn matches(&self, key: &[u8]) -> bool {
        (self.address, self.len) == (key.as_ptr().addr(), key.len())
    }
}

/// A slot's table header, aligned to occupy exactly one cache line.
#[repr(align(64))]
struct SlotHeader<R: Record>(Option<Table<R>>);

impl<R: Record> fmt::Debug for Slots<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Slots")
            .field("len", &self.len())
            .field("tables", &self.iter().count())
            .finish_non_exhaustive()
    }
}

/// Extracts the slot from a hash.
#[inline]
pub(super) fn slot_of_hash(hash: u64) -> usize {
    (hash >> SHIFT) as usize % SLOTS
}

impl<R: Record> Slots<R> {
    /// Creates the slots without tables. `blank` must be empty.
    pub(super) fn new(blank: Table<R>, slot_of: SlotOf) -> Self {
        const {
            assert!(
                size_of::<SlotHeader<R>>() == 64,
                "a slot header must be one cache line"
            );
        }
        let headers: Box<[SlotHeader<R>]> = (0..SLOTS).map(|_| SlotHeader(None)).collect();
        let headers = headers.try_into();
        Slots {
            headers: headers.unwrap_or_else(|_| unreachable!("one header per slot")),
            blank,
            slot_of,
            cached_hash: CachedHash::default(),
            records: PrefixSums::new(),
            marks: PrefixSums::new(),
            hidden: None,
        }
    }

    pub(super) fn empty_like(&self) -> Self {
        let hidden = self.hidden.as_ref().map(|it| Hidden {
            slots: it.slots.clone(),
            records: PrefixSums::new(),
        });
        Slots {
            hidden,
            ..Slots::new(self.blank.empty_like(), self.slot_of)
        }
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.records.total() + self.hidden_len()
    }

    #[inline]
    pub(super) fn hidden_len(&self) -> usize {
        self.hidden
            .as_ref()
            .map_or(0, |hidden| hidden.records.total())
    }

    pub(super) fn is_hidden(&self, slot: usize) -> bool {
        self.hidden
            .as_ref()
            .is_some_and(|hidden| hidden.slots[slot])
    }

    pub(super) fn set_hidden(&mut self, is_hidden: &dyn Fn(u16) -> bool) {
        let slots: Box<[bool]> = (0..SLOTS as u16).map(is_hidden).collect();
        self.hidden = slots.contains(&true).then(|| Hidden {
            slots,
            records: PrefixSums::new(),
        });
        self.recount();
    }

    /// Adjusts a slot's counts of records and marks.
    #[inline]
    fn count(&mut self, slot: usize, records: isize, marks: isize) {
        if let Some(hidden) = self.hidden.as_mut().filter(|hidden| hidden.slots[slot]) {
            return hidden.records.add(slot, records);
        }
        if records != 0 {
            self.records.add(slot, records);
        }
        if marks != 0 {
            self.marks.add(slot, marks);
        }
    }

    /// Returns the first slot from `slot` on that has records, hidden or not.
    fn next_occupied(&self, slot: usize) -> Option<usize> {
        let hidden = self
            .hidden
            .as_ref()
            .and_then(|hidden| hidden.records.next(slot));
        self.records.next(slot).into_iter().chain(hidden).min()
    }

    #[inline]
    pub(super) fn marked(&self) -> usize {
        self.marks.total()
    }

    /// Returns the fixed overhead in bytes, excluding the per-slot tables.
    pub(super) fn memory(&self) -> usize {
        size_of::<Self>()
            + size_of_val(&*self.headers)
            + self.blank.memory()
            + self.records.memory()
            + self.marks.memory()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Table<R>> {
        self.headers.iter().filter_map(|header| header.0.as_ref())
    }

    #[inline]
    pub(super) fn hash(&self, key: &[u8]) -> u64 {
        if self.cached_hash.matches(key) {
            debug_assert_eq!(self.cached_hash.hash, self.compute(key));
            return self.cached_hash.hash;
        }
        self.compute(key)
    }

    /// See [`Tables::cache_hash`](super::Tables::cache_hash).
    #[inline]
    pub(super) fn cache_hash(&mut self, key: &[u8], hash: u64) {
        self.cached_hash = CachedHash {
            address: key.as_ptr().addr(),
            len: key.len(),
            hash,
        };
    }

    #[inline]
    pub(super) fn clear_cached_hash(&mut self) {
        self.cached_hash = CachedHash::default();
    }

    #[inline]
    fn compute(&self, key: &[u8]) -> u64 {
        let slot = u64::from((self.slot_of)(key));
        debug_assert!(slot < SLOTS as u64);
        const NON_SLOT_BITS: u64 = !((SLOTS as u64 - 1) << SHIFT);
        self.blank.hash(key) & NON_SLOT_BITS | slot << SHIFT
    }

    #[inline]
    pub(super) fn table(&self, hash: u64) -> &Table<R> {
        let header = &self.headers[slot_of_hash(hash)];
        header.0.as_ref().unwrap_or(&self.blank)
    }

    #[inline]
    pub(super) fn table_mut(&mut self, hash: u64) -> Option<&mut Table<R>> {
        self.headers[slot_of_hash(hash)].0.as_mut()
    }

    #[inline]
    pub(super) fn prefetch_table(&self, hash: u64) {
        prefetch((&raw const self.headers[slot_of_hash(hash)]).cast());
    }

    pub(super) fn has_table(&self, hash: u64) -> bool {
        self.headers[slot_of_hash(hash)].0.is_some()
    }

    pub(super) fn slot(&self, slot: u16) -> Option<&Table<R>> {
        self.headers.get(usize::from(slot))?.0.as_ref()
    }

    pub(super) fn insert_new(&mut self, hash: u64, record: R) -> &mut R {
        let slot = slot_of_hash(hash);
        self.count(slot, 1, 0);
        let table = &mut self.headers[slot].0;
        let table = table.get_or_insert_with(|| self.blank.empty_like());
        table.insert_new(hash, record)
    }

    /// Lets `change` remove or mark records in the table for `hash`, and updates the counts. Returns `None` if there is
    /// no table.
    pub(super) fn change<T>(
        &mut self,
        hash: u64,
        change: impl FnOnce(&mut Table<R>) -> T,
    ) -> Option<T> {
        self.change_slot(slot_of_hash(hash), change)
    }

    fn change_slot<T>(
        &mut self,
        slot: usize,
        change: impl FnOnce(&mut Table<R>) -> T,
    ) -> Option<T> {
        let header = &mut self.headers[slot].0;
        let table = header.as_mut()?;
        let (records, marks) = (table.len(), table.marked());
        let result = change(table);
        let delta = |now: usize, before: usize| now as isize - before as isize;
        let (record_delta, mark_delta) =
            (delta(table.len(), records), delta(table.marked(), marks));
        if table.is_empty() {
            *header = None;
        }
        self.count(slot, record_delta, mark_delta);
        Some(result)
    }

    /// Moves the marked records that satisfy `should_remove` to `out`, checking `count` buckets from the cursor
    /// `start`. Returns the next cursor, or 0 at the end. A cursor holds the slot in its low bits and the bucket above
    /// them.
    pub(super) fn drain_marked(
        &mut self,
        start: usize,
        count: usize,
        should_remove: &mut dyn FnMut(&R) -> bool,
        out: &mut Vec<R>,
    ) -> usize {
        let (mut slot, mut bucket, mut left) = (start % SLOTS, start / SLOTS, count);
        while left > 0 {
            let Some(next) = self.marks.next(slot) else {
                return 0;
            };
            if next != slot {
                (slot, bucket) = (next, 0);
            }
            let passed = self.change_slot(slot, |table| {
                let ahead = table.buckets().saturating_sub(bucket).max(1);
                bucket = table.drain_marked(bucket, left, should_remove, out);
                ahead
            });
            left = left.saturating_sub(passed.unwrap_or(left));
            if bucket == 0 {
                slot += 1;
            }
        }
        if slot == SLOTS {
            return 0;
        }
        bucket * SLOTS + slot
    }

    pub(super) fn scan(&self, cursor: u64, visit: &mut dyn FnMut(&R)) -> u64 {
        let Some((slot, within)) = self.position(cursor) else {
            return 0;
        };
        let table = self.headers[slot].0.as_ref();
        let next = table.map_or(0, |table| table.scan(within, visit));
        self.cursor(slot, next)
    }

    pub(super) fn scan_mut(&mut self, cursor: u64, visit: &mut dyn FnMut(&mut R)) -> u64 {
        let Some((slot, within)) = self.position(cursor) else {
            return 0;
        };
        let table = self.headers[slot].0.as_mut();
        let next = table.map_or(0, |table| table.scan_mut(within, visit));
        self.cursor(slot, next)
    }

    /// Decodes a scan cursor into the next non-empty slot and the cursor within it. Returns `None` at the end.
    fn position(&self, cursor: u64) -> Option<(usize, u64)> {
        let slot = cursor as usize % SLOTS;
        let next = self.next_occupied(slot)?;
        let within = if next == slot { cursor >> SLOT_BITS } else { 0 };
        Some((next, within))
    }

    /// Encodes a scan cursor, moving to the next non-empty slot if `within` is 0.
    fn cursor(&self, slot: usize, within: u64) -> u64 {
        match within {
            0 => self.next_occupied(slot + 1).map_or(0, |slot| slot as u64),
            _ => within << SLOT_BITS | slot as u64,
        }
    }

    pub(super) fn random(&self, rng: &mut Rng) -> Option<&R> {
        self.weighted_random(&self.records, rng)?.random(rng)
    }

    pub(super) fn random_marked(&self, rng: &mut Rng) -> Option<&R> {
        self.weighted_random(&self.marks, rng)?.random_marked(rng)
    }

    pub(super) fn iter_from_random(&self, rng: &mut Rng, marked: bool) -> Option<Iter<'_, R>> {
        let sums = if marked { &self.marks } else { &self.records };
        self.weighted_random(sums, rng)?
            .iter_from_random(rng, marked)
    }

    /// Returns a random slot's table, weighted by `sums`.
    fn weighted_random(&self, sums: &PrefixSums, rng: &mut Rng) -> Option<&Table<R>> {
        if sums.total() == 0 {
            return None;
        }
        self.headers[sums.slot_of(rng.below(sums.total()))]
            .0
            .as_ref()
    }

    pub(super) fn take_slot(&mut self, slot: usize) -> Option<Table<R>> {
        let table = self.headers.get_mut(slot)?.0.take()?;
        self.count(slot, -(table.len() as isize), -(table.marked() as isize));
        Some(table)
    }

    pub(super) fn merge_missing(&mut self, other: &mut Slots<R>) {
        let mut next = other.next_occupied(0);
        while let Some(slot) = next {
            if self.headers[slot].0.is_none()
                && let Some(table) = other.take_slot(slot)
            {
                self.try_insert_slot(slot, table);
            }
            next = other.next_occupied(slot + 1);
        }
    }

    /// Inserts a slot's table, or returns it if the slot already has one.
    pub(super) fn try_insert_slot(&mut self, slot: usize, table: Table<R>) -> Option<Table<R>> {
        if self.headers[slot].0.is_some() {
            return Some(table);
        }
        self.count(slot, table.len() as isize, table.marked() as isize);
        self.headers[slot].0 = Some(table);
        None
    }

    /// Divides the slots into `count` ranges with similar record counts, and returns the boundaries between them.
    pub(super) fn split_points(&self, count: usize) -> Option<Vec<usize>> {
        self.records.split_points(count)
    }

    /// Removes and returns the tables of `slots`, to move them to another thread.
    pub(super) fn take_range(&mut self, slots: Range<usize>) -> SlotRangeTables<R> {
        let headers = self.headers[slots.clone()].iter_mut();
        let tables = slots.zip(headers);
        let tables = tables.filter_map(|(slot, header)| Some((slot, header.0.take()?)));
        let range = SlotRangeTables {
            tables: tables.collect(),
            blank: self.blank.empty_like(),
        };
        self.recount();
        range
    }

    /// Inserts tables from `take_range`. If there are no records yet, also adopts their hash seed.
    pub(super) fn put_range(&mut self, range: SlotRangeTables<R>) {
        if self.len() == 0 {
            self.blank = range.blank;
        }
        for (slot, table) in range.tables {
            let before = self.headers[slot].0.replace(table);
            assert!(before.is_none(), "slot {slot} already has a table");
        }
        self.recount();
    }

    fn recount(&mut self) {
        let (headers, blank) = (&self.headers, &self.blank);
        let table = |slot: usize| headers[slot].0.as_ref().unwrap_or(blank);
        if let Some(Hidden { slots, records }) = &mut self.hidden {
            records.recount(|slot| if slots[slot] { table(slot).len() } else { 0 });
        }
        let visible = |slot: usize| match &self.hidden {
            Some(hidden) if hidden.slots[slot] => blank,
            _ => table(slot),
        };
        self.records.recount(|slot| visible(slot).len());
        self.marks.recount(|slot| visible(slot).marked());
    }
}
