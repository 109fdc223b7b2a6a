//! The sizes of keys. Reading one changes nothing: not the LRU or LFU state, an expired key or a cold value.

use super::Entry;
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
    pub(super) fn of(entry: &Entry) -> KeySize {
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
            ValueRef::TimeSeries(series) => Some(series.stored_count()),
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
