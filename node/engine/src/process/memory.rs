//! Allocation accounting for `used_memory` and `maxmemory`.
//!
//! Each thread counts in a separate cell, so an allocation needs no contended atomic. Freeing another thread's block
//! can make a cell negative, but the sum stays correct. Later threads share one cell, because a long-running node
//! starts many.
#![expect(unsafe_code, reason = "a global allocator is an unsafe trait")]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::sync::atomic::{AtomicIsize, AtomicUsize, Ordering};

/// Number of threads that get a dedicated cell. All later threads share one more.
const OWN: usize = 63;

#[repr(align(64))]
struct ThreadCell(AtomicIsize);

static COUNTS: [ThreadCell; OWN + 1] = [const { ThreadCell(AtomicIsize::new(0)) }; OWN + 1];
static NEXT: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static MINE: Cell<usize> = const { Cell::new(usize::MAX) };
}

/// Returns the bytes currently allocated.
pub fn used() -> usize {
    let threads = NEXT.load(Ordering::Relaxed).min(OWN + 1);
    let sum: isize = COUNTS[..threads]
        .iter()
        .map(|cell| cell.0.load(Ordering::Relaxed))
        .sum();
    usize::try_from(sum).unwrap_or(0)
}

/// Returns this thread's net allocations, to measure what it frees regardless of other threads.
pub fn used_here() -> isize {
    let mine = COUNTS.get(MINE.get());
    mine.map_or(0, |cell| cell.0.load(Ordering::Relaxed))
}

/// An allocator wrapper that counts allocated bytes.
#[derive(Debug)]
pub struct Counting<A>(pub A);

// SAFETY: every call goes to the inner allocator unchanged.
unsafe impl<A: GlobalAlloc> GlobalAlloc for Counting<A> {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size() as isize);
        unsafe { self.0.alloc(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        count(-(layout.size() as isize));
        unsafe { self.0.dealloc(block, layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(layout.size() as isize);
        unsafe { self.0.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(size as isize - layout.size() as isize);
        unsafe { self.0.realloc(block, layout, size) }
    }
}

#[inline]
fn count(bytes: isize) {
    let mine = MINE.get();
    if mine >= OWN {
        return count_first_or_shared(bytes);
    }
    let cell = &COUNTS[mine].0;
    // A plain add, not an atomic one: the cell has one writer.
    cell.store(
        cell.load(Ordering::Relaxed).wrapping_add(bytes),
        Ordering::Relaxed,
    );
}

#[cold]
fn count_first_or_shared(bytes: isize) {
    if MINE.get() == usize::MAX {
        MINE.set(NEXT.fetch_add(1, Ordering::Relaxed).min(OWN));
    }
    COUNTS[MINE.get()].0.fetch_add(bytes, Ordering::Relaxed);
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[test]
    fn nothing_is_lost_however_many_threads_count() {
        let (threads, times) = (2 * OWN, 50_000);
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
