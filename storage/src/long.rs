//! Long strings with copy-on-write sharing.

use std::ops::Deref;
use std::sync::Arc;

/// Reference-counted bytes, shared by a key, the request that carried them and pending replies.
#[derive(Debug, Clone)]
pub struct Shared {
    block: Arc<Vec<u8>>,
    /// Length of the string. Any further bytes in the block are the rest of the request.
    len: usize,
}

/// A string too long to be stored inline in its entry.
#[derive(Debug)]
pub(crate) enum Long {
    Own(Vec<u8>),
    Shared(Shared),
}

impl Shared {
    /// A shared block may waste at most `len / WASTE_DIVISOR` bytes.
    const EXCESS: usize = 16;

    /// Shares the first `len` bytes of `block`, unless that would retain too much unused memory.
    pub fn beginning_of(block: &Arc<Vec<u8>>, len: usize) -> Option<Self> {
        let is_tight = len <= block.len() && block.capacity() - len <= len / Self::EXCESS;
        is_tight.then(|| Shared {
            block: block.clone(),
            len,
        })
    }

    /// Converts to a vector, copying only if the bytes are still shared.
    fn into_vec(self) -> Vec<u8> {
        match Arc::try_unwrap(self.block) {
            Ok(mut bytes) => {
                bytes.truncate(self.len);
                bytes
            }
            Err(block) => block[..self.len].to_vec(),
        }
    }
}

impl Deref for Shared {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.block[..self.len]
    }
}

impl Long {
    #[inline]
    pub(crate) fn as_slice(&self) -> &[u8] {
        match self {
            Long::Own(bytes) => bytes,
            Long::Shared(bytes) => bytes,
        }
    }

    /// Returns a shared handle to the bytes without copying them.
    pub(crate) fn share(&mut self) -> Shared {
        let shared = match self {
            Long::Shared(bytes) => return bytes.clone(),
            Long::Own(bytes) => Shared {
                len: bytes.len(),
                block: Arc::new(std::mem::take(bytes)),
            },
        };
        *self = Long::Shared(shared.clone());
        shared
    }

    /// Edits the bytes. Existing shared handles keep the old contents.
    pub(crate) fn edit<T>(&mut self, edit: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        let mut bytes = match std::mem::replace(self, Long::Own(Vec::new())) {
            Long::Own(bytes) => bytes,
            Long::Shared(bytes) => bytes.into_vec(),
        };
        let outcome = edit(&mut bytes);
        *self = Long::Own(bytes);
        outcome
    }

    /// Returns heap usage in bytes.
    pub(crate) fn memory(&self) -> usize {
        match self {
            Long::Own(bytes) => bytes.capacity(),
            Long::Shared(bytes) => bytes.block.capacity(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_reads_keeps_what_he_was_given() {
        let mut long = Long::Own(vec![b'x'; 1000]);
        let address = long.as_slice().as_ptr();
        let reader = long.share();
        assert_eq!(reader.as_ptr(), address, "nothing was copied");
        long.edit(|bytes| bytes.push(b'y'));
        assert_eq!((reader.len(), long.as_slice().len()), (1000, 1001));
        assert!(reader.iter().all(|byte| *byte == b'x'));
    }

    #[test]
    fn bytes_that_nobody_reads_any_more_are_changed_in_place() {
        let mut block = Vec::with_capacity(1010);
        block.extend_from_slice(&[b'x'; 1000]);
        block.extend_from_slice(b"\r\nrest");
        let block = Arc::new(block);
        let address = block.as_ptr();
        let mut long = Long::Shared(Shared::beginning_of(&block, 1000).expect("hardly more"));
        drop((block, long.share()));
        let seen = long.edit(|bytes| (bytes.as_ptr(), bytes.len()));
        assert_eq!(seen, (address, 1000));
        assert_eq!(long.as_slice(), [b'x'; 1000]);
    }

    #[test]
    fn a_block_that_holds_much_else_is_not_kept() {
        let block = Arc::new(vec![0; 1000]);
        assert!(Shared::beginning_of(&block, 1001).is_none());
        assert!(Shared::beginning_of(&block, 990).is_some());
        assert!(Shared::beginning_of(&block, 500).is_none());
    }
}
