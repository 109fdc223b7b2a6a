//! Busy polling. While a single client sends requests back to back, its thread does not sleep between them, because a
//! wake-up takes about as long as the rest of the round trip.
//!
//! Polling uses CPU, so it stops at the first request that is late or comes from another client. If it stops early, for
//! example because the client needs the same core, the next attempt backs off exponentially.

use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use almandine_engine::node::Node;

use super::ConnectionActor;
use super::workers::Worker;
use crate::actors::task;

/// Consecutive on-time requests after which polling starts. Polling that ends before it has served this many more
/// counts as a failed attempt.
const STREAK_MIN: u32 = 16;
/// Before polling starts, a request is on time within this multiple of the timeout, because the gap between requests
/// still includes the thread's wake-up.
const WARMUP_FACTOR: u32 = 4;
/// In durable mode the gap between requests includes a second round trip, to the replicas.
const DURABLE_FACTOR: u32 = 2;
/// Maximum number of requests between attempts.
const BACKOFF_MAX: u32 = 4096;

thread_local! {
    static STREAK: Cell<Streak> = const { Cell::new(Streak::NONE) };
    /// Whether the [`poll`] task is running.
    static IS_POLLING: Cell<bool> = const { Cell::new(false) };
}

/// A thread's current run of on-time requests from one client.
#[derive(Debug, Clone, Copy)]
struct Streak {
    client: u64,
    /// The time by which the next request must arrive.
    deadline: Option<Instant>,
    length: u32,
    /// On-time requests still to skip before the streak counts. Starts at `backoff` after each attempt.
    to_skip: u32,
    backoff: u32,
}

impl Streak {
    const NONE: Streak = Streak {
        client: 0,
        deadline: None,
        length: 0,
        to_skip: 0,
        backoff: 0,
    };

    /// Records a request. `timeout` returns how long the thread may poll for the next one.
    #[inline]
    fn record(&mut self, client: u64, at: Instant, timeout: impl FnOnce() -> Duration) {
        let is_same = std::mem::replace(&mut self.client, client) == client;
        if is_same && self.deadline.is_some_and(|deadline| at < deadline) {
            match self.to_skip.checked_sub(1) {
                Some(left) => self.to_skip = left,
                None => self.length = self.length.saturating_add(1),
            }
        } else if let Some(served) = std::mem::take(&mut self.length).checked_sub(STREAK_MIN) {
            self.backoff = match served < STREAK_MIN {
                true => (self.backoff * 2).clamp(STREAK_MIN, BACKOFF_MAX),
                false => 0,
            };
            self.to_skip = self.backoff;
        }
        let factor = if self.length < STREAK_MIN {
            WARMUP_FACTOR
        } else {
            1
        };
        self.deadline = is_same.then(|| at + timeout() * factor);
    }

    /// Returns the polling deadline, or `None` if the thread should not poll.
    #[inline]
    fn polls_until(self) -> Option<Instant> {
        self.deadline.filter(|_| self.length >= STREAK_MIN)
    }
}

impl ConnectionActor {
    /// Records a batch that started at `at`, and starts polling if the streak is long enough.
    #[inline]
    pub(super) fn update_busy_poll(&self, at: Instant) {
        let mut streak = STREAK.get();
        let timeout = || {
            let factor = if self.node.journal.awaits_replicas() {
                DURABLE_FACTOR
            } else {
                1
            };
            Duration::from_micros(self.node.params().busy_poll_us) * factor
        };
        streak.record(self.client.id, at, timeout);
        STREAK.set(streak);
        if streak.polls_until().is_some()
            && let Some(permit) = &self.permit
            && !IS_POLLING.replace(true)
        {
            task::spawn(poll(self.node.clone(), permit.worker().clone()));
        }
    }
}

/// Spins the event loop. Iterations without a request do not count toward the worker's load.
async fn poll(node: Arc<Node>, worker: Worker) {
    let mut now = Instant::now();
    while let Some(deadline) = STREAK
        .get()
        .polls_until()
        .filter(|deadline| now < *deadline)
    {
        tokio::task::yield_now().await;
        let started = std::mem::replace(&mut now, Instant::now());
        if STREAK.get().deadline == Some(deadline) {
            worker.count_polling(now.min(deadline) - started);
            // A write may have woken a replica on the same CPU.
            if node.replication.has_replicas() {
                std::thread::yield_now();
            }
        }
    }
    IS_POLLING.set(false);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Feeds `(client, delay in microseconds)` requests and counts those after which the thread would poll.
    fn count_polls(timeout_us: u64, requests: impl Iterator<Item = (u64, u64)>) -> usize {
        let (mut streak, mut at) = (Streak::NONE, Instant::now());
        let polls = |(client, pause_us): &(u64, u64)| {
            at += Duration::from_micros(*pause_us);
            streak.record(*client, at, || Duration::from_micros(timeout_us));
            streak.polls_until().is_some()
        };
        requests.filter(polls).count()
    }

    #[test]
    fn polls_only_for_single_fast_client() {
        assert_eq!(count_polls(100, (0..1000).map(|_| (1, 99))), 983);
        assert_eq!(count_polls(100, (0..1000).map(|_| (1, 400))), 0);
        assert_eq!(count_polls(100, (0..1000).map(|n| (1 + n / 8 % 2, 5))), 0);
        assert_eq!(count_polls(0, (0..1000).map(|_| (1, 0))), 0);
    }

    #[test]
    fn backs_off_after_failed_attempts() {
        let attempts = count_polls(100, (0..100_000).map(|_| (1, 150)));
        assert!((25..40).contains(&attempts), "{attempts}");
    }

    #[test]
    fn polls_for_client_that_is_fast_only_with_polling() {
        let (mut streak, mut at) = (Streak::NONE, Instant::now());
        for _ in 0..100 {
            at += Duration::from_micros(streak.polls_until().map_or(150, |_| 30));
            streak.record(1, at, || Duration::from_micros(100));
        }
        assert_eq!(streak.length, 98);
    }

    #[test]
    fn short_streaks_reset_backoff() {
        let slow = (0..20_000).map(|_| (1, 150));
        let quick = (0..100_000).map(|n| (1, if n % 100 == 0 { 5000 } else { 20 }));
        assert!(count_polls(100, slow.chain(quick)) > 65_000);
    }

    #[test]
    fn resumes_quickly_after_pause() {
        let pauses = (0..10_000).map(|n| (1, if n % 1000 == 0 { 5000 } else { 20 }));
        assert!(count_polls(100, pauses) > 9800);
    }
}
