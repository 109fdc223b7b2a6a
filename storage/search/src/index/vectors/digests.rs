//! Finds a vector by a hash of its components.

use foldhash::HashMap;
use xxhash_rust::xxh3::xxh3_128;

/// A table stalls its thread while it is resized, so there are several small ones.
const TABLES: usize = 64;

/// The low and high halves of a 128-bit hash. Graph files store it.
pub(super) type Digest = (u64, u64);

pub(super) fn digest(vector: &[f32]) -> Digest {
    let bytes = Vec::from_iter(vector.iter().map(|component| component.to_le_bytes()));
    let hash = xxh3_128(bytes.as_flattened());
    (hash as u64, (hash >> 64) as u64)
}

/// The position of each vector.
#[derive(Default)]
pub(super) struct DigestMap(Vec<HashMap<Digest, u32>>);

impl DigestMap {
    /// Returns the table that is responsible for a digest.
    pub(super) fn table(&mut self, digest: Digest) -> &mut HashMap<Digest, u32> {
        if self.0.is_empty() {
            self.0.resize_with(TABLES, HashMap::default);
        }
        &mut self.0[digest.0 as usize % TABLES]
    }

    pub(super) fn insert(&mut self, digest: Digest, position: u32) {
        self.table(digest).insert(digest, position);
    }

    pub(super) fn remove(&mut self, digest: Digest) {
        let table = self.table(digest);
        table.remove(&digest);
        if table.len() < table.capacity() / 4 {
            table.shrink_to_fit();
        }
    }
}
