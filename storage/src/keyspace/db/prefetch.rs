//! Prefetches the cache lines that upcoming lookups will read.

use super::Db;
use crate::keyspace::entry::Entry;
use crate::keyspace::tables::Tables;

impl Db {
    /// Number of keys prefetched together. Each needs two or three cache lines, and all must fit in L1.
    pub const PREFETCH_BATCH: usize = 16;
}

impl Tables<Entry> {
    /// Prefetches the first [`Db::PREFETCH_BATCH`] keys and returns their hashes. Overlapping cache misses take little
    /// longer than one.
    pub fn prefetch<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) -> [u64; Db::PREFETCH_BATCH] {
        let mut hashes = [0; Db::PREFETCH_BATCH];
        let mut count = 0;
        for (hash, key) in hashes.iter_mut().zip(keys) {
            *hash = self.hash(key);
            self.prefetch_table(*hash);
            count += 1;
        }
        for hash in &hashes[..count] {
            self.prefetch_bucket(*hash);
        }
        let mut is_chained = [false; Db::PREFETCH_BATCH];
        for (hash, is_chained) in hashes[..count].iter().zip(&mut is_chained) {
            *is_chained = self.prefetch_entry(*hash);
        }
        for (hash, is_chained) in hashes.iter().zip(is_chained) {
            if is_chained {
                self.prefetch_chained(*hash);
            }
        }
        hashes
    }

    /// Stage 2: prefetches the bucket, about 100 ns before it is needed.
    #[inline]
    pub fn prefetch_bucket(&self, hash: u64) {
        if let Some(table) = self.table_for(hash) {
            table.prefetch_bucket(hash);
        }
    }

    /// Stage 3: prefetches the entry, about 100 ns before the lookup. Returns `true` if the entry may be in an overflow
    /// (chained) bucket; then call [`Tables::prefetch_chained`] about 50 ns later.
    #[inline]
    pub fn prefetch_entry(&self, hash: u64) -> bool {
        self.table_for(hash)
            .is_some_and(|table| table.prefetch_record(hash))
    }

    /// Prefetches the entry from a chained bucket; see [`Tables::prefetch_entry`].
    #[inline]
    pub fn prefetch_chained(&self, hash: u64) {
        if let Some(table) = self.table_for(hash) {
            table.prefetch_chained(hash);
        }
    }

    /// Prefetches the rest of the entry after [`Tables::prefetch_entry`]. Only worthwhile for large values.
    #[inline]
    pub fn prefetch_value(&self, hash: u64) {
        if let Some(table) = self.table_for(hash) {
            table.prefetch_rest(hash, Entry::size);
        }
    }
}
