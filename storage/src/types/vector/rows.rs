//! Chunked storage for fixed-width rows. Growth copies at most one chunk.

use crate::primitives::compaction::Compactor;

/// Chunk size in bytes, unless a single row is larger.
const CHUNK: usize = 256 << 10;

/// A growable array of fixed-width rows with dense indexes.
#[derive(Debug, Clone)]
pub struct Rows<T> {
    chunks: Vec<Vec<T>>,
    /// Items per row; never 0.
    width: usize,
    /// Log2 of the rows per chunk.
    shift: u32,
    len: u32,
}

impl<T> Rows<T> {
    /// Creates empty storage; `width` must not be 0.
    pub fn new(width: usize) -> Self {
        let rows = CHUNK / (width * size_of::<T>());
        Rows {
            chunks: Vec::new(),
            width,
            shift: rows.max(1).ilog2(),
            len: 0,
        }
    }

    pub(super) fn width(&self) -> usize {
        self.width
    }

    pub fn len(&self) -> u32 {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns a row's chunk and its offset within the chunk.
    #[inline(always)]
    fn locate(&self, row: u32) -> (usize, usize) {
        let mask = (1 << self.shift) - 1;
        (
            (row >> self.shift) as usize,
            (row & mask) as usize * self.width,
        )
    }

    /// Returns a row, which must exist.
    #[inline(always)]
    pub fn get(&self, row: u32) -> &[T] {
        let (chunk, start) = self.locate(row);
        &self.chunks[chunk][start..start + self.width]
    }

    #[inline]
    pub fn get_mut(&mut self, row: u32) -> &mut [T] {
        let (chunk, start) = self.locate(row);
        &mut self.chunks[chunk][start..start + self.width]
    }

    /// Appends a row of exactly `width` items.
    pub fn push(&mut self, items: impl IntoIterator<Item = T>) {
        let (chunk, start) = self.locate(self.len);
        if chunk == self.chunks.len() {
            let capacity = if chunk == 0 {
                0
            } else {
                self.width << self.shift
            };
            self.chunks.push(Vec::with_capacity(capacity));
        }
        self.chunks[chunk].extend(items);
        debug_assert_eq!(self.chunks[chunk].len(), start + self.width);
        self.len += 1;
    }

    /// Removes a row and moves the last one to its index.
    pub fn swap_remove(&mut self, row: u32) -> Vec<T> {
        self.len -= 1;
        let (chunk, start) = self.locate(self.len);
        let mut last: Vec<T> = self.chunks[chunk].drain(start..).collect();
        if start == 0 {
            self.chunks.pop();
        }
        if row < self.len {
            self.get_mut(row).swap_with_slice(&mut last);
        }
        last
    }

    /// Exchanges two rows, which must exist.
    pub fn swap(&mut self, one: u32, other: u32) {
        if one == other {
            return;
        }
        let (low_chunk, low) = self.locate(one.min(other));
        let (high_chunk, high) = self.locate(one.max(other));
        let (earlier, later) = self.chunks.split_at_mut(high_chunk);
        let (before, high_row) = later[0].split_at_mut(high);
        let low_items = earlier.get_mut(low_chunk).map_or(before, Vec::as_mut_slice);
        low_items[low..][..self.width].swap_with_slice(&mut high_row[..self.width]);
    }

    /// Returns heap usage in bytes, excluding memory owned by the items.
    pub(super) fn memory(&self) -> usize {
        let items: usize = self.chunks.iter().map(Vec::capacity).sum();
        items * size_of::<T>() + self.chunks.capacity() * size_of::<Vec<T>>()
    }
}

impl<T> Rows<T> {
    /// Moves the chunk that starts with this row, and returns the row. It is empty if it does not exist.
    pub fn compact_row(&mut self, row: u32, compactor: &mut Compactor) -> &mut [T] {
        if row >= self.len {
            return &mut [];
        }
        if row == 0 {
            compactor.vec(&mut self.chunks);
        }
        if let (chunk, 0) = self.locate(row) {
            compactor.vec(&mut self.chunks[chunk]);
        }
        self.get_mut(row)
    }
}
