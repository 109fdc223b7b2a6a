//! Draws random keys, for eviction and for estimates.

use super::Db;
use super::iteration::DRAWS_MAX;
use crate::keyspace::entry::Entry;
use crate::keyspace::tables::Tables;
use crate::{Access, Rng};

/// Entries sampled, starting from one random bucket.
const SAMPLE_SIZE: usize = 16;
/// Maximum entries examined per sample when some keys are exempt from eviction.
const SAMPLE_SCAN_MAX: usize = 1000;

/// A key that might be evicted.
#[derive(Debug)]
pub struct Candidate<'a> {
    entry: &'a Entry,
    /// Eviction score from the idle time (LRU) or frequency (LFU); higher scores are evicted first.
    pub idleness: u64,
}

impl<'a> Candidate<'a> {
    fn new(entry: &'a Entry, access: Access) -> Self {
        let idleness = access.idleness(entry.access());
        Candidate { entry, idleness }
    }

    pub fn key(&self) -> &'a [u8] {
        self.entry.key()
    }

    /// Returns the expiry as Unix time in milliseconds.
    pub fn expire_at(&self) -> Option<i64> {
        self.entry.expire_at()
    }
}

/// A view of a database that neither expires nor touches a key.
#[derive(Clone, Copy)]
pub struct Sampler<'a> {
    tables: &'a Tables<Entry>,
    access: Access,
    has_exempt_keys: bool,
}

impl Db {
    #[inline]
    pub fn sampler(&self) -> Sampler<'_> {
        Sampler {
            tables: &self.tables,
            access: self.mode.access,
            has_exempt_keys: self.no_evict_count() > 0,
        }
    }
}

impl<'a> Sampler<'a> {
    /// Returns the expiry times of up to `count` keys. Neighbours in a hash table are unrelated, and cheaper than separate draws.
    pub fn expiry_times(self, rng: &mut Rng, count: usize) -> impl Iterator<Item = i64> {
        const RUNS: usize = 4;
        let runs = (0..RUNS).flat_map(move |_| self.tables.marked_run(rng));
        // Reading the entries in a separate loop lets their cache misses overlap.
        let count = count.min(self.tables.marked());
        let mut entries = Vec::with_capacity(count);
        runs.take(count).for_each(|entry| entries.push(entry));
        entries.into_iter().filter_map(Entry::expire_at)
    }

    /// Returns a random eviction candidate. With `volatile_only`, considers only keys with a TTL.
    pub fn candidate(self, rng: &mut Rng, volatile_only: bool) -> Option<Candidate<'a>> {
        for _ in 0..DRAWS_MAX {
            let entry = if volatile_only {
                self.tables.random_marked(rng)
            } else {
                self.tables.random(rng)
            }?;
            if !entry.is_no_evict() {
                return Some(Candidate::new(entry, self.access));
            }
        }
        None
    }

    /// Samples adjacent table entries as eviction candidates, which is cheaper than independent draws. Empty only if no
    /// eligible key is found.
    pub fn candidates(
        self,
        rng: &mut Rng,
        volatile_only: bool,
    ) -> impl Iterator<Item = Candidate<'a>> {
        let entries = self.tables.iter_from_random(rng, volatile_only);
        let limit = if !self.has_exempt_keys {
            SAMPLE_SIZE
        } else {
            SAMPLE_SCAN_MAX
        };
        let entries = entries.into_iter().flatten().take(limit);
        let entries = entries.filter(|entry| !entry.is_no_evict());
        let entries = entries.take(SAMPLE_SIZE);
        let entries = entries.filter(move |entry| !volatile_only || entry.expire_at().is_some());
        entries.map(move |entry| Candidate::new(entry, self.access))
    }
}
