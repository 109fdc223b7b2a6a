//! Logical databases and the operations on their keys.
//!
//! Lookups use the database's clock, set once per batch of commands, and lazily remove expired keys.
//! [`KeyEvents::drain_expired`] returns those keys for the AOF, replication and keyspace notifications. Read lookups (`get`,
//! `string`, `get_as`, ...) count hits and misses and update the access clock; `peek`, `kind` and `expire_at` do neither.
//!
//! The hash tables keep one mark bit per entry; an entry is "marked" if its key has a TTL. The "access clock" is a
//! key's LRU or LFU field.

mod census;
mod cold;
mod compaction;
mod compressed;
mod databases;
mod disposal;
mod events;
mod export;
mod field_expiry;
mod frozen;
mod gauge;
mod hidden;
mod iteration;
mod label_index;
mod loan;
mod lookups;
mod mode;
mod no_evict;
mod prefetch;
mod replacement;
mod sampler;
mod sizes;
mod stored;
mod strings;

mod waiters;
mod walk;

use std::mem;

use self::census::Census;
use self::compressed::{EncodedRead, Expansions};
use self::gauge::Gauge;
use crate::keyspace::entry::Entry;
use crate::keyspace::tables::{Layout, Tables};
use crate::keyspace::tier::Unreadable;
use crate::{Kind, SharedBytes, Stored, Tracking, Value, ValueRef};

pub use cold::{ColdKeys, Thawed};
pub use compaction::CompactionPass;
pub use databases::Databases;
pub use disposal::{Cause, Disposal, LazyCauses};
pub use events::KeyEvents;
pub use export::{DatasetExport, KeyUse};
pub use field_expiry::{ExpiredFields, FieldExpiryIndex};
pub use hidden::VisibleKeys;
pub use label_index::{LabelIndex, Labelled};
pub use loan::Loan;
pub use lookups::{Elements, ValueType};
pub use mode::LookupMode;
pub use sampler::{Candidate, Sampler};
pub use sizes::KeySize;
pub use stored::AnyKey;
pub use waiters::Waiters;
pub use walk::Snapshot;

/// How a write affects the key's TTL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ttl {
    /// Remove the TTL.
    Clear,
    /// Keep the existing TTL.
    Keep,
    /// Expire at this Unix time in milliseconds.
    At(i64),
}

/// One database. Its methods are the operations that involve several of its parts.
#[derive(Debug)]
pub struct Db {
    pub tables: Tables<Entry>,
    pub mode: LookupMode,
    pub snapshot: Snapshot,
    pub field_expiry: FieldExpiryIndex,
    pub labels: LabelIndex,
    pub waiters: Waiters,
    pub events: KeyEvents,
    disposal: Disposal,
    hits: u64,
    misses: u64,
    /// See [`Db::flushes`].
    flushes: u64,
    /// How many of those were [`Db::take_all_beside_migration`].
    flushes_beside_migration: u64,
    /// Bucket at which active expiry resumes.
    expire_cursor: usize,
    /// Whether `events` collects newly created keys.
    tracks_created: bool,
    census: Census,
    gauge: Gauge,
    /// See [`Databases::set_tracking`].
    tracking: Option<Tracking>,
    /// See [`Db::take_unreadable`].
    unreadable: Option<Unreadable>,
    expansions: Expansions,
}

/// Data removed from a database, returned so that it can be freed off the request path.
#[derive(Debug, Default)]
#[expect(dead_code, reason = "it is only ever dropped")]
pub struct Removed {
    tables: Option<Tables<Entry>>,
    entries: Vec<Entry>,
    labels: Option<LabelIndex>,
}

/// A key's in-memory representation, for introspection commands.
#[derive(Debug)]
pub struct KeyDetails<'a> {
    pub value: ValueRef<'a>,
    /// Memory address of the entry, for debugging output.
    pub address: usize,
    /// The access clock, 24 bits.
    pub access: u32,
    /// Size in bytes of the entry, which holds the key and any inline value.
    pub entry_size: usize,
    /// Bytes that the value owns outside the entry.
    pub heap_size: usize,
}

impl KeyDetails<'_> {
    /// Returns the key's total memory usage: entry, value and table pointer.
    pub fn memory(&self) -> usize {
        self.entry_size + self.heap_size + size_of::<usize>()
    }
}

impl Tables<Entry> {
    /// Like [`Db::expire_at`], but neither removes nor hides an expired key.
    pub fn stored_expire_at(&self, key: &[u8]) -> Option<Option<i64>> {
        self.get(key).map(Entry::expire_at)
    }

    #[inline]
    fn update_ttl_flag(&mut self, hash: u64, key: &[u8], had_ttl: bool, has_ttl: bool) {
        if had_ttl != has_ttl {
            self.mark(hash, key, has_ttl);
        }
    }

    /// Returns a shared handle to a long string that stays valid if the key changes. Returns `None` for short strings
    /// and other types.
    pub fn share_string(&mut self, key: &[u8]) -> Option<SharedBytes> {
        let entry = self.get_mut(key)?;
        if let Some(compressed) = entry.compressed() {
            let mut copy = entry.with_value(compressed.expand());
            return Some(copy.long_mut()?.share());
        }
        Some(match entry.tagged_mut() {
            Some(tagged) => tagged.bytes.share(),
            None => entry.long_mut()?.share(),
        })
    }
}

impl Db {
    /// Creates an empty database. `seed` protects against hash flooding.
    pub fn new(layout: Layout, seed: u64) -> Self {
        Db {
            tables: Tables::new(layout, seed),
            mode: LookupMode::default(),
            snapshot: Snapshot::default(),
            waiters: Waiters::default(),
            events: KeyEvents::default(),
            disposal: Disposal::default(),
            hits: 0,
            misses: 0,
            flushes: 0,
            flushes_beside_migration: 0,
            expire_cursor: 0,
            tracks_created: false,
            field_expiry: FieldExpiryIndex::default(),
            labels: LabelIndex::new(seed),
            census: Census::default(),
            gauge: Gauge::default(),
            tracking: None,
            unreadable: None,
            expansions: Expansions::default(),
        }
    }

    /// Returns the number of keys, including expired ones not yet removed.
    pub fn len(&self) -> usize {
        self.tables.len()
    }

    pub fn is_empty(&self) -> bool {
        self.tables.len() == 0
    }

    /// Returns the number of keys with a TTL.
    pub fn expires(&self) -> usize {
        self.tables.marked()
    }

    /// Returns and resets the keyspace hit and miss counts.
    pub fn take_hits_and_misses(&mut self) -> (u64, u64) {
        (mem::take(&mut self.hits), mem::take(&mut self.misses))
    }

    /// Looks up a value of any type for reading.
    #[inline]
    pub fn get(&mut self, key: &[u8]) -> Option<ValueRef<'_>> {
        self.settle_expired_fields(key, None);
        self.look_up::<true>(key)?.warm()
    }

    /// Like [`Db::get`], but yields a cold value as it is, and does not count that as an access.
    #[inline]
    pub fn get_without_thawing(&mut self, key: &[u8]) -> Option<Stored<'_>> {
        self.look_up::<false>(key)
    }

    #[inline(always)]
    fn look_up<const THAWS: bool>(&mut self, key: &[u8]) -> Option<Stored<'_>> {
        let hash = self.prepare_lookup(key);
        match self.tables.get_mut_hashed(hash, key) {
            Some(entry) if !(self.mode.keeps_expired && entry.is_expired(self.mode.now_ms)) => {
                if entry.is_encoded() {
                    let read = EncodedRead {
                        mode: &self.mode,
                        hits: &mut self.hits,
                        gauge: &mut self.gauge,
                        expansions: &mut self.expansions,
                        unreadable: THAWS.then_some(&mut self.unreadable),
                    };
                    return Some(read.read(hash, entry));
                }
                self.hits += 1;
                if !self.mode.no_touch {
                    entry.set_access(self.mode.access.on_read(entry.access()));
                }
                self.field_expiry.set_clock(entry, self.mode.field_clock());
                Some(entry.stored())
            }
            _ => {
                self.misses += 1;
                None
            }
        }
    }

    /// Counts a hit or miss without updating the access clock, for EXISTS.
    pub fn exists(&mut self, key: &[u8]) -> bool {
        let exists = self.contains(key);
        self.hits += u64::from(exists);
        self.misses += u64::from(!exists);
        exists
    }

    /// Returns a value without side effects, for commands that borrow several keys they have already looked up. Expired
    /// keys are treated as missing.
    pub fn view(&self, key: &[u8]) -> Option<ValueRef<'_>> {
        match self.view_stored(key)? {
            Stored::Compressed(compressed) => Some(self.expansions.view(compressed)),
            stored => stored.warm(),
        }
    }

    /// Like [`Db::view`], but returns a cold or compressed value as it is stored.
    pub fn view_stored(&self, key: &[u8]) -> Option<Stored<'_>> {
        let entry = self.tables.get(key)?;
        (!entry.is_expired(self.mode.now_ms)).then(|| entry.stored())
    }

    /// Like [`Db::get`], but updates neither statistics nor the access clock.
    pub fn peek(&mut self, key: &[u8]) -> Option<ValueRef<'_>> {
        self.readable_entry(key)?.1.value()
    }

    /// Returns a key's type without recording an access.
    pub fn kind(&mut self, key: &[u8]) -> Option<Kind> {
        self.live_entry(key).map(|entry| entry.kind())
    }

    /// Returns whether the key exists, without recording an access.
    pub fn contains(&mut self, key: &[u8]) -> bool {
        self.live_entry(key).is_some()
    }

    /// Updates a key's access clock, for TOUCH and commands that change only metadata. Returns whether the key exists.
    pub fn touch(&mut self, key: &[u8]) -> bool {
        self.entry_for_read(key).is_some()
    }

    /// Returns the seconds since the last access. Not meaningful under LFU.
    pub fn idle_seconds(&mut self, key: &[u8]) -> Option<u64> {
        let access = self.mode.access;
        self.live_entry(key)
            .map(|entry| access.idle_seconds(entry.access()))
    }

    /// Returns the logarithmic access counter. Only meaningful under LFU.
    pub fn frequency(&mut self, key: &[u8]) -> Option<u8> {
        let access = self.mode.access;
        self.live_entry(key)
            .map(|entry| access.frequency(entry.access()))
    }

    /// Stores `value`, replacing any existing one. `expire_at` is Unix time in milliseconds.
    pub fn insert(&mut self, key: &[u8], mut value: Value, expire_at: Option<i64>) {
        let has_field_ttls = field_expiry::reset_index_state(&mut value);
        self.replace(key, value, expire_at);
        if has_field_ttls {
            self.update_field_expiry(key);
        }
    }

    fn replace(&mut self, key: &[u8], value: Value, expire_at: Option<i64>) {
        self.census.record(value.as_value_ref());
        let hash = self.prepare_edit(key);
        self.field_expiry.unindex_key(&mut self.tables, hash, key);
        let generation = self.snapshot.generation();
        let Some(entry) = self.tables.get_mut_hashed(hash, key) else {
            self.labels.track(key, value.as_value_ref());
            let fresh = Entry::new(key, value, expire_at, self.initial_meta());
            return self.add(hash, key, fresh);
        };
        let had_ttl = entry.expire_at().is_some();
        let meta = self.mode.touch(entry.access()) | entry.no_evict_bit();
        self.labels.untrack(entry);
        self.labels.track(key, value.as_value_ref());
        let old = mem::replace(entry, Entry::new(key, value, expire_at, meta | generation));
        self.disposal.free(old, Cause::SideEffect, self.mode.lazy);
        self.tables
            .update_ttl_flag(hash, key, had_ttl, expire_at.is_some());
        self.waiters.signal_ready(key);
    }

    /// Removes a key and returns its value.
    pub fn remove(&mut self, key: &[u8]) -> Option<Value> {
        let hash = self.prepare_write(key);
        let entry = self.tables.remove_hashed(hash, key)?;
        self.untrack_entry(&entry);
        self.waiters.signal_deleted(key);
        Some(entry.into_value())
    }

    /// Removes a key and returns its value and expiry.
    pub fn take(&mut self, key: &[u8]) -> Option<(Value, Option<i64>)> {
        let hash = self.prepare_write(key);
        // Thawing changes the size.
        self.open(hash, key);
        let mut entry = self.tables.remove_hashed(hash, key)?;
        // A record names its key, so it cannot move to another.
        entry.thaw_on_the_spot(&mut self.unreadable);
        self.untrack_entry(&entry);
        self.waiters.signal_deleted(key);
        let expire_at = entry.expire_at();
        Some((entry.into_value(), expire_at))
    }

    /// Clones a key's value and expiry without recording an access. All its parts must be loaded.
    pub fn duplicate(&mut self, key: &[u8]) -> Option<(Value, Option<i64>)> {
        let (_, entry) = self.readable_entry(key)?;
        if entry.cold().is_some() {
            return None;
        }
        let mut copy = entry.duplicate();
        let parted = match &mut copy {
            Value::List(list) => list.parted_mut(),
            Value::Stream(stream) => Some(stream.parted_mut()),
            _ => None,
        };
        // With shared records, the tier would accept more than fits after a restart.
        if let Some(parted) = parted {
            parted.drop_records();
        }
        Some((copy, entry.expire_at()))
    }

    /// Deletes a key. Returns whether it existed.
    pub fn delete(&mut self, key: &[u8]) -> bool {
        self.delete_for(key, Cause::SideEffect)
    }

    /// Like [`Db::delete`]. `cause` decides which thread frees a large value.
    pub fn delete_for(&mut self, key: &[u8], cause: Cause) -> bool {
        let hash = self.prepare_lookup(key);
        let removed = self.tables.remove_hashed(hash, key);
        self.waiters.signal_deleted(key);
        removed.map(|entry| self.release(entry, cause)).is_some()
    }

    /// Disposes of an entry that has left the tables, unless a snapshot still needs it.
    #[inline]
    fn release(&mut self, entry: Entry, cause: Cause) {
        self.untrack_entry(&entry);
        if let Some(entry) = self.snapshot.release_entry(entry, self.mode.access) {
            self.disposal.free(entry, cause, self.mode.lazy);
        }
    }

    /// Deletes a key if its collection is empty. Returns whether it was deleted.
    pub fn remove_if_empty(&mut self, key: &[u8]) -> bool {
        let empty = self.peek(key).is_some_and(ValueRef::should_delete);
        empty && self.delete(key)
    }

    /// Returns the expiry as Unix time in milliseconds, `Some(None)` without a TTL, or `None` for a missing key. Does
    /// not record an access.
    pub fn expire_at(&mut self, key: &[u8]) -> Option<Option<i64>> {
        self.live_entry(key).map(|entry| entry.expire_at())
    }

    /// Like [`Db::expire_at`], but updates the access clock. For commands that may change the TTL.
    pub fn expire_at_for_write(&mut self, key: &[u8]) -> Option<Option<i64>> {
        self.entry_for_read(key).map(|entry| entry.expire_at())
    }

    /// Sets or clears the expiry. Returns whether the key exists.
    pub fn set_expire_at(&mut self, key: &[u8], expire_at: Option<i64>) -> bool {
        let hash = self.prepare_edit(key);
        let Some(entry) = self.tables.get_mut_hashed(hash, key) else {
            return false;
        };
        let had_ttl = entry.expire_at().is_some();
        entry.set_expire_at(expire_at);
        self.tables
            .update_ttl_flag(hash, key, had_ttl, expire_at.is_some());
        true
    }

    /// Describes a key without recording an access. `samples` limits how many members of a large collection are
    /// measured (0 means all).
    pub fn details(&mut self, key: &[u8], samples: usize) -> Option<KeyDetails<'_>> {
        let (entry, plain) = self.readable_entry(key)?;
        let value = plain.value()?;
        Some(KeyDetails {
            address: entry.address(),
            access: entry.access(),
            entry_size: entry.block_memory(),
            heap_size: entry.heap_memory(samples) + value.cold_bytes(),
            value,
        })
    }

    /// Removes `key` if it has expired, and returns its hash.
    #[inline]
    fn prepare_lookup(&mut self, key: &[u8]) -> u64 {
        let hash = self.tables.hash(key);
        if self.tables.marked() > 0 && !self.mode.keeps_expired {
            self.remove_if_expired(hash, key);
        }
        hash
    }

    /// Like [`Db::prepare_lookup`], but also saves the key to a running snapshot before it changes.
    #[inline]
    fn prepare_write(&mut self, key: &[u8]) -> u64 {
        let hash = self.prepare_lookup(key);
        if self.snapshot.is_running() {
            self.save_before_write_hashed(hash, key);
        }
        hash
    }

    /// Like [`Db::prepare_write`], for a write that may change the size of the key.
    #[inline]
    fn prepare_edit(&mut self, key: &[u8]) -> u64 {
        let hash = self.prepare_write(key);
        self.open(hash, key);
        hash
    }

    #[inline]
    fn save_before_write(&mut self, key: &[u8]) {
        if self.snapshot.is_running() {
            self.save_before_write_hashed(self.tables.hash(key), key);
        }
        self.open_key(key);
    }

    #[cold]
    fn save_before_write_hashed(&mut self, hash: u64, key: &[u8]) {
        let entry = self.tables.get_mut_hashed(hash, key);
        self.snapshot.save(entry, self.mode.access);
    }

    /// Returns the access clock and generation bits for a new entry.
    #[inline]
    fn initial_meta(&self) -> u32 {
        self.mode.access.initial() | self.snapshot.generation()
    }

    fn remove_if_expired(&mut self, hash: u64, key: &[u8]) {
        if self
            .tables
            .get_hashed(hash, key)
            .is_some_and(|entry| entry.is_expired(self.mode.now_ms))
        {
            if let Some(entry) = self.tables.remove_hashed(hash, key) {
                self.release(entry, Cause::Expiry);
            }
            self.waiters.signal_deleted(key);
            self.events.record_expired(key);
        }
    }

    fn live_entry(&mut self, key: &[u8]) -> Option<&mut Entry> {
        self.find_live::<false>(key)
    }

    /// Returns an entry as it is stored, and with its plain value. Only a cold value changes the key.
    #[inline]
    fn readable_entry(&mut self, key: &[u8]) -> Option<(&Entry, &Entry)> {
        let hash = self.prepare_lookup(key);
        let entry = self.tables.get_mut_hashed(hash, key)?;
        self.field_expiry.set_clock(entry, self.mode.field_clock());
        if self.mode.keeps_expired && entry.is_expired(self.mode.now_ms) {
            return None;
        }
        if entry.cold().is_some() {
            entry.thaw_on_the_spot(&mut self.unreadable);
        }
        Some((entry, self.expansions.plain(entry)))
    }

    fn warm_entry(&mut self, key: &[u8]) -> Option<&mut Entry> {
        self.find_live::<true>(key)
    }

    #[inline(always)]
    fn find_live<const THAWS: bool>(&mut self, key: &[u8]) -> Option<&mut Entry> {
        let hash = self.prepare_lookup(key);
        let entry = self.tables.get_mut_hashed(hash, key)?;
        self.field_expiry.set_clock(entry, self.mode.field_clock());
        if self.mode.keeps_expired && entry.is_expired(self.mode.now_ms) {
            return None;
        }
        Some(if THAWS {
            entry.thaw_on_the_spot(&mut self.unreadable)
        } else {
            entry
        })
    }

    fn entry_for_read(&mut self, key: &[u8]) -> Option<&mut Entry> {
        let mode = self.mode;
        let entry = self.live_entry(key)?;
        if !mode.no_touch {
            entry.set_access(mode.access.on_read(entry.access()));
        }
        Some(entry)
    }

    #[inline]
    fn signal_created(&mut self, key: &[u8]) {
        if self.tracks_created {
            self.events.record_created(key);
        }
        self.waiters.signal_ready(key);
    }

    #[inline]
    fn add(&mut self, hash: u64, key: &[u8], entry: Entry) {
        let has_ttl = entry.expire_at().is_some();
        self.insert_entry(hash, entry);
        self.tables.update_ttl_flag(hash, key, false, has_ttl);
        self.signal_created(key);
    }

    #[inline]
    fn insert_entry(&mut self, hash: u64, entry: Entry) -> &mut Entry {
        if self.is_gauged(hash) {
            self.gauge.added(hash, &entry);
        }
        self.tables.insert_new(hash, entry)
    }
}

#[cfg(test)]
mod tests;
