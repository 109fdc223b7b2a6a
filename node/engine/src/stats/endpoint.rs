//! The counters of an entry node.

use std::sync::atomic::AtomicU64;

/// Each counts batches since the start.
#[derive(Debug, Default)]
pub struct EndpointCounters {
    pub retried: AtomicU64,
    pub replayed: AtomicU64,
    pub uncertain: AtomicU64,
    pub timed_out: AtomicU64,
}
