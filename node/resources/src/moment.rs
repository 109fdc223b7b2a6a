//! Wall-clock time (for expiry) and monotonic time (for latency) from a single clock read.

use std::cell::Cell;
use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Maximum age of an anchor (a cached reading of both clocks), which bounds the delay before a change of the system
/// clock is noticed.
const ANCHOR_MAX_AGE: Duration = Duration::from_millis(10);
/// Maximum gap between the two clock reads of a valid anchor.
const ANCHOR_MAX_SKEW: Duration = Duration::from_micros(100);

/// A point in time on both clocks.
#[derive(Debug, Clone, Copy)]
pub struct Moment {
    /// Monotonic time.
    pub at: Instant,
    /// Unix time in milliseconds.
    pub ms: i64,
}

/// Simultaneous readings of both clocks.
#[derive(Debug, Clone, Copy)]
struct Anchor {
    at: Instant,
    /// Unix time in microseconds.
    micros: i64,
}

thread_local! {
    static ANCHOR: Cell<Option<Anchor>> = const { Cell::new(None) };
}

impl Moment {
    /// Returns the current instant with `ms` as its wall-clock time.
    pub fn with_unix_ms(ms: i64) -> Moment {
        let at = Instant::now();
        Moment { at, ms }
    }

    #[inline]
    pub fn now() -> Moment {
        let at = Instant::now();
        match ANCHOR.get().and_then(|anchor| anchor.derive(at)) {
            Some(ms) => Moment { at, ms },
            None => Moment::anchored(at),
        }
    }

    /// Returns this moment as [`steady_ms`] does.
    #[inline]
    pub fn steady_ms(self) -> i64 {
        steady_ms_at(self.at)
    }

    #[cold]
    fn anchored(at: Instant) -> Moment {
        let micros = unix_micros();
        let is_valid = at.elapsed() < ANCHOR_MAX_SKEW;
        ANCHOR.set(is_valid.then_some(Anchor { at, micros }));
        let ms = micros / 1000;
        Moment { at, ms }
    }
}

impl Anchor {
    /// Returns the Unix time in milliseconds at `at`, or `None` if the anchor is too old.
    fn derive(self, at: Instant) -> Option<i64> {
        let elapsed = at.saturating_duration_since(self.at);
        (elapsed < ANCHOR_MAX_AGE)
            .then(|| (self.micros + i64::from(elapsed.subsec_micros())) / 1000)
    }
}

/// Returns the Unix time in milliseconds. Only this module and TIME read the system clock.
pub fn now_ms() -> i64 {
    unix_micros() / 1000
}

/// Returns positive milliseconds since an arbitrary start. Pauses, switchovers and replication links use this time,
/// which does not jump when the system clock is set.
pub fn steady_ms() -> i64 {
    steady_ms_at(Instant::now())
}

#[inline]
fn steady_ms_at(at: Instant) -> i64 {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    let elapsed = at.saturating_duration_since(*START);
    1 + elapsed.as_secs().cast_signed() * 1000 + i64::from(elapsed.subsec_millis())
}

fn unix_micros() -> i64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| {
            i64::try_from(since.as_micros()).unwrap_or(i64::MAX)
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn anchor_derives_wall_time_until_it_expires() {
        let at = Instant::now();
        let anchor = Anchor {
            at,
            micros: 1_000_000_999,
        };
        assert_eq!(anchor.derive(at), Some(1_000_000));
        assert_eq!(
            anchor.derive(at + Duration::from_micros(1)),
            Some(1_000_001)
        );
        let last = at + ANCHOR_MAX_AGE - Duration::from_nanos(1);
        assert_eq!(anchor.derive(last), Some(1_000_010));
        assert_eq!(anchor.derive(at + ANCHOR_MAX_AGE), None);
    }

    #[test]
    fn agrees_with_system_clock() {
        let end = Instant::now() + ANCHOR_MAX_AGE * 3;
        let mut max_error = 0;
        while Instant::now() < end {
            let (before, moment, after) = (now_ms(), Moment::now(), now_ms());
            // The system clock may be slewed between two reads.
            max_error = max_error.max(before - moment.ms).max(moment.ms - after);
        }
        assert!(max_error <= 1, "{max_error} ms apart");
    }
}
