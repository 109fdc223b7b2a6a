//! Incremental resizing: splitting and merging single buckets.
//!
//! The first buckets are in one allocation (the block), and later ones in fixed-size allocations (segments).
//!
//! The `_QUARTERS` constants are load factors in quarters of a record per bucket.

use std::ptr::{self, NonNull};

use super::bucket::{Bucket, CELLS, CHAINED};
use super::segments::{BLOCK_MAX, allocate, block_capacity, locate, release, size_of_segment};
use super::{MERGE_BELOW_QUARTERS, Record, SPLIT_ABOVE_QUARTERS, Table, prefetch};

/// Maximum number of buckets, which would take 256 GiB.
const BUCKETS_MAX: u32 = u32::MAX;

impl<R: Record> Table<R> {
    /// Adds one bucket (linear hashing). The bucket whose index is the same without its top bit shares its records with
    /// the new one, according to one more bit of their hashes.
    pub(super) fn split(&mut self) {
        assert!(
            self.buckets < BUCKETS_MAX,
            "hash table bucket count overflow"
        );
        let new = self.buckets();
        let half = self.mask as usize + 1;
        let old = new - half;
        self.grow_storage(new);
        self.buckets += 1;
        let wide = u64::from(self.mask) << 1 | 1;
        if self.buckets() == half * 2 {
            self.mask = self.mask << 1 | 1;
        }
        let chain = self.drain_bucket(old);
        for (record, tag, is_marked) in chain {
            let home = (self.hash(record.key()) & wide) as usize;
            debug_assert!(home == old || home == new);
            self.add(self.bucket(home), tag, is_marked, record);
        }
    }

    /// Adds the buckets that `count` records need. Splitting a sparse table moves few records.
    pub(crate) fn reserve(&mut self, count: usize) {
        while count * 4 > self.buckets() * SPLIT_ABOVE_QUARTERS {
            self.split();
        }
    }

    /// Ensures that memory is allocated for the next bucket, `new`.
    fn grow_storage(&mut self, new: usize) {
        if new < BLOCK_MAX {
            if block_capacity(new) == new {
                self.resize_block(new, block_capacity(new + 1));
            }
            return;
        }
        let (segment, _) = locate(new);
        if segment == self.segments.len() {
            let existing = self.segments.iter().copied();
            self.segments = existing.chain([ptr::null_mut()]).collect();
        }
        if self.segments[segment].is_null() {
            self.segments[segment] = allocate(size_of_segment(segment)).as_ptr();
        }
    }

    /// Frees unused memory after the last bucket, `last`, was emptied and removed.
    fn shrink_storage(&mut self, last: usize) {
        if last < BLOCK_MAX {
            if block_capacity(last) == last {
                self.resize_block(block_capacity(last + 1), last);
            }
            return;
        }
        let (segment, offset) = locate(last);
        if offset == 0
            && let Some(empty) = NonNull::new(self.segments[segment])
        {
            // SAFETY: the segment's only bucket in use was its first, which is empty now.
            unsafe { release(empty, size_of_segment(segment)) };
            self.segments[segment] = ptr::null_mut();
        }
    }

    /// Reallocates the block. Buckets beyond the smaller size must be empty.
    fn resize_block(&mut self, old_size: usize, new_size: usize) {
        let block = allocate(new_size);
        // SAFETY: both blocks hold `count` buckets. Ownership moves to the new block, and the old one is freed without
        // drops.
        unsafe {
            let count = old_size.min(new_size);
            ptr::copy_nonoverlapping(self.block.as_ptr(), block.as_ptr(), count);
            release(self.block, old_size);
        }
        self.block = block;
    }

    /// Undoes the latest `split` if the load factor is low.
    pub(super) fn merge_if_sparse(&mut self) {
        if self.buckets == 1 || self.len * 4 >= self.buckets() * MERGE_BELOW_QUARTERS {
            return;
        }
        let last = self.buckets() - 1;
        let chain = self.drain_bucket(last);
        self.buckets -= 1;
        self.shrink_storage(last);
        if self.buckets <= self.mask {
            self.mask >>= 1;
        }
        for (record, tag, is_marked) in chain {
            let home = self.index(self.hash(record.key()));
            self.add(self.bucket(home), tag, is_marked, record);
        }
    }

    /// Removes all records from a bucket and frees its children. Does not update `len`.
    pub(super) fn drain_bucket(&mut self, index: usize) -> Vec<(R, u8, bool)> {
        let head = self.bucket(index);
        // SAFETY: the bucket belongs to the table.
        if unsafe { head.as_ref() }.meta == 0 {
            return Vec::new();
        }
        let mut chain = Vec::with_capacity(CELLS * 2);
        let mut bucket = Some(head);
        while let Some(mut this) = bucket {
            // SAFETY: the chain belongs to the table, which is borrowed exclusively.
            let this = unsafe { this.as_mut() };
            for cell in 0..CELLS {
                if this.tag(cell) != 0 {
                    // SAFETY: a cell with a nonzero tag holds a record.
                    prefetch(unsafe { *(&raw const this.cells[cell]).cast::<*const u8>() });
                }
            }
            for cell in 0..CELLS {
                let tag = this.tag(cell);
                if tag != 0 {
                    // SAFETY: as above.
                    let (record, was_marked) = unsafe { this.clear(cell) };
                    self.marked -= usize::from(was_marked);
                    chain.push((record, tag, was_marked));
                }
            }
            bucket = this.child();
        }
        self.free_children(head);
        chain
    }

    pub(super) fn free_children(&mut self, mut head: NonNull<Bucket<R>>) {
        // SAFETY: the children own no records and are linked from nowhere else.
        unsafe {
            let mut child = head.as_ref().child();
            head.as_mut().meta &= !CHAINED;
            while let Some(bucket) = child {
                child = bucket.as_ref().child();
                release(bucket, 1);
                self.chained -= 1;
            }
        }
    }
}
