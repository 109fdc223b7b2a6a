//! Prefetches the cache lines that upcoming lookups will read.

use super::Db;
use crate::entry::Entry;

impl Db {
    /// Number of keys prefetched together. Each needs two or three cache lines, and all must fit in L1.
    pub const PREFETCH_BATCH: usize = 16;

    /// Prefetches the first [`Db::PREFETCH_BATCH`] keys and returns their hashes. Overlapping cache misses take little
    /// longer than one.
    pub fn prefetch<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) -> [u64; Db::PREFETCH_BATCH] {
        let mut hashes = [0; Db::PREFETCH_BATCH];
        let mut count = 0;
        for (hash, key) in hashes.iter_mut().zip(keys) {
            *hash = self.hash_of(key);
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

    /// Returns the hash of `key` for [`Db::prefetch_table`] and the later prefetch stages.
    #[inline]
    pub fn hash_of(&self, key: &[u8]) -> u64 {
        self.tables.hash(key)
    }

    /// See [`Databases::cache_hash`](super::Databases::cache_hash).
    #[inline]
    pub fn cache_hash(&mut self, key: &[u8], hash: u64) {
        self.tables.cache_hash(key, hash);
    }

    #[inline]
    pub fn clear_cached_hash(&mut self) {
        self.tables.clear_cached_hash();
    }

    /// Stage 1: prefetches the table header, about 200 ns before the lookup.
    #[inline]
    pub fn prefetch_table(&self, hash: u64) {
        self.tables.prefetch_table(hash);
    }

    /// Stage 2: prefetches the bucket, about 100 ns before it is needed.
    #[inline]
    pub fn prefetch_bucket(&self, hash: u64) {
        if let Some(table) = self.tables.table_for(hash) {
            table.prefetch_bucket(hash);
        }
    }

    /// Stage 3: prefetches the entry, about 100 ns before the lookup. Returns `true` if the entry may be in an overflow
    /// (chained) bucket; then call [`Db::prefetch_chained`] about 50 ns later.
    #[inline]
    pub fn prefetch_entry(&self, hash: u64) -> bool {
        self.tables
            .table_for(hash)
            .is_some_and(|table| table.prefetch_record(hash))
    }

    /// Prefetches the entry from a chained bucket; see [`Db::prefetch_entry`].
    #[inline]
    pub fn prefetch_chained(&self, hash: u64) {
        if let Some(table) = self.tables.table_for(hash) {
            table.prefetch_chained(hash);
        }
    }

    /// Prefetches the rest of the entry after [`Db::prefetch_entry`]. Only worthwhile for large values.
    #[inline]
    pub fn prefetch_value(&self, hash: u64) {
        if let Some(table) = self.tables.table_for(hash) {
            table.prefetch_rest(hash, Entry::size);
        }
    }
}
