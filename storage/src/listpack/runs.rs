//! Elements that belong together: the entries of streams are some of a listpack, one after the other.

use super::{At, Encoded, Iter, Listpack, after};
use crate::StrRef;

impl Listpack {
    /// The elements from the one at `at` on.
    pub(crate) fn iter_from(&self, at: At) -> Iter<'_> {
        Iter {
            front: at.0,
            ..self.iter()
        }
    }

    /// Adds elements at the end, as one edit.
    pub(crate) fn push_all<'a>(&mut self, elements: impl Iterator<Item = StrRef<'a>>) {
        let (mut bytes, mut count) = (Encoded::default(), 0_u16);
        for element in elements {
            match element {
                StrRef::Int(n) => bytes.add_int(n),
                StrRef::Bytes(element) => bytes.add(element),
            }
            count = count.saturating_add(1);
        }
        let place = self.bytes().len() - 1;
        self.0.splice(place..place, bytes.as_slice());
        self.count(count);
    }

    /// An integer in the place of the element at `at`.
    pub(crate) fn replace_int(&mut self, at: At, n: i64) {
        let end = after(self.bytes(), at.0);
        let mut bytes = Encoded::default();
        bytes.add_int(n);
        self.0.splice(at.0..end, bytes.as_slice());
    }
}

impl Iter<'_> {
    /// Where the next element stands, if there is one.
    pub(crate) fn front(&self) -> At {
        At(self.front)
    }

    /// The elements that were taken from the back, in order.
    pub(crate) fn taken(&self) -> Self {
        Iter {
            front: self.back,
            back: self.bytes.len() - 1,
            ..*self
        }
    }
}

impl From<usize> for At {
    fn from(offset: usize) -> Self {
        At(offset)
    }
}

impl From<At> for usize {
    fn from(at: At) -> Self {
        at.0
    }
}
