//! What the command thread publishes about the limits that refuse writes.

use std::sync::atomic::{AtomicBool, AtomicU64};

/// The conditions that only the command thread can evaluate, as of its last tick.
#[derive(Debug, Default)]
pub(crate) struct EngineLimits {
    /// No key may be evicted under `maxmemory-policy`.
    pub(crate) cannot_evict: AtomicBool,
    pub(crate) is_out_of_memory: AtomicBool,
    pub(crate) is_restoring: AtomicBool,
    /// The number of keys in slots of other shards.
    pub(crate) stray_keys: AtomicU64,
    /// Bytes that a snapshot needs on the disk although they take no memory.
    pub(crate) saved_by_compression: AtomicU64,
}
