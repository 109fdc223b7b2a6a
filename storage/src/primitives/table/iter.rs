//! Iteration over a table's records.
//!
//! A bucket has seven cells, each with a tag: one byte of its record's hash, or 0 if the cell is empty. A full bucket
//! chains to an overflow (child) bucket. A mark is one bit per record that the table's owner sets; it flags keys or
//! hash fields that have a TTL.

use std::ptr::NonNull;

use super::bucket::Bucket;
use super::{Record, Table};

/// See [`Table::iter`].
#[derive(Debug, Clone)]
pub struct Iter<'a, R: Record> {
    pub(super) table: &'a Table<R>,
    pub(super) index: usize,
    pub(super) bucket: Option<NonNull<Bucket<R>>>,
    pub(super) cell: usize,
}

impl<R: Record> Iter<'_, R> {
    /// Returns whether the most recently yielded record is marked.
    pub fn was_marked(&self) -> bool {
        let cell = self.cell.checked_sub(1);
        // SAFETY: the table is borrowed, and `next` leaves the cursor in the yielded record's bucket, one cell past it.
        self.bucket
            .zip(cell)
            .is_some_and(|(bucket, cell)| unsafe { bucket.as_ref() }.is_marked(cell))
    }
}

impl<'a, R: Record> Iterator for Iter<'a, R> {
    type Item = &'a R;

    #[inline]
    fn next(&mut self) -> Option<&'a R> {
        loop {
            // SAFETY: the table is borrowed for 'a.
            let this: &'a Bucket<R> = unsafe { &*self.bucket?.as_ptr() };
            if let Some(cell) = this.next_occupied(self.cell) {
                self.cell = cell + 1;
                // SAFETY: a cell with a nonzero tag holds a record.
                return Some(unsafe { &this.cells[cell].record });
            }
            self.cell = 0;
            self.bucket = this.child().or_else(|| {
                self.index += 1;
                (self.index < self.table.buckets()).then(|| self.table.bucket(self.index))
            });
        }
    }
}

impl<'a, R: Record> IntoIterator for &'a Table<R> {
    type Item = &'a R;
    type IntoIter = Iter<'a, R>;

    fn into_iter(self) -> Iter<'a, R> {
        self.iter()
    }
}
