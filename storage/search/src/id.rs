//! The numbers by which an index refers to its documents, terms and fields.

pub(crate) type DocId = u32;
pub(crate) type TermId = u32;
pub(crate) type FieldId = usize;
pub(crate) type DocSet = roaring::RoaringBitmap;
