//! Decides when a batch, or a chunk of the replication stream, has run for long enough.
//!
//! The request loop only compares an index. The clock is read after a number of quick commands, and after each command
//! that may have been slow.

use std::time::{Duration, Instant};

/// The most requests between two checks.
const STEP_MAX: usize = 64;

/// The clock of the current turn.
#[derive(Debug)]
pub struct Turn {
    /// There is no limit unless the owner of the thread sets one.
    pub length: Duration,
    started: Instant,
    /// The index of the request after which the next check is due.
    check_at: usize,
    /// The requests between two checks. It doubles with each check.
    step: usize,
}

impl Turn {
    pub fn new(now: Instant) -> Turn {
        Turn {
            length: Duration::MAX,
            started: now,
            check_at: 0,
            step: STEP_MAX,
        }
    }

    /// Starts a turn at request `first`. Even a quick command can take milliseconds, as SETRANGE does on a large value,
    /// so the checks start at once for a client that `was_slow`.
    #[inline]
    pub fn start(&mut self, now: Instant, first: usize, was_slow: bool) {
        self.step = if was_slow { 1 } else { STEP_MAX };
        (self.started, self.check_at) = (now, first + self.step - 1);
    }

    /// Whether [`Turn::check`] must follow request `i`.
    #[inline]
    pub fn is_check_due(&self, i: usize) -> bool {
        i >= self.check_at
    }

    /// Makes a check follow the running request.
    #[inline]
    pub fn request_check(&mut self) {
        self.check_at = 0;
    }

    /// Returns whether the turn is over after request `i`, and schedules the next check.
    pub fn check(&mut self, now: Instant, i: usize) -> bool {
        self.step = (2 * self.step).min(STEP_MAX);
        self.check_at = i + self.step;
        self.is_over(now)
    }

    pub fn is_over(&self, now: Instant) -> bool {
        self.elapsed(now) > self.length
    }

    #[inline]
    pub fn elapsed(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.started)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked_requests(was_slow: bool) -> Vec<usize> {
        let now = Instant::now();
        let (mut turn, mut checked) = (Turn::new(now), Vec::new());
        turn.start(now, 0, was_slow);
        for i in 0..200 {
            if turn.is_check_due(i) {
                assert!(!turn.check(now, i));
                checked.push(i);
            }
        }
        checked
    }

    #[test]
    fn checks_start_earlier_for_a_slow_client() {
        assert_eq!(checked_requests(false), [63, 127, 191]);
        assert_eq!(checked_requests(true), [0, 2, 6, 14, 30, 62, 126, 190]);
    }
}
