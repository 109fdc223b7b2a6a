//! Logical databases and the operations on their keys.
//!
//! Lookups use the database's clock, set once per batch, and lazily remove expired keys. [`Db::drain_expired`] returns
//! those keys for the journal and keyspace notifications. Read lookups (`get`, `string`, `list`, ...) count hits and
//! misses and update the access clock; `peek`, `kind` and `expire_at` do neither.

mod copied;
mod databases;
mod iteration;
mod kept;
mod portion;
mod prefetch;
mod stored;
mod strings;
mod timed;
mod waiting;
mod walk;

use std::collections::HashMap;
use std::mem;

use self::timed::TimedHashes;
use self::waiting::Waiting;
use self::walk::Walk;
use crate::access::Access;
use crate::collection::with_collections;
use crate::entry::Entry;
use crate::tables::{Layout, Tables};
use crate::{Kind, Table, Value, ValueRef, WrongType, rdb};

pub use databases::Databases;
pub use iteration::Candidate;
pub use portion::KeyTransfer;
pub use stored::Stored;
pub use timed::ExpiredFields;
pub use walk::{Form, Position};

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

/// One database.
#[derive(Debug)]
pub struct Db {
    tables: Tables<Entry>,
    now_ms: i64,
    access: Access,
    /// Whether lookups update the access clock; `false` under CLIENT NO-TOUCH.
    touches: bool,
    /// Hide expired keys instead of removing them. Set on replicas, which wait for the primary to delete them.
    keeps_expired: bool,
    hits: u64,
    misses: u64,
    /// The generation bit of entries that the latest snapshot has saved or that are newer than it. All entries have it
    /// when no snapshot is running.
    generation: u32,
    walk: Option<Box<Walk>>,
    /// Bucket at which active expiry resumes.
    cycle_at: usize,
    expired: Vec<Vec<u8>>,
    /// Newly created keys, collected if `tracks_created` is set.
    made: Vec<Vec<u8>>,
    tells_made: bool,
    timed: TimedHashes,
    /// Number of keys exempt from eviction; see the `no_evict` module.
    kept: isize,
    /// Highest RDB version that any value has required since the database was last flushed, ignoring hash field TTLs.
    rdb_version: u32,
    expired_fields: Vec<ExpiredFields>,
    waiting: HashMap<Vec<u8>, Waiting>,
    ready: Vec<Vec<u8>>,
}

/// Data removed from a database, returned so that it can be freed off the request path.
#[derive(Debug, Default)]
#[expect(dead_code, reason = "it is only ever dropped")]
pub struct Removed {
    tables: Option<Tables<Entry>>,
    slot: Option<Table<Entry>>,
    entries: Vec<Entry>,
}

/// A key's in-memory representation, for introspection commands.
#[derive(Debug)]
pub struct Details<'a> {
    pub value: ValueRef<'a>,
    /// Memory address of the entry, for debugging output.
    pub address: usize,
    /// The access clock, 24 bits.
    pub access: u32,
    /// Size in bytes of the entry, which holds the key and any inline value.
    pub block: usize,
    /// Bytes that the value owns outside the entry.
    pub heap: usize,
}

impl Details<'_> {
    /// Returns the key's total memory usage: entry, value and table pointer.
    pub fn memory(&self) -> usize {
        self.block + self.heap + size_of::<usize>()
    }
}

/// Generates the lookup methods for each collection type.
macro_rules! look_ups {
    ($($name:ident $word:literal $read:ident $write:ident $create:ident;)*) => {
        impl Db {
            $(
                /// Looks up the collection for reading.
                pub fn $read(&mut self, key: &[u8]) -> Result<Option<&crate::$name>, WrongType> {
                    match self.get(key) {
                        None => Ok(None),
                        Some(ValueRef::$name(value)) => Ok(Some(value)),
                        Some(_) => Err(WrongType),
                    }
                }

                /// Looks up the collection for writing. Call [`Db::remove_if_empty`] afterwards.
                pub fn $write(&mut self, key: &[u8]) -> Result<Option<&mut crate::$name>, WrongType> {
                    self.preserve(key);
                    match self.touched(key) {
                        None => Ok(None),
                        Some(entry) => entry.$write().map(Some).ok_or(WrongType),
                    }
                }

                /// Looks up the collection for writing, creating it if needed. The caller must not leave it empty.
                pub fn $create(&mut self, key: &[u8]) -> Result<&mut crate::$name, WrongType> {
                    let hash = self.settle_for_write(key);
                    if self.tables.get_hashed(hash, key).is_none() {
                        let value = Value::$name(<crate::$name>::default());
                        self.note_version(value.lend());
                        let entry = Entry::new(key, value, None, self.stamp());
                        self.announce_new(key);
                        return self.tables.insert_new(hash, entry).$write().ok_or(WrongType);
                    }
                    self.$write(key)
                        .map(|value| value.expect("it was there a line above"))
                }
            )*
        }
    };
}
with_collections!(look_ups);

impl Db {
    /// Creates an empty database. `seed` protects against hash flooding.
    pub fn new(layout: Layout, seed: u64) -> Self {
        Db {
            tables: Tables::new(layout, seed),
            now_ms: 0,
            access: Access::default(),
            touches: true,
            keeps_expired: false,
            hits: 0,
            misses: 0,
            generation: 0,
            walk: None,
            cycle_at: 0,
            expired: Vec::new(),
            made: Vec::new(),
            tells_made: false,
            timed: TimedHashes::default(),
            kept: 0,
            rdb_version: rdb::VERSION,
            expired_fields: Vec::new(),
            waiting: HashMap::new(),
            ready: Vec::new(),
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

    /// Returns the size of the hash tables in bytes, excluding entries.
    pub fn table_memory(&self) -> usize {
        self.tables.memory()
    }

    /// Returns the total number of hash table buckets.
    pub fn buckets(&self) -> usize {
        self.tables.buckets()
    }

    /// Returns and resets the keyspace hit and miss counts.
    pub fn take_hits_and_misses(&mut self) -> (u64, u64) {
        (mem::take(&mut self.hits), mem::take(&mut self.misses))
    }

    /// Extracts the cluster slot from a key's hash. Returns `None` without per-slot tables.
    #[inline]
    pub fn slot_in(&self, hash: u64) -> Option<u16> {
        self.tables.slot_in(hash)
    }

    /// Looks up a value of any type for reading.
    #[inline]
    pub fn get(&mut self, key: &[u8]) -> Option<ValueRef<'_>> {
        let hash = self.settle(key);
        let (access, touches) = (self.access, self.touches);
        match self.tables.get_mut_hashed(hash, key) {
            Some(entry) if !(self.keeps_expired && entry.is_over(self.now_ms)) => {
                self.hits += 1;
                if touches {
                    entry.set_access(access.look(entry.access()));
                }
                self.timed.set_clock(entry, self.now_ms);
                Some(entry.lend())
            }
            _ => {
                self.misses += 1;
                None
            }
        }
    }

    /// Counts a hit or miss without updating the access clock, for EXISTS.
    pub fn exists(&mut self, key: &[u8]) -> bool {
        let is_there = self.contains(key);
        self.hits += u64::from(is_there);
        self.misses += u64::from(!is_there);
        is_there
    }

    /// Returns a value without side effects, for commands that borrow several keys they have already looked up. Expired
    /// keys are treated as missing.
    pub fn view(&self, key: &[u8]) -> Option<ValueRef<'_>> {
        let entry = self.tables.get(key)?;
        (!entry.is_over(self.now_ms)).then(|| entry.lend())
    }

    /// Like [`Db::get`], but updates neither statistics nor the access clock.
    pub fn peek(&mut self, key: &[u8]) -> Option<ValueRef<'_>> {
        self.live(key).map(|entry| entry.lend())
    }

    /// Returns a key's type without recording an access.
    pub fn kind(&mut self, key: &[u8]) -> Option<Kind> {
        self.live(key).map(|entry| entry.kind())
    }

    /// Returns whether the key exists, without recording an access.
    pub fn contains(&mut self, key: &[u8]) -> bool {
        self.live(key).is_some()
    }

    /// Updates a key's access clock, for TOUCH and commands that change only metadata. Returns whether the key exists.
    pub fn touch(&mut self, key: &[u8]) -> bool {
        self.looked_at(key).is_some()
    }

    /// Returns the seconds since the last access. Not meaningful under LFU.
    pub fn idle_seconds(&mut self, key: &[u8]) -> Option<u64> {
        let access = self.access;
        self.live(key)
            .map(|entry| access.idle_seconds(entry.access()))
    }

    /// Returns the logarithmic access counter. Only meaningful under LFU.
    pub fn frequency(&mut self, key: &[u8]) -> Option<u8> {
        let access = self.access;
        self.live(key).map(|entry| access.frequency(entry.access()))
    }

    /// Stores `value`, replacing any existing one. `expire_at` is Unix time in milliseconds.
    pub fn insert(&mut self, key: &[u8], mut value: Value, expire_at: Option<i64>) {
        let has_times = timed::arrives(&mut value);
        self.replace(key, value, expire_at);
        if has_times {
            self.note_times(key);
        }
    }

    fn replace(&mut self, key: &[u8], value: Value, expire_at: Option<i64>) {
        self.note_version(value.lend());
        let hash = self.settle_for_write(key);
        self.forget_times(hash, key);
        let (access, touches, generation) = (self.access, self.touches, self.generation);
        let Some(entry) = self.tables.get_mut_hashed(hash, key) else {
            let fresh = Entry::new(key, value, expire_at, self.stamp());
            return self.add(hash, key, fresh);
        };
        let was_timed = entry.expire_at().is_some();
        let used = touch(access, touches, entry.access()) | entry.kept();
        *entry = Entry::new(key, value, expire_at, used | generation);
        self.mark(hash, key, was_timed, expire_at.is_some());
        self.announce(key);
    }

    /// Removes a key and returns its value.
    pub fn remove(&mut self, key: &[u8]) -> Option<Value> {
        let hash = self.settle_for_write(key);
        let entry = self.tables.remove_hashed(hash, key)?;
        self.forget_entry(&entry);
        self.announce_loss(key);
        Some(entry.into_value())
    }

    /// Removes a key and returns its value and expiry.
    pub fn take(&mut self, key: &[u8]) -> Option<(Value, Option<i64>)> {
        let hash = self.settle_for_write(key);
        let entry = self.tables.remove_hashed(hash, key)?;
        self.forget_entry(&entry);
        self.announce_loss(key);
        let expire_at = entry.expire_at();
        Some((entry.into_value(), expire_at))
    }

    /// Clones a key's value and expiry without recording an access.
    pub fn duplicate(&mut self, key: &[u8]) -> Option<(Value, Option<i64>)> {
        self.live(key)
            .map(|entry| (entry.duplicate(), entry.expire_at()))
    }

    /// Deletes a key. Returns whether it existed.
    pub fn delete(&mut self, key: &[u8]) -> bool {
        let hash = self.settle(key);
        let removed = self.tables.remove_hashed(hash, key);
        let was_there = removed.is_some();
        removed.iter().for_each(|entry| self.forget_entry(entry));
        self.let_go(removed);
        self.announce_loss(key);
        was_there
    }

    /// Deletes a key if its collection is empty. Returns whether it was deleted.
    pub fn remove_if_empty(&mut self, key: &[u8]) -> bool {
        let empty = self.peek(key).is_some_and(ValueRef::is_spent);
        empty && self.delete(key)
    }

    /// Returns the expiry as Unix time in milliseconds, `Some(None)` without a TTL, or `None` for a missing key. Does
    /// not record an access.
    pub fn expire_at(&mut self, key: &[u8]) -> Option<Option<i64>> {
        self.live(key).map(|entry| entry.expire_at())
    }

    /// Like [`Db::expire_at`], but updates the access clock. For commands that may change the TTL.
    pub fn expire_at_to_change(&mut self, key: &[u8]) -> Option<Option<i64>> {
        self.looked_at(key).map(|entry| entry.expire_at())
    }

    /// Sets or clears the expiry. Returns whether the key exists.
    pub fn set_expire_at(&mut self, key: &[u8], expire_at: Option<i64>) -> bool {
        let hash = self.settle_for_write(key);
        let Some(entry) = self.tables.get_mut_hashed(hash, key) else {
            return false;
        };
        let was_timed = entry.expire_at().is_some();
        entry.set_expire_at(expire_at);
        self.mark(hash, key, was_timed, expire_at.is_some());
        true
    }

    /// Describes a key without recording an access. `samples` limits how many members of a large collection are
    /// measured (0 means all).
    pub fn details(&mut self, key: &[u8], samples: usize) -> Option<Details<'_>> {
        self.live(key).map(|entry| Details {
            address: entry.address(),
            access: entry.access(),
            block: entry.block_memory(),
            heap: entry.heap_memory(samples),
            value: entry.lend(),
        })
    }

    /// Returns whether [`Db::drain_expired`], [`Db::drain_expired_fields`] or [`Db::drain_created`] would return
    /// anything.
    #[inline]
    pub fn has_expired(&self) -> bool {
        !self.expired.is_empty() || !self.expired_fields.is_empty() || !self.made.is_empty()
    }

    /// Returns the keys that have expired since the last call, in removal order.
    pub fn drain_expired(&mut self) -> Vec<Vec<u8>> {
        mem::take(&mut self.expired)
    }

    /// Removes `key` if it has expired, and returns its hash.
    #[inline]
    fn settle(&mut self, key: &[u8]) -> u64 {
        let hash = self.tables.hash(key);
        if self.tables.marked() > 0 && !self.keeps_expired {
            self.remove_if_over(hash, key);
        }
        hash
    }

    /// Like [`Db::prepare_lookup`], but also saves the key to a running snapshot before it changes.
    #[inline]
    fn settle_for_write(&mut self, key: &[u8]) -> u64 {
        let hash = self.settle(key);
        if self.walk.is_some() {
            self.preserve_hashed(hash, key);
        }
        hash
    }

    #[inline]
    fn preserve(&mut self, key: &[u8]) {
        if self.walk.is_some() {
            self.preserve_hashed(self.tables.hash(key), key);
        }
    }

    /// Raises the required RDB version for a value that is about to be stored.
    #[inline]
    fn note_version(&mut self, value: ValueRef<'_>) {
        // Field TTLs are accounted for in the `field_expiry` module.
        if let ValueRef::Array(_) | ValueRef::PathHash(_) = value {
            self.rdb_version = self.rdb_version.max(value.version());
        }
    }

    /// Returns the access clock and generation bits for a new entry.
    #[inline]
    fn stamp(&self) -> u32 {
        self.access.initial() | self.generation
    }

    fn remove_if_over(&mut self, hash: u64, key: &[u8]) {
        if self
            .tables
            .get_hashed(hash, key)
            .is_some_and(|entry| entry.is_over(self.now_ms))
        {
            let removed = self.tables.remove_hashed(hash, key);
            removed.iter().for_each(|entry| self.forget_entry(entry));
            self.let_go(removed);
            self.announce_loss(key);
            self.expired.push(key.to_vec());
        }
    }

    fn live(&mut self, key: &[u8]) -> Option<&mut Entry> {
        let hash = self.settle(key);
        let (keeps_expired, now_ms) = (self.keeps_expired, self.now_ms);
        let entry = self.tables.get_mut_hashed(hash, key)?;
        self.timed.set_clock(entry, now_ms);
        (!(keeps_expired && entry.is_over(now_ms))).then_some(entry)
    }

    #[inline]
    fn touched(&mut self, key: &[u8]) -> Option<&mut Entry> {
        let (access, touches) = (self.access, self.touches);
        let entry = self.live(key)?;
        entry.set_access(touch(access, touches, entry.access()));
        Some(entry)
    }

    fn looked_at(&mut self, key: &[u8]) -> Option<&mut Entry> {
        let (access, touches) = (self.access, self.touches);
        let entry = self.live(key)?;
        if touches {
            entry.set_access(access.look(entry.access()));
        }
        Some(entry)
    }

    #[inline]
    fn add(&mut self, hash: u64, key: &[u8], entry: Entry) {
        let is_timed = entry.expire_at().is_some();
        self.tables.insert_new(hash, entry);
        self.mark(hash, key, false, is_timed);
        self.announce_new(key);
    }

    #[inline]
    fn mark(&mut self, hash: u64, key: &[u8], was_timed: bool, is_timed: bool) {
        if was_timed != is_timed {
            self.tables.mark(hash, key, is_timed);
        }
    }
}

/// Returns the access bits after a write, or `bits` unchanged under CLIENT NO-TOUCH.
#[inline]
fn touch(access: Access, touches: bool, bits: u32) -> u32 {
    if touches { access.touch(bits) } else { bits }
}

#[cfg(test)]
mod tests;
