//! Builds and sizes listpacks for serializing values that use other in-memory encodings.

use super::{EncodeBuffer, HEAD_MAX, Listpack, backlen_size, encode_int, encode_string_header};
use crate::Blob;
use crate::StrRef;
use crate::primitives::compaction::{Compact, Compactor};

/// Size of an empty listpack in bytes.
pub(crate) const EMPTY_SIZE: usize = 7;

impl Listpack {
    /// Adds elements at the end, as one edit.
    pub(crate) fn push_all<'a>(&mut self, elements: impl Iterator<Item = StrRef<'a>>) {
        let (mut bytes, mut count) = (EncodeBuffer::default(), 0_u16);
        elements.for_each(|element| {
            match element {
                StrRef::Int(n) => bytes.add_int(n),
                StrRef::Bytes(element) => bytes.add(element),
            }
            count = count.saturating_add(1);
        });
        let end = self.bytes().len() - 1;
        self.0.splice(end..end, bytes.as_slice());
        self.add_to_count(count);
    }
}

/// Returns an element's encoded size. Canonical integer strings must be passed as integers.
#[inline]
pub(crate) fn element_size(element: StrRef<'_>) -> usize {
    let head = &mut [0; HEAD_MAX];
    let front = match element {
        StrRef::Int(n) => encode_int(n, head),
        StrRef::Bytes(bytes) => encode_string_header(bytes.len(), head) + bytes.len(),
    };
    front + backlen_size(front)
}

impl Listpack {
    /// Returns the bytes from which [`Listpack::from_contents`] makes a copy.
    pub(crate) fn contents(&self) -> &[u8] {
        self.0.as_slice()
    }

    pub(crate) fn from_contents(bytes: &[u8]) -> Listpack {
        Listpack(Blob::from_slice(bytes))
    }
}

impl Compact for Listpack {
    fn compact(&mut self, compactor: &mut Compactor) {
        self.0.compact(compactor);
    }
}
