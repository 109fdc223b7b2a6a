//! Per-record mark bits, whose meaning is defined by the table's owner. Databases and hashes mark the keys and fields
//! that have a TTL.

use std::ptr::NonNull;

use super::bucket::{Bucket, CELLS, Location, MARKS_SHIFT};
use super::{Record, Table};

impl<R: Record> Table<R> {
    pub fn is_marked(&self, hash: u64, key: &[u8]) -> bool {
        // SAFETY: `find` returns buckets of the table.
        self.find(hash, key)
            .is_some_and(|found| unsafe { found.bucket.as_ref() }.is_marked(found.cell))
    }

    /// Returns the record for `key` and whether it is marked.
    pub fn get_with_mark(&self, hash: u64, key: &[u8]) -> Option<(&R, bool)> {
        let found = self.find(hash, key)?;
        // SAFETY: `find` returns occupied cells, and the borrow of `self` keeps the record alive.
        unsafe {
            let is_marked = found.bucket.as_ref().is_marked(found.cell);
            Some((found.record(), is_marked))
        }
    }

    /// Sets or clears the mark of `key`.
    pub fn mark(&mut self, hash: u64, key: &[u8], on: bool) {
        if let Some(mut found) = self.find(hash, key) {
            // SAFETY: `find` returns buckets of the table, which is borrowed exclusively.
            let bucket = unsafe { found.bucket.as_mut() };
            match (bucket.is_marked(found.cell), on) {
                (false, true) => self.marked += 1,
                (true, false) => self.marked -= 1,
                _ => return,
            }
            bucket.meta ^= 1 << (MARKS_SHIFT + found.cell as u32);
        }
    }

    /// Removes the marked records that satisfy `should_remove` from `count` buckets starting at `start`. Returns the
    /// next bucket, or 0 after the last.
    pub fn drain_marked(
        &mut self,
        start: usize,
        count: usize,
        should_remove: &mut dyn FnMut(&R) -> bool,
        out: &mut Vec<R>,
    ) -> usize {
        let start = if start < self.buckets() { start } else { 0 };
        let before = out.len();
        let end = (start + count).min(self.buckets());
        for index in start..end {
            let head = self.bucket(index);
            while let Some(found) = self.find_marked(head, should_remove) {
                out.push(self.take(head, found));
            }
        }
        for _ in before..out.len() {
            self.merge_if_sparse();
        }
        if end >= self.buckets() { 0 } else { end }
    }

    fn find_marked(
        &self,
        head: NonNull<Bucket<R>>,
        should_remove: &mut dyn FnMut(&R) -> bool,
    ) -> Option<Location<R>> {
        let mut bucket = head;
        loop {
            // SAFETY: the bucket chain belongs to the table, which is borrowed.
            let this = unsafe { bucket.as_ref() };
            for cell in 0..CELLS {
                // SAFETY: a marked cell holds a record.
                if this.is_marked(cell) && should_remove(unsafe { &this.cells[cell].record }) {
                    return Some(Location { bucket, cell });
                }
            }
            bucket = this.child()?;
        }
    }
}
