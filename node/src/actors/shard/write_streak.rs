//! Notices when the command thread does nothing but write, at a high rate.
//!
//! All of its clients then wait for an fsync anyway, so the thread may run that itself. This saves two wake-ups for
//! each fsync, which cost about as much as the fsync of a fast disk.

use std::cell::Cell;
use std::time::{Duration, Instant};

/// A streak is busy after a window with this many batches. At lower rates the wake-ups do not matter.
const WINDOW: Duration = Duration::from_millis(100);
const BATCHES_MIN: u32 = 50;

thread_local! {
    static STREAK: Cell<Option<Streak>> = const { Cell::new(None) };
}

/// Consecutive batches that have written.
#[derive(Debug, Clone, Copy)]
struct Streak {
    window_start: Instant,
    batches: u32,
    was_busy: bool,
}

impl Streak {
    fn has_paused(self, now: Instant) -> bool {
        now >= self.window_start + 2 * WINDOW
    }
}

/// Records a batch on this thread that has written.
#[inline]
pub fn extend(now: Instant) {
    let new = Streak {
        window_start: now,
        batches: 0,
        was_busy: false,
    };
    let mut streak = STREAK.get().unwrap_or(new);
    if now >= streak.window_start + WINDOW {
        let was_busy = streak.batches >= BATCHES_MIN && !streak.has_paused(now);
        streak = Streak { was_busy, ..new };
    }
    streak.batches += 1;
    STREAK.set(Some(streak));
}

/// Records that this thread has served a client that may not have to wait for an fsync.
#[inline]
pub fn end() {
    STREAK.set(None);
}

pub fn is_busy(now: Instant) -> bool {
    STREAK
        .get()
        .is_some_and(|streak| streak.was_busy && !streak.has_paused(now))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records batches that are `gap_ms` apart, and returns the time of the last.
    fn write(batches: u32, gap_ms: u64, start: Instant) -> Instant {
        let at = |batch: u32| start + Duration::from_millis(gap_ms) * batch;
        (1..=batches).map(at).for_each(extend);
        at(batches)
    }

    #[test]
    fn a_streak_is_busy_only_at_a_high_rate() {
        let now = write(1000, 5, Instant::now());
        assert!(!is_busy(now));
        let now = write(250, 1, now);
        assert!(is_busy(now));
        assert!(!is_busy(now + 2 * WINDOW), "the writes have paused");
        assert!(!is_busy(write(1, 1000, now)));
    }

    #[test]
    fn one_read_keeps_fsyncs_off_the_thread_for_a_window() {
        let now = write(250, 1, Instant::now());
        end();
        let now = write(90, 1, now);
        assert!(!is_busy(now));
        assert!(is_busy(write(20, 1, now)));
    }
}
