//! The counters of an entry node.

use std::sync::atomic::{AtomicU64, Ordering};

/// Each counts batches since the start.
#[derive(Debug, Default)]
pub struct EndpointCounters {
    pub retried: AtomicU64,
    pub replayed: AtomicU64,
    pub uncertain: AtomicU64,
    pub timed_out: AtomicU64,
}

impl EndpointCounters {
    /// Returns the INFO fields.
    pub fn fields(&self) -> [(&'static str, u64); 4] {
        [
            ("endpoint_retried_batches", &self.retried),
            ("endpoint_replayed_batches", &self.replayed),
            ("endpoint_uncertain_batches", &self.uncertain),
            ("endpoint_timed_out_batches", &self.timed_out),
        ]
        .map(|(name, counter)| (name, counter.load(Ordering::Relaxed)))
    }
}
