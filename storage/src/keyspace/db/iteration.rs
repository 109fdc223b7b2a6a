//! Bulk key operations: random keys, active expiry and flushes.
//!
//! The hash tables keep one mark bit per entry; an entry is "marked" if its key has a TTL. A "hidden" slot holds copies
//! of keys that another shard owns, as during a slot import; clients do not see them.

use std::mem;

use super::field_expiry::FieldExpiryIndex;
use super::{Cause, Census, Db, Removed, VisibleKeys};
use crate::Rng;
use crate::keyspace::entry::Entry;

/// Maximum attempts to draw an eligible random key.
pub(super) const DRAWS_MAX: usize = 100;
impl Db {
    /// Returns the keys that clients can see. Only a mutable borrow from [`super::Databases`] has the current time.
    pub fn visible(&self) -> VisibleKeys<'_> {
        self.tables.visible_at(self.mode.now_ms)
    }

    /// Returns a random unexpired key. On a replica all keys may be expired, so it eventually returns one of those.
    pub fn random_key(&mut self, rng: &mut Rng) -> Option<Vec<u8>> {
        let mut draws = 0;
        loop {
            let key = self.tables.random(rng)?.key().to_vec();
            draws += 1;
            if self.contains(&key) || (self.mode.keeps_expired && draws == DRAWS_MAX) {
                return Some(key);
            }
        }
    }

    /// Empties the database and returns its contents, which may be freed on another thread.
    pub fn take_all(&mut self) -> Removed {
        self.flushes += 1;
        self.expire_cursor = 0;
        self.field_expiry = FieldExpiryIndex::default();
        self.census = Census::default();
        self.gauge.clear();
        let tables = self.tables.empty_like();
        let tables = mem::replace(&mut self.tables, tables);
        self.waiters.signal_flushed();
        Removed {
            labels: Some(self.labels.take()),
            ..self.snapshot.release_tables(tables)
        }
    }

    /// Like [`Db::take_all`], for a database that has no key in a moving slot, so that its migrations can continue.
    pub fn take_all_beside_migration(&mut self) -> Removed {
        self.flushes_beside_migration += 1;
        self.take_all()
    }

    /// Returns how many times the database has been emptied or replaced.
    pub fn flushes(&self) -> u64 {
        self.flushes
    }

    /// Runs active expiry over the next `buckets` buckets. Returns the number of keys removed.
    pub fn expire_some(&mut self, buckets: usize) -> usize {
        let (now_ms, mut expired) = (self.mode.now_ms, Vec::new());
        self.expire_cursor = self.tables.drain_marked(
            self.expire_cursor,
            buckets,
            &mut |entry| entry.is_expired(now_ms),
            &mut expired,
        );
        let count = expired.len();
        for entry in expired {
            self.events.record_expired(entry.key());
            self.waiters.signal_deleted(entry.key());
            self.release(entry, Cause::Expiry);
        }
        count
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
            let visit = &mut |entry: &Entry| keys.push(entry.key().to_vec());
            *cursor = match self.tables.home() {
                Some(home) if home == slot => self.tables.scan(*cursor, visit),
                Some(_) => 0,
                None => (self.tables.slot(slot)).map_or(0, |table| table.scan(*cursor, visit)),
            };
            if *cursor == 0 || keys.len() >= limit {
                break;
            }
        }
        for key in &keys {
            let entry = self.tables.remove_hashed(self.tables.hash(key), key);
            entry.iter().for_each(|entry| self.untrack_entry(entry));
            self.waiters.signal_deleted(key);
            let unneeded = entry.and_then(|it| self.snapshot.release_entry(it, self.mode.access));
            removed.entries.extend(unneeded);
        }
        keys
    }
}
