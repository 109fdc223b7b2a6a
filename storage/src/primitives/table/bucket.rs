//! A hash table bucket: one cache line of tags, marks, records and an optional child pointer.

use std::mem::ManuallyDrop;
use std::ptr::NonNull;

use super::segments::allocate;

/// Cells per bucket. The last one holds the child pointer when the bucket is chained.
pub(super) const CELLS: usize = 7;

/// Masks for `Bucket::meta`: the seven tag bytes, the lowest and the highest bit of each, and the chained bit.
pub(super) const TAGS: u64 = 0x00ff_ffff_ffff_ffff;
pub(super) const LOW_BITS: u64 = 0x0001_0101_0101_0101;
pub(super) const HIGH_BITS: u64 = 0x0080_8080_8080_8080;
pub(super) const CHAINED: u64 = 1 << 63;
pub(super) const MARKS_SHIFT: u32 = 56;

#[repr(C, align(64))]
pub(super) struct Bucket<R> {
    /// Seven tag bytes, then one mark bit per cell and the chained bit.
    pub(super) meta: u64,
    pub(super) cells: [BucketCell<R>; CELLS],
}

pub(super) union BucketCell<R> {
    pub(super) record: ManuallyDrop<R>,
    pub(super) child: *mut Bucket<R>,
}

/// The location of a record.
pub(super) struct Location<R> {
    pub(super) bucket: NonNull<Bucket<R>>,
    pub(super) cell: usize,
}

impl<R> Bucket<R> {
    #[inline]
    pub(super) fn tag(&self, cell: usize) -> u8 {
        (self.meta >> (cell * 8)) as u8
    }

    pub(super) fn is_marked(&self, cell: usize) -> bool {
        self.meta >> (MARKS_SHIFT as usize + cell) & 1 == 1
    }

    #[inline]
    pub(super) fn child(&self) -> Option<NonNull<Bucket<R>>> {
        if self.meta & CHAINED == 0 {
            return None;
        }
        // SAFETY: with the chained bit set, the last cell holds the child pointer.
        NonNull::new(unsafe { self.cells[CELLS - 1].child })
    }

    pub(super) fn free_cell(&self) -> Option<usize> {
        let cells = if self.meta & CHAINED == 0 {
            CELLS
        } else {
            CELLS - 1
        };
        let first = (matches(self.meta, 0).trailing_zeros() / 8) as usize;
        (first < cells).then_some(first)
    }

    pub(super) fn fill(&mut self, cell: usize, tag: u8, is_marked: bool, record: R) {
        debug_assert!(tag != 0 && self.tag(cell) == 0);
        self.cells[cell].record = ManuallyDrop::new(record);
        self.meta |=
            u64::from(tag) << (cell * 8) | u64::from(is_marked) << (MARKS_SHIFT as usize + cell);
    }

    /// # Safety
    /// The cell must hold a record.
    pub(super) unsafe fn clear(&mut self, cell: usize) -> (R, bool) {
        let was_marked = self.is_marked(cell);
        self.meta &= !(0xff << (cell * 8) | 1 << (MARKS_SHIFT as usize + cell));
        // SAFETY: the caller guarantees a record, and the cleared tag prevents a second take.
        (
            unsafe { ManuallyDrop::take(&mut self.cells[cell].record) },
            was_marked,
        )
    }

    /// Returns the first cell at or after `from` that holds a record.
    #[inline]
    pub(super) fn next_occupied(&self, from: usize) -> Option<usize> {
        let tags = (self.meta & TAGS) >> (from * 8);
        (tags != 0).then(|| from + tags.trailing_zeros() as usize / 8)
    }

    /// Chains a new child bucket from the last cell and moves that cell's record into it.
    pub(super) fn chain(&mut self) -> NonNull<Bucket<R>> {
        let last = CELLS - 1;
        let tag = self.tag(last);
        let child = allocate::<R>(1);
        // SAFETY: only full buckets are chained, so the last cell holds a record; the child is new and empty.
        unsafe {
            let (record, was_marked) = self.clear(last);
            (*child.as_ptr()).fill(0, tag, was_marked, record);
            self.cells[last].child = child.as_ptr();
            self.meta |= CHAINED;
        }
        child
    }
}

impl<R> Location<R> {
    /// # Safety
    /// The cell must hold a record, and the table must not change during `'a`.
    pub(super) unsafe fn record<'a>(self) -> &'a R {
        // SAFETY: the caller guarantees a live record.
        unsafe { &(*self.bucket.as_ptr()).cells[self.cell].record }
    }

    /// # Safety
    /// As for [`Location::record`], and the record must have no other borrows during `'a`.
    pub(super) unsafe fn record_mut<'a>(&mut self) -> &'a mut R {
        // SAFETY: the caller guarantees a live record and exclusive access.
        unsafe { &mut *(&raw mut (*self.bucket.as_ptr()).cells[self.cell].record).cast::<R>() }
    }
}

/// Returns a nonzero tag from the top byte of the hash; the low bits select the bucket.
#[inline]
pub(super) fn tag(hash: u64) -> u8 {
    ((hash >> 56) as u8).max(1)
}

/// Returns a mask with the high bit set in exactly those tag bytes of `meta` that equal `tag`.
#[inline]
pub(super) fn matches(meta: u64, tag: u8) -> u64 {
    let difference = (meta & TAGS) ^ (LOW_BITS * u64::from(tag));
    let low_seven = HIGH_BITS - LOW_BITS;
    !(((difference & low_seven) + low_seven) | difference) & HIGH_BITS
}
