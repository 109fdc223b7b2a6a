//! Recent latency percentiles. Percentiles cannot be added or subtracted, so nodes exchange histograms.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use almandine_engine::report::CommandThreadReport;
use serde::{Deserialize, Serialize};

/// The last bucket ends at one second, like the histograms of the commands.
const BUCKETS: usize = 21;
/// The upper bound of the first bucket. Each further bucket doubles it.
const FIRST_BUCKET_US: f64 = 1.024;
/// The period that percentiles cover.
const WINDOW: Duration = Duration::from_secs(10);

/// The number of calls of all commands, by execution time.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Histogram(pub(super) [u64; BUCKETS]);

/// Execution times in microseconds.
#[derive(Debug, Clone, Copy, Serialize)]
pub(super) struct Percentiles {
    pub(super) p50: f32,
    pub(super) p99: f32,
    pub(super) p999: f32,
}

/// The recent readings of one node's histogram, oldest first.
#[derive(Debug, Default)]
pub(super) struct Window(VecDeque<(Instant, Histogram)>);

impl Histogram {
    /// Returns the calls since startup, or `None` if the report has no latencies.
    pub(super) fn of(report: &CommandThreadReport) -> Option<Histogram> {
        let mut buckets = [0; BUCKETS];
        for latency in &report.latencies.as_ref()?.0 {
            let mut before = 0;
            for &(limit_us, calls) in &latency.distribution.steps {
                let bucket = limit_us.max(1).ilog2() as usize;
                buckets[bucket.min(BUCKETS - 1)] += calls - before;
                before = calls;
            }
        }
        Some(Histogram(buckets))
    }

    pub(super) fn merge(self, other: Histogram) -> Histogram {
        Histogram(std::array::from_fn(|i| {
            self.0[i].saturating_add(other.0[i])
        }))
    }

    /// Returns `None` if there were no calls.
    pub(super) fn percentiles(&self) -> Option<Percentiles> {
        Some(Percentiles {
            p50: self.quantile(0.5)?,
            p99: self.quantile(0.99)?,
            p999: self.quantile(0.999)?,
        })
    }

    /// Interpolates within the bucket, as Prometheus does.
    fn quantile(&self, quantile: f64) -> Option<f32> {
        let counts = self.0.map(|count| count as f64);
        let mut rank = counts.iter().sum::<f64>() * quantile;
        let (mut low, mut high) = (0.0, FIRST_BUCKET_US);
        for count in counts {
            if count > 0.0 && rank <= count {
                return Some((low + (high - low) * rank / count) as f32);
            }
            rank -= count;
            (low, high) = (high, high * 2.0);
        }
        None
    }
}

impl Window {
    pub(super) fn record(&mut self, now: Instant, reading: Histogram) {
        // Counts decrease after a restart or CONFIG RESETSTAT.
        let precedes = |old: &Histogram| old.0.iter().zip(reading.0).all(|(old, new)| *old <= new);
        self.0
            .retain(|(at, old)| now - *at <= WINDOW && precedes(old));
        self.0.push_back((now, reading));
    }

    /// Returns the calls within the window that ends at `now`.
    pub(super) fn recent(&self, now: Instant) -> Histogram {
        let mut readings = self.0.iter().filter(|(at, _)| now - *at <= WINDOW);
        match (readings.next(), readings.next_back()) {
            (Some((_, first)), Some((_, last))) => {
                Histogram(std::array::from_fn(|i| last.0[i] - first.0[i]))
            }
            _ => Histogram::default(),
        }
    }
}
