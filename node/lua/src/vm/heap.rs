//! The allocator of a Lua VM, which enforces the memory limit of its scripts.

use std::alloc::{self, Layout};
use std::cell::Cell;
use std::ffi::c_void;
use std::ptr;

use mlua_sys as ffi;

use super::raw::State;

/// The alignment of `LUAI_USER_ALIGNMENT_T`. A larger one would take the allocator's slow path.
const ALIGN: usize = 8;

/// Counts the bytes of one VM: its Lua values and its scratch buffer.
#[derive(Debug)]
pub(crate) struct Heap {
    used: Cell<usize>,
    limit: usize,
    /// `used` after the last full collection, or less if it has been less after a task.
    settled: Cell<usize>,
    /// Set while garbage is collected, which allocates a smaller string table before it frees the old one.
    is_collecting: Cell<bool>,
}

impl Heap {
    /// Creates an empty heap of at most `limit` bytes.
    pub(crate) fn new(limit: u32) -> Self {
        Heap {
            used: Cell::new(0),
            settled: Cell::new(0),
            limit: limit as usize,
            is_collecting: Cell::new(false),
        }
    }

    /// Creates a VM that allocates from this heap. Returns null if the heap is too small for one.
    ///
    /// # Safety
    /// The heap does not move and outlives the VM.
    pub(crate) unsafe fn new_state(&self) -> State {
        // SAFETY: `allocate` reads the pointer as a heap.
        unsafe { ffi::lua_newstate(allocate, ptr::from_ref(self).cast_mut().cast()) }
    }

    /// Returns the heap of a VM.
    ///
    /// # Safety
    /// The VM was created by [`Heap::new_state`].
    pub(crate) unsafe fn of<'a>(state: State) -> &'a Heap {
        let mut heap = ptr::null_mut();
        // SAFETY: the allocator's argument is the heap, which outlives the VM.
        unsafe {
            ffi::lua_getallocf(state, &raw mut heap);
            &*heap.cast::<Heap>()
        }
    }

    /// Bytes in use.
    pub(crate) fn used(&self) -> usize {
        self.used.get()
    }

    /// The limit in bytes, which fits in a `u32`.
    pub(crate) fn limit(&self) -> usize {
        self.limit
    }

    /// Bytes that can still be allocated.
    pub(crate) fn available(&self) -> usize {
        self.limit.saturating_sub(self.used())
    }

    /// Records that an allocation has changed its size from `old` to `new` bytes.
    pub(crate) fn resized(&self, old: usize, new: usize) {
        self.used.set(self.used() - old + new);
    }

    /// Runs a full garbage collection, which does not fail even if the heap is full.
    ///
    /// # Safety
    /// `state` belongs to the VM of this heap, and every value in use is reachable from it.
    pub(crate) unsafe fn collect(&self, state: State) {
        self.is_collecting.set(true);
        // SAFETY: scripts cannot create finalizers, so nothing runs or raises an error here.
        unsafe { ffi::lua_gc(state, ffi::LUA_GCCOLLECT, 0) };
        self.is_collecting.set(false);
        self.settled.set(self.used());
    }

    /// Whether a task has left so much behind that a full collection costs little in comparison. Lua itself collects only
    /// while it allocates, so the garbage would count toward `maxmemory` for as long as no script runs.
    pub(crate) fn has_much_garbage(&self) -> bool {
        const TOLERATED: usize = 1 << 20;
        self.settled.set(self.settled.get().min(self.used()));
        self.used() > 2 * self.settled.get() + TOLERATED
    }
}

/// Implements `lua_Alloc`: allocates, resizes or frees a block. Returns null if the block may not grow.
unsafe extern "C" fn allocate(
    heap: *mut c_void,
    block: *mut c_void,
    old: usize,
    new: usize,
) -> *mut c_void {
    // SAFETY: Lua passes the heap of `new_state`, and the size that the block was allocated with (0 for null).
    unsafe {
        let heap = &*heap.cast::<Heap>();
        if new.saturating_sub(old) > heap.available() && !heap.is_collecting.get() {
            return ptr::null_mut();
        }
        let layout = |size| Layout::from_size_align_unchecked(size, ALIGN);
        let resized = match (block.is_null(), new) {
            (true, 0) => ptr::null_mut(),
            (true, _) => alloc::alloc(layout(new)),
            (false, 0) => {
                alloc::dealloc(block.cast(), layout(old));
                ptr::null_mut()
            }
            (false, _) => alloc::realloc(block.cast(), layout(old), new),
        };
        // Lua assumes that shrinking cannot fail.
        if resized.is_null() && new > 0 {
            alloc::handle_alloc_error(layout(new));
        }
        heap.resized(old, new);
        resized.cast()
    }
}
