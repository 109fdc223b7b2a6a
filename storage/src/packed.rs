//! A listpack or another small form, or what takes its place when it has become too large, in one pointer.
//!
//! Blocks of the heap are aligned, so a low bit of the pointer is free to say which of the two it is. Small collections
//! are many, and eight bytes of a tag for each would be felt.
#![expect(unsafe_code, reason = "one pointer instead of a tag and a pointer")]

use std::fmt;
use std::marker::PhantomData;
use std::mem::{ManuallyDrop, align_of, size_of, transmute_copy};
use std::num::NonZero;
use std::ptr::{self, NonNull};

use crate::Listpack;
use crate::hash::Triples;

/// What may be the small form.
///
/// # Safety
/// It is one pointer that is never null, in which the bit `FREE` is never set. It is the same value wherever it is moved.
pub(crate) unsafe trait Word {
    /// The lowest such bit; those above it are free as far as its blocks are aligned.
    const FREE: usize;
}

// SAFETY: both are a blob, whose block is aligned for four bytes.
unsafe impl Word for Listpack {
    const FREE: usize = 1;
}

// SAFETY: as above.
unsafe impl Word for Triples {
    const FREE: usize = 1;
}

// SAFETY: it uses the lowest bit alone; listpacks are aligned for four bytes, and so is a T, which `Packed::large` asserts.
unsafe impl<T> Word for Packed<T> {
    const FREE: usize = 2;
}

/// See the module.
#[repr(transparent)]
pub(crate) struct Packed<T, S: Word = Listpack> {
    /// The word of an `S`, or of a `Box<T>` with the free bit of `S` set.
    word: NonNull<u8>,
    owns: PhantomData<(S, T)>,
}

/// What it is, to be read.
#[derive(Debug)]
pub(crate) enum Form<'a, T, S> {
    Pack(&'a S),
    Large(&'a T),
}

/// What it is, to be changed.
#[derive(Debug)]
pub(crate) enum FormMut<'a, T, S> {
    Pack(&'a mut S),
    Large(&'a mut T),
}

// SAFETY: it owns an S or a T.
unsafe impl<T: Send, S: Word + Send> Send for Packed<T, S> {}
// SAFETY: as above.
unsafe impl<T: Sync, S: Word + Sync> Sync for Packed<T, S> {}

impl<T, S: Word> Packed<T, S> {
    /// The small form.
    pub(crate) fn pack(pack: S) -> Self {
        const { assert!(size_of::<S>() == size_of::<usize>()) };
        // SAFETY: an `S` is one pointer, which is owned here from now on.
        let word = unsafe { transmute_copy::<S, NonNull<u8>>(&ManuallyDrop::new(pack)) };
        debug_assert!(word.addr().get() & S::FREE == 0, "blocks are aligned");
        Packed {
            word,
            owns: PhantomData,
        }
    }

    /// What is too large for that.
    pub(crate) fn large(large: T) -> Self {
        const { assert!(align_of::<T>() >= 4) };
        let large = NonNull::from(Box::leak(Box::new(large)));
        Packed {
            word: large.cast::<u8>().map_addr(|address| address | S::FREE),
            owns: PhantomData,
        }
    }

    #[inline]
    pub(crate) fn get(&self) -> Form<'_, T, S> {
        match self.as_large() {
            // SAFETY: the word is that of an `S`, lent with `self`.
            None => Form::Pack(unsafe { &*(&raw const self.word).cast::<S>() }),
            // SAFETY: the word is that of a box, lent with `self`.
            Some(large) => Form::Large(unsafe { large.as_ref() }),
        }
    }

    #[inline]
    pub(crate) fn get_mut(&mut self) -> FormMut<'_, T, S> {
        match self.as_large() {
            // SAFETY: as in `get`, and the loan is exclusive. An `S` never gets the bit of the other form.
            None => FormMut::Pack(unsafe { &mut *(&raw mut self.word).cast::<S>() }),
            // SAFETY: as above.
            Some(mut large) => FormMut::Large(unsafe { large.as_mut() }),
        }
    }

    #[inline]
    fn as_large(&self) -> Option<NonNull<T>> {
        let address = self.word.addr().get();
        let large = NonZero::new(address & !S::FREE).filter(|_| address & S::FREE != 0)?;
        Some(self.word.map_addr(|_| large).cast())
    }
}

impl<T, S: Word> Drop for Packed<T, S> {
    fn drop(&mut self) {
        // SAFETY: what is owned here is dropped once.
        unsafe {
            match self.as_large() {
                None => ptr::drop_in_place((&raw mut self.word).cast::<S>()),
                Some(large) => drop(Box::from_raw(large.as_ptr())),
            }
        }
    }
}

impl<T: Clone, S: Word + Clone> Clone for Packed<T, S> {
    fn clone(&self) -> Self {
        match self.get() {
            Form::Pack(pack) => Packed::pack(pack.clone()),
            Form::Large(large) => Packed::large(large.clone()),
        }
    }
}

impl<T: fmt::Debug, S: Word + fmt::Debug> fmt::Debug for Packed<T, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.get().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;

    #[test]
    fn it_is_what_was_put_in() {
        let mut packed = Packed::<Vec<u32>>::pack(Listpack::new());
        for n in 0..500 {
            let FormMut::Pack(pack) = packed.get_mut() else {
                panic!("a listpack")
            };
            pack.push_back(format!("element {n}").as_bytes());
        }
        let copy = packed.clone();
        packed = Packed::large(vec![1, 2, 3]);
        let FormMut::Large(large) = packed.get_mut() else {
            panic!("large")
        };
        large.push(4);
        assert!(matches!(packed.clone().get(), Form::Large(large) if *large == [1, 2, 3, 4]));
        assert!(matches!(copy.get(), Form::Pack(pack) if pack.len() == 500));
    }

    #[test]
    fn what_it_owns_is_dropped_once() {
        let counted = Rc::new(());
        let packed: Packed<_> = Packed::large(counted.clone());
        let copy = packed.clone();
        assert_eq!(Rc::strong_count(&counted), 3);
        drop((packed, copy));
        assert_eq!(Rc::strong_count(&counted), 1);
    }
}
