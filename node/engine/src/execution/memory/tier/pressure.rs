//! How far spilling lags behind allocation.

use crate::execution::memory::eviction::TOLERANCE_DIVISOR;

/// How far a script, a transaction or a replay may exceed `maxmemory` before the command thread waits for the disk.
const OVERSHOOT_MAX: usize = 16 << 20;
/// How long connections may take to report their buffers.
const REPORT_DELAY_MS: u64 = 500;

#[derive(Debug, Default)]
pub(in crate::execution) struct TierPressure {
    /// The bytes above `maxmemory` when that was last checked between commands.
    overshoot: usize,
    is_behind: bool,
    /// The uptime since which memory is far above the limit, and neither the tier nor client buffers account for it.
    unexplained_since_ms: Option<u64>,
}

impl TierPressure {
    pub(in crate::execution) fn record(&mut self, overshoot: usize, limit: usize) {
        self.overshoot = overshoot;
        self.is_behind = overshoot > limit / TOLERANCE_DIVISOR;
    }

    /// Whether memory was clearly above the limit at the last check.
    #[inline]
    pub(super) fn is_behind(&self) -> bool {
        self.is_behind
    }

    /// Only what this batch has added is worth blocking for; a lowered limit is reached in the background.
    pub(super) fn slack(&self) -> usize {
        self.overshoot + OVERSHOOT_MAX
    }

    /// Records an unexplained excess, and returns whether connections may still report buffers that explain it.
    pub(super) fn await_reports(&mut self, now_ms: u64) -> bool {
        now_ms - *self.unexplained_since_ms.get_or_insert(now_ms) < REPORT_DELAY_MS
    }

    pub(super) fn stop_awaiting_reports(&mut self) {
        self.unexplained_since_ms = None;
    }
}
