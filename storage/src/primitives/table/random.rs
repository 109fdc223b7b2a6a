//! Random sampling of records.
//!
//! A bucket holds up to `CELLS` records and may chain to overflow buckets. A cell is empty if its tag byte is 0.

use std::ptr::NonNull;

use super::bucket::{Bucket, CELLS, Location};
use super::{Iter, Record, Table};
use crate::primitives::rng::Rng;

impl<R: Record> Table<R> {
    /// Returns a uniformly random record.
    pub fn random(&self, rng: &mut Rng) -> Option<&R> {
        // SAFETY: `choose` returns occupied cells, and the borrow of `self` keeps the record alive.
        self.choose(rng, false)
            .map(|(_, found)| unsafe { found.record() })
    }

    /// Removes a uniformly random record.
    pub fn take_random(&mut self, rng: &mut Rng) -> Option<R> {
        let (head, found) = self.choose(rng, false)?;
        let record = self.take(head, found);
        self.merge_if_sparse();
        Some(record)
    }

    /// Returns a uniformly random marked record.
    pub fn random_marked(&self, rng: &mut Rng) -> Option<&R> {
        // SAFETY: as in `random`.
        self.choose(rng, true)
            .map(|(_, found)| unsafe { found.record() })
    }

    /// Iterates from a random bucket or, if `marked`, from the next marked record. Biased, but much cheaper than
    /// uniform draws. Returns `None` only if no record qualifies.
    pub fn iter_from_random(&self, rng: &mut Rng, marked: bool) -> Option<Iter<'_, R>> {
        let (index, found) = self.first_from(rng.below(self.buckets()), marked)?;
        Some(Iter {
            table: self,
            index,
            bucket: Some(found.bucket),
            cell: found.cell,
        })
    }

    /// Iterates over the marked records in a few adjacent buckets, from a random one that has any.
    pub fn marked_run(&self, rng: &mut Rng) -> impl Iterator<Item = &R> + use<'_, R> {
        const BUCKETS: usize = 64;
        let (count, first) = (
            self.buckets(),
            self.first_from(rng.below(self.buckets()), true),
        );
        let indexes = first
            .into_iter()
            .flat_map(move |(start, _)| start..start + BUCKETS.min(count));
        let cells = indexes.flat_map(move |index| self.occupied(self.bucket(index % count), true));
        // SAFETY: as in `random`.
        cells.map(|found| unsafe { found.record() })
    }

    /// Picks a record, or only a marked one if `marked`, and returns the first bucket of its chain and its location.
    /// Draws a bucket and a position within the longest chain so far (`depth` buckets) until a record is there, which
    /// makes all equally likely. Falls back to a scan after 64 misses.
    fn choose(&self, rng: &mut Rng, marked: bool) -> Option<(NonNull<Bucket<R>>, Location<R>)> {
        let population = if marked { self.marked } else { self.len };
        if population == 0 {
            return None;
        }
        for _ in 0..64 {
            let head = self.bucket(rng.below(self.buckets()));
            let wanted = rng.below(CELLS * self.depth as usize);
            let cell = wanted % CELLS;
            if let Some((bucket, this)) = self.chain(head).nth(wanted / CELLS)
                && qualifies(this, cell, marked)
            {
                return Some((head, Location { bucket, cell }));
            }
        }
        let (index, found) = self.first_from(rng.below(self.buckets()), marked)?;
        Some((self.bucket(index), found))
    }

    /// Returns the first record at or after bucket `start`, wrapping around, with its bucket index.
    fn first_from(&self, start: usize, marked: bool) -> Option<(usize, Location<R>)> {
        if marked && self.marked == 0 {
            return None;
        }
        (0..self.buckets()).find_map(|step| {
            let index = (start + step) % self.buckets();
            Some((index, self.occupied(self.bucket(index), marked).next()?))
        })
    }

    /// Iterates over a chain's occupied cells, or only the marked ones.
    fn occupied(
        &self,
        head: NonNull<Bucket<R>>,
        marked: bool,
    ) -> impl Iterator<Item = Location<R>> {
        self.chain(head).flat_map(move |(bucket, this)| {
            (0..CELLS)
                .filter(move |cell| qualifies(this, *cell, marked))
                .map(move |cell| Location { bucket, cell })
        })
    }

    /// Iterates over the buckets of a chain.
    fn chain(
        &self,
        head: NonNull<Bucket<R>>,
    ) -> impl Iterator<Item = (NonNull<Bucket<R>>, &Bucket<R>)> {
        let mut next = Some(head);
        std::iter::from_fn(move || {
            let bucket = next?;
            // SAFETY: the chain belongs to the table, which is borrowed.
            let this = unsafe { bucket.as_ref() };
            next = this.child();
            Some((bucket, this))
        })
    }
}

/// Returns whether a cell holds a record, which must be a marked one if `marked`.
#[inline]
fn qualifies<R>(bucket: &Bucket<R>, cell: usize, marked: bool) -> bool {
    bucket.tag(cell) != 0 && (!marked || bucket.is_marked(cell))
}
