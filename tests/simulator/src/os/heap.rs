//! Gives simulated code the same addresses in every run. They matter, because `parking_lot` derives from a lock's
//! address which thread gets it next.
//!
//! These blocks count as `used_memory`, which is therefore the sum over all hosts.

use std::alloc::{GlobalAlloc, Layout, System};
use std::ops::Range;
use std::ptr;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use almandine_resources::memory::Counting;

use super::IS_INSIDE;

const ARENA: Range<usize> = 1 << 44..(1 << 44) + (8 << 30);
const ALIGNMENT_MAX: usize = 4096;

/// Blocks have a power of two as their size. The atomics only stand in for cells, since there is one real thread.
struct Heap {
    /// The start of the part that was never used, and so holds zeros.
    unused: AtomicUsize,
    /// For each size, a list of free blocks that is linked through their first words.
    free: [AtomicUsize; 64],
}

static HEAP: Counting<Heap> = Counting(Heap {
    unused: AtomicUsize::new(ARENA.start),
    free: [const { AtomicUsize::new(0) }; 64],
});

/// Uses [`HEAP`] for simulated code, and the system's allocator for the rest.
struct Dispatcher;

#[global_allocator]
static DISPATCHER: Dispatcher = Dispatcher;

pub(super) fn map_arena() {
    let flags =
        libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE | libc::MAP_FIXED_NOREPLACE;
    // SAFETY: the flags keep it from replacing another mapping.
    let start = unsafe {
        libc::mmap(
            ARENA.start as _,
            ARENA.len(),
            libc::PROT_READ | libc::PROT_WRITE,
            flags,
            -1,
            0,
        )
    };
    assert_eq!(
        start.expose_provenance(),
        ARENA.start,
        "cannot map the heap"
    );
}

fn block_size(layout: Layout) -> usize {
    layout
        .size()
        .max(layout.align())
        .max(16)
        .next_power_of_two()
}

fn is_simulated(layout: Layout) -> bool {
    IS_INSIDE.load(Relaxed) && layout.align() <= ALIGNMENT_MAX
}

// SAFETY: each block returns to the allocator that has provided it, which its address shows.
unsafe impl GlobalAlloc for Dispatcher {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's guarantees are passed on.
        unsafe {
            if is_simulated(layout) {
                HEAP.alloc(layout)
            } else {
                System.alloc(layout)
            }
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's guarantees are passed on.
        unsafe {
            if is_simulated(layout) {
                HEAP.alloc_zeroed(layout)
            } else {
                System.alloc_zeroed(layout)
            }
        }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller's guarantees are passed on.
        unsafe {
            if ARENA.contains(&block.addr()) {
                HEAP.dealloc(block, layout)
            } else {
                System.dealloc(block, layout)
            }
        }
    }
}

// SAFETY: a block is either in use or in one free list, and its address is a multiple of its size or of `ALIGNMENT_MAX`.
unsafe impl GlobalAlloc for Heap {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let size = block_size(layout);
        let list = &self.free[size.ilog2() as usize];
        if let block @ 1.. = list.load(Relaxed) {
            // SAFETY: a free block holds the address of the next.
            list.store(unsafe { *(block as *const usize) }, Relaxed);
            return block as *mut u8;
        }
        let block = self
            .unused
            .load(Relaxed)
            .next_multiple_of(size.min(ALIGNMENT_MAX));
        if size > ARENA.end - block {
            return ptr::null_mut();
        }
        self.unused.store(block + size, Relaxed);
        block as *mut u8
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        let unused = self.unused.load(Relaxed)..ARENA.end;
        // SAFETY: the caller's guarantees are passed on, and the block has this size.
        unsafe {
            let block = self.alloc(layout);
            if !block.is_null() && !unused.contains(&block.addr()) {
                block.write_bytes(0, layout.size());
            }
            block
        }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let list = &self.free[block_size(layout).ilog2() as usize];
        // SAFETY: the caller no longer uses the block.
        unsafe { *block.cast() = list.load(Relaxed) };
        list.store(block.addr(), Relaxed);
    }
}
