//! Allocation accounting for `used_memory` and `maxmemory`.
//!
//! Each thread counts in a separate cell, so an allocation needs no contended atomic. A thread that frees another
//! thread's block subtracts it from its own cell, which can therefore be negative. Cells are never reused: once they
//! run out, all further threads share one.
#![expect(unsafe_code, reason = "a global allocator is an unsafe trait")]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::sync::atomic::{AtomicIsize, AtomicUsize, Ordering};

/// Number of threads that get a dedicated cell. All later threads share one more.
const DEDICATED_CELLS: usize = 255;

#[repr(align(64))]
struct ThreadCell(AtomicIsize);

static COUNTS: [ThreadCell; DEDICATED_CELLS + 1] =
    [const { ThreadCell(AtomicIsize::new(0)) }; DEDICATED_CELLS + 1];
static NEXT: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static CELL_INDEX: Cell<usize> = const { Cell::new(usize::MAX) };
}

/// Returns the bytes currently allocated.
#[inline]
pub fn used() -> usize {
    let threads = NEXT.load(Ordering::Relaxed).min(DEDICATED_CELLS + 1);
    let sum: isize = COUNTS[..threads]
        .iter()
        .map(|cell| cell.0.load(Ordering::Relaxed))
        .sum();
    usize::try_from(sum).unwrap_or(0)
}

/// Returns this thread's net allocations, to measure what it frees regardless of other threads.
pub fn used_by_thread() -> isize {
    let thread_cell = COUNTS.get(CELL_INDEX.get());
    thread_cell.map_or(0, |cell| cell.0.load(Ordering::Relaxed))
}

/// An allocator wrapper that counts allocated bytes.
#[derive(Debug)]
pub struct Counting<A>(pub A);

// SAFETY: every call goes to the inner allocator unchanged.
unsafe impl<A: GlobalAlloc> GlobalAlloc for Counting<A> {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size() as isize);
        // SAFETY: the caller upholds the contract of `GlobalAlloc`.
        unsafe { self.0.alloc(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        count(-(layout.size() as isize));
        // SAFETY: the caller upholds the contract of `GlobalAlloc`.
        unsafe { self.0.dealloc(block, layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(layout.size() as isize);
        // SAFETY: the caller upholds the contract of `GlobalAlloc`.
        unsafe { self.0.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(size as isize - layout.size() as isize);
        // SAFETY: the caller upholds the contract of `GlobalAlloc`.
        unsafe { self.0.realloc(block, layout, size) }
    }
}

#[inline(always)]
fn count(bytes: isize) {
    let index = CELL_INDEX.get();
    if index >= DEDICATED_CELLS {
        return count_first_or_shared(bytes);
    }
    let cell = &COUNTS[index].0;
    // A plain add, not an atomic one: the cell has one writer.
    cell.store(
        cell.load(Ordering::Relaxed).wrapping_add(bytes),
        Ordering::Relaxed,
    );
}

#[cold]
fn count_first_or_shared(bytes: isize) {
    if CELL_INDEX.get() == usize::MAX {
        CELL_INDEX.set(NEXT.fetch_add(1, Ordering::Relaxed).min(DEDICATED_CELLS));
    }
    COUNTS[CELL_INDEX.get()]
        .0
        .fetch_add(bytes, Ordering::Relaxed);
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[test]
    fn total_is_exact_with_more_threads_than_cells() {
        let (threads, times) = (2 * DEDICATED_CELLS, 50_000);
        let count_all = || (0..times).for_each(|_| count(3));
        let before = used();
        thread::scope(|scope| {
            for _ in 0..threads {
                scope.spawn(count_all);
            }
        });
        assert_eq!(used() - before, 3 * threads * times);
    }
}
