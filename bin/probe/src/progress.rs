//! State shared between the writers and a running failover scenario.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Marks an unset timestamp.
const NEVER: u64 = u64::MAX;

/// Per-shard write statistics and the writers' stop flag.
pub struct WriteProgress {
    started_at: Instant,
    is_stopped: AtomicBool,
    shards: Vec<ShardProgress>,
}

/// Statistics for one shard. Timestamps are nanoseconds since the start.
struct ShardProgress {
    acknowledged: AtomicU64,
    /// Number of error replies and broken connections.
    errors: AtomicU64,
    /// The mark: the time at which the current measurement started.
    mark: AtomicU64,
    /// Time of the first acknowledgement of a write sent after the mark.
    first: AtomicU64,
    /// Time of the latest acknowledgement.
    last: AtomicU64,
    /// Longest interval between acknowledgements since the mark.
    gap: AtomicU64,
    tracker: Mutex<PrimaryTracker>,
}

/// Tracks which node acts as a shard's primary.
#[derive(Default)]
struct PrimaryTracker {
    /// The current primary and the time of its first reply.
    current: Option<(SocketAddr, u64)>,
    /// Number of primary changes observed.
    changes: u64,
    /// Send time of the latest write that each node acknowledged.
    last_sent: BTreeMap<SocketAddr, u64>,
}

impl WriteProgress {
    /// Starts tracking `shards` shards.
    pub fn new(shards: usize) -> WriteProgress {
        let shard = || ShardProgress {
            acknowledged: AtomicU64::new(0),
            errors: AtomicU64::new(0),
            mark: AtomicU64::new(NEVER),
            first: AtomicU64::new(NEVER),
            last: AtomicU64::new(NEVER),
            gap: AtomicU64::new(0),
            tracker: Mutex::default(),
        };
        WriteProgress {
            started_at: Instant::now(),
            is_stopped: AtomicBool::new(false),
            shards: std::iter::repeat_with(shard).take(shards).collect(),
        }
    }

    /// Returns the nanoseconds elapsed since the start.
    pub fn now(&self) -> u64 {
        u64::try_from(self.started_at.elapsed().as_nanos()).unwrap_or(NEVER)
    }

    /// Signals the writers to stop.
    pub fn stop(&self) {
        self.is_stopped.store(true, Ordering::SeqCst);
    }

    /// Returns whether the writers should stop.
    pub fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::SeqCst)
    }

    /// Records that node `by` acknowledged a write sent at time `sent`.
    pub fn record_ack(&self, shard: usize, by: SocketAddr, sent: u64) {
        let (shard, now) = (&self.shards[shard], self.now());
        let mut tracker = shard.tracker();
        tracker.observe(by, sent, now);
        let last_sent = tracker.last_sent.entry(by).or_default();
        *last_sent = sent.max(*last_sent);
        drop(tracker);
        shard.acknowledged.fetch_add(1, Ordering::SeqCst);
        let last = shard.last.swap(now, Ordering::SeqCst);
        let mark = shard.mark.load(Ordering::SeqCst);
        if mark == NEVER {
            return;
        }
        if sent > mark {
            shard.first.fetch_min(now, Ordering::SeqCst);
        }
        if last != NEVER {
            shard
                .gap
                .fetch_max(now.saturating_sub(last), Ordering::SeqCst);
        }
    }

    /// Records that node `by` served a primary-only request sent at time `sent`. This counts as a primary change if the
    /// request was sent after another node first replied, so split brain shows up as repeated changes.
    pub fn record_served(&self, shard: usize, by: SocketAddr, sent: u64) {
        let now = self.now();
        self.shards[shard].tracker().observe(by, sent, now);
    }

    /// Returns the number of primary changes observed.
    pub fn changes(&self, shard: usize) -> u64 {
        self.shards[shard].tracker().changes
    }

    /// Returns the send time of the latest write that node `by` acknowledged.
    pub fn last_sent(&self, shard: usize, by: SocketAddr) -> u64 {
        let tracker = self.shards[shard].tracker();
        tracker.last_sent.get(&by).copied().unwrap_or_default()
    }

    /// Records an error reply or a broken connection.
    pub fn record_error(&self, shard: usize) {
        self.shards[shard].errors.fetch_add(1, Ordering::SeqCst);
    }

    /// Sets the mark to now, and starts measuring the longest interval between acknowledgements.
    pub fn mark(&self, shard: usize) {
        let shard = &self.shards[shard];
        shard.mark.store(self.now(), Ordering::SeqCst);
        shard.first.store(NEVER, Ordering::SeqCst);
        shard.gap.store(0, Ordering::SeqCst);
    }

    /// Returns the number of acknowledged writes.
    pub fn count(&self, shard: usize) -> u64 {
        self.shards[shard].acknowledged.load(Ordering::SeqCst)
    }

    /// Returns the number of recorded errors.
    pub fn errors(&self, shard: usize) -> u64 {
        self.shards[shard].errors.load(Ordering::SeqCst)
    }

    /// Returns the time from the mark until a write sent after it was first acknowledged.
    pub fn first_after_mark(&self, shard: usize) -> Option<Duration> {
        let shard = &self.shards[shard];
        let first = shard.first.load(Ordering::SeqCst);
        let mark = shard.mark.load(Ordering::SeqCst);
        (first != NEVER).then(|| Duration::from_nanos(first.saturating_sub(mark)))
    }

    /// Returns the longest interval between acknowledgements since the mark.
    pub fn gap(&self, shard: usize) -> Duration {
        Duration::from_nanos(self.shards[shard].gap.load(Ordering::SeqCst))
    }
}

impl PrimaryTracker {
    /// Counts a primary change if node `by` served a request that was sent after another node first replied.
    fn observe(&mut self, by: SocketAddr, sent: u64, now: u64) {
        match self.current {
            Some((other, since)) if other == by || sent <= since => return,
            Some(_) => self.changes += 1,
            None => {}
        }
        self.current = Some((by, now));
    }
}

impl ShardProgress {
    /// Locks the tracker. Poisoning is ignored because no update can panic halfway.
    fn tracker(&self) -> MutexGuard<'_, PrimaryTracker> {
        self.tracker.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn split_brain_shows_as_repeated_changes() {
        let [one, other] = [1, 2].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let progress = WriteProgress::new(1);
        let early = progress.now();
        let later = || {
            let now = progress.now();
            // Ensure distinct timestamps.
            while progress.now() == now {}
            progress.now()
        };
        progress.record_served(0, one, later());
        progress.record_served(0, one, later());
        assert_eq!(progress.changes(0), 0);
        progress.record_served(0, other, later());
        assert_eq!(progress.changes(0), 1);
        // A late reply to a request that predates the new primary is not a change.
        progress.record_served(0, one, early);
        assert_eq!(progress.changes(0), 1);
        progress.record_served(0, one, later());
        progress.record_served(0, other, later());
        assert_eq!(progress.changes(0), 3);
    }
}
