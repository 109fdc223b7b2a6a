//! An allocator that checks peak memory use while an input is parsed.
#![expect(unsafe_code, reason = "`GlobalAlloc` is an unsafe trait")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

struct CountingAllocator;

static ALLOCATED: AtomicUsize = AtomicUsize::new(0);
static PEAK: AtomicUsize = AtomicUsize::new(0);

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

/// Bytes that a parser may allocate for buffers, regardless of its input.
const BASE_ALLOWANCE: usize = 1 << 20;
/// Additional bytes allowed per input byte.
const FACTOR: usize = 10;

/// Runs `read` and asserts that its peak memory is within the limit for an input of `len` bytes.
pub(crate) fn bounded<T>(len: usize, read: impl FnOnce() -> T) -> T {
    let before = ALLOCATED.load(Relaxed);
    PEAK.store(before, Relaxed);
    let result = read();
    let allocated = PEAK.load(Relaxed).saturating_sub(before);
    let limit = BASE_ALLOWANCE + FACTOR * len;
    assert!(
        allocated <= limit,
        "{allocated} bytes allocated for an input of {len} bytes"
    );
    result
}

// SAFETY: every call goes to the system's allocator unchanged.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let allocated = ALLOCATED.fetch_add(layout.size(), Relaxed) + layout.size();
        PEAK.fetch_max(allocated, Relaxed);
        // SAFETY: the caller follows the same contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        ALLOCATED.fetch_sub(layout.size(), Relaxed);
        // SAFETY: the block came from `System`, with this layout.
        unsafe { System.dealloc(block, layout) }
    }
}
