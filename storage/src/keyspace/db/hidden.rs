//! Hidden slots, which hold copies of keys that another shard of the cluster owns.
//!
//! Their keys can be looked up by name and are part of snapshots. They are not listed, counted, sampled, actively
//! expired or evicted: during an import, only the source decides which keys exist.

use std::ptr;

use super::KeySize;
use crate::keyspace::entry::Entry;
use crate::keyspace::tables::{SLOTS, Tables};
use crate::primitives::table::prefetch;
use crate::{Kind, Stored, Table};

/// Entries that a full iteration prefetches together, so that their cache misses overlap.
const PREFETCH_BATCH: usize = 64;

impl Tables<Entry> {
    pub fn visible_at(&self, now_ms: i64) -> VisibleKeys<'_> {
        VisibleKeys {
            tables: self,
            now_ms,
        }
    }

    /// Returns the number of keys outside hidden slots.
    pub fn visible_len(&self) -> usize {
        self.len() - self.hidden_len()
    }

    /// Whether an existing key is in a hidden slot.
    #[inline]
    pub fn hides_key(&self, key: &[u8]) -> bool {
        self.hidden_len() > 0 && self.hides_hash(self.hash(key))
    }

    #[inline]
    pub(super) fn hides_hash(&self, hash: u64) -> bool {
        self.has_hidden_slots()
            && self
                .table_slot(hash)
                .is_some_and(|slot| self.is_hidden(slot))
    }

    /// Returns the number of keys in a slot, including expired ones not yet removed, or 0 without per-slot tables.
    pub fn count_in_slot(&self, slot: u16) -> usize {
        match self.home() {
            Some(home) if home == slot => self.visible_len(),
            Some(_) => 0,
            None => self.visible_slot(slot).map_or(0, Table::len),
        }
    }

    /// Whether a slot is hidden, and has keys.
    pub fn has_hidden_keys_in(&self, slot: u16) -> bool {
        match self.home() {
            Some(home) => home == slot && self.hidden_len() > 0,
            None => self.is_hidden(slot) && self.slot(slot).is_some(),
        }
    }

    /// Returns up to `count` of the keys counted by [`Tables::count_in_slot`].
    pub fn keys_in_slot(&self, slot: u16, count: usize) -> Vec<Vec<u8>> {
        let tables = match self.home() {
            Some(_) => 0..SLOTS as u16,
            None => slot..slot + 1,
        };
        let entries = tables.filter_map(|it| self.visible_slot(it)).flatten();
        entries
            .take(count.min(self.count_in_slot(slot)))
            .map(|entry| entry.key().to_vec())
            .collect()
    }

    fn visible_slot(&self, slot: u16) -> Option<&Table<Entry>> {
        self.slot(slot).filter(|_| !self.is_hidden(slot))
    }
}

/// The keys that clients can see at one moment: neither expired nor in a hidden slot. Reading them changes nothing.
#[derive(Debug, Clone, Copy)]
pub struct VisibleKeys<'a> {
    tables: &'a Tables<Entry>,
    now_ms: i64,
}

impl<'a> VisibleKeys<'a> {
    /// Visits the keys at `cursor` and returns the next cursor, or 0 at the end. A key that exists throughout the scan
    /// is visited at least once.
    pub fn scan(self, cursor: u64, visit: &mut dyn FnMut(&[u8], Stored<'_>)) -> u64 {
        self.tables.scan(cursor, &mut |entry| {
            if self.includes(entry) {
                visit(entry.key(), entry.stored());
            }
        })
    }

    /// Visits every unexpired key with its value and expiry.
    pub fn for_each(self, mut visit: impl FnMut(&[u8], Stored<'_>, Option<i64>)) {
        let mut entries = self.tables.records().peekable();
        let mut batch = Vec::with_capacity(PREFETCH_BATCH);
        while entries.peek().is_some() {
            for entry in entries.by_ref().take(PREFETCH_BATCH) {
                prefetch(ptr::without_provenance(entry.address()));
                batch.push(entry);
            }
            for entry in batch.drain(..) {
                if self.includes(entry) {
                    visit(entry.key(), entry.stored(), entry.expire_at());
                }
            }
        }
    }

    /// Like [`Self::scan`], but within one slot of a sharded database.
    pub fn scan_slot(
        self,
        slot: u16,
        cursor: u64,
        visit: &mut dyn FnMut(&[u8], Stored<'_>),
    ) -> u64 {
        let Some(table) = self.tables.visible_slot(slot) else {
            return 0;
        };
        table.scan(cursor, &mut |entry| {
            if !entry.is_expired(self.now_ms) {
                visit(entry.key(), entry.stored());
            }
        })
    }

    /// Like [`Self::scan`], but visits only no-evict keys.
    pub fn scan_no_evict(self, cursor: u64, visit: &mut dyn FnMut(&[u8])) -> u64 {
        self.tables.scan(cursor, &mut |entry| {
            if entry.is_no_evict() && self.includes(entry) {
                visit(entry.key());
            }
        })
    }

    /// Like [`Self::scan`], but yields sizes.
    pub fn scan_sizes(self, cursor: u64, visit: &mut dyn FnMut(&[u8], KeySize)) -> u64 {
        self.tables.scan(cursor, &mut |entry| {
            if self.includes(entry) {
                visit(entry.key(), KeySize::of(entry));
            }
        })
    }

    /// Returns the size of a key that clients can see. For a list or a stream, this visits each of its nodes.
    pub fn key_size(self, key: &[u8]) -> Option<KeySize> {
        self.entry(key).map(KeySize::of)
    }

    /// Returns the type of a key that clients can see, in constant time.
    pub fn key_kind(self, key: &[u8]) -> Option<Kind> {
        Some(self.entry(key)?.kind())
    }

    fn entry(self, key: &[u8]) -> Option<&'a Entry> {
        self.tables.get(key).filter(|entry| self.includes(entry))
    }

    fn includes(self, entry: &Entry) -> bool {
        !entry.is_expired(self.now_ms) && !self.tables.hides_key(entry.key())
    }
}
