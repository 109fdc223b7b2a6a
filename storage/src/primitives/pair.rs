//! A key and a value in one heap block behind a thin pointer: a hash field and its value, or a sorted set member and
//! its score.
//!
//! ```text
//! short   | key length u8 | value length u8 | key bytes | value bytes |
//! long    | 255 | key length u32 | value length u32 | key bytes | value bytes |
//! ```
#![expect(
    unsafe_code,
    reason = "one pointer instead of three per member of a collection"
)]

use std::alloc::{self, Layout};
use std::ptr::NonNull;
use std::{fmt, slice};

use crate::primitives::compaction::{Compact, Compactor};
use crate::primitives::table::{Record, prefetch};

/// Marker byte of the long header, used when the key or value has at least this many bytes.
const LONG: u8 = u8::MAX;
const SHORT_HEADER: usize = 2;
const LONG_HEADER: usize = 9;

/// Sizes of a block's parts in bytes.
#[derive(Clone, Copy)]
struct Lengths {
    header: usize,
    key: usize,
    value: usize,
}

/// An owned key-value pair, one pointer wide.
#[repr(transparent)]
pub struct Pair(NonNull<u8>);

/// A non-owning pointer to a [`Pair`], for a secondary index.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct PairRef(NonNull<u8>);

// SAFETY: the block is owned by the pair alone.
unsafe impl Send for Pair {}
// SAFETY: a shared pair can only be read.
unsafe impl Sync for Pair {}
// SAFETY: as for the pair it points to, whose owner also owns the index.
unsafe impl Send for PairRef {}

impl Pair {
    /// Copies `key` and `value` into a new pair.
    ///
    /// # Panics
    /// If either exceeds 4 GiB; the protocol limits strings to 512 MiB.
    pub fn new(key: &[u8], value: &[u8]) -> Self {
        let lengths = (u32::try_from(key.len()), u32::try_from(value.len()));
        let (Ok(key_len), Ok(value_len)) = lengths else {
            panic!("key or value exceeds 4 GiB")
        };
        let is_long = key_len.max(value_len) >= u32::from(LONG);
        let header = if is_long { LONG_HEADER } else { SHORT_HEADER };
        let lengths = Lengths {
            header,
            key: key.len(),
            value: value.len(),
        };
        let layout = lengths.layout();
        // SAFETY: the layout is nonzero, and the header, key and value are written before any read.
        unsafe {
            let Some(block) = NonNull::new(alloc::alloc(layout)) else {
                alloc::handle_alloc_error(layout)
            };
            let start = block.as_ptr();
            if is_long {
                start.write(LONG);
                start
                    .add(1)
                    .cast::<[u32; 2]>()
                    .write_unaligned([key_len, value_len]);
            } else {
                start
                    .cast::<[u8; 2]>()
                    .write([key_len as u8, value_len as u8]);
            }
            start
                .add(header)
                .copy_from_nonoverlapping(key.as_ptr(), key.len());
            start
                .add(header + key.len())
                .copy_from_nonoverlapping(value.as_ptr(), value.len());
            Pair(block)
        }
    }

    #[inline]
    pub fn key(&self) -> &[u8] {
        // SAFETY: the block is alive and its header holds its lengths.
        unsafe { self.handle().key() }
    }

    #[inline]
    pub fn value(&self) -> &[u8] {
        let Lengths { header, key, value } = self.lengths();
        // SAFETY: as above.
        unsafe { slice::from_raw_parts(self.0.as_ptr().add(header + key), value) }
    }

    #[inline]
    pub fn value_mut(&mut self) -> &mut [u8] {
        let Lengths { header, key, value } = self.lengths();
        // SAFETY: as above, and the borrow is exclusive.
        unsafe { slice::from_raw_parts_mut(self.0.as_ptr().add(header + key), value) }
    }

    /// Replaces the value, in place if the length is unchanged.
    pub fn set_value(&mut self, value: &[u8]) {
        if value.len() == self.value().len() {
            self.value_mut().copy_from_slice(value);
        } else {
            *self = Pair::new(self.key(), value);
        }
    }

    /// Returns the allocation size in bytes.
    pub fn memory(&self) -> usize {
        self.lengths().layout().size()
    }

    #[inline]
    pub(crate) fn prefetch(&self) {
        prefetch(self.0.as_ptr());
    }

    /// Returns a non-owning pointer for a secondary index.
    #[inline]
    pub fn handle(&self) -> PairRef {
        PairRef(self.0)
    }

    #[inline]
    fn lengths(&self) -> Lengths {
        // SAFETY: the block is alive.
        unsafe { Lengths::read(self.0) }
    }
}

impl PairRef {
    /// Returns the pair's key.
    ///
    /// # Safety
    /// The pair must be neither dropped nor reallocated between the creation of this handle and the end of `'a`.
    #[inline]
    pub unsafe fn key<'a>(self) -> &'a [u8] {
        // SAFETY: the caller guarantees that the block is alive.
        unsafe {
            let Lengths { header, key, .. } = Lengths::read(self.0);
            slice::from_raw_parts(self.0.as_ptr().add(header), key)
        }
    }
}

// SAFETY: one non-null pointer, and nothing changes the key of a pair.
unsafe impl Record for Pair {
    type Sharing = crate::primitives::table::Shareable<Self>;

    #[inline]
    fn key(&self) -> &[u8] {
        Pair::key(self)
    }
}

impl Clone for Pair {
    fn clone(&self) -> Self {
        Pair::new(self.key(), self.value())
    }
}

impl Drop for Pair {
    fn drop(&mut self) {
        // SAFETY: allocated with this layout, and never used again.
        unsafe { alloc::dealloc(self.0.as_ptr(), self.lengths().layout()) };
    }
}

impl fmt::Debug for Pair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} => {}",
            self.key().escape_ascii(),
            self.value().escape_ascii()
        )
    }
}

impl fmt::Debug for PairRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PairRef")
    }
}

impl Lengths {
    /// # Safety
    /// `block` must belong to a live pair.
    #[inline]
    unsafe fn read(block: NonNull<u8>) -> Self {
        // SAFETY: every block has at least a short header, and a long one if its first byte is `LONG`.
        let (header, [key, value]) = unsafe {
            match block.cast::<[u8; 2]>().read() {
                [LONG, _] => (
                    LONG_HEADER,
                    block.add(1).cast::<[u32; 2]>().read_unaligned(),
                ),
                [key, value] => (SHORT_HEADER, [key.into(), value.into()]),
            }
        };
        Lengths {
            header,
            key: key as usize,
            value: value as usize,
        }
    }

    fn layout(self) -> Layout {
        let size = (self.header + self.key + self.value).next_multiple_of(8);
        Layout::from_size_align(size, 8).expect("two lengths of 32 bits fit the address space")
    }
}

impl Compact for Pair {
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

    #[test]
    fn round_trips_with_short_and_long_headers() {
        let lengths = [0, 1, 254, 255, 256, 70_000];
        for key in lengths.map(|length| vec![0xff; length]) {
            let mut pair = Pair::new(&key, b"");
            for value in lengths.map(|length| vec![b'v'; length]) {
                pair.set_value(&value);
                assert_eq!((pair.key(), pair.value()), (&*key, &*value));
            }
        }
    }
}
