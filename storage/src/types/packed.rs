//! A tagged pointer to either a compact encoding, such as a listpack, or its large counterpart.
//!
//! Heap blocks are aligned, so a low pointer bit can hold the tag. Small collections are numerous, and an 8-byte enum
//! tag for each would add up.
#![expect(unsafe_code, reason = "one pointer instead of a tag and a pointer")]

use std::fmt;
use std::marker::PhantomData;
use std::mem::{ManuallyDrop, align_of, size_of, transmute_copy};
use std::num::NonZero;
use std::ptr::{self, NonNull};

use crate::Listpack;
use crate::primitives::compaction::{Compact, CompactInSteps, Compactor, Cursor};
use crate::types::hash::Triples;

/// A type that can serve as the compact encoding.
///
/// # Safety
/// The type must be a single non-null pointer that never has `TAG_BIT` set and can be moved bitwise.
pub(crate) unsafe trait ThinPointer {
    /// The lowest unused pointer bit. Higher bits are unused up to the block alignment.
    const TAG_BIT: usize;
}

// SAFETY: a transparent wrapper of `Blob`, whose block is 4-byte aligned.
unsafe impl ThinPointer for Listpack {
    const TAG_BIT: usize = 1;
}

// SAFETY: a transparent wrapper of `Blob`, whose block is 4-byte aligned.
unsafe impl ThinPointer for Triples {
    const TAG_BIT: usize = 1;
}

// SAFETY: only the lowest bit is used. Listpacks are 4-byte aligned, and `Packed::large` asserts that `T` is too.
unsafe impl<T> ThinPointer for Packed<T> {
    const TAG_BIT: usize = 2;
}

/// Either an `S` or a `Box<T>`, one pointer wide.
#[repr(transparent)]
pub(crate) struct Packed<T, S: ThinPointer = Listpack> {
    /// An `S`, or a `Box<T>` with `S::TAG_BIT` set.
    word: NonNull<u8>,
    owns: PhantomData<(S, T)>,
}

/// A borrowed view of a [`Packed`].
#[derive(Debug)]
pub(crate) enum PackedRef<'a, T, S> {
    Pack(&'a S),
    Large(&'a T),
}

/// A mutable view of a [`Packed`].
#[derive(Debug)]
pub(crate) enum PackedMut<'a, T, S> {
    Pack(&'a mut S),
    Large(&'a mut T),
}

// SAFETY: it owns an S or a T.
unsafe impl<T: Send, S: ThinPointer + Send> Send for Packed<T, S> {}
// SAFETY: as above.
unsafe impl<T: Sync, S: ThinPointer + Sync> Sync for Packed<T, S> {}

impl<T, S: ThinPointer> Packed<T, S> {
    /// Wraps the compact encoding.
    pub(crate) fn pack(pack: S) -> Self {
        const { assert!(size_of::<S>() == size_of::<usize>()) };
        // SAFETY: an `S` is one pointer, which is owned here from now on.
        let word = unsafe { transmute_copy::<S, NonNull<u8>>(&ManuallyDrop::new(pack)) };
        debug_assert!(word.addr().get() & S::TAG_BIT == 0, "blocks are aligned");
        Packed {
            word,
            owns: PhantomData,
        }
    }

    /// Boxes the large encoding.
    pub(crate) fn large(large: T) -> Self {
        const { assert!(align_of::<T>() >= 4) };
        let large = NonNull::from(Box::leak(Box::new(large)));
        Packed {
            word: large.cast::<u8>().map_addr(|address| address | S::TAG_BIT),
            owns: PhantomData,
        }
    }

    #[inline]
    pub(crate) fn get(&self) -> PackedRef<'_, T, S> {
        match self.as_large() {
            // SAFETY: the untagged word is an `S`, borrowed for the lifetime of `self`.
            None => PackedRef::Pack(unsafe { &*(&raw const self.word).cast::<S>() }),
            // SAFETY: the tagged word is a box, borrowed for the lifetime of `self`.
            Some(large) => PackedRef::Large(unsafe { large.as_ref() }),
        }
    }

    #[inline]
    pub(crate) fn get_mut(&mut self) -> PackedMut<'_, T, S> {
        match self.as_large() {
            // SAFETY: as in `get`, and the borrow is exclusive. An `S` never sets the tag bit.
            None => PackedMut::Pack(unsafe { &mut *(&raw mut self.word).cast::<S>() }),
            // SAFETY: as above.
            Some(mut large) => PackedMut::Large(unsafe { large.as_mut() }),
        }
    }

    #[inline]
    fn as_large(&self) -> Option<NonNull<T>> {
        let address = self.word.addr().get();
        let large = NonZero::new(address & !S::TAG_BIT).filter(|_| address & S::TAG_BIT != 0)?;
        Some(self.word.map_addr(|_| large).cast())
    }
}

impl<T, S: ThinPointer> Drop for Packed<T, S> {
    fn drop(&mut self) {
        // SAFETY: the owned value is dropped exactly once.
        unsafe {
            match self.as_large() {
                None => ptr::drop_in_place((&raw mut self.word).cast::<S>()),
                Some(large) => drop(Box::from_raw(large.as_ptr())),
            }
        }
    }
}

impl<T: Clone, S: ThinPointer + Clone> Clone for Packed<T, S> {
    fn clone(&self) -> Self {
        match self.get() {
            PackedRef::Pack(pack) => Packed::pack(pack.clone()),
            PackedRef::Large(large) => Packed::large(large.clone()),
        }
    }
}

impl<T: fmt::Debug, S: ThinPointer + fmt::Debug> fmt::Debug for Packed<T, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.get().fmt(f)
    }
}

impl<T, S: ThinPointer> Packed<T, S> {
    /// Moves the box of the large encoding, and returns the contents.
    pub(crate) fn compact(&mut self, compactor: &mut Compactor) -> PackedMut<'_, T, S> {
        if let Some(large) = self.as_large() {
            // SAFETY: the tagged word is a box. It is never dropped here, and the word is updated at once.
            let mut boxed = ManuallyDrop::new(unsafe { Box::from_raw(large.as_ptr()) });
            compactor.boxed(&mut boxed);
            let large = NonNull::from(Box::leak(ManuallyDrop::into_inner(boxed)));
            self.word = large.cast::<u8>().map_addr(|address| address | S::TAG_BIT);
        }
        self.get_mut()
    }
}

impl<T: CompactInSteps, S: ThinPointer + Compact> CompactInSteps for Packed<T, S> {
    fn compact_step(&mut self, at: &mut Cursor, compactor: &mut Compactor) -> bool {
        match self.compact(compactor) {
            PackedMut::Large(large) => large.compact_step(at, compactor),
            PackedMut::Pack(pack) => {
                pack.compact(compactor);
                true
            }
        }
    }
}
#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;

    #[test]
    fn holds_either_variant() {
        let mut packed = Packed::<Vec<u32>>::pack(Listpack::new());
        for n in 0..500 {
            let PackedMut::Pack(pack) = packed.get_mut() else {
                panic!("expected a listpack")
            };
            pack.push_back(format!("element {n}").as_bytes());
        }
        let copy = packed.clone();
        packed = Packed::large(vec![1, 2, 3]);
        let PackedMut::Large(large) = packed.get_mut() else {
            panic!("large")
        };
        large.push(4);
        assert!(matches!(packed.clone().get(), PackedRef::Large(large) if *large == [1, 2, 3, 4]));
        assert!(matches!(copy.get(), PackedRef::Pack(pack) if pack.len() == 500));
    }

    #[test]
    fn drops_contents_once() {
        let counted = Rc::new(());
        let packed: Packed<_> = Packed::large(counted.clone());
        let copy = packed.clone();
        assert_eq!(Rc::strong_count(&counted), 3);
        drop((packed, copy));
        assert_eq!(Rc::strong_count(&counted), 1);
    }
}
