//! Moves the buckets of a table off sparse pages.

use std::ptr::NonNull;

use super::bucket::{Bucket, CELLS};
use super::segments::{BLOCK_MAX, allocate, block_capacity, locate, release, size_of_segment};
use super::{Record, Sharing, Table};
use crate::primitives::compaction::{Compact, CompactInSteps, Compactor, Cursor};

/// Returns the new address of an allocation of `count` buckets.
///
/// # Safety
/// `buckets` must come from `allocate(count)`, and the caller must replace its only pointer to them.
unsafe fn relocate<R>(
    buckets: NonNull<Bucket<R>>,
    count: usize,
    compactor: &mut Compactor,
) -> NonNull<Bucket<R>> {
    // SAFETY: buckets can be moved bitwise, and releasing them drops no record.
    unsafe {
        if !compactor.should_move_block(buckets.as_ptr().cast(), count * size_of::<Bucket<R>>()) {
            return buckets;
        }
        let fresh = allocate(count);
        fresh.copy_from_nonoverlapping(buckets, count);
        release(buckets, count);
        fresh
    }
}

impl<R: Record> Table<R> {
    /// Like [`Table::scan_mut`], but first moves the bucket. Ends at once while a frozen copy shares the records.
    pub(crate) fn compact_bucket(
        &mut self,
        cursor: u64,
        compactor: &mut Compactor,
        visit: &mut dyn FnMut(&mut R, &mut Compactor),
    ) -> u64 {
        if self.sharing.has_frozen_copy() {
            compactor.has_skipped = true;
            return 0;
        }
        let index = self.index(cursor);
        // SAFETY: the table is borrowed exclusively, each allocation has the given size, and its pointer is replaced.
        unsafe {
            if index == 0 {
                self.block = relocate(self.block, block_capacity(self.buckets()), compactor);
            } else if index >= BLOCK_MAX
                && let (segment, 0) = locate(index)
            {
                self.segments[segment] =
                    relocate(self.bucket(index), size_of_segment(segment), compactor).as_ptr();
            }
            let mut bucket = self.bucket(index);
            while let Some(child) = bucket.as_ref().child() {
                let child = relocate(child, 1, compactor);
                bucket.as_mut().cells[CELLS - 1].child = child.as_ptr();
                bucket = child;
            }
        }
        self.scan_mut(cursor, &mut |record| visit(record, compactor))
    }
}

impl<R: Record + Compact> CompactInSteps for Table<R> {
    fn compact_step(&mut self, at: &mut Cursor, compactor: &mut Compactor) -> bool {
        at.position = self.compact_bucket(at.position, compactor, &mut R::compact);
        at.position == 0
    }
}
