//! The interface through which snapshots and migrations encode a key in steps.

use std::fmt::Debug;

use crate::{EncodeCursor, Usage, ValueRef};

/// A key with its value and metadata.
#[derive(Debug, Clone, Copy)]
pub struct StoredKey<'a, V = ValueRef<'a>> {
    pub key: &'a [u8],
    pub value: V,
    /// Unix time in milliseconds, or `None` without a TTL.
    pub expire_at: Option<i64>,
    /// LRU or LFU information, depending on the current policy.
    pub usage: Usage,
    /// Whether the key is exempt from eviction.
    pub is_no_evict: bool,
}

/// Serializes keys for a snapshot.
pub trait KeyEncoder: Debug + Send {
    /// Starts or resumes writing a key, subtracting the bytes processed from `budget` until it runs out. Always makes
    /// progress, unless it meets a part that is not loaded. Returns `true` once the key is complete.
    fn write(
        &mut self,
        entry: StoredKey<'_>,
        at: &mut EncodeCursor,
        budget: &mut usize,
        out: &mut Vec<u8>,
    ) -> bool;
}
