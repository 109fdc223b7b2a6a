//! Keys whose values are in the tier. A lookup that needs such a value thaws it on the spot, so callers read it
//! beforehand. If it is unreadable, the lookup yields [`ValueRef::Cold`].

use std::{mem, ptr};

use super::{Db, StoredKey};
use crate::entry::Entry;
use crate::table::prefetch;
use crate::tier::{Cold, Reads, Unreadable};
use crate::{Usage, Value, ValueRef};

impl Entry {
    fn with_value(&self, value: Value) -> Entry {
        Entry::new(self.key(), value, self.expire_at(), self.inherited_bits())
    }

    /// Changes the representation, but not the meaning, of the value. Returns the previous entry.
    pub(crate) fn replace_value(&mut self, value: Value) -> Entry {
        let new = self.with_value(value);
        mem::replace(self, new)
    }

    /// Returns a copy with the value in memory, or `None` if it is there already.
    pub(super) fn thawed(&self, reads: &Reads) -> Result<Option<Entry>, Unreadable> {
        self.cold()
            .map(|cold| Ok(self.with_value(reads.value(cold)?)))
            .transpose()
    }

    #[inline]
    pub(super) fn thaw_on_the_spot(&mut self) -> &mut Entry {
        #[cold]
        fn thaw(entry: &mut Entry) {
            if let Ok(Some(thawed)) = entry.thawed(Reads::NONE) {
                *entry = thawed;
            }
        }
        if self.cold().is_some() {
            thaw(self);
        }
        self
    }
}

impl StoredKey<'_> {
    /// Calls `read` with the value in memory, and leaves the key cold.
    pub fn with_value<T>(
        self,
        reads: &Reads,
        read: impl FnOnce(StoredKey<'_>) -> T,
    ) -> Result<T, Unreadable> {
        Ok(match self.value {
            ValueRef::Cold(cold) => read(StoredKey {
                value: reads.value(cold)?.as_value_ref(),
                ..self
            }),
            _ => read(self),
        })
    }
}

/// The record of a value that has been thawed. Dropping it frees the record.
#[derive(Debug)]
pub struct Thawed {
    entry: Entry,
    /// How idle the key was before.
    pub idleness: u64,
}

/// Lets several threads ask which keys are cold.
#[derive(Debug, Clone, Copy)]
pub struct ColdKeys<'a>(&'a Db);

#[expect(unsafe_code, reason = "entries are not Sync because of their values")]
// SAFETY: only buckets, keys and headers are read, and nothing changes them through a shared reference.
unsafe impl Sync for ColdKeys<'_> {}

impl ColdKeys<'_> {
    #[inline]
    pub fn contains(self, key: &[u8]) -> bool {
        self.0.cold(key).is_some()
    }

    /// See [`Db::prefetch`].
    pub fn prefetch<'k>(self, keys: impl Iterator<Item = &'k [u8]>) {
        self.0.prefetch(keys);
    }
}

impl Db {
    /// Returns the record of a cold key, even if the key has expired.
    #[inline]
    pub fn cold(&self, key: &[u8]) -> Option<&Cold> {
        self.tables.get_hashed(self.tables.hash(key), key)?.cold()
    }

    /// Whether the key is cold. `likely_hash` saves hashing the key if it is right.
    #[inline]
    pub fn is_cold(&self, key: &[u8], likely_hash: Option<u64>) -> bool {
        let entry = likely_hash.and_then(|hash| self.tables.get_hashed(hash, key));
        entry
            .or_else(|| self.tables.get(key))
            .is_some_and(|it| it.cold().is_some())
    }

    pub fn cold_keys(&self) -> ColdKeys<'_> {
        ColdKeys(self)
    }

    pub(crate) fn cold_mut(&mut self, key: &[u8]) -> Option<&mut Cold> {
        self.tables.get_mut(key)?.cold_mut()
    }

    /// Brings a value back into memory. Returns `None` unless the key is cold and has not expired.
    pub fn thaw(&mut self, key: &[u8], reads: &Reads) -> Result<Option<Thawed>, Unreadable> {
        let Some(entry) = self
            .tables
            .get_mut(key)
            .filter(|it| !it.is_expired(self.now_ms))
        else {
            return Ok(None);
        };
        let idleness = self.access.idleness(entry.access());
        Ok(entry.thawed(reads)?.map(|new| Thawed {
            entry: mem::replace(entry, new),
            idleness,
        }))
    }

    /// Undoes [`Db::thaw`] without a write. Since then, the key must only have been read.
    pub fn undo_thaw(
        &mut self,
        Thawed {
            entry: mut cold, ..
        }: Thawed,
    ) {
        if let Some(entry) = self.spillable_entry(cold.key(), 0) {
            cold.set_access(entry.access());
            cold.set_generation(entry.generation());
            *entry = cold;
        }
    }

    /// Whether `usage` shows clearly more use than this database has seen of the key.
    pub fn is_hotter(&self, key: &[u8], usage: Usage) -> bool {
        let both = self.access.encode_usage(usage).zip(self.tables.get(key));
        both.is_some_and(|(bits, entry)| {
            self.access.idleness(bits) + 1 < self.access.idleness(entry.access())
        })
    }

    /// Returns an entry that is still that idle, and that no snapshot has begun to save.
    pub(crate) fn spillable_entry(&mut self, key: &[u8], idleness: u64) -> Option<&mut Entry> {
        let entry = self.tables.get_mut(key)?;
        let is_in_use = self.walk.as_ref().is_some_and(|walk| walk.is_saving(key));
        (!is_in_use && self.access.idleness(entry.access()) >= idleness).then_some(entry)
    }

    /// Visits the entries of one bucket with their idleness, also in hidden slots, except those that a snapshot is
    /// saving. Returns the next cursor.
    pub(crate) fn sweep(&mut self, cursor: u64, visit: &mut dyn FnMut(&Entry, u64)) -> u64 {
        self.tables.scan(cursor, &mut |entry| {
            prefetch(ptr::without_provenance(entry.address()))
        });
        self.tables.scan(cursor, &mut |entry| {
            if !self
                .walk
                .as_ref()
                .is_some_and(|walk| walk.is_saving(entry.key()))
            {
                visit(entry, self.access.idleness(entry.access()));
            }
        })
    }
}
