//! The sizes of keys. Reading one changes nothing: not the LRU or LFU state, an expired key or a cold value.

use super::{Db, Entry};
use crate::{Kind, ValueRef};

/// Elements sampled from a large collection, as in MEMORY USAGE.
const SAMPLES: usize = 5;

/// The size of a key and its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeySize {
    pub kind: Kind,
    /// The estimate of MEMORY USAGE. For a cold value, it includes the record in the tier instead of the value.
    pub bytes: usize,
    /// The number of elements, or `None` if the value is cold or its type has no elements.
    pub elements: Option<usize>,
    pub is_cold: bool,
}

impl KeySize {
    fn of(entry: &Entry) -> KeySize {
        let value = entry.value();
        let cold = entry.cold();
        let elements = value.and_then(|value| match value {
            ValueRef::List(it) => Some(it.len()),
            ValueRef::Hash(it) => Some(it.len()),
            ValueRef::Set(it) => Some(it.len()),
            ValueRef::Zset(it) => Some(it.len()),
            ValueRef::Stream(it) => usize::try_from(it.len()).ok(),
            ValueRef::Array(it) => Some(it.len()),
            ValueRef::VectorSet(it) => Some(it.len()),
            ValueRef::Suggestions(dictionary) => Some(dictionary.len()),
            _ => None,
        });
        KeySize {
            kind: entry.kind(),
            bytes: entry.block_memory()
                + value.map_or(0, ValueRef::cold_bytes)
                + cold.map_or_else(|| entry.heap_memory(SAMPLES), |cold| cold.size()),
            elements,
            is_cold: cold.is_some(),
        }
    }
}

impl Db {
    /// Like [`Db::scan`], but yields sizes.
    pub fn scan_sizes(
        &self,
        cursor: u64,
        now_ms: i64,
        visit: &mut dyn FnMut(&[u8], KeySize),
    ) -> u64 {
        self.tables.scan(cursor, &mut |entry| {
            if self.is_visible_at(entry, now_ms) {
                visit(entry.key(), KeySize::of(entry));
            }
        })
    }

    /// Returns the size of a key that clients can see. For a list or a stream, this visits each of its nodes.
    pub fn key_size(&self, key: &[u8], now_ms: i64) -> Option<KeySize> {
        self.visible_at(key, now_ms).map(KeySize::of)
    }

    /// Returns the type of a key that clients can see, in constant time.
    pub fn key_kind(&self, key: &[u8], now_ms: i64) -> Option<Kind> {
        Some(self.visible_at(key, now_ms)?.kind())
    }

    fn visible_at(&self, key: &[u8], now_ms: i64) -> Option<&Entry> {
        let entry = self.tables.get(key);
        entry.filter(|entry| self.is_visible_at(entry, now_ms))
    }

    fn is_visible_at(&self, entry: &Entry, now_ms: i64) -> bool {
        !entry.is_expired(now_ms) && !self.is_hidden(entry.key())
    }
}
