//! Moves data off the allocator's sparse pages, so that those become empty and can be returned to the OS.
//!
//! A block is *moved* by allocating a copy before freeing it. Contents, capacities and orders never change, so cursors
//! stay valid. Blocks that a frozen copy or a reply shares are left alone.
#![expect(
    unsafe_code,
    reason = "the allocator is asked about addresses, and a box is moved in place"
)]

use std::collections::{BTreeMap, VecDeque};
use std::mem::{self, MaybeUninit};
use std::ptr;

/// The nodes of a B-tree map can only move together, so a larger map stays where it is.
const MAP_MAX: usize = 1024;
/// A larger block has its pages to itself.
const BLOCK_MAX: usize = 512 << 10;
/// The work of checking one block, in bytes that could be copied instead.
const CHECK_WORK: usize = 256;

/// Reports whether an address is on a sparse page. The address must be inside a live object.
pub type IsSparse = unsafe fn(*const u8) -> bool;

/// Decides which blocks move, and counts them.
#[derive(Debug)]
pub struct Compactor {
    is_sparse: IsSparse,
    pub moved: u64,
    pub moved_bytes: usize,
    pub kept: u64,
    /// Whether a frozen copy has kept blocks from being checked.
    pub has_skipped: bool,
}

/// Data that is small enough to compact at once.
pub trait Compact {
    fn compact(&mut self, compactor: &mut Compactor);
}

/// Data that is compacted in short steps, between which it may change in any way.
pub trait CompactInSteps {
    /// Returns whether this was the last step.
    fn compact_step(&mut self, at: &mut Cursor, compactor: &mut Compactor) -> bool;
}

/// A position in a value. Every position is valid for every value.
#[derive(Debug, Default)]
pub struct Cursor {
    pub stage: usize,
    pub position: u64,
    /// The last key of an ordered map.
    pub(crate) name: Option<Vec<u8>>,
    /// The position in a nested value.
    inner: Option<Box<Cursor>>,
}

impl Cursor {
    pub fn inner(&mut self) -> &mut Cursor {
        self.inner.get_or_insert_default()
    }

    /// Starts the next stage if this one is done. Returns `false`, as the result of a step that is not the last.
    pub fn advance_if(&mut self, is_done: bool) -> bool {
        if is_done {
            *self = Cursor {
                stage: self.stage + 1,
                ..Cursor::default()
            };
        }
        false
    }

    /// Returns the next index below `length`.
    pub fn next_index(&mut self, length: u32) -> Option<u32> {
        let index = u32::try_from(self.position)
            .ok()
            .filter(|index| *index < length)?;
        self.position += 1;
        Some(index)
    }
}

impl Compactor {
    pub fn new(is_sparse: IsSparse) -> Compactor {
        Compactor {
            is_sparse,
            moved: 0,
            moved_bytes: 0,
            kept: 0,
            has_skipped: false,
        }
    }

    /// Estimates the work so far, in bytes copied.
    pub fn work(&self) -> usize {
        (self.moved + self.kept) as usize * CHECK_WORK + self.moved_bytes
    }

    /// Returns whether the caller should move the block that holds `contents`.
    pub fn should_move<T: ?Sized>(&mut self, contents: &T) -> bool {
        // SAFETY: the reference proves that the object is live.
        unsafe { self.should_move_block(ptr::from_ref(contents).cast(), size_of_val(contents)) }
    }

    /// # Safety
    /// Unless `size` is 0, `block` must point into a live object.
    pub(crate) unsafe fn should_move_block(&mut self, block: *const u8, size: usize) -> bool {
        // SAFETY: the caller vouches for the address.
        let moves = (1..=BLOCK_MAX).contains(&size) && unsafe { (self.is_sparse)(block) };
        if moves {
            self.moved += 1;
            self.moved_bytes += size;
        } else {
            self.kept += 1;
        }
        moves
    }

    /// Moves a box, but not what its contents point to. The same holds for the following methods.
    pub fn boxed<T>(&mut self, boxed: &mut Box<T>) {
        if self.should_move(&**boxed) {
            let fresh = Box::<T>::new_uninit();
            // SAFETY: the contents are read once, and the old block is freed without dropping them. Nothing can panic
            // in between.
            unsafe {
                let fresh = Box::write(fresh, ptr::read(&raw const **boxed));
                drop(Box::from_raw(
                    Box::into_raw(mem::replace(boxed, fresh)).cast::<MaybeUninit<T>>(),
                ));
            }
        }
    }

    pub fn vec<T>(&mut self, items: &mut Vec<T>) {
        if self.should_move(items.as_slice()) {
            let mut fresh = Vec::with_capacity(items.capacity());
            fresh.append(items);
            *items = fresh;
        }
    }

    pub fn slice<T>(&mut self, items: &mut Box<[T]>) {
        let mut moved = mem::take(items).into_vec();
        self.vec(&mut moved);
        *items = moved.into_boxed_slice();
    }

    pub(crate) fn deque<T>(&mut self, items: &mut VecDeque<T>) {
        if items.capacity() * size_of::<T>() <= BLOCK_MAX && self.should_move(items.as_slices().0) {
            let mut fresh = VecDeque::with_capacity(items.capacity());
            fresh.append(items);
            *items = fresh;
        }
    }

    pub fn map<K: Ord, V>(&mut self, map: &mut BTreeMap<K, V>) {
        if map.len() <= MAP_MAX && map.keys().step_by(4).any(|key| self.should_move(key)) {
            *map = mem::take(map).into_iter().collect();
        }
    }
}
