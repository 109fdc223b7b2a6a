//! Bulk key operations: scans, random sampling, active expiry and per-slot access.
//!
//! The hash tables keep one mark bit per entry; an entry is "marked" if its key has a TTL. A "hidden" slot holds copies
//! of keys that another shard owns, as during a slot import; clients do not see them.

use std::{mem, ptr};

use super::field_expiry::FieldExpiryIndex;
use super::{Db, Removed};
use crate::entry::Entry;
use crate::table::prefetch;
use crate::{Rng, Stored, Table, TableStats, rdb};

/// Maximum attempts to draw an eligible random key.
const DRAWS_MAX: usize = 100;
/// Entries sampled, starting from one random bucket.
const SAMPLE_SIZE: usize = 16;
/// Maximum entries examined per sample when some keys are exempt from eviction.
const SAMPLE_SCAN_MAX: usize = 1000;
/// Entries that a full iteration prefetches together, so that their cache misses overlap.
const PREFETCH_BATCH: usize = 64;

/// A key that might be evicted.
#[derive(Debug)]
pub struct Candidate<'a> {
    entry: &'a Entry,
    /// Eviction score from the idle time (LRU) or frequency (LFU); higher scores are evicted first.
    pub idleness: u64,
}

impl<'a> Candidate<'a> {
    pub fn key(&self) -> &'a [u8] {
        self.entry.key()
    }

    /// Returns the expiry as Unix time in milliseconds.
    pub fn expire_at(&self) -> Option<i64> {
        self.entry.expire_at()
    }
}

impl Db {
    /// Returns a random unexpired key. On a replica all keys may be expired, so it eventually returns one of those.
    pub fn random_key(&mut self, rng: &mut Rng) -> Option<Vec<u8>> {
        let mut draws = 0;
        loop {
            let key = self.tables.random(rng)?.key().to_vec();
            draws += 1;
            if self.contains(&key) || (self.keeps_expired && draws == DRAWS_MAX) {
                return Some(key);
            }
        }
    }

    /// Visits the keys at `cursor` and returns the next cursor, or 0 at the end. A key that exists throughout the scan
    /// is visited at least once.
    pub fn scan(&mut self, cursor: u64, visit: &mut dyn FnMut(&[u8], Stored<'_>)) -> u64 {
        let now_ms = self.now_ms;
        self.tables.scan(cursor, &mut |entry| {
            if !entry.is_expired(now_ms) && !self.is_hidden(entry.key()) {
                visit(entry.key(), entry.stored());
            }
        })
    }

    /// Visits every unexpired key.
    pub fn for_each(&mut self, visit: &mut dyn FnMut(&[u8], Stored<'_>)) {
        self.for_each_entry(|key, value, _| visit(key, value));
    }

    /// Visits every unexpired key with its value and expiry.
    pub fn for_each_entry(&mut self, mut visit: impl FnMut(&[u8], Stored<'_>, Option<i64>)) {
        let mut entries = self.tables.records().peekable();
        let mut batch = Vec::with_capacity(PREFETCH_BATCH);
        while entries.peek().is_some() {
            for entry in entries.by_ref().take(PREFETCH_BATCH) {
                prefetch(ptr::without_provenance(entry.address()));
                batch.push(entry);
            }
            for entry in batch.drain(..) {
                if !entry.is_expired(self.now_ms) && !self.is_hidden(entry.key()) {
                    visit(entry.key(), entry.stored(), entry.expire_at());
                }
            }
        }
    }

    /// Returns hash table statistics; see [`Table::stats`].
    pub fn table_stats(&self, full: bool) -> TableStats {
        self.tables.stats(full)
    }

    /// Empties the database and returns its contents, which may be freed on another thread.
    pub fn take_all(&mut self) -> Removed {
        self.flushes += 1;
        self.expire_cursor = 0;
        self.field_expiry = FieldExpiryIndex::default();
        self.no_evict_count = 0;
        self.rdb_version = rdb::VERSION;
        let tables = self.tables.empty_like();
        let tables = mem::replace(&mut self.tables, tables);
        self.signal_flushed();
        self.release_tables(tables)
    }

    /// Returns how many times the database has been emptied or replaced.
    pub fn flushes(&self) -> u64 {
        self.flushes
    }

    /// Runs active expiry over the next `buckets` buckets. Returns the number of keys removed.
    pub fn expire_some(&mut self, buckets: usize) -> usize {
        let (now_ms, mut expired) = (self.now_ms, Vec::new());
        self.expire_cursor = self.tables.drain_marked(
            self.expire_cursor,
            buckets,
            &mut |entry| entry.is_expired(now_ms),
            &mut expired,
        );
        self.expired
            .extend(expired.iter().map(|entry| entry.key().to_vec()));
        let count = expired.len();
        for entry in expired {
            self.untrack_entry(&entry);
            self.signal_deleted(entry.key());
            self.release_entry(Some(entry));
        }
        count
    }

    /// Returns a random eviction candidate. With `volatile_only`, considers only keys with a TTL.
    pub fn candidate(&self, rng: &mut Rng, volatile_only: bool) -> Option<Candidate<'_>> {
        for _ in 0..DRAWS_MAX {
            let entry = if volatile_only {
                self.tables.random_marked(rng)
            } else {
                self.tables.random(rng)
            }?;
            if !entry.is_no_evict() {
                return Some(self.to_candidate(entry));
            }
        }
        None
    }

    /// Samples adjacent table entries as eviction candidates, which is cheaper than independent draws. Empty only if no
    /// eligible key is found.
    pub fn candidates(
        &self,
        rng: &mut Rng,
        volatile_only: bool,
    ) -> impl Iterator<Item = Candidate<'_>> {
        let entries = self.tables.iter_from_random(rng, volatile_only);
        let limit = if self.no_evict_count == 0 {
            SAMPLE_SIZE
        } else {
            SAMPLE_SCAN_MAX
        };
        let entries = entries.into_iter().flatten().take(limit);
        let entries = entries.filter(|entry| !entry.is_no_evict());
        let entries = entries.take(SAMPLE_SIZE);
        let entries = entries.filter(move |entry| !volatile_only || entry.expire_at().is_some());
        entries.map(|entry| self.to_candidate(entry))
    }

    fn to_candidate<'a>(&self, entry: &'a Entry) -> Candidate<'a> {
        let idleness = self.access.idleness(entry.access());
        Candidate { entry, idleness }
    }

    /// Returns the number of keys in a slot, including expired ones not yet removed, or 0 without per-slot tables.
    pub fn count_in_slot(&self, slot: u16) -> usize {
        self.visible_slot(slot).map_or(0, Table::len)
    }

    /// Returns up to `count` of the keys counted by [`Db::count_in_slot`].
    pub fn keys_in_slot(&self, slot: u16, count: usize) -> Vec<Vec<u8>> {
        let entries = self.visible_slot(slot).into_iter().flatten();
        entries
            .take(count)
            .map(|entry| entry.key().to_vec())
            .collect()
    }

    /// Like [`Db::scan`], but within one slot.
    pub fn scan_slot(
        &self,
        slot: u16,
        cursor: u64,
        visit: &mut dyn FnMut(&[u8], Stored<'_>),
    ) -> u64 {
        let Some(table) = self.visible_slot(slot) else {
            return 0;
        };
        table.scan(cursor, &mut |entry| {
            if !entry.is_expired(self.now_ms) {
                visit(entry.key(), entry.stored());
            }
        })
    }

    /// Removes about `limit` keys from a slot, hidden or not, and moves them to `removed`. Returns their names. `cursor` starts
    /// at 0, and is 0 again once the slot is empty.
    pub fn remove_from_slot(
        &mut self,
        slot: u16,
        cursor: &mut u64,
        limit: usize,
        removed: &mut Removed,
    ) -> Vec<Vec<u8>> {
        let mut keys = Vec::new();
        loop {
            let table = self.tables.slot(slot);
            *cursor = table.map_or(0, |table| {
                table.scan(*cursor, &mut |entry| keys.push(entry.key().to_vec()))
            });
            if *cursor == 0 || keys.len() >= limit {
                break;
            }
        }
        for key in &keys {
            let entry = self.tables.remove_hashed(self.tables.hash(key), key);
            entry.iter().for_each(|entry| self.untrack_entry(entry));
            self.signal_deleted(key);
            match self.walk.is_some() {
                true => self.release_entry(entry),
                false => removed.entries.extend(entry),
            }
        }
        keys
    }

    /// Empties a slot and returns its contents, which may be freed on another thread.
    pub fn take_slot(&mut self, slot: u16) -> Removed {
        match self.tables.take_slot(slot) {
            None => Removed::default(),
            Some(table) => {
                self.field_expiry.remove_slot(slot);
                if self.no_evict_count != 0 {
                    let no_evict = table.iter().filter(|entry| entry.is_no_evict());
                    self.no_evict_count -= no_evict.count().cast_signed();
                }
                self.signal_flushed();
                self.release_slot(slot, table)
            }
        }
    }
}
