//! The input that has piled up while a client was blocked or paused. It is read again in pieces, because a batch is
//! parsed as a whole, and its rest is moved after each turn.

use super::scratch::READ_BUFFER;

#[derive(Debug, Default)]
pub(super) struct DeferredInput {
    bytes: Vec<u8>,
    /// How many of them have been read again.
    position: usize,
}

impl DeferredInput {
    /// Takes all of `query_buf` but its first piece, unless earlier input is still deferred.
    pub(super) fn take_surplus(&mut self, query_buf: &mut Vec<u8>) {
        if self.is_empty() && query_buf.len() > READ_BUFFER {
            self.bytes = std::mem::take(query_buf);
            self.read_into(query_buf);
        }
    }

    /// Appends the next piece to `query_buf`. Returns `false` if there is none.
    #[inline]
    pub(super) fn read_into(&mut self, query_buf: &mut Vec<u8>) -> bool {
        if self.is_empty() {
            return false;
        }
        let length = self.len().min(READ_BUFFER);
        query_buf.extend_from_slice(&self.bytes[self.position..][..length]);
        self.position += length;
        if self.is_empty() {
            *self = DeferredInput::default();
        }
        true
    }

    pub(super) fn len(&self) -> usize {
        self.bytes.len() - self.position
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn memory(&self) -> usize {
        self.bytes.capacity()
    }
}
