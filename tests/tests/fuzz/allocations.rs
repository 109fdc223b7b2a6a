//! An allocator that counts live bytes per thread.
#![expect(unsafe_code, reason = "a global allocator is an unsafe trait")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

struct CountingAllocator;

thread_local! {
    static BYTES: Cell<isize> = const { Cell::new(0) };
    static PEAK: Cell<isize> = const { Cell::new(0) };
}

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

/// Returns this thread's live bytes. Negative if it has freed memory allocated by other threads.
pub(crate) fn allocated() -> isize {
    BYTES.get()
}

/// Returns the peak number of bytes allocated during `run`.
pub(crate) fn peak_of(run: impl FnOnce()) -> isize {
    let before = allocated();
    PEAK.set(before);
    run();
    PEAK.get() - before
}

fn count(bytes: isize) {
    // An exiting thread may free memory after its thread-locals are destroyed; the count no longer matters then.
    let _ = BYTES.try_with(|cell| {
        cell.set(cell.get() + bytes);
        PEAK.try_with(|peak| peak.set(peak.get().max(cell.get())))
    });
}

// SAFETY: every call goes to the system's allocator unchanged.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size() as isize);
        // SAFETY: the caller upholds the contract of `GlobalAlloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        count(-(layout.size() as isize));
        // SAFETY: the caller upholds the contract of `GlobalAlloc`.
        unsafe { System.dealloc(block, layout) }
    }
}
