//! Prefetches the keys of upcoming requests while earlier ones run. A random key costs two cache misses, and
//! overlapping misses are cheap.

use std::ops::Range;

use almandine_storage::Db;

use super::batch::Requests;

/// Prefetch distances, in requests, for a key's table (a cluster has one per slot), its bucket, its entry, and an entry
/// in a chained bucket.
const TABLE_AHEAD: usize = 32;
const BUCKET_AHEAD: usize = 24;
const ENTRY_AHEAD: usize = 16;
const CHAINED_AHEAD: usize = 4;
/// The first three stages advance by this many requests at once. A prefetch that misses the TLB stalls the CPU, and only
/// adjacent misses overlap.
const BURST: usize = 8;
/// Prefetch distance for the rest of a large value, and the average size of request plus reply above which values count
/// as large.
const VALUE_AHEAD: usize = 2;
const LARGE_BYTES: usize = 512;
/// Size of the ring buffers, in requests.
const WINDOW: usize = TABLE_AHEAD.next_power_of_two();

/// Guesses the first key of a request; a wrong guess only wastes a prefetch. It is argument 1 for nearly every command,
/// and argument 3 for the EVAL and FCALL families.
#[inline]
pub(in crate::execution) fn likely_key<'a>(
    argument: impl Fn(usize) -> Option<&'a [u8]>,
) -> Option<&'a [u8]> {
    match argument(0)? {
        [b'E' | b'e', b'V' | b'v', ..] | [b'F' | b'f', b'C' | b'c', ..] => argument(3),
        _ => argument(1),
    }
}

/// Returns a function that hashes the [`likely_key`] of a request.
#[inline]
pub(in crate::execution) fn likely_hash(
    requests: Requests<'_>,
) -> impl Fn(&Db, usize) -> Option<u64> {
    move |db, i| {
        let args = requests.args(i);
        likely_key(|index| args.get(index)).map(|key| db.tables.hash(key))
    }
}

/// A prefetch pipeline over the requests of a batch, with one cursor per stage.
#[derive(Debug, Default)]
pub(in crate::execution) struct Prefetcher {
    /// Key hashes of requests `..next_table`, indexed modulo [`WINDOW`].
    hashes: [Option<u64>; WINDOW],
    /// Whether each request needs the chained-bucket stage.
    is_chained: [bool; WINDOW],
    /// Index of the next request whose table is to be prefetched. The following cursors do the same for the later
    /// stages.
    next_table: usize,
    next_bucket: usize,
    next_entry: usize,
    next_chained: usize,
    next_value: usize,
    /// No request from this index on is known to need the chained-bucket stage, which skips them.
    chained_end: usize,
    /// Whether the previous batch had large requests or replies. Values are prefetched only then.
    has_large_values: bool,
    end: usize,
}

impl Prefetcher {
    /// Starts on these request indexes and prefetches the first tables. Does nothing for a single request.
    #[inline]
    pub(in crate::execution) fn start(
        &mut self,
        db: &Db,
        indexes: Range<usize>,
        hash_of: impl Fn(&Db, usize) -> Option<u64>,
    ) {
        let Range { start: first, end } = indexes;
        (self.next_table, self.next_bucket) = (first, first);
        (self.next_entry, self.next_chained, self.next_value) = (first, first, first);
        self.chained_end = first;
        self.end = if end - first > 1 { end } else { first };
        self.prefetch_tables(db, first, hash_of);
    }

    /// Prefetches the first buckets. Callers should do as much other work as possible between `start` and this call.
    #[inline]
    pub(super) fn prefetch_first_buckets(&mut self, db: &Db) {
        self.prefetch_buckets(db, self.next_bucket);
    }

    /// Advances every stage. Called before request `i` runs.
    #[inline(always)]
    pub(in crate::execution) fn advance(
        &mut self,
        db: &Db,
        i: usize,
        hash_of: impl Fn(&Db, usize) -> Option<u64>,
    ) {
        if self.is_burst_due(i) || self.next_chained < self.chained_end || self.has_large_values {
            self.advance_stages(db, i, hash_of);
        }
    }

    #[inline(always)]
    fn is_burst_due(&self, i: usize) -> bool {
        self.next_entry < self.end && self.next_entry <= i + ENTRY_AHEAD - BURST
    }

    fn advance_stages(&mut self, db: &Db, i: usize, hash_of: impl Fn(&Db, usize) -> Option<u64>) {
        if self.is_burst_due(i) {
            self.prefetch_tables(db, i, hash_of);
            self.prefetch_buckets(db, i);
            while self.next_entry < self.next_bucket.min(i + ENTRY_AHEAD) {
                let index = self.next_entry % WINDOW;
                self.is_chained[index] =
                    self.hashes[index].is_some_and(|hash| db.tables.prefetch_entry(hash));
                if self.is_chained[index] {
                    if self.next_chained == self.chained_end {
                        self.next_chained = self.next_entry;
                    }
                    self.chained_end = self.next_entry + 1;
                }
                self.next_entry += 1;
            }
        }
        while self.next_chained < self.chained_end && self.next_chained < i + CHAINED_AHEAD {
            let index = self.next_chained % WINDOW;
            if let Some(hash) = self.hashes[index].filter(|_| self.is_chained[index]) {
                db.tables.prefetch_chained(hash);
            }
            self.next_chained += 1;
        }
        while self.has_large_values && self.next_value < self.next_entry.min(i + VALUE_AHEAD) {
            if let Some(hash) = self.hashes[self.next_value % WINDOW] {
                db.tables.prefetch_value(hash);
            }
            self.next_value += 1;
        }
    }

    /// Records the number of requests in a batch and the total size of its requests and replies.
    #[inline]
    pub(super) fn record_batch(&mut self, requests: usize, bytes: usize) {
        self.has_large_values = bytes > requests * LARGE_BYTES;
    }

    /// Returns the key hash of request `i`, if it has been computed.
    #[inline]
    pub(in crate::execution) fn hash(&self, i: usize) -> Option<u64> {
        self.hashes[i % WINDOW].filter(|_| i < self.next_table)
    }

    #[inline]
    fn prefetch_tables(&mut self, db: &Db, i: usize, hash_of: impl Fn(&Db, usize) -> Option<u64>) {
        while self.next_table < self.end.min(i + TABLE_AHEAD) {
            let hash = hash_of(db, self.next_table);
            if let Some(hash) = hash {
                db.tables.prefetch_table(hash);
            }
            self.hashes[self.next_table % WINDOW] = hash;
            self.next_table += 1;
        }
    }

    #[inline]
    fn prefetch_buckets(&mut self, db: &Db, i: usize) {
        while self.next_bucket < self.next_table.min(i + BUCKET_AHEAD) {
            if let Some(hash) = self.hashes[self.next_bucket % WINDOW] {
                db.tables.prefetch_bucket(hash);
            }
            self.next_bucket += 1;
        }
    }
}
