//! The bytes for a client, in order.

use bytes::Bytes;

/// A message of at least this size is not copied for each of its subscribers.
pub const SHARED_BYTES_MIN: usize = 8 << 10;

#[derive(Debug)]
pub enum Piece {
    Owned(Vec<u8>),
    /// A message that other connections may hold too.
    Shared(Bytes),
}

#[derive(Debug, Default)]
pub(crate) struct Output {
    earlier: Vec<Piece>,
    earlier_bytes: usize,
    /// Follows `earlier`.
    pub(crate) tail: Vec<u8>,
}

impl Output {
    pub(crate) fn push(&mut self, message: Bytes) {
        if message.len() < SHARED_BYTES_MIN {
            return self.tail.extend_from_slice(&message);
        }
        self.earlier_bytes += self.tail.len() + message.len();
        let before = Some(std::mem::take(&mut self.tail)).filter(|it| !it.is_empty());
        self.earlier.extend(before.map(Piece::Owned));
        self.earlier.push(Piece::Shared(message));
    }

    pub(crate) fn append(&mut self, bytes: Vec<u8>) {
        match self.tail.is_empty() {
            true => self.tail = bytes,
            false => self.tail.extend(bytes),
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.earlier_bytes + self.tail.len()
    }

    pub(crate) fn into_pieces(self) -> impl Iterator<Item = Piece> {
        let tail = Some(self.tail).filter(|it| !it.is_empty());
        self.earlier.into_iter().chain(tail.map(Piece::Owned))
    }
}
