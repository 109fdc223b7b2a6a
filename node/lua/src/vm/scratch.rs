//! The buffer in which `cjson`, `cmsgpack` and `struct` build strings. Its capacity counts against the script memory limit.

use super::exchange::Exchange;
use super::heap::Heap;
use super::raw::{self, State};

/// Capacity that is kept between calls, in bytes.
const RETAINED_CAPACITY: usize = 64 << 10;

/// The storage of the buffer. It belongs to the VM, because a Lua error skips the destructors of the function that uses it.
#[derive(Debug, Default)]
pub(crate) struct Scratch(Vec<u8>);

impl Scratch {
    /// Empties the buffer and frees most of it.
    pub(crate) fn release(&mut self, heap: &Heap) {
        self.0.clear();
        self.shrink(heap);
    }

    fn shrink(&mut self, heap: &Heap) {
        let old = self.0.capacity();
        self.0.shrink_to(RETAINED_CAPACITY);
        heap.resized(old, self.0.capacity());
    }
}

/// Writes to the buffer during one call from Lua. A write that exceeds the limit raises `not enough memory`.
pub(crate) struct Output<'a> {
    state: State,
    heap: &'a Heap,
    scratch: &'a mut Scratch,
}

impl Output<'_> {
    /// Starts with an empty buffer.
    ///
    /// # Safety
    /// The running function has the exchange as its first upvalue, and runs no script while it uses the output. Every write may
    /// collect garbage or raise an error, so the Lua values in use are on the stack and nothing that must be dropped is alive.
    pub(crate) unsafe fn new(state: State) -> Self {
        // SAFETY: guaranteed by the caller.
        let (heap, scratch) = unsafe { (Heap::of(state), &mut Exchange::of(state).scratch) };
        scratch.release(heap);
        Output {
            state,
            heap,
            scratch,
        }
    }

    /// The bytes written so far.
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.scratch.0
    }

    /// Discards the bytes written so far.
    pub(crate) fn clear(&mut self) {
        self.scratch.0.clear();
    }

    /// Appends one byte.
    #[inline]
    pub(crate) fn push(&mut self, byte: u8) {
        self.reserve(1).push(byte);
    }

    /// Appends bytes.
    #[inline]
    pub(crate) fn extend_from_slice(&mut self, bytes: &[u8]) {
        self.reserve(bytes.len()).extend_from_slice(bytes);
    }

    /// Appends the bytes of an iterator.
    pub(crate) fn extend(&mut self, bytes: impl ExactSizeIterator<Item = u8>) {
        self.reserve(bytes.len()).extend(bytes);
    }

    /// Pushes the bytes as a Lua string and empties the buffer.
    ///
    /// # Safety
    /// The stack has a free slot.
    pub(crate) unsafe fn push_string(&mut self) {
        // Lua copies the bytes. Free the buffer's unused capacity first, so that the copy fits in the memory limit.
        self.scratch.shrink(self.heap);
        // SAFETY: guaranteed by the callers of this function and of `new`.
        unsafe {
            if self.bytes().len() > self.heap.available() {
                self.heap.collect(self.state);
            }
            raw::push(self.state, self.bytes());
        }
        self.scratch.release(self.heap);
    }

    /// Returns the buffer with capacity for `more` bytes.
    #[inline]
    fn reserve(&mut self, more: usize) -> &mut Vec<u8> {
        if self.scratch.0.capacity() - self.scratch.0.len() < more {
            self.grow(more);
        }
        &mut self.scratch.0
    }

    #[cold]
    fn grow(&mut self, more: usize) {
        let (length, old) = (self.scratch.0.len(), self.scratch.0.capacity());
        let needed = length + more;
        // SAFETY: guaranteed by the caller of `new`.
        unsafe {
            if needed - old > self.heap.available() {
                self.heap.collect(self.state);
            }
            if needed - old > self.heap.available() {
                self.scratch.release(self.heap);
                raw::out_of_memory(self.state);
            }
        }
        let doubled = old + old.min(self.heap.available());
        self.scratch.0.reserve_exact(doubled.max(needed) - length);
        self.heap.resized(old, self.scratch.0.capacity());
    }
}
