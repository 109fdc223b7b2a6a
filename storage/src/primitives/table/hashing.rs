//! The hash function of all tables, and the per-process secret that keeps clients from choosing keys that collide.
//!
//! foldhash multiplies two halves of a key, one XORed with a process-wide seed and one with a per-table seed. A client
//! that knows either seed can make that factor zero, and so make any number of keys collide. The seed that a table is
//! created with could be guessed, because its RNG also produces the public run ID, so it is XORed with a secret mask.

use std::hash::Hasher;
use std::sync::OnceLock;

use foldhash::SharedSeed;
use foldhash::fast::FoldHasher;

use crate::primitives::rng::Rng;

static SECRET: OnceLock<Secret> = OnceLock::new();

/// The part of the seeds that all tables of a process share.
#[derive(Debug)]
struct Secret {
    shared: SharedSeed,
    /// XORed with the seed of each table.
    mask: u64,
}

impl Secret {
    fn new([shared, mask]: [u64; 2]) -> Self {
        Secret {
            shared: SharedSeed::from_u64(shared),
            mask,
        }
    }

    /// Returns a fixed secret for tests and tools, whose runs must be reproducible.
    fn fixed() -> Self {
        Secret {
            shared: SharedSeed::global_fixed().clone(),
            mask: Rng::new(0).bits(),
        }
    }

    #[inline]
    fn hash(&self, seed: u64, key: &[u8]) -> u64 {
        let mut hasher = FoldHasher::with_seed(seed ^ self.mask, &self.shared);
        hasher.write(key);
        hasher.finish()
    }
}

/// Seeds the hashing of this process. A server calls it at startup, with random bits that it uses for nothing else. Without
/// it, hashes are the same in every process.
///
/// # Panics
/// If it was called before, or a key has already been hashed.
pub fn seed_hashing(random: [u64; 2]) {
    let is_first = SECRET.set(Secret::new(random)).is_ok();
    assert!(is_first, "hashing must be seeded before its first use");
}

/// Returns the hash of `key` in a table that was created with `seed`.
#[inline]
pub(crate) fn hash(seed: u64, key: &[u8]) -> u64 {
    SECRET.get_or_init(Secret::fixed).hash(seed, key)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn knowing_the_seed_of_a_table_gives_no_collisions() {
        let seed = 0x0123_4567_89AB_CDEF_u64;
        // foldhash rotates the seed by the length of the key.
        let prefix = seed.rotate_right(16).to_ne_bytes();
        let distinct = |secret: Secret| {
            let keys = (0..1000_u64).map(|n| [prefix, n.to_ne_bytes()].concat());
            let hashes: BTreeSet<u64> = keys.map(|key| secret.hash(seed, &key)).collect();
            hashes.len()
        };
        assert_eq!(distinct(Secret::new([1, 0])), 1, "without a mask");
        assert_eq!(distinct(Secret::new([1, Rng::new(2).bits()])), 1000);
    }
}
