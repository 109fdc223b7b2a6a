//! Notices when the command thread does nothing but write, at a high rate.
//!
//! All of its clients then wait for an fsync anyway, so the thread may run that itself. This saves two wake-ups for
//! each fsync, which cost about as much as the fsync of a fast disk.

use std::cell::Cell;
use std::time::{Duration, Instant};

/// A streak is busy after a window with this many batches. At lower rates the wake-ups do not matter.
const WINDOW: Duration = Duration::from_millis(100);
const BATCHES_MIN: u32 = 50;

/// The consecutive batches that have written.
#[derive(Debug, Default)]
pub(super) struct WriteStreak(Cell<Option<Window>>);

#[derive(Debug, Clone, Copy)]
struct Window {
    start: Instant,
    batches: u32,
    follows_busy_window: bool,
}

impl Window {
    fn has_paused(self, now: Instant) -> bool {
        now >= self.start + 2 * WINDOW
    }
}

impl WriteStreak {
    /// Records a batch that has written.
    pub(super) fn extend(&self, now: Instant) {
        let new = Window {
            start: now,
            batches: 0,
            follows_busy_window: false,
        };
        let mut window = self.0.get().unwrap_or(new);
        if now >= window.start + WINDOW {
            let follows_busy_window = window.batches >= BATCHES_MIN && !window.has_paused(now);
            window = Window {
                follows_busy_window,
                ..new
            };
        }
        window.batches += 1;
        self.0.set(Some(window));
    }

    /// Records a batch that may not have to wait for an fsync.
    #[inline]
    pub(super) fn end(&self) {
        self.0.set(None);
    }

    pub(super) fn is_busy(&self, now: Instant) -> bool {
        let window = self.0.get();
        window.is_some_and(|it| it.follows_busy_window && !it.has_paused(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records batches that are `gap_ms` apart, and returns the time of the last.
    fn write(streak: &WriteStreak, batches: u32, gap_ms: u64, start: Instant) -> Instant {
        let at = |batch: u32| start + Duration::from_millis(gap_ms) * batch;
        (1..=batches).for_each(|batch| streak.extend(at(batch)));
        at(batches)
    }

    #[test]
    fn a_streak_is_busy_only_at_a_high_rate() {
        let streak = WriteStreak::default();
        let now = write(&streak, 1000, 5, Instant::now());
        assert!(!streak.is_busy(now));
        let now = write(&streak, 250, 1, now);
        assert!(streak.is_busy(now));
        assert!(!streak.is_busy(now + 2 * WINDOW), "the writes have paused");
        assert!(!streak.is_busy(write(&streak, 1, 1000, now)));
    }

    #[test]
    fn one_read_keeps_fsyncs_off_the_thread_for_a_window() {
        let streak = WriteStreak::default();
        let now = write(&streak, 250, 1, Instant::now());
        streak.end();
        let now = write(&streak, 90, 1, now);
        assert!(!streak.is_busy(now));
        assert!(streak.is_busy(write(&streak, 20, 1, now)));
    }
}
