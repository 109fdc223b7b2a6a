//! Long strings with copy-on-write sharing.

use std::ops::Deref;
use std::sync::Arc;

use crate::primitives::compaction::{Compact, Compactor};

/// Reference-counted bytes, shared by a key, the request that carried them and pending replies.
#[derive(Debug, Clone)]
pub struct SharedBytes {
    block: Arc<Vec<u8>>,
    /// Length of the string. Any further bytes in the block are the rest of the request.
    len: usize,
}

/// A string too long to be stored inline in its entry.
#[derive(Debug)]
pub(crate) enum LongString {
    Owned(Vec<u8>),
    Shared(SharedBytes),
}

impl SharedBytes {
    /// A shared block may waste at most `len / WASTE_DIVISOR` bytes.
    const WASTE_DIVISOR: usize = 16;

    /// Shares the first `len` bytes of `block`, unless that would retain too much unused memory.
    pub fn from_prefix(block: &Arc<Vec<u8>>, len: usize) -> Option<Self> {
        let is_tight = len <= block.len() && block.capacity() - len <= len / Self::WASTE_DIVISOR;
        is_tight.then(|| SharedBytes {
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

impl Deref for SharedBytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.block[..self.len]
    }
}

impl LongString {
    #[inline]
    pub(crate) fn as_slice(&self) -> &[u8] {
        match self {
            LongString::Owned(bytes) => bytes,
            LongString::Shared(bytes) => bytes,
        }
    }

    /// Returns a shared handle to the bytes without copying them.
    pub(crate) fn share(&mut self) -> SharedBytes {
        let shared = match self {
            LongString::Shared(bytes) => return bytes.clone(),
            LongString::Owned(bytes) => SharedBytes {
                len: bytes.len(),
                block: Arc::new(std::mem::take(bytes)),
            },
        };
        *self = LongString::Shared(shared.clone());
        shared
    }

    /// Edits the bytes. Existing shared handles keep the old contents.
    pub(crate) fn edit<T>(&mut self, edit: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        let mut bytes = match std::mem::replace(self, LongString::Owned(Vec::new())) {
            LongString::Owned(bytes) => bytes,
            LongString::Shared(bytes) => bytes.into_vec(),
        };
        let result = edit(&mut bytes);
        *self = LongString::Owned(bytes);
        result
    }

    /// Returns heap usage in bytes.
    pub(crate) fn memory(&self) -> usize {
        match self {
            LongString::Owned(bytes) => bytes.capacity(),
            LongString::Shared(bytes) => bytes.block.capacity(),
        }
    }
}

impl Compact for LongString {
    fn compact(&mut self, compactor: &mut Compactor) {
        match self {
            LongString::Owned(bytes) => compactor.vec(bytes),
            LongString::Shared(shared) => {
                if let Some(bytes) = Arc::get_mut(&mut shared.block) {
                    compactor.vec(bytes);
                }
            }
        }
    }
}
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edit_copies_shared_bytes() {
        let mut long = LongString::Owned(vec![b'x'; 1000]);
        let address = long.as_slice().as_ptr();
        let reader = long.share();
        assert_eq!(reader.as_ptr(), address, "nothing was copied");
        long.edit(|bytes| bytes.push(b'y'));
        assert_eq!((reader.len(), long.as_slice().len()), (1000, 1001));
        assert!(reader.iter().all(|byte| *byte == b'x'));
    }

    #[test]
    fn edits_unshared_bytes_in_place() {
        let mut block = Vec::with_capacity(1010);
        block.extend_from_slice(&[b'x'; 1000]);
        block.extend_from_slice(b"\r\nrest");
        let block = Arc::new(block);
        let address = block.as_ptr();
        let mut long = LongString::Shared(
            SharedBytes::from_prefix(&block, 1000).expect("little wasted space"),
        );
        drop((block, long.share()));
        let seen = long.edit(|bytes| (bytes.as_ptr(), bytes.len()));
        assert_eq!(seen, (address, 1000));
        assert_eq!(long.as_slice(), [b'x'; 1000]);
    }

    #[test]
    fn does_not_share_oversized_block() {
        let block = Arc::new(vec![0; 1000]);
        assert!(SharedBytes::from_prefix(&block, 1001).is_none());
        assert!(SharedBytes::from_prefix(&block, 990).is_some());
        assert!(SharedBytes::from_prefix(&block, 500).is_none());
    }
}
