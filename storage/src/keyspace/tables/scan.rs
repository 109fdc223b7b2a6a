//! Scans and random picks across all tables.
//!
//! ```text
//! cursor  | cursor within the table 50 bits | rank of the table 14 bits |
//! ```

use super::Tables;
use super::group::Count;
use super::layout::{SLOTS, SLOTS_PER_GROUP, TableId};
use crate::primitives::compaction::Compactor;
use crate::primitives::table::{Iter, Record};
use crate::{Rng, Table};

const RANK_BITS: u32 = SLOTS.ilog2();

/// Whether a [`Tables::scan`] that has returned `cursor` is past the place of the key with this hash.
pub(crate) fn has_scanned(cursor: u64, hash: u64) -> bool {
    // Within a table, a scan takes the hashes in the order of their reversed bits.
    let position = (
        cursor as usize % SLOTS,
        (cursor >> RANK_BITS).reverse_bits(),
    );
    (TableId::of_hash(hash).rank(), hash.reverse_bits()) < position
}

impl<R: Record> Tables<R> {
    /// Returns the first table from `rank` on that has such records.
    fn next(&self, count: Count, rank: usize) -> Option<TableId> {
        if self.totals[count as usize] == 0 {
            return None;
        }
        let mut from = rank % SLOTS_PER_GROUP;
        (rank / SLOTS_PER_GROUP..self.groups.len()).find_map(|group| {
            let index = self.groups[group].next(count, std::mem::take(&mut from))?;
            Some(TableId { group, index })
        })
    }

    /// Returns the first table from `rank` on that has records, hidden or not.
    pub(super) fn next_occupied(&self, rank: usize) -> Option<TableId> {
        let visible = self.next(Count::Visible, rank).into_iter();
        visible
            .chain(self.next(Count::Hidden, rank))
            .min_by_key(|id| id.rank())
    }

    /// Like [`Table::drain_marked`], across all tables that have marked records.
    pub(crate) fn drain_marked(
        &mut self,
        start: usize,
        count: usize,
        should_remove: &mut dyn FnMut(&R) -> bool,
        out: &mut Vec<R>,
    ) -> usize {
        let (mut rank, mut bucket, mut left) = (start % SLOTS, start / SLOTS, count);
        while left > 0 {
            let Some(id) = self.next(Count::Marked, rank) else {
                return 0;
            };
            if id.rank() != rank {
                (rank, bucket) = (id.rank(), 0);
            }
            let passed = self.change(id, |table| {
                let ahead = table.buckets().saturating_sub(bucket).max(1);
                bucket = table.drain_marked(bucket, left, should_remove, out);
                ahead
            });
            left = left.saturating_sub(passed.unwrap_or(left));
            if bucket == 0 {
                rank += 1;
            }
        }
        bucket * SLOTS + rank % SLOTS
    }

    /// Like [`Table::scan`]: a record that exists throughout the scan is visited at least once.
    pub(crate) fn scan(&self, cursor: u64, visit: &mut dyn FnMut(&R)) -> u64 {
        let Some((id, within)) = self.position(cursor) else {
            return 0;
        };
        let next = self.table(id).map_or(0, |table| table.scan(within, visit));
        self.cursor(id, next)
    }

    /// Returns the key group that [`Tables::scan`] would visit at `cursor`, or `None` at the end.
    pub(crate) fn group_at(&self, cursor: u64) -> Option<usize> {
        self.position(cursor).map(|(id, _)| id.group)
    }

    /// Like [`Tables::scan`], with mutable access. Keys must not change.
    pub(crate) fn scan_mut(&mut self, cursor: u64, visit: &mut dyn FnMut(&mut R)) -> u64 {
        let Some((id, within)) = self.position(cursor) else {
            return 0;
        };
        let next = self
            .table_mut(id)
            .map_or(0, |table| table.scan_mut(within, visit));
        self.cursor(id, next)
    }

    /// Like [`Tables::scan_mut`], but first moves the bucket off a sparse page.
    pub(crate) fn compact_bucket(
        &mut self,
        cursor: u64,
        compactor: &mut Compactor,
        visit: &mut dyn FnMut(&mut R, &mut Compactor),
    ) -> u64 {
        let Some((id, within)) = self.position(cursor) else {
            return 0;
        };
        let next = self
            .table_mut(id)
            .map_or(0, |table| table.compact_bucket(within, compactor, visit));
        self.cursor(id, next)
    }

    /// Decodes a cursor into the next non-empty table and the cursor within it. Returns `None` at the end.
    fn position(&self, cursor: u64) -> Option<(TableId, u64)> {
        let rank = cursor as usize % SLOTS;
        let id = self.next_occupied(rank)?;
        Some((
            id,
            if id.rank() == rank {
                cursor >> RANK_BITS
            } else {
                0
            },
        ))
    }

    /// Encodes a cursor, moving to the next non-empty table if `within` is 0.
    fn cursor(&self, id: TableId, within: u64) -> u64 {
        match within {
            0 => self
                .next_occupied(id.rank() + 1)
                .map_or(0, |next| next.rank() as u64),
            _ => within << RANK_BITS | id.rank() as u64,
        }
    }

    /// Returns a uniformly random record.
    pub(crate) fn random(&self, rng: &mut Rng) -> Option<&R> {
        self.random_table(Count::Visible, rng)?.random(rng)
    }

    /// Returns a uniformly random marked record.
    pub(crate) fn random_marked(&self, rng: &mut Rng) -> Option<&R> {
        self.random_table(Count::Marked, rng)?.random_marked(rng)
    }

    /// Like [`Table::marked_run`], in a random table.
    pub(crate) fn marked_run(&self, rng: &mut Rng) -> impl Iterator<Item = &R> + use<'_, R> {
        let table = self.random_table(Count::Marked, rng);
        table
            .map(|table| table.marked_run(rng))
            .into_iter()
            .flatten()
    }

    /// Like [`Table::iter_from_random`], but stays within one table.
    pub(crate) fn iter_from_random(&self, rng: &mut Rng, marked: bool) -> Option<Iter<'_, R>> {
        let count = if marked {
            Count::Marked
        } else {
            Count::Visible
        };
        self.random_table(count, rng)?.iter_from_random(rng, marked)
    }

    /// Returns a random table, weighted by its number of such records.
    fn random_table(&self, count: Count, rng: &mut Rng) -> Option<&Table<R>> {
        let total = self.totals[count as usize];
        let mut n = (total > 0).then(|| rng.below(total))?;
        for group in &self.groups {
            match n.checked_sub(group.totals[count as usize]) {
                Some(rest) => n = rest,
                None => return group.table_of_nth(count, n),
            }
        }
        None
    }
}
