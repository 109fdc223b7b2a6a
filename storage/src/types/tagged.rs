//! Strings with an ETag, a version number that every change of the value advances.

use crate::StrRef;
use crate::primitives::long_string::LongString;

/// A string with an ETag. It is a separate representation, so that other strings pay nothing for it.
#[derive(Debug)]
pub struct Tagged {
    pub(crate) etag: i64,
    pub(crate) bytes: LongString,
}

impl Tagged {
    /// `etag` must not be negative.
    pub fn new(etag: i64, bytes: Vec<u8>) -> Tagged {
        Tagged {
            etag,
            bytes: LongString::Owned(bytes),
        }
    }

    pub fn etag(&self) -> i64 {
        self.etag
    }

    pub fn text(&self) -> StrRef<'_> {
        StrRef::Bytes(self.bytes.as_slice())
    }

    /// Returns the ETag after an ordinary write. Such a write cannot fail, so the largest ETag is followed by 1.
    pub(crate) fn next_etag(&self) -> i64 {
        self.etag.checked_add(1).unwrap_or(1)
    }

    #[cold]
    pub(crate) fn overwrite(&mut self, bytes: &[u8]) {
        *self = Tagged::new(self.next_etag(), bytes.to_vec());
    }
}

impl Clone for Tagged {
    fn clone(&self) -> Self {
        Tagged::new(self.etag, self.text().to_vec())
    }
}
