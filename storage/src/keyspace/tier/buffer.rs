//! Memory that is aligned for direct I/O.

use std::ops::{Deref, DerefMut, Range};

/// The alignment of direct I/O.
pub(super) const PAGE: usize = 4096;

/// Bytes that start at a page boundary.
#[derive(Debug)]
pub struct Buffer {
    /// Never reallocated.
    memory: Vec<u8>,
    start: usize,
}

impl Buffer {
    pub(super) fn with_capacity(capacity: usize) -> Buffer {
        let mut memory = Vec::<u8>::with_capacity(capacity + PAGE);
        let start = memory.as_ptr().addr().wrapping_neg() % PAGE;
        memory.resize(start, 0);
        Buffer { memory, start }
    }

    pub(super) fn zeroed(length: usize) -> Buffer {
        let mut buffer = Buffer::with_capacity(length);
        buffer.memory.resize(buffer.start + length, 0);
        buffer
    }

    pub(super) fn capacity(&self) -> usize {
        self.memory.capacity() - PAGE
    }

    /// Grows in multiples of `step`.
    pub(super) fn append(&mut self, bytes: &[u8], step: usize) {
        let length = self.len() + bytes.len();
        if length > self.capacity() {
            let old = std::mem::replace(self, Buffer::with_capacity(length.next_multiple_of(step)));
            self.memory.extend_from_slice(&old);
        }
        self.memory.extend_from_slice(bytes);
    }

    /// Returns memory that holds `range`, and where that starts. A short range is copied, to free the rest of its pages.
    pub(super) fn into_part(self, range: Range<usize>) -> (Vec<u8>, usize) {
        match range.len() < 16 * PAGE {
            true => (self[range].to_vec(), 0),
            false => (self.memory, self.start + range.start),
        }
    }

    pub(super) fn pad_to_page(&mut self) {
        self.append(&[0; PAGE][..self.len().wrapping_neg() % PAGE], PAGE);
    }
}

impl Deref for Buffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.memory[self.start..]
    }
}

impl DerefMut for Buffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.memory[self.start..]
    }
}
