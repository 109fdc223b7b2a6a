//! The array data type of Redis 8.8: sparse arrays of strings, indexed from 0 to 2^64 - 2.
//!
//! ```text
//!   Slices ── slice number ── Slice: the elements within 4096 consecutive indexes, sorted
//! ```
//! Gaps between elements use no memory. An array also has an insert cursor: the index for the next element that is
//! pushed.

pub(crate) mod numbers;
mod slices;
#[cfg(test)]
mod tests;

use std::ops::RangeInclusive;

use self::slices::{Slice, Slices};
use crate::primitives::compaction::{CompactInSteps, Compactor, Cursor};
use crate::primitives::cow_box::CowBox;

pub const MAX_INDEX: u64 = u64::MAX - 1;
/// Indexes per slice.
pub const SLICE_LEN: u64 = 4096;

#[derive(Debug, Default, Clone)]
pub struct Array {
    slices: Slices,
    len: usize,
    /// The insert cursor. Starts at 0 and exceeds [`MAX_INDEX`] once the indexes are exhausted.
    next: u64,
}

/// Splits an index into a slice number and an offset within the slice.
fn split(index: u64) -> (u64, u16) {
    (index / SLICE_LEN, (index % SLICE_LEN) as u16)
}

impl Array {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns one past the highest index in use.
    pub fn end(&self) -> u64 {
        let last = self.slices.last();
        last.map_or(0, |(number, slice)| number * SLICE_LEN + slice.end())
    }

    /// Returns the number of slices.
    pub fn slices(&self) -> usize {
        self.slices.len()
    }

    pub fn get(&self, index: u64) -> Option<&[u8]> {
        let (number, offset) = split(index);
        self.slices.get(number)?.get(offset)
    }

    /// Sets the element at `index`, at most [`MAX_INDEX`]. Returns whether it is new.
    pub fn set(&mut self, index: u64, text: &[u8]) -> bool {
        debug_assert!(index <= MAX_INDEX);
        let (number, offset) = split(index);
        let is_new = self.slices.get_or_create(number).set(offset, text);
        self.len += usize::from(is_new);
        is_new
    }

    /// Removes an element. Returns whether it existed.
    pub fn remove(&mut self, index: u64) -> bool {
        self.remove_range(index..=index) > 0
    }

    /// Removes all elements in `range` and returns their count.
    pub fn remove_range(&mut self, range: RangeInclusive<u64>) -> usize {
        let ((first, from), (last, to)) = (split(*range.start()), split(*range.end()));
        let (mut number, mut removed) = (Some(first), 0);
        while let Some(slice) = number.and_then(|number| self.slices.next(number..=last)) {
            let start = if slice == first { from } else { 0 };
            let end = if slice == last { to } else { u16::MAX };
            removed += self.slices.remove(slice, start..=end);
            number = slice.checked_add(1);
        }
        self.len -= removed;
        removed
    }

    /// Iterates over the elements in `range` with their indexes, in order.
    pub fn range(
        &self,
        range: RangeInclusive<u64>,
    ) -> impl DoubleEndedIterator<Item = (u64, &[u8])> {
        let ((first, from), (last, to)) = (split(*range.start()), split(*range.end()));
        let slices = self.slices.range(first..=last);
        slices.flat_map(move |(number, slice)| {
            let start = if number == first { from } else { 0 };
            let end = if number == last { to } else { u16::MAX };
            let elements = slice.range(start..=end).iter();
            elements.map(move |element| (number * SLICE_LEN + element.offset(), element.text()))
        })
    }

    /// Returns the insert cursor, or `None` if the indexes are exhausted.
    pub fn next(&self) -> Option<u64> {
        (self.next <= MAX_INDEX).then_some(self.next)
    }

    /// Sets the insert cursor. A value above [`MAX_INDEX`] makes pushes fail.
    pub fn seek(&mut self, index: u64) {
        self.next = index;
    }

    /// Inserts at the cursor and returns the index, or `None` if the indexes are exhausted.
    pub fn push(&mut self, text: &[u8]) -> Option<u64> {
        let index = self.next()?;
        self.set(index, text);
        self.next = index + 1;
        Some(index)
    }

    /// Iterates backwards from the insert cursor, wrapping from index 0 to the last element. Yields at most `limit`
    /// items, and never more than `len()`.
    pub fn newest(&self, limit: usize) -> impl Iterator<Item = Option<&[u8]>> {
        self.back_from(self.next, limit)
    }

    fn back_from(&self, mut cursor: u64, limit: usize) -> impl Iterator<Item = Option<&[u8]>> {
        let end = self.end();
        (0..limit.min(self.len)).map(move |_| {
            let index = if cursor == 0 { end } else { cursor } - 1;
            cursor = index;
            self.get(index)
        })
    }

    /// Prepares the array for [`Array::push_in_ring`]. If it is larger than `size`, or has wrapped around in a smaller
    /// ring, moves the newest contiguous run of elements to the front and drops the rest.
    pub fn resize_ring(&mut self, size: u64) {
        let end = self.end();
        let has_wrapped = 0 < self.next && self.next < end;
        if end > size || (end < size && has_wrapped) {
            self.linearize(size);
        }
    }

    /// Inserts at the cursor of a ring buffer with `size` (nonzero) entries and returns the index.
    pub fn push_in_ring(&mut self, size: u64, text: &[u8]) -> u64 {
        let index = self.next % size;
        self.set(index, text);
        self.next = index + 1;
        index
    }

    fn linearize(&mut self, size: u64) {
        let limit = usize::try_from(size).unwrap_or(usize::MAX);
        // The cursor may be far past the last element, so wrap it. Stop at the first gap: elements beyond it were not
        // pushed in sequence.
        let next = self.next % self.end().max(1);
        let newest = self.back_from(next, limit).map_while(|text| text);
        let kept: Vec<Vec<u8>> = newest.map(<[u8]>::to_vec).collect();
        *self = Array::default();
        for text in kept.iter().rev() {
            self.push(text);
        }
    }

    /// Returns heap usage in bytes, extrapolated from the first `samples` elements (0 means all).
    pub fn memory(&self, samples: usize) -> usize {
        let limit = if samples == 0 { usize::MAX } else { samples };
        let (mut bytes, mut seen) = (0, 0);
        let overhead = match self.slices.len() {
            0 | 1 => 0,
            _ => size_of::<(u64, CowBox<Slice>)>() + CowBox::<Slice>::MEMORY,
        };
        for (_, slice) in self.slices.range(0..=u64::MAX) {
            if seen >= limit {
                break;
            }
            bytes += overhead + slice.memory();
            seen += slice.len();
        }
        let all = bytes as u128 * self.len as u128 / seen.max(1) as u128;
        usize::try_from(all).unwrap_or(usize::MAX)
    }
}

impl Slice {
    /// Returns one past the highest offset in use.
    fn end(&self) -> u64 {
        self.last().map_or(0, |element| element.offset() + 1)
    }
}

impl CompactInSteps for Array {
    fn compact_step(&mut self, at: &mut Cursor, compactor: &mut Compactor) -> bool {
        self.slices.compact_step(at, compactor)
    }
}
