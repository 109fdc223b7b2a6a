//! The tables of one key group, and their record counts.

use std::cell::Cell;
use std::num::NonZeroUsize;

use super::layout::{Layout, SLOTS_PER_GROUP};
use super::sparse::{RECORDS_MAX, Sparse};
use super::sums::PrefixSums;
use crate::Table;
use crate::primitives::table::{Record, prefetch};

/// A set of records that is counted.
#[derive(Debug, Clone, Copy)]
pub(super) enum Count {
    Visible,
    /// The visible records whose keys have a TTL.
    Marked,
    Hidden,
}

/// Record counts, indexed by [`Count`].
pub(super) type Totals = [usize; 3];

/// A table header, aligned to occupy exactly one cache line.
#[derive(Debug)]
#[repr(align(64))]
struct Header<R: Record>(Option<Table<R>>);

const _: () = assert!(size_of::<Header<crate::keyspace::entry::Entry>>() == 64);

#[derive(Debug)]
#[repr(C, align(64))]
pub(super) struct Group<R: Record> {
    /// One for each table, or none while `sparse` has the tables.
    headers: Box<[Header<R>]>,
    /// The number of tables, which is 0 if the group is held elsewhere.
    table_count: usize,
    pub(super) totals: Totals,
    /// The counts of each table, if there are several.
    sums: Option<Box<[PrefixSums; 3]>>,
    /// The result of [`Group::memory`], until the next change.
    memory: Cell<Option<NonZeroUsize>>,
    sparse: Sparse<R>,
}

impl<R: Record> Group<R> {
    pub(super) fn new(layout: Layout) -> Self {
        match layout {
            Layout::ByHash => Group::with_tables(1),
            Layout::BySlot(_) => Group::with_tables(SLOTS_PER_GROUP),
        }
    }

    /// Creates the placeholder for a group that is held elsewhere.
    pub(super) fn absent() -> Self {
        Group::with_tables(0)
    }

    fn with_tables(count: usize) -> Self {
        Group {
            headers: Box::default(),
            table_count: count,
            totals: Totals::default(),
            sums: None,
            memory: Cell::new(None),
            sparse: Sparse::default(),
        }
    }

    /// Gives each table a header, unless the group has slots and few records.
    #[cold]
    fn allocate_headers_if_due(&mut self) {
        let records = self.totals[Count::Visible as usize] + self.totals[Count::Hidden as usize];
        self.memory.set(None);
        if self.table_count > 1 && records <= RECORDS_MAX {
            return;
        }
        self.headers = (0..self.table_count).map(|_| Header(None)).collect();
        self.sums = (self.table_count > 1).then(|| Box::new([PrefixSums::ZERO; 3]));
        for it in self.sparse.take_all() {
            self.headers[it.index].0 = it.table;
            for (sums, count) in self
                .sums
                .iter_mut()
                .flat_map(|it| it.iter_mut())
                .zip(it.counts)
            {
                sums.add(it.index, count as isize);
            }
        }
    }

    /// Panics if the group is held elsewhere.
    #[inline]
    fn check_present(&self, index: usize) {
        assert!(index < self.table_count, "the group is held elsewhere");
    }

    /// Whether table `index` has a header. Panics if the group is held elsewhere.
    #[inline]
    pub(super) fn has_header(&self, index: usize) -> bool {
        index < self.headers.len() || self.sparse_table(index).is_some()
    }

    #[cold]
    fn sparse_table(&self, index: usize) -> Option<&Table<R>> {
        self.check_present(index);
        self.sparse.get(index)?.table.as_ref()
    }

    #[cold]
    fn sparse_table_mut(&mut self, index: usize) -> Option<&mut Table<R>> {
        self.check_present(index);
        self.sparse.get_mut(index)?.table.as_mut()
    }

    #[inline]
    pub(super) fn table(&self, index: usize) -> Option<&Table<R>> {
        match self.headers.get(index) {
            Some(header) => header.0.as_ref(),
            None => self.sparse_table(index),
        }
    }

    /// Borrows a table to modify its records, but not their number.
    #[inline]
    pub(super) fn table_mut(&mut self, index: usize) -> Option<&mut Table<R>> {
        if index >= self.headers.len() {
            return self.sparse_table_mut(index);
        }
        self.headers[index].0.as_mut()
    }

    /// Borrows a table to create, resize or remove it. The caller updates the counts.
    #[inline]
    pub(super) fn header_mut(&mut self, index: usize) -> &mut Option<Table<R>> {
        if self.headers.is_empty() {
            return self.first_header_mut(index);
        }
        self.memory.set(None);
        &mut self.headers[index].0
    }

    #[cold]
    fn first_header_mut(&mut self, index: usize) -> &mut Option<Table<R>> {
        self.check_present(index);
        self.allocate_headers_if_due();
        match self.headers.get_mut(index) {
            Some(header) => &mut header.0,
            None => &mut self.sparse.get_or_insert(index).table,
        }
    }

    #[inline]
    pub(super) fn prefetch(&self, index: usize) {
        prefetch(self.headers.as_ptr().wrapping_add(index).cast());
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Table<R>> {
        let tables = self.headers.iter().filter_map(|header| header.0.as_ref());
        tables.chain(self.sparse.tables())
    }

    #[inline]
    pub(super) fn add(&mut self, count: Count, index: usize, delta: isize) {
        let total = &mut self.totals[count as usize];
        *total = total.wrapping_add_signed(delta);
        if let Some(sums) = &mut self.sums {
            sums[count as usize].add(index, delta);
        } else if self.headers.is_empty() {
            self.add_sparse(count, index, delta);
        }
    }

    #[cold]
    fn add_sparse(&mut self, count: Count, index: usize, delta: isize) {
        self.check_present(index);
        let total = &mut self.sparse.get_or_insert(index).counts[count as usize];
        *total = total.wrapping_add_signed(delta);
        self.allocate_headers_if_due();
    }

    /// Returns the first table from `index` on that has such records.
    pub(super) fn next(&self, count: Count, index: usize) -> Option<usize> {
        match &self.sums {
            _ if self.totals[count as usize] == 0 => None,
            Some(sums) => sums[count as usize].next(index),
            None if self.headers.is_empty() => self.sparse.next(count, index),
            None => (index == 0).then_some(0),
        }
    }

    /// Returns the table of the `n`-th such record.
    pub(super) fn table_of_nth(&self, count: Count, n: usize) -> Option<&Table<R>> {
        if self.headers.is_empty() {
            return self.sparse.table_of_nth(count, n);
        }
        self.table(
            self.sums
                .as_ref()
                .map_or(0, |sums| sums[count as usize].slot_of(n)),
        )
    }

    /// Returns the size in bytes, excluding records.
    pub(super) fn memory(&self) -> usize {
        if let Some(bytes) = self.memory.get() {
            return bytes.get();
        }
        let bytes = size_of::<Self>()
            + size_of_val(&*self.headers)
            + self.sparse.memory()
            + self.sums.as_deref().map_or(0, size_of_val)
            + self.iter().map(Table::memory).sum::<usize>();
        self.memory.set(NonZeroUsize::new(bytes));
        bytes
    }
}
