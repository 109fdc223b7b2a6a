//! Prefetching for upcoming lookups.

use std::ptr::NonNull;

use super::bucket::{Bucket, matches, tag};
use super::{Record, Table, prefetch};

/// Bytes of a record to prefetch, spanning at most two cache lines.
const RECORD_PREFETCHED: usize = 48;
/// Cache line size in bytes.
const CACHE_LINE: usize = 64;
/// Beyond this many bytes, the hardware prefetcher takes over.
const REST_MAX: usize = 1536;

impl<R: Record> Table<R> {
    /// Prefetches the bucket for `hash`, which takes about 100 ns to arrive.
    #[inline]
    pub fn prefetch_bucket(&self, hash: u64) {
        prefetch(self.bucket(self.index(hash)).as_ptr().cast());
    }

    /// Prefetches the records whose tag matches `hash`; the bucket should already be cached. If none matches,
    /// prefetches any chained bucket and returns `true`; follow up with [`Table::prefetch_chained`].
    #[inline]
    pub fn prefetch_record(&self, hash: u64) -> bool {
        let bucket = self.bucket(self.index(hash));
        if prefetch_matches(bucket, hash) {
            return false;
        }
        // SAFETY: a bucket of the table.
        let child = unsafe { bucket.as_ref() }.child();
        if let Some(child) = child {
            prefetch(child.as_ptr().cast());
        }
        child.is_some()
    }

    /// Prefetches matching records in the chained bucket found by [`Table::prefetch_record`].
    #[inline]
    pub fn prefetch_chained(&self, hash: u64) {
        // SAFETY: a bucket of the table.
        let bucket = unsafe { self.bucket(self.index(hash)).as_ref() };
        if let Some(child) = bucket.child() {
            prefetch_matches(child, hash);
        }
    }

    /// Prefetches the rest of a large record after [`Table::prefetch_record`]; `size` returns its size in bytes.
    /// Ignores chained buckets.
    #[inline]
    pub fn prefetch_rest(&self, hash: u64, size: impl Fn(&R) -> usize) {
        // SAFETY: a bucket of the table.
        let bucket = unsafe { self.bucket(self.index(hash)).as_ref() };
        let hits = matches(bucket.meta, tag(hash));
        if hits == 0 {
            return;
        }
        let cell = &raw const bucket.cells[(hits.trailing_zeros() / 8) as usize];
        // SAFETY: a cell with a nonzero tag holds a record, which is a pointer to its heap allocation.
        let (start, size) = unsafe { (*cell.cast::<*const u8>(), size(&*cell.cast::<R>())) };
        for at in (CACHE_LINE..size.min(REST_MAX)).step_by(CACHE_LINE) {
            prefetch(start.wrapping_add(at));
        }
    }
}

/// Prefetches the records in `bucket` whose tag matches `hash`. Returns whether there are any.
#[inline]
fn prefetch_matches<R>(bucket: NonNull<Bucket<R>>, hash: u64) -> bool {
    // SAFETY: callers pass a live bucket, and cells with a nonzero tag hold a record.
    unsafe {
        let mut hits = matches(bucket.as_ref().meta, tag(hash));
        let has_any = hits != 0;
        while hits != 0 {
            let cell = (hits.trailing_zeros() / 8) as usize;
            let record = &raw const bucket.as_ref().cells[cell];
            let start = *record.cast::<*const u8>();
            prefetch(start);
            // A small record may lie across two lines.
            prefetch(start.wrapping_add(RECORD_PREFETCHED - 1));
            hits &= hits - 1;
        }
        has_any
    }
}
