//! Prefetches the keys of upcoming requests while earlier ones run. A random key costs two cache misses, and
//! overlapping misses are cheap.

use almandine_storage::Db;

use super::requests::Requests;

/// Prefetch distances, in requests, for a key's table (a cluster has one per slot), its bucket, its entry, and an entry
/// in a chained bucket.
const TABLE_AHEAD: usize = 24;
const BUCKET_AHEAD: usize = 16;
const ENTRY_AHEAD: usize = 8;
const CHAINED_AHEAD: usize = 4;
/// Prefetch distance for the rest of a large value, and the average size of request plus reply above which values count
/// as large.
const VALUE_AHEAD: usize = 2;
const LARGE: usize = 512;
/// Size of the ring buffers, in requests.
const WINDOW: usize = TABLE_AHEAD.next_power_of_two();

/// Guesses the first key of a request; a wrong guess only wastes a prefetch. It is argument 1 for nearly every command,
/// and argument 3 for the EVAL and FCALL families.
#[inline]
pub(super) fn likely_key<'a>(argument: impl Fn(usize) -> Option<&'a [u8]>) -> Option<&'a [u8]> {
    match argument(0)? {
        [b'E' | b'e', b'V' | b'v', ..] | [b'F' | b'f', b'C' | b'c', ..] => argument(3),
        _ => argument(1),
    }
}

/// A prefetch pipeline over the requests of a batch, with one cursor per stage.
#[derive(Debug, Default)]
pub(super) struct Prefetcher {
    /// Key hashes of requests `..next_table`, indexed modulo [`WINDOW`].
    hashes: [Option<u64>; WINDOW],
    /// Whether each request needs the chained-bucket stage.
    is_chained: [bool; WINDOW],
    /// Index of the next request whose table is to be prefetched. The following cursors do the same for the later
    /// stages.
    tables: usize,
    buckets: usize,
    entries: usize,
    chained: usize,
    values: usize,
    /// Whether the previous batch had large requests or replies. Values are prefetched only then.
    are_large: bool,
    last: usize,
}

impl Prefetcher {
    /// Starts a batch at request `first` and prefetches the first tables. Does nothing for a single request.
    #[inline]
    pub(super) fn begin(&mut self, db: &Db, requests: Requests<'_>, first: usize) {
        let last = requests.len();
        (self.tables, self.buckets) = (first, first);
        (self.entries, self.chained, self.values) = (first, first, first);
        self.last = if last - first > 1 { last } else { first };
        self.look_at_tables(db, requests, first);
    }

    /// Prefetches the first buckets. Callers should do as much other work as possible between `start` and this call.
    #[inline]
    pub(super) fn go_on(&mut self, db: &Db) {
        self.look_at_buckets(db, self.buckets);
    }

    /// Advances every stage. Called before request `i` runs.
    #[inline]
    pub(super) fn look(&mut self, db: &Db, requests: Requests<'_>, i: usize) {
        self.look_at_tables(db, requests, i);
        self.look_at_buckets(db, i);
        while self.entries < self.buckets.min(i + ENTRY_AHEAD) {
            let at = self.entries % WINDOW;
            self.is_chained[at] = self.hashes[at].is_some_and(|hash| db.prefetch_entry(hash));
            self.entries += 1;
        }
        while self.chained < self.entries.min(i + CHAINED_AHEAD) {
            let at = self.chained % WINDOW;
            if let Some(hash) = self.hashes[at].filter(|_| self.is_chained[at]) {
                db.prefetch_chained(hash);
            }
            self.chained += 1;
        }
        while self.are_large && self.values < self.chained.min(i + VALUE_AHEAD) {
            if let Some(hash) = self.hashes[self.values % WINDOW] {
                db.prefetch_value(hash);
            }
            self.values += 1;
        }
    }

    /// Records the number of requests in a batch and the total size of its requests and replies.
    #[inline]
    pub(super) fn learn(&mut self, requests: usize, bytes: usize) {
        self.are_large = bytes > requests * LARGE;
    }

    /// Returns the key hash of request `i`, if it has been computed.
    #[inline]
    pub(super) fn hash(&self, i: usize) -> Option<u64> {
        self.hashes[i % WINDOW].filter(|_| i < self.tables)
    }

    #[inline]
    fn look_at_tables(&mut self, db: &Db, requests: Requests<'_>, i: usize) {
        while self.tables < self.last.min(i + TABLE_AHEAD) {
            let args = requests.args(self.tables);
            let key = likely_key(|at| args.get(at));
            let hash = key.map(|key| db.hash_of(key));
            if let Some(hash) = hash {
                db.prefetch_table(hash);
            }
            self.hashes[self.tables % WINDOW] = hash;
            self.tables += 1;
        }
    }

    #[inline]
    fn look_at_buckets(&mut self, db: &Db, i: usize) {
        while self.buckets < self.tables.min(i + BUCKET_AHEAD) {
            if let Some(hash) = self.hashes[self.buckets % WINDOW] {
                db.prefetch_bucket(hash);
            }
            self.buckets += 1;
        }
    }
}
