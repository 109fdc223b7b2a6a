//! The numbers by which an index refers to its documents, terms and fields.

use std::borrow::Borrow;
use std::ops::{BitAnd, BitAndAssign, BitOr, BitOrAssign, Index, IndexMut, Sub, SubAssign};

use roaring::RoaringBitmap;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DocId(pub(crate) u32);

/// A term of one field.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TermId(pub(crate) u32);

/// The position of a field in its schema.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FieldId(pub(crate) usize);

/// A number that bitmaps can hold.
pub(crate) trait Id: Copy + Ord {
    fn new(number: u32) -> Self;
    fn number(self) -> u32;
}

impl Id for DocId {
    #[inline]
    fn new(number: u32) -> Self {
        DocId(number)
    }

    #[inline]
    fn number(self) -> u32 {
        self.0
    }
}

impl Id for TermId {
    #[inline]
    fn new(number: u32) -> Self {
        TermId(number)
    }

    #[inline]
    fn number(self) -> u32 {
        self.0
    }
}

/// The position of a vector.
impl Id for u32 {
    #[inline]
    fn new(number: u32) -> Self {
        number
    }

    #[inline]
    fn number(self) -> u32 {
        self
    }
}

impl FieldId {
    /// Counts from the first field.
    pub(crate) fn all() -> impl Iterator<Item = FieldId> {
        (0..).map(FieldId)
    }
}

impl<T> Index<FieldId> for Vec<T> {
    type Output = T;

    #[inline]
    fn index(&self, field: FieldId) -> &T {
        &self[field.0]
    }
}

impl<T> IndexMut<FieldId> for Vec<T> {
    fn index_mut(&mut self, field: FieldId) -> &mut T {
        &mut self[field.0]
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct DocSet(pub(crate) RoaringBitmap);

impl DocSet {
    pub(crate) fn len(&self) -> u64 {
        self.0.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[inline]
    pub(crate) fn contains(&self, id: DocId) -> bool {
        self.0.contains(id.0)
    }

    #[inline]
    pub(crate) fn insert(&mut self, id: DocId) -> bool {
        self.0.insert(id.0)
    }

    pub(crate) fn remove(&mut self, id: DocId) -> bool {
        self.0.remove(id.0)
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = DocId> {
        self.0.iter().map(DocId)
    }

    pub(crate) fn intersection_len(&self, other: &DocSet) -> u64 {
        self.0.intersection_len(&other.0)
    }

    pub(crate) fn union_len(&self, other: &DocSet) -> u64 {
        self.0.union_len(&other.0)
    }
}

impl FromIterator<DocId> for DocSet {
    fn from_iter<I: IntoIterator<Item = DocId>>(ids: I) -> Self {
        DocSet(ids.into_iter().map(Id::number).collect())
    }
}

impl Extend<DocId> for DocSet {
    fn extend<I: IntoIterator<Item = DocId>>(&mut self, ids: I) {
        self.0.extend(ids.into_iter().map(Id::number));
    }
}

/// Forwards an operator to the bitmaps. The right operand is owned or borrowed.
macro_rules! operator {
    ($name:ident $method:ident, $assign:ident $assign_method:ident) => {
        impl<R: Borrow<DocSet>> $name<R> for DocSet {
            type Output = DocSet;

            fn $method(self, other: R) -> DocSet {
                DocSet(self.0.$method(&other.borrow().0))
            }
        }

        impl<R: Borrow<DocSet>> $name<R> for &DocSet {
            type Output = DocSet;

            fn $method(self, other: R) -> DocSet {
                DocSet((&self.0).$method(&other.borrow().0))
            }
        }

        impl<R: Borrow<DocSet>> $assign<R> for DocSet {
            fn $assign_method(&mut self, other: R) {
                self.0.$assign_method(&other.borrow().0);
            }
        }
    };
}

operator!(BitAnd bitand, BitAndAssign bitand_assign);
operator!(BitOr bitor, BitOrAssign bitor_assign);
operator!(Sub sub, SubAssign sub_assign);
