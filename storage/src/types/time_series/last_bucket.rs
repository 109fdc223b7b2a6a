//! Makes replacing the newest sample cheap for a rule, as TS.INCRBY does many times in a millisecond.

use super::{Accumulator, Aggregation, Sample, TimeSeries};

/// The aggregate of the bucket that holds the newest sample, without that sample.
///
/// It is a cache that files and replicas lack, so [`LastBucket::state`] must equal a new aggregation bit for bit. Any change
/// to the series other than to or after its newest sample must drop it.
#[derive(Debug, Clone)]
pub(super) struct LastBucket {
    edges: (u64, u64),
    earlier: Accumulator,
    newest: Sample,
    /// The horizons at which retention leaves the same samples.
    horizons: (u64, u64),
}

impl LastBucket {
    /// Aggregates the bucket with these `edges`, in which `newest` is the last sample of `series`. `previous` precedes it.
    pub(super) fn new(
        series: &TimeSeries,
        kind: Aggregation,
        edges: (u64, u64),
        (previous, newest): (Option<Sample>, Sample),
    ) -> LastBucket {
        let mut earlier = Accumulator::for_bucket(kind, edges, previous);
        let mut oldest = previous;
        let samples = series.range(edges.0, newest.time);
        for sample in samples.take_while(|sample| sample.time < newest.time) {
            oldest.get_or_insert(sample);
            earlier.add(sample);
        }
        LastBucket {
            edges,
            earlier,
            newest,
            horizons: (series.horizon(), oldest.unwrap_or(newest).time),
        }
    }

    /// Follows the series to its newest sample, which is new or has changed. Returns whether the cache still applies.
    pub(super) fn follow(&mut self, newest: Sample) -> bool {
        if newest.time > self.newest.time {
            self.earlier.add(self.newest);
        }
        self.newest = newest;
        newest.time < self.edges.1
    }

    /// Whether retention has neither hidden nor revealed a sample.
    pub(super) fn applies_at(&self, horizon: u64) -> bool {
        (self.horizons.0..=self.horizons.1).contains(&horizon)
    }

    pub(super) fn state(&self) -> Accumulator {
        let mut state = self.earlier.clone();
        state.add(self.newest);
        state
    }
}
