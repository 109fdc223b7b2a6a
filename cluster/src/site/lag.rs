//! Measures a standby's lag on its own clock, as the age of the latest sample of the source that it has reached.

use std::collections::VecDeque;

use super::Sample;
use crate::replication_ids::History;

/// Beyond this, every second sample is dropped, which can only overstate the lag.
const SAMPLES_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Lag {
    pending: VecDeque<(u64, Sample)>,
}

impl Lag {
    pub(super) fn record(&mut self, at_ms: u64, sample: Sample) {
        if self.pending.len() >= SAMPLES_MAX {
            self.pending = self.pending.drain(..).step_by(2).collect();
        }
        self.pending.push_back((at_ms, sample));
    }

    /// Returns the latest sample that the stream has reached since the last call, and its time.
    pub(super) fn advance(&mut self, history: &History, offset: u64) -> Option<(u64, Sample)> {
        let mut samples = self.pending.iter();
        let last = samples.rposition(|(_, sample)| sample.is_within(history, offset))?;
        self.pending.drain(..=last).next_back()
    }
}
