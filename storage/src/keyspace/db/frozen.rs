//! Frozen entries: read-only copies that a snapshot or a migration encodes while the original keeps changing.

use crate::keyspace::entry::Entry;
use crate::types::node_deque::Parted;
use crate::{Kind, Value, ValueRef};

/// Elements that are measured to estimate the size of a value.
pub(super) const SIZE_SAMPLES: usize = 16;

impl Entry {
    /// Whether [`Entry::freeze`] shares the elements with the original instead of copying them.
    pub(super) fn freezes_cheaply(&self) -> bool {
        matches!(
            self.kind(),
            Kind::Hash
                | Kind::Set
                | Kind::Zset
                | Kind::List
                | Kind::Stream
                | Kind::Array
                | Kind::TimeSeries
        )
    }

    /// Estimates the bytes that [`Entry::freeze`] allocates.
    pub(super) fn frozen_memory(&self) -> usize {
        /// What the buckets, or a sorted set's tree, take for each element.
        const INDEX_BYTES: usize = 16;
        let Some(value) = self.value() else { return 0 };
        match value {
            ValueRef::Hash(hash) => hash.len() * INDEX_BYTES,
            ValueRef::Set(set) => set.len() * INDEX_BYTES,
            ValueRef::Zset(zset) => {
                (zset.len() * 2 + zset.ttls().map_or(0, crate::Hash::len)) * INDEX_BYTES
            }
            ValueRef::List(_) | ValueRef::Stream(_) => {
                value.parted().map_or(0, Parted::index_memory)
            }
            ValueRef::Array(_) => 0,
            ValueRef::TimeSeries(series) => series.chunks().len() * size_of::<usize>(),
            _ => self.heap_memory(SIZE_SAMPLES),
        }
    }

    /// Returns a copy with the same metadata. It must not be changed or put into a database.
    pub(super) fn freeze(&mut self) -> Entry {
        let value = if let Some(hash) = self.hash_mut() {
            Value::Hash(hash.freeze())
        } else if let Some(set) = self.set_mut() {
            Value::Set(set.freeze())
        } else if let Some(zset) = self.zset_mut() {
            Value::Zset(zset.freeze())
        } else {
            self.duplicate()
        };
        let mut frozen = Entry::new(self.key(), value, self.expire_at(), self.access());
        frozen.set_generation(self.generation());
        frozen.set_no_evict(self.is_no_evict());
        frozen
    }
}
