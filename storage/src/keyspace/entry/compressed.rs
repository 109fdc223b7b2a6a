//! Entries whose value is compressed. Their payload is a [`Header`], and their inline value the frame.

use super::{Entry, Repr};
use crate::keyspace::compression::{Compressed, Header};

impl Entry {
    /// Whether the value is compressed or in the tier, so that a command cannot borrow it.
    #[inline]
    pub(crate) fn is_encoded(&self) -> bool {
        matches!(self.repr(), Repr::Compressed | Repr::Cold)
    }

    #[inline]
    pub(crate) fn compressed(&self) -> Option<Compressed<'_>> {
        (self.repr() == Repr::Compressed).then(|| Compressed::of(self))
    }

    /// Returns the header and the frame.
    ///
    /// # Panics
    /// Unless the entry is compressed.
    pub(crate) fn compressed_parts(&self) -> (&Header, &[u8]) {
        assert_eq!(self.repr(), Repr::Compressed);
        // SAFETY: `repr` identifies the payload type.
        (unsafe { &*self.payload().cast() }, self.inline_bytes())
    }

    pub(crate) fn compressed_header_mut(&mut self) -> Option<&mut Header> {
        // SAFETY: `repr` identifies the payload type, and the borrow is exclusive.
        (self.repr() == Repr::Compressed).then(|| unsafe { &mut *self.payload().cast() })
    }

    /// Returns an entry with this one's key and metadata, and a compressed value.
    pub(crate) fn with_frame(&self, header: Header, frame: &[u8]) -> Entry {
        assert_eq!(header.frame_length(), frame.len());
        let (expire_at, bits) = (self.expire_at(), self.inherited_bits());
        // SAFETY: the block has space for the header and the frame, and both are written at once. The header starts
        // with the length of the frame.
        unsafe {
            let entry = Entry::allocate(self.key(), Repr::Compressed, frame.len(), expire_at, bits);
            entry.payload().cast::<Header>().write(header);
            let start = entry.inline_start();
            start.copy_from_nonoverlapping(frame.as_ptr(), frame.len());
            entry
        }
    }
}
