//! The numbered databases of one command thread.

use std::mem;
use std::sync::Arc;

use super::{Db, Disposal, LazyCauses, LookupMode, Removed};
use crate::formats::rdb;
use crate::keyspace::compression;
use crate::keyspace::tables::{Layout, SLOTS};
use crate::keyspace::tier::{Cleaner, Spiller};
use crate::primitives::access::{Access, Tracking};

/// The numbered databases of one command thread.
#[derive(Debug)]
pub struct Databases {
    dbs: Vec<Db>,
    layout: Layout,
    seed: u64,
    /// The database that [`Databases::cache_hash`] was last called for.
    cached_db: usize,
    mode: LookupMode,
    /// See [`Databases::set_lfu`].
    lfu: Access,
    tracks_created: bool,
    disposal: Disposal,
    /// Bitmap of the databases borrowed mutably since [`Databases::take_accessed`]. Bit 63 covers all databases from 63
    /// up.
    borrowed: u64,
    swaps: u64,
    pub(crate) spiller: Spiller,
    pub(crate) cleaner: Cleaner,
    pub(crate) compression: Box<compression::State>,
}

impl Databases {
    /// Creates `count` empty databases. `seed` protects against hash flooding.
    pub fn new(count: usize, layout: Layout, seed: u64) -> Self {
        let mut databases = Databases {
            dbs: Vec::with_capacity(count),
            layout,
            seed,
            cached_db: 0,
            mode: LookupMode::default(),
            lfu: Access::default(),
            tracks_created: false,
            disposal: Disposal::default(),
            borrowed: 0,
            swaps: 0,
            spiller: Spiller::default(),
            cleaner: Cleaner::default(),
            compression: Box::default(),
        };
        databases.grow(count);
        databases
    }

    /// Adds databases until there are `count`. Those with slots share a seed, so that a hash outlasts a SELECT.
    pub fn grow(&mut self, count: usize) {
        for number in self.dbs.len()..count {
            let seed = match self.layout {
                Layout::ByHash => self.seed.wrapping_add(number as u64),
                Layout::BySlot(_) => self.seed,
            };
            self.dbs.push(Db {
                tracks_created: self.tracks_created,
                disposal: self.disposal.clone(),
                ..Db::new(self.layout, seed)
            });
        }
    }

    /// Sets which databases are whole, and their slots. [`Databases::set_hidden`] must follow a change.
    pub fn set_homes(&mut self, home_of: impl Fn(usize) -> Option<u16>) {
        for (number, db) in self.dbs.iter_mut().enumerate() {
            db.tables.set_home(home_of(number));
        }
    }

    /// Replaces the set of hidden slots.
    pub fn set_hidden(&mut self, is_hidden: &dyn Fn(u16) -> bool) {
        let slots: Arc<[bool]> = (0..SLOTS as u16).map(is_hidden).collect();
        let (slots, mut all) = (slots.contains(&true).then_some(slots), None);
        for db in &mut self.dbs {
            let visible = db.tables.visible_len();
            db.tables.set_hidden(match db.tables.home() {
                Some(home) if is_hidden(home) => Some(Arc::clone(
                    all.get_or_insert_with(|| vec![true; SLOTS].into()),
                )),
                Some(_) => None,
                None => slots.clone(),
            });
            if db.tables.visible_len() != visible {
                db.gauge.forget();
            }
        }
    }

    /// Returns the number of keys outside hidden slots.
    pub fn visible_len(&self) -> usize {
        self.iter().map(|db| db.tables.visible_len()).sum()
    }

    /// Adds up [`Tables::count_in_slot`](crate::Tables::count_in_slot) of all databases.
    pub fn count_in_slot(&self, slot: u16) -> usize {
        self.iter().map(|db| db.tables.count_in_slot(slot)).sum()
    }

    /// Returns a number that changes whenever a database that can have keys in some of the slots is emptied or replaced,
    /// other than by [`Db::take_all_beside_migration`].
    pub fn flushes_in(&self, has_slot: impl Fn(u16) -> bool) -> u64 {
        let dbs = self
            .iter()
            .filter(|db| db.tables.home().is_none_or(&has_slot));
        dbs.map(|db| db.flushes - db.flushes_beside_migration).sum()
    }

    pub fn count(&self) -> usize {
        self.dbs.len()
    }

    /// Sets the clock (Unix time in milliseconds) and the access policy for subsequent lookups.
    pub fn set_now(&mut self, now_ms: i64, access: Access) {
        (self.mode.now_ms, self.mode.access) = (now_ms, access);
    }

    /// Sets how single databases track accesses. The others follow [`Databases::set_now`].
    pub fn set_tracking(&mut self, tracking_of: impl Fn(usize) -> Option<Tracking>) {
        for (number, db) in self.dbs.iter_mut().enumerate() {
            db.tracking = tracking_of(number);
        }
    }

    /// Sets the clock and the LFU parameters for the databases of [`Databases::set_tracking`].
    pub fn set_lfu(&mut self, lfu: Access) {
        self.lfu = lfu;
    }

    /// Sets whether lookups update a key's LRU or LFU field (CLIENT NO-TOUCH).
    pub fn set_updates_lru_lfu(&mut self, touches: bool) {
        self.mode.no_touch = !touches;
    }

    /// Returns whether a borrowed database may have expired or created keys to report. Has a fast path for the common
    /// case of one borrowed database with none.
    #[inline]
    pub fn may_have_events(&mut self) -> bool {
        let db = self.borrowed.trailing_zeros() as usize;
        if db < 63 && self.borrowed == 1 << db && !self.dbs[db].events.are_pending() {
            self.borrowed = 0;
        }
        self.borrowed != 0
    }

    pub fn set_disposal(&mut self, disposal: Disposal) {
        for db in &mut self.dbs {
            db.disposal = disposal.clone();
        }
        self.disposal = disposal;
    }

    /// Sets whether a compressed value that is read often becomes plain again.
    pub fn set_expands_hot_values(&mut self, expands: bool) {
        self.mode.expands_hot_values = expands;
    }

    /// Frees the temporary copies of compressed values.
    pub fn release_expansions(&mut self) {
        self.dbs.iter_mut().for_each(|db| db.expansions.clear());
    }

    /// Borrows the databases for changes of representation, which cause no events.
    pub(crate) fn compression_and_dbs(&mut self) -> (&mut compression::State, &mut [Db]) {
        for db in &mut self.dbs {
            db.set_mode(self.mode, &self.lfu);
        }
        (&mut self.compression, &mut self.dbs)
    }

    pub(crate) fn compression_and_db(&mut self, db: usize) -> (&mut compression::State, &mut Db) {
        let db = &mut self.dbs[db];
        db.set_mode(self.mode, &self.lfu);
        (&mut self.compression, db)
    }

    pub fn set_lazy_causes(&mut self, lazy: LazyCauses) {
        self.mode.lazy = lazy;
    }

    /// Sets whether expired keys are hidden instead of removed.
    pub fn set_keeps_expired(&mut self, keeps_expired: bool) {
        self.mode.keeps_expired = keeps_expired;
    }

    /// Sets whether a writing command is running. Its lookups remove expired keys and elements instead of hiding them,
    /// despite [`Databases::set_keeps_expired`], because a replay of the command would see them.
    #[inline]
    pub fn set_writing(&mut self, is_writing: bool) {
        self.mode.is_writing = is_writing;
    }

    /// Sets whether newly created keys are collected for [`super::KeyEvents::drain_created`].
    pub fn set_tracks_created(&mut self, tracks_created: bool) {
        if self.tracks_created != tracks_created {
            self.tracks_created = tracks_created;
            self.dbs
                .iter_mut()
                .for_each(|db| db.tracks_created = tracks_created);
        }
    }

    /// Replaces the contents with those of `dataset` and returns the old data. Blocked clients stay registered and are
    /// signalled for keys that now exist. `dataset` must have the same layout.
    pub fn replace_with(&mut self, mut dataset: Databases) -> Vec<Removed> {
        self.grow(dataset.count());
        dataset.grow(self.count());
        self.seed = dataset.seed;
        self.compression
            .replace_with(*mem::take(&mut dataset.compression));
        let old: Vec<Removed> = self.iter_mut().map(Db::take_all).collect();
        for (db, other) in self.iter_mut().zip(dataset.dbs) {
            db.replace_with(other);
        }
        old
    }

    /// Returns the indexes of the databases borrowed mutably since the last call.
    #[inline]
    pub fn take_accessed(&mut self) -> impl Iterator<Item = usize> + use<> {
        let (mut borrowed, count, mut next) = (mem::take(&mut self.borrowed), self.dbs.len(), 0);
        std::iter::from_fn(move || {
            if borrowed == 0 {
                return None;
            }
            // Bit 63 is never cleared: it covers all remaining databases.
            let lowest = borrowed.trailing_zeros() as usize;
            if lowest < 63 {
                borrowed &= borrowed - 1;
                next = lowest;
            } else {
                next = lowest.max(next + 1);
            }
            (next < count).then_some(next)
        })
    }

    /// Caches the hash of a key that will be looked up repeatedly. The cache is keyed by address, so clear it before
    /// the key's memory is reused.
    #[inline]
    pub fn cache_hash(&mut self, db: usize, key: &[u8], hash: u64) {
        if self.cached_db != db {
            self.clear_cached_hash();
            self.cached_db = db;
        }
        self.dbs[db].tables.cache_hash(key, hash);
    }

    /// Clears the hash stored by [`Databases::cache_hash`].
    #[inline]
    pub fn clear_cached_hash(&mut self) {
        self.dbs[self.cached_db].tables.clear_cached_hash();
    }

    /// Swaps the contents of two databases. Limits and blocked clients stay with their database index. The clients are
    /// signalled for keys that now exist.
    pub fn swap(&mut self, a: usize, b: usize) {
        if a == b {
            return;
        }
        self.dbs.swap(a, b);
        self.swaps += 1;
        let [left, right] = self
            .dbs
            .get_disjoint_mut([a, b])
            .expect("indexes are distinct and in range");
        mem::swap(&mut left.waiters, &mut right.waiters);
        mem::swap(&mut left.tracking, &mut right.tracking);
        let limits = (left.limit(), right.limit());
        left.set_limit(limits.1);
        right.set_limit(limits.0);
        left.waiters.signal_all(&left.tables);
        right.waiters.signal_all(&right.tables);
    }

    /// Returns a number that changes whenever a database is emptied, replaced or swapped.
    pub fn generation(&self) -> u64 {
        self.swaps + self.iter().map(Db::flushes).sum::<u64>()
    }

    /// Returns the lowest RDB version that can hold the dataset, for compatibility with older servers. A deleted value
    /// may still count until its database is empty.
    pub fn rdb_version(&self) -> u32 {
        let needed = self.dbs.iter().filter(|db| !db.is_empty()).map(|db| {
            let for_field_ttls = db.field_expiry.rdb_version().unwrap_or(rdb::VERSION);
            db.census.rdb_version().max(for_field_ttls)
        });
        needed.max().unwrap_or(rdb::VERSION)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Db> {
        self.dbs.iter()
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Db> {
        self.borrowed = u64::MAX;
        for db in &mut self.dbs {
            db.set_mode(self.mode, &self.lfu);
        }
        self.dbs.iter_mut()
    }
}

impl Db {
    #[inline]
    fn set_mode(&mut self, mode: LookupMode, lfu: &Access) {
        self.mode = mode.effective();
        if let Some(tracking) = self.tracking {
            self.mode.access = lfu.with_tracking(tracking);
        }
    }
}

impl std::ops::Index<usize> for Databases {
    type Output = Db;
    fn index(&self, db: usize) -> &Db {
        &self.dbs[db]
    }
}

impl std::ops::IndexMut<usize> for Databases {
    #[inline]
    fn index_mut(&mut self, db: usize) -> &mut Db {
        self.borrowed |= 1 << db.min(63);
        let borrowed = &mut self.dbs[db];
        borrowed.set_mode(self.mode, &self.lfu);
        borrowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Ttl;

    #[test]
    fn tracks_borrowed_databases() {
        let mut dbs = Databases::new(66, Layout::ByHash, 1);
        let borrowed = |dbs: &mut Databases| dbs.take_accessed().collect::<Vec<_>>();
        assert_eq!(borrowed(&mut dbs), []);
        for db in [7, 0, 62] {
            dbs[db].set_string(b"k", b"v", Ttl::Clear);
        }
        assert_eq!(borrowed(&mut dbs), [0, 7, 62]);
        assert_eq!(borrowed(&mut dbs), [], "each database is reported once");
        dbs[64].set_string(b"k", b"v", Ttl::Clear);
        assert_eq!(borrowed(&mut dbs), [63, 64, 65]);
        dbs[62].set_string(b"k", b"v", Ttl::Clear);
        dbs[65].set_string(b"k", b"v", Ttl::Clear);
        assert_eq!(borrowed(&mut dbs), [62, 63, 64, 65]);
        assert!(dbs.iter_mut().all(|db| db.len() <= 1));
        assert_eq!(borrowed(&mut dbs), (0..66).collect::<Vec<_>>());
        let mut few = Databases::new(2, Layout::ByHash, 1);
        assert_eq!(few.iter_mut().count(), 2);
        assert_eq!(borrowed(&mut few), [0, 1]);
    }
}
