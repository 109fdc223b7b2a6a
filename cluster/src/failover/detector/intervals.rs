//! The adaptive timeout, from the intervals between a peer's heartbeats.

/// The adaptive timeout is the mean interval plus this many mean deviations.
const DEVIATIONS: u64 = 8;

/// Smoothed mean and deviation of heartbeat intervals, in 1/16 ms.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct HeartbeatIntervals {
    mean: u64,
    deviation: u64,
}

impl HeartbeatIntervals {
    /// Adds a sample, using TCP's RTT estimator (Jacobson 1988).
    pub(super) fn add(&mut self, gap_ms: u64) {
        let gap = gap_ms * 16;
        let deviation = gap.abs_diff(self.mean);
        self.mean = (self.mean * 15 + gap) / 16;
        self.deviation = (self.deviation * 15 + deviation) / 16;
    }

    pub(super) fn limit_ms(self) -> u64 {
        (self.mean + DEVIATIONS * self.deviation) / 16
    }
}
