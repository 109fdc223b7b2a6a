//! A variable-length byte buffer behind a thin pointer.
//!
//! ```text
//! | length u32 little endian, these four bytes included | bytes |
//! ```
//! Redis listpacks start with the same header, so they can be stored and written out unchanged. The capacity is derived
//! from the length by rounding up to the allocator's size classes, so most edits do not reallocate.
#![expect(
    unsafe_code,
    reason = "one pointer instead of three per packed collection"
)]

use std::alloc::{self, Layout};
use std::ops::Range;
use std::ptr::NonNull;
use std::{fmt, slice};

use crate::primitives::compaction::{Compact, Compactor};

const HEADER: usize = 4;
const ALIGN: usize = 4;

/// An owned, length-prefixed byte buffer, one pointer wide.
#[repr(transparent)]
pub struct Blob(NonNull<u8>);

// SAFETY: the block is owned by the blob alone.
unsafe impl Send for Blob {}
// SAFETY: a shared blob can only be read.
unsafe impl Sync for Blob {}

impl Blob {
    /// Copies `bytes` into a new blob and adds the header.
    ///
    /// # Panics
    /// If the blob would be 4 GiB or larger.
    pub fn from_slice(bytes: &[u8]) -> Self {
        let total = HEADER + bytes.len();
        let layout = layout(total);
        // SAFETY: the layout is nonzero and fits the header and the bytes.
        unsafe {
            let Some(block) = NonNull::new(alloc::alloc(layout)) else {
                alloc::handle_alloc_error(layout)
            };
            let mut blob = Blob(block);
            blob.set_total(total);
            block
                .add(HEADER)
                .as_ptr()
                .copy_from_nonoverlapping(bytes.as_ptr(), bytes.len());
            blob
        }
    }

    /// Returns the contents without the header.
    #[inline]
    pub fn as_slice(&self) -> &[u8] {
        &self.as_raw()[HEADER..]
    }

    /// Returns the contents without the header.
    #[inline]
    pub fn as_mut_slice(&mut self) -> &mut [u8] {
        // SAFETY: the header holds the block's length and is excluded from the slice; the borrow is exclusive.
        unsafe { slice::from_raw_parts_mut(self.0.as_ptr().add(HEADER), self.total() - HEADER) }
    }

    /// Returns the contents including the header.
    #[inline]
    pub fn as_raw(&self) -> &[u8] {
        // SAFETY: the header holds the block's length.
        unsafe { slice::from_raw_parts(self.0.as_ptr(), self.total()) }
    }

    /// Returns the length without the header.
    #[inline]
    pub fn len(&self) -> usize {
        self.total() - HEADER
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Reads the `u32` that [`Blob::set_count`] stored at offset `at`.
    #[inline]
    pub(crate) fn count(&self, at: usize) -> usize {
        let bytes = self.as_slice()[at..].first_chunk();
        u32::from_le_bytes(*bytes.expect("count is within the blob")) as usize
    }

    /// Stores `count` as a `u32` at offset `at`. Element counts fit because a blob is smaller than 4 GiB.
    #[inline]
    pub(crate) fn set_count(&mut self, at: usize, count: usize) {
        self.as_mut_slice()[at..][..4].copy_from_slice(&(count as u32).to_le_bytes());
    }

    /// Replaces `range` (offsets into [`Blob::as_slice`]) with `bytes`.
    ///
    /// # Panics
    /// If the range is out of bounds or the result would be 4 GiB or larger.
    pub fn splice(&mut self, range: Range<usize>, bytes: &[u8]) {
        let old = self.total();
        assert!(
            range.start <= range.end && range.end <= old - HEADER,
            "splice range out of bounds"
        );
        let tail = HEADER + range.end..old;
        let new = old - range.len() + bytes.len();
        if new > old {
            self.resize(new);
        }
        // SAFETY: the block fits both the old and the new length here, and the tail is moved before it is overwritten.
        unsafe {
            let start = self.0.as_ptr().add(HEADER + range.start);
            if bytes.len() != range.len() {
                let from = self.0.as_ptr().add(tail.start);
                start.add(bytes.len()).copy_from(from, tail.len());
            }
            start.copy_from_nonoverlapping(bytes.as_ptr(), bytes.len());
        }
        if new < old {
            self.resize(new);
        }
    }

    /// Returns the allocation size in bytes.
    pub fn memory(&self) -> usize {
        size_class(self.total())
    }

    /// Changes the length. New bytes are uninitialized; the only caller fills them immediately.
    fn resize(&mut self, total: usize) {
        let (old, new) = (layout(self.total()), layout(total));
        if old.size() != new.size() {
            // SAFETY: allocated with the old layout; the new size is not 0 and was checked by `layout`.
            let block = unsafe { alloc::realloc(self.0.as_ptr(), old, new.size()) };
            let Some(block) = NonNull::new(block) else {
                alloc::handle_alloc_error(new)
            };
            self.0 = block;
        }
        self.set_total(total);
    }

    #[inline]
    fn total(&self) -> usize {
        // SAFETY: the block starts with an aligned `u32` length.
        u32::from_le(unsafe { self.0.cast::<u32>().read() }) as usize
    }

    fn set_total(&mut self, total: usize) {
        let total = u32::try_from(total).expect("blob must be smaller than 4 GiB");
        // SAFETY: the block starts with an aligned `u32` length.
        unsafe { self.0.cast::<u32>().write(total.to_le()) };
    }
}

impl Clone for Blob {
    fn clone(&self) -> Self {
        Blob::from_slice(self.as_slice())
    }
}

impl Drop for Blob {
    fn drop(&mut self) {
        // SAFETY: allocated with this layout, and never used again.
        unsafe { alloc::dealloc(self.0.as_ptr(), layout(self.total())) };
    }
}

impl fmt::Debug for Blob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.as_slice().escape_ascii())
    }
}

/// Rounds up to a size class: multiples of 8 up to 64, of 16 up to 128, then four classes per doubling.
#[inline]
fn size_class(total: usize) -> usize {
    if total <= 64 {
        return total.next_multiple_of(8);
    }
    total.next_multiple_of(((total - 1).next_power_of_two() / 8).max(16))
}

#[inline]
fn layout(total: usize) -> Layout {
    assert!(
        u32::try_from(total).is_ok(),
        "blob must be smaller than 4 GiB"
    );
    Layout::from_size_align(size_class(total), ALIGN).expect("blob size is a valid layout")
}

impl Compact for Blob {
    fn compact(&mut self, compactor: &mut Compactor) {
        // SAFETY: the block is live.
        if unsafe { compactor.should_move_block(self.0.as_ptr(), self.memory()) } {
            *self = self.clone();
        }
    }
}
#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rng;

    #[test]
    fn splice_matches_vec() {
        for seed in 0..40 {
            let mut rng = Rng::new(seed);
            let (mut blob, mut model) = (Blob::from_slice(b""), Vec::new());
            for step in 0..400 {
                let start = rng.below(model.len() + 1);
                let max_len = if rng.below(8) == 0 { 300 } else { 12 };
                let end = (start + rng.below(max_len)).min(model.len());
                let bytes = vec![step as u8; rng.below(max_len)];
                blob.splice(start..end, &bytes);
                model.splice(start..end, bytes);
                assert_eq!(blob.as_slice(), model, "seed {seed} step {step}");
                assert!(
                    blob.memory() >= blob.len() + 4
                        && blob.memory() <= (blob.len() + 4) * 5 / 4 + 8
                );
            }
            let total = (model.len() as u32 + 4).to_le_bytes();
            assert_eq!(blob.clone().as_raw(), [&total, model.as_slice()].concat());
            blob.as_mut_slice().fill(7);
            assert!(blob.as_slice().iter().all(|byte| *byte == 7));
        }
    }

    #[test]
    #[should_panic(expected = "splice range out of bounds")]
    fn splice_panics_out_of_bounds() {
        Blob::from_slice(b"abc").splice(2..4, b"");
    }
}
