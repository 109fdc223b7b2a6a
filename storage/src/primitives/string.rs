//! Borrowed string values, which are integer-encoded or raw bytes.

/// A string value, borrowed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum StrRef<'a> {
    /// A value that is the canonical decimal form of an `i64`.
    Int(i64),
    /// Any other bytes.
    Bytes(&'a [u8]),
}

/// A string's encoding, as reported by OBJECT ENCODING.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StringEncoding {
    /// `int`.
    Int,
    /// `embstr`: at most 44 bytes, never edited in place.
    Embstr,
    /// `raw`.
    Raw,
}

impl<'a> StrRef<'a> {
    /// Returns the bytes, formatting an integer into `digits`.
    #[inline]
    pub fn bytes(self, digits: &'a mut itoa::Buffer) -> &'a [u8] {
        match self {
            StrRef::Int(n) => digits.format(n).as_bytes(),
            StrRef::Bytes(bytes) => bytes,
        }
    }

    pub fn to_vec(self) -> Vec<u8> {
        self.bytes(&mut itoa::Buffer::new()).to_vec()
    }

    /// Returns the length in bytes, as STRLEN does.
    #[inline]
    pub fn len(self) -> usize {
        self.bytes(&mut itoa::Buffer::new()).len()
    }

    pub fn is_empty(self) -> bool {
        self == StrRef::Bytes(b"")
    }
}
