//! Keys whose values are in the tier. A lookup that needs such a value thaws it on the spot, so callers read it
//! beforehand. If it is unreadable, the lookup fails and [`Db::take_unreadable`] has the reason.

use std::task::{Poll, ready};
use std::{mem, ptr};

use super::Db;
use crate::keyspace::entry::Entry;
use crate::keyspace::tables::Tables;
use crate::keyspace::tier::{Cold, PartError, PartReads, Reads, Unreadable, Waiting};
use crate::primitives::table::prefetch;
use crate::types::node_deque::{Ends, Parted};
use crate::{Access, EncodeCursor, Stored, Usage, Value, ValueRef};

impl Entry {
    /// Returns the value unless it is cold or compressed.
    #[inline]
    pub(crate) fn value(&self) -> Option<ValueRef<'_>> {
        self.stored().warm()
    }

    #[inline]
    pub(crate) fn has_parts(&self) -> bool {
        self.value().is_some_and(ValueRef::has_parts)
    }

    pub(crate) fn parted_mut(&mut self) -> Option<&mut dyn Parted> {
        if self.list_mut().is_some() {
            self.list_mut()?.parted_mut()
        } else {
            Some(self.stream_mut()?.parted_mut())
        }
    }

    /// Loads the node at which an encoder has stopped, if any.
    pub(super) fn load_for(&mut self, at: &mut EncodeCursor) -> Poll<Result<(), Unreadable>> {
        if let Some((node, parted)) = at.missing_node.zip(self.parted_mut()) {
            ready!(parted.load_next(node, &mut at.reads))?;
        }
        at.missing_node = None;
        Poll::Ready(Ok(()))
    }

    pub(super) fn with_value(&self, value: Value) -> Entry {
        Entry::new(self.key(), value, self.expire_at(), self.inherited_bits())
    }

    /// Changes the representation, but not the meaning, of the value. Returns the previous entry.
    pub(crate) fn replace_value(&mut self, value: Value) -> Entry {
        let new = self.with_value(value);
        mem::replace(self, new)
    }

    /// Returns a copy with the plain value in memory, or `None` if it is there already.
    pub(super) fn thawed(&self, reads: &Reads) -> Result<Option<Entry>, Unreadable> {
        let value = match self.stored() {
            Stored::Warm(_) => return Ok(None),
            Stored::Compressed(compressed) => compressed.expand(),
            Stored::Cold(cold) => reads.value(cold)?,
        };
        Ok(Some(self.with_value(value)))
    }

    #[inline]
    pub(super) fn thaw_on_the_spot(&mut self, failure: &mut Option<Unreadable>) -> &mut Entry {
        #[cold]
        fn thaw(entry: &mut Entry, failure: &mut Option<Unreadable>) {
            match entry.thawed(Reads::NONE) {
                Ok(Some(thawed)) => *entry = thawed,
                Ok(None) => {}
                Err(error) => *failure = Some(error),
            }
        }
        if self.is_encoded() {
            thaw(self, failure);
        }
        self
    }
}

impl Stored<'_> {
    /// Calls `read` with the entire value in memory, and leaves the key as it is. Blocks for the disk.
    pub fn with_value<T>(self, read: impl FnOnce(ValueRef<'_>) -> T) -> Result<T, PartError> {
        let copy = match self {
            Stored::Cold(cold) => Reads::NONE.value(cold)?,
            Stored::Compressed(compressed) => compressed.expand(),
            Stored::Warm(value @ ValueRef::List(list)) if value.has_parts() => {
                Value::List(list.clone())
            }
            Stored::Warm(ValueRef::Stream(stream)) if stream.has_parts() => {
                Value::Stream(stream.clone())
            }
            Stored::Warm(value) => return Ok(read(value)),
        };
        copy.as_value_ref()
            .load_all(&mut PartReads::new(Waiting::BlocksForAnySize))?;
        Ok(read(copy.as_value_ref()))
    }
}

/// The record of a value that has been thawed. Dropping it frees the record.
#[derive(Debug)]
pub struct Thawed {
    entry: Entry,
    /// How idle the key was before.
    pub idleness: u64,
}

/// Lets several threads ask which keys are cold or have parts.
#[derive(Debug, Clone, Copy)]
pub struct ColdKeys<'a>(&'a Tables<Entry>);

#[expect(unsafe_code, reason = "entries are not Sync because of their values")]
// SAFETY: only buckets, keys, headers and the pointers to parts are read, and nothing changes them through a shared reference.
unsafe impl Sync for ColdKeys<'_> {}

impl ColdKeys<'_> {
    #[inline]
    pub fn contains(self, key: &[u8]) -> bool {
        self.0
            .get(key)
            .is_some_and(|entry| entry.cold().is_some() || entry.has_parts())
    }

    /// See `Tables::prefetch`.
    pub fn prefetch<'k>(self, keys: impl Iterator<Item = &'k [u8]>) {
        self.0.prefetch(keys);
    }
}

impl Tables<Entry> {
    /// Returns the record of a cold key, even if the key has expired.
    #[inline]
    pub fn cold(&self, key: &[u8]) -> Option<&Cold> {
        self.get_hashed(self.hash(key), key)?.cold()
    }

    /// Whether the key is cold. `likely_hash` saves hashing the key if it is right.
    #[inline]
    pub fn is_cold(&self, key: &[u8], likely_hash: Option<u64>) -> bool {
        let entry = likely_hash.and_then(|hash| self.get_hashed(hash, key));
        entry
            .or_else(|| self.get(key))
            .is_some_and(|it| it.cold().is_some())
    }

    pub(crate) fn parted_mut(&mut self, key: &[u8]) -> Option<&mut dyn Parted> {
        self.get_mut(key)?.parted_mut()
    }

    /// Frees all but the last `kept` of the parts that commands have loaded and not changed.
    pub fn release_parts(&mut self, key: &[u8], kept: usize) {
        if let Some(parted) = self.parted_mut(key) {
            parted.release_unchanged(kept);
        }
    }

    pub fn cold_keys(&self) -> ColdKeys<'_> {
        ColdKeys(self)
    }

    pub(crate) fn cold_mut(&mut self, key: &[u8]) -> Option<&mut Cold> {
        self.get_mut(key)?.cold_mut()
    }
}

impl Db {
    /// Returns why a lookup could not thaw its value, if one has failed since the last call.
    pub fn take_unreadable(&mut self) -> Option<Unreadable> {
        self.unreadable.take()
    }

    /// Brings a value back into memory. Returns `None` unless the key is cold or compressed, and has not expired.
    pub fn thaw(&mut self, key: &[u8], reads: &Reads) -> Result<Option<Thawed>, Unreadable> {
        self.open_key(key);
        let Some(entry) = self
            .tables
            .get_mut(key)
            .filter(|it| !it.is_expired(self.mode.now_ms))
        else {
            return Ok(None);
        };
        let idleness = self.mode.access.idleness(entry.access());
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
        let both = self
            .mode
            .access
            .encode_usage(usage)
            .zip(self.tables.get(key));
        both.is_some_and(|(bits, entry)| {
            self.mode.access.idleness(bits) + 1 < self.mode.access.idleness(entry.access())
        })
    }

    /// Returns an entry that is still that idle, and that no snapshot has begun to save.
    pub(crate) fn spillable_entry(&mut self, key: &[u8], idleness: u64) -> Option<&mut Entry> {
        self.open_key(key);
        let entry = self.tables.get_mut(key)?;
        let is_in_use = self.snapshot.is_saving(key);
        (!is_in_use && self.mode.access.idleness(entry.access()) >= idleness).then_some(entry)
    }

    /// Visits the entries of one bucket, also in hidden slots. Of those that a snapshot is saving, only lists and
    /// streams are visited, whose parts can move at any time. Returns the next cursor.
    pub(crate) fn sweep(&mut self, cursor: u64, visit: &mut dyn FnMut(&Entry, Access)) -> u64 {
        self.tables.scan(cursor, &mut |entry| {
            prefetch(ptr::without_provenance(entry.address()))
        });
        self.tables.scan(cursor, &mut |entry| {
            let is_saving = self.snapshot.is_saving(entry.key());
            if !is_saving
                || entry
                    .value()
                    .and_then(ValueRef::parted)
                    .is_some_and(|parted| parted.is_long(Ends::Stay))
            {
                visit(entry, self.mode.access);
            }
        })
    }
}
