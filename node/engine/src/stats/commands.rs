//! Per-command statistics for INFO commandstats, INFO latencystats and LATENCY HISTOGRAM.

use std::time::Duration;

use almandine_catalog::CommandId;
use hdrhistogram::Histogram;

/// Histograms cover 1 ns to 1 s with two significant digits, and longer times are clamped. This matches Redis, so tools
/// show the same distributions.
const LONGEST_NS: u64 = 1_000_000_000;
const DIGITS: u8 = 2;
/// Upper bound of the first step of a distribution. Each further step doubles it.
const FIRST_STEP_NS: u64 = 1024;

/// Statistics of all commands, indexed by command ID.
#[derive(Debug)]
pub struct CommandStats {
    rows: Box<[Row]>,
    calls: u64,
    /// The part of `calls` that came from the primary.
    replicated: u64,
    /// `latency-tracking`.
    pub tracks_latency: bool,
}

/// The statistics of one command.
#[derive(Debug, Default)]
pub struct Row {
    pub calls: u64,
    nanos: u64,
    /// Calls rejected before execution.
    pub rejected: u64,
    /// Calls that returned an error.
    pub failed: u64,
    histogram: Option<Box<Histogram<u64>>>,
}

/// The cumulative latency distribution of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Distribution {
    pub calls: u64,
    /// Upper bounds in microseconds with cumulative call counts. Empty steps are omitted.
    pub steps: Vec<(u64, u64)>,
}

impl CommandStats {
    /// Creates empty statistics for `commands` command IDs.
    pub fn new(commands: usize) -> Self {
        let rows = std::iter::repeat_with(Row::default);
        CommandStats {
            rows: rows.take(commands).collect(),
            calls: 0,
            replicated: 0,
            tracks_latency: true,
        }
    }

    /// Records `count` calls with a duration of `each`.
    pub fn record(&mut self, id: CommandId, count: u64, each: Duration) {
        let nanos = u64::try_from(each.as_nanos()).unwrap_or(u64::MAX);
        let row = &mut self.rows[id.index()];
        row.calls += count;
        row.nanos = row.nanos.saturating_add(nanos.saturating_mul(count));
        self.calls += count;
        if self.tracks_latency {
            row.histogram
                .get_or_insert_with(|| Box::new(new_histogram()))
                .saturating_record_n(nanos.clamp(1, LONGEST_NS), count);
        }
    }

    /// Counts a call from a script, which is charged the time, or from the primary.
    pub fn count_untimed(&mut self, id: CommandId) {
        self.rows[id.index()].calls += 1;
        self.calls += 1;
    }

    #[inline]
    pub(crate) fn count_replicated(&mut self, id: CommandId) {
        self.count_untimed(id);
        self.replicated += 1;
    }

    pub(crate) fn client_calls(&self) -> u64 {
        self.calls - self.replicated
    }

    /// Counts a command that is not in the command table.
    pub(crate) fn count_other(&mut self) {
        self.calls += 1;
    }

    /// Counts a call rejected before execution.
    pub fn rejected(&mut self, id: CommandId) {
        self.rows[id.index()].rejected += 1;
    }

    /// Counts a call that returned an error.
    pub fn failed(&mut self, id: CommandId) {
        self.rows[id.index()].failed += 1;
    }

    /// Returns the total number of calls.
    pub fn calls(&self) -> u64 {
        self.calls
    }

    /// Returns the total execution time in microseconds.
    pub fn micros(&self) -> u64 {
        self.rows.iter().map(|row| row.nanos).sum::<u64>() / 1000
    }

    pub fn row(&self, id: CommandId) -> &Row {
        &self.rows[id.index()]
    }

    pub fn reset(&mut self) {
        self.replicated = 0;
        self.rows.fill_with(Row::default);
        self.calls = 0;
    }
}

impl Row {
    /// Returns whether nothing was recorded for the command.
    pub fn is_empty(&self) -> bool {
        self.calls == 0 && self.rejected == 0 && self.failed == 0
    }

    /// Returns the total execution time in microseconds.
    pub fn micros(&self) -> u64 {
        self.nanos / 1000
    }

    /// Returns the mean execution time in microseconds.
    pub fn micros_per_call(&self) -> f64 {
        self.nanos as f64 / 1000.0 / self.calls.max(1) as f64
    }

    /// Returns the latency distribution, if latency was tracked.
    pub fn distribution(&self) -> Option<Distribution> {
        self.histogram.as_deref().map(distribution)
    }

    /// Returns the latency at `percentile` in microseconds, if latency was tracked.
    pub fn percentile(&self, percentile: f64) -> Option<f64> {
        let histogram = self.histogram.as_deref()?;
        Some(histogram.value_at_percentile(percentile) as f64 / 1000.0)
    }
}

fn new_histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LONGEST_NS, DIGITS).expect("the constant bounds are valid")
}

/// Groups the histogram into power-of-two steps. Values are only as precise as their bucket, so each step reports its
/// bucket's upper bound.
fn distribution(histogram: &Histogram<u64>) -> Distribution {
    let mut buckets = histogram.iter_recorded().peekable();
    let (mut steps, mut seen, mut step_ns) = (Vec::new(), 0, FIRST_STEP_NS);
    while buckets.peek().is_some() {
        let (end, before) = (histogram.highest_equivalent(step_ns), seen);
        while let Some(bucket) = buckets.next_if(|bucket| bucket.value_iterated_to() <= end) {
            seen += bucket.count_since_last_iteration();
        }
        if seen > before {
            steps.push((end / 1000, seen));
        }
        step_ns *= 2;
    }
    Distribution {
        calls: histogram.len(),
        steps,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::table;

    fn get() -> CommandId {
        table::index().find(b"get").expect("GET exists")
    }

    #[test]
    fn distribution_steps_match_redis() {
        // LATENCY HISTOGRAM in Redis has steps of 1, 2, 4, 8, 16, 33, 66, ... microseconds.
        let mut stats = CommandStats::new(table::index().count());
        for exponent in 0..=20 {
            let nanos = FIRST_STEP_NS << exponent;
            stats.record(get(), 1, Duration::from_nanos(nanos));
        }
        let distribution = stats
            .row(get())
            .distribution()
            .expect("latency was tracked");
        let micros: Vec<u64> = distribution.steps.iter().map(|step| step.0).collect();
        assert_eq!(micros[..9], [1, 2, 4, 8, 16, 33, 66, 132, 264]);
        assert_eq!(distribution.steps.last(), Some(&(1_082_130, 21)));
        assert_eq!(distribution.calls, 21);
    }

    #[test]
    fn distribution_is_cumulative_and_omits_empty_steps() {
        let mut stats = CommandStats::new(table::index().count());
        stats.record(get(), 7, Duration::from_nanos(300));
        stats.record(get(), 2, Duration::from_micros(3));
        stats.record(get(), 1, Duration::from_micros(100));
        let distribution = stats
            .row(get())
            .distribution()
            .expect("latency was tracked");
        assert_eq!(distribution.steps, [(1, 7), (4, 9), (132, 10)]);
        assert_eq!(
            stats.row(get()).micros(),
            (7 * 300 + 6_000 + 100_000) / 1000
        );
    }

    #[test]
    fn percentiles_show_the_end_of_their_bucket() {
        let mut stats = CommandStats::new(table::index().count());
        stats.record(get(), 1, Duration::from_micros(6));
        // Redis prints p50=6.015 for a call of 6 microseconds.
        assert_eq!(stats.row(get()).percentile(50.0), Some(6.015));
    }

    #[test]
    fn only_histogram_clamps_to_one_second() {
        let mut stats = CommandStats::new(table::index().count());
        stats.record(get(), 2, Duration::from_secs(3));
        assert_eq!(stats.row(get()).micros(), 6_000_000);
        let percentile = stats
            .row(get())
            .percentile(100.0)
            .expect("latency was tracked");
        assert!(
            (1_000_000.0..1_010_000.0).contains(&percentile),
            "{percentile}"
        );
    }

    #[test]
    fn keeps_only_totals_without_latency_tracking() {
        let mut stats = CommandStats {
            tracks_latency: false,
            ..CommandStats::new(table::index().count())
        };
        stats.record(get(), 3, Duration::from_micros(2));
        assert_eq!(stats.row(get()).distribution(), None);
        assert_eq!((stats.calls(), stats.micros()), (3, 6));
        stats.reset();
        assert!(stats.row(get()).is_empty() && stats.calls() == 0);
    }
}
