//! The keys that a batch has changed, for a primary that must not show a change before it is confirmed.

use xxhash_rust::xxh3::xxh3_64;

/// A batch that changes more keys counts as having changed all of them.
const KEYS_MAX: usize = 4096;

/// A set of key hashes. Databases are not distinguished.
#[derive(Debug, Default)]
pub struct ChangedKeys {
    /// While this is false, the set stays empty.
    pub is_enabled: bool,
    /// Whether an expiry counts. A node repeats it after a crash, but a successor with a slower clock may not.
    pub includes_expiry: bool,
    hashes: Vec<u64>,
    has_all: bool,
}

impl ChangedKeys {
    #[inline]
    pub fn hash(key: &[u8]) -> u64 {
        xxh3_64(key)
    }

    #[inline]
    pub fn add(&mut self, key: &[u8]) {
        if self.is_enabled && !self.has_all {
            self.add_key(key);
        }
    }

    /// Out of line, so that a cache does not pay for the registers of the hash function.
    #[inline(never)]
    fn add_key(&mut self, key: &[u8]) {
        self.add_hash(Self::hash(key));
    }

    pub(super) fn add_expired(&mut self, key: &[u8]) {
        if self.includes_expiry {
            self.add(key);
        }
    }

    fn add_hash(&mut self, hash: u64) {
        if self.hashes.len() == KEYS_MAX {
            self.has_all = true;
        } else if self.hashes.last() != Some(&hash) {
            self.hashes.push(hash);
        }
    }

    /// Records a change that does not name its keys, such as a flush.
    pub fn add_all(&mut self) {
        self.has_all = self.is_enabled;
    }

    /// Makes this set record the same changes as `other`.
    pub fn follow(&mut self, other: &ChangedKeys) {
        (self.is_enabled, self.includes_expiry) = (other.is_enabled, other.includes_expiry);
    }

    /// Moves the keys of `other` into this set.
    pub fn absorb(&mut self, other: &mut ChangedKeys) {
        self.has_all |= other.has_all;
        other.hashes.iter().for_each(|&hash| self.add_hash(hash));
        other.clear();
    }

    /// Returns the hashes, or `None` if any key may have changed.
    pub fn hashes(&self) -> Option<&[u64]> {
        (!self.has_all).then_some(self.hashes.as_slice())
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        !self.has_all && self.hashes.is_empty()
    }

    pub fn clear(&mut self) {
        self.hashes.clear();
        self.has_all = false;
    }
}
