//! Allocation and addressing of a table's bucket memory.
//!
//! The first buckets are in one allocation (the block), and later ones in fixed-size allocations (segments).

use std::alloc::{self, Layout};
use std::ptr::NonNull;

use super::bucket::Bucket;

/// Buckets in a full-size block and in a small segment: 64 KiB.
pub(super) const BLOCK_MAX: usize = 1 << BLOCK_SHIFT;
const BLOCK_SHIFT: u32 = 10;
/// Buckets in a large segment: 2 MiB. There are no larger segments, because allocators keep a separate memory area for
/// each large size, and because zeroing many megabytes at once stalls the caller.
pub(super) const LARGE: usize = 1 << LARGE_SHIFT;
const LARGE_SHIFT: u32 = 15;
/// The first bucket that is stored in a large segment. All tables of a database grow at about the same time, so a new
/// segment must be small compared with its table.
pub(super) const LARGE_FROM: usize = 4 * LARGE;
/// Number of small segments.
pub(super) const SMALL_SEGMENTS: usize = LARGE_FROM / BLOCK_MAX - 1;
/// Large segments are page-aligned.
const PAGE: usize = 4096;

/// Returns the block's capacity for a table with `buckets` buckets.
#[inline]
pub(super) fn block_capacity(buckets: usize) -> usize {
    buckets.next_power_of_two().min(BLOCK_MAX)
}

/// Returns the segment and offset of bucket `index`, which must lie beyond the block.
#[inline]
pub(super) fn locate(index: usize) -> (usize, usize) {
    if index < LARGE_FROM {
        return ((index >> BLOCK_SHIFT) - 1, index & (BLOCK_MAX - 1));
    }
    let segment = SMALL_SEGMENTS + ((index - LARGE_FROM) >> LARGE_SHIFT);
    (segment, index & (LARGE - 1))
}

/// Returns a segment's capacity in buckets.
pub(super) fn size_of_segment(segment: usize) -> usize {
    if segment < SMALL_SEGMENTS {
        BLOCK_MAX
    } else {
        LARGE
    }
}

pub(super) fn allocate<R>(count: usize) -> NonNull<Bucket<R>> {
    let layout = segment_layout::<R>(count);
    // SAFETY: the layout is not empty, and a bucket of zeros is an empty bucket.
    let buckets = unsafe { alloc::alloc_zeroed(layout) };
    let Some(allocated) = NonNull::new(buckets.cast()) else {
        alloc::handle_alloc_error(layout);
    };
    allocated
}

/// # Safety
/// `buckets` must come from [`allocate`] with the same count and hold no records.
pub(super) unsafe fn release<R>(buckets: NonNull<Bucket<R>>, count: usize) {
    // SAFETY: the caller guarantees that the layout matches the allocation.
    unsafe { alloc::dealloc(buckets.as_ptr().cast(), segment_layout::<R>(count)) };
}

fn segment_layout<R>(count: usize) -> Layout {
    let layout = Layout::array::<Bucket<R>>(count).expect("segment fits in the address space");
    match count {
        LARGE => layout
            .align_to(PAGE)
            .expect("page size is a valid alignment"),
        _ => layout,
    }
}
