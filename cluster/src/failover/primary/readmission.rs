//! Keeps a replica that fails repeatedly out of the in-sync set for longer each time. Every failure in the set, and
//! every failed attempt to join it, can stall all writers for `isr-timeout`.

use std::collections::BTreeMap;

use crate::id::NodeId;

/// The backoff by the number of recent failures. A single one is ordinary, and costs no delay.
const BACKOFF_MS: [u64; 7] = [0, 0, 3000, 6000, 12_000, 24_000, 48_000];
/// A failed attempt to join counts as at least this many failures, or the next attempt would follow at once.
const FAILURES_AFTER_JOIN_MIN: usize = 2;
/// One failure is forgotten for each such period after the end of a backoff.
const DECAY_MS: u64 = 60_000;

/// The recent failures of a primary's replicas.
#[derive(Debug, Default)]
pub(super) struct Readmission {
    backoffs: BTreeMap<NodeId, Backoff>,
}

#[derive(Debug, Clone, Copy)]
struct Backoff {
    failures: usize,
    until: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    /// The replica's removal from the set has been committed.
    Removed,
    /// Replies have waited for the replica, and it has not caught up.
    JoinFailed,
}

impl Backoff {
    fn recent_failures(self, now: u64) -> usize {
        let forgotten = now.saturating_sub(self.until) / DECAY_MS;
        self.failures.saturating_sub(forgotten as usize)
    }
}

impl Readmission {
    pub(super) fn record(&mut self, replica: NodeId, failure: Failure, now: u64) {
        self.backoffs.retain(|_, it| it.recent_failures(now) > 0);
        let earlier = self.backoffs.get(&replica);
        let failures = earlier.map_or(0, |it| it.recent_failures(now)) + 1;
        let least = match failure {
            Failure::Removed => 1,
            Failure::JoinFailed => FAILURES_AFTER_JOIN_MIN,
        };
        let failures = failures.clamp(least, BACKOFF_MS.len() - 1);
        let until = now + BACKOFF_MS[failures];
        self.backoffs.insert(replica, Backoff { failures, until });
    }

    /// Ends the replica's backoff.
    pub(super) fn waive(&mut self, replica: NodeId, now: u64) {
        if let Some(backoff) = self.backoffs.get_mut(&replica) {
            backoff.until = backoff.until.min(now);
        }
    }

    /// Returns whether the replica may try to join.
    pub(super) fn is_due(&self, replica: NodeId, now: u64) -> bool {
        self.backoffs.get(&replica).is_none_or(|it| now >= it.until)
    }
}
