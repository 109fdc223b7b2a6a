//! The tables of a key group that has few keys. Headers and sums for all of its slots would take 22 KiB, and so 1.4 MiB
//! for each small database.

use super::group::{Count, Totals};
use crate::Table;
use crate::primitives::table::Record;

/// A group with more records gets a header for each slot, which a lookup finds without a search.
pub(super) const RECORDS_MAX: usize = 16;

#[derive(Debug)]
pub(super) struct SlotTable<R: Record> {
    pub(super) index: usize,
    pub(super) counts: Totals,
    pub(super) table: Option<Table<R>>,
}

/// Sorted by index.
#[derive(Debug)]
pub(super) struct Sparse<R: Record>(Vec<SlotTable<R>>);

impl<R: Record> Default for Sparse<R> {
    fn default() -> Self {
        Sparse(Vec::new())
    }
}

impl<R: Record> Sparse<R> {
    pub(super) fn get(&self, index: usize) -> Option<&SlotTable<R>> {
        self.0.iter().find(|it| it.index == index)
    }

    pub(super) fn get_mut(&mut self, index: usize) -> Option<&mut SlotTable<R>> {
        self.0.iter_mut().find(|it| it.index == index)
    }

    pub(super) fn get_or_insert(&mut self, index: usize) -> &mut SlotTable<R> {
        let is_used = |it: &SlotTable<R>| it.table.is_some() || it.counts != Totals::default();
        self.0.retain(|it| it.index == index || is_used(it));
        let at = self.0.partition_point(|it| it.index < index);
        if self.0.get(at).is_none_or(|it| it.index != index) {
            let (counts, table) = (Totals::default(), None);
            self.0.reserve_exact(1);
            self.0.insert(
                at,
                SlotTable {
                    index,
                    counts,
                    table,
                },
            );
        }
        &mut self.0[at]
    }

    pub(super) fn tables(&self) -> impl Iterator<Item = &Table<R>> {
        self.0.iter().filter_map(|it| it.table.as_ref())
    }

    pub(super) fn take_all(&mut self) -> Vec<SlotTable<R>> {
        std::mem::take(&mut self.0)
    }

    /// Returns the first table from `index` on that has such records.
    pub(super) fn next(&self, count: Count, index: usize) -> Option<usize> {
        let mut later = self.0.iter().filter(|it| it.index >= index);
        Some(later.find(|it| it.counts[count as usize] > 0)?.index)
    }

    /// Returns the table of the `n`-th such record.
    pub(super) fn table_of_nth(&self, count: Count, mut n: usize) -> Option<&Table<R>> {
        for it in &self.0 {
            match n.checked_sub(it.counts[count as usize]) {
                Some(rest) => n = rest,
                None => return it.table.as_ref(),
            }
        }
        None
    }

    /// Returns the size in bytes, excluding the tables' buckets.
    pub(super) fn memory(&self) -> usize {
        self.0.capacity() * size_of::<SlotTable<R>>()
    }
}
