//! Measures a replica's lag in time, from samples of its primary's offset.

use std::collections::VecDeque;

/// A replica or a standby that is further behind is reported.
pub const LAG_MAX_MS: u64 = 10_000;
/// Beyond this, every second sample is dropped. The oldest one stays.
const SAMPLES_MAX: usize = 256;

/// The times and offsets of a primary that a replica has not reached yet, oldest first.
#[derive(Debug, Default)]
pub struct PendingOffsets(VecDeque<(u64, u64)>);

impl PendingOffsets {
    pub fn record(&mut self, at_ms: u64, offset: u64) {
        // A stream that has become shorter has another history.
        self.0.retain(|&(_, earlier)| earlier <= offset);
        if self.0.len() >= SAMPLES_MAX {
            self.0 = self.0.drain(..).step_by(2).collect();
        }
        self.0.push_back((at_ms, offset));
    }

    /// Drops the samples up to `reached`, and returns the time of the newest of them.
    pub fn advance(&mut self, reached: u64) -> Option<u64> {
        let count = self.0.partition_point(|&(_, offset)| offset <= reached);
        self.0.drain(..count).next_back().map(|(at_ms, _)| at_ms)
    }

    /// Returns for how long the replica has lacked the oldest write that it lacks.
    pub fn lag_ms(&self, now_ms: u64) -> u64 {
        let oldest = self.0.front();
        oldest.map_or(0, |&(at_ms, _)| now_ms.saturating_sub(at_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_is_the_age_of_the_oldest_missing_write_also_after_a_long_time() {
        let mut pending = PendingOffsets::default();
        for second in 1..=10_000 {
            pending.record(second * 1000, second * 10);
        }
        assert_eq!(pending.advance(9), None);
        assert_eq!(pending.lag_ms(10_000_000), 9_999_000);
        assert_eq!(pending.advance(99_995), Some(9_999_000));
        assert_eq!(pending.lag_ms(10_000_500), 500);
    }

    #[test]
    fn a_primary_whose_stream_has_become_shorter_leaves_no_lag() {
        let mut pending = PendingOffsets::default();
        pending.record(1000, 500);
        pending.record(2000, 100);
        assert_eq!(
            (pending.advance(100), pending.lag_ms(9000)),
            (Some(2000), 0)
        );
    }
}
