//! Filters and aggregates a range of one series.

use almandine_catalog::CommandError;
use almandine_protocol::Reply;
use almandine_storage::TimeSeries;
use almandine_storage::primitives::work::{Budget, ELEMENT};
use almandine_storage::types::time_series::{Accumulator, Aggregation, Sample, TIME_MAX};

use super::range_options::Grouping;
use super::{RangeOptions, write_value};
use crate::CommandResult;

/// The steps for each value of an empty bucket. The size of the series bounds all other work.
const EMPTY_STEPS: usize = 8 * ELEMENT;
/// The samples that are aggregated at a time.
const RUN_MAX: usize = 128;

/// The shortest encodings, in a reply, of a row's header with its time, and of a value.
const ROW_BYTES_MIN: usize = 8;
const VALUE_BYTES_MIN: usize = 4;

/// The result of a query.
#[derive(Debug, Clone, Default)]
pub struct Rows {
    pub times: Vec<u64>,
    /// `width` values for each time.
    pub values: Vec<f64>,
    pub width: usize,
}

impl Rows {
    pub(super) fn of(samples: impl Iterator<Item = Sample>) -> Rows {
        let (times, values) = samples.map(|sample| (sample.time, sample.value)).unzip();
        Rows {
            times,
            values,
            width: 1,
        }
    }

    /// Returns the smallest number of rows of `width` values that cannot fit a reply of `bytes`. A query need not read
    /// more, which matters because a compressed sample takes less than a byte.
    pub(crate) fn too_many_for(bytes: usize, width: usize) -> usize {
        bytes / (ROW_BYTES_MIN + VALUE_BYTES_MIN * width) + 1
    }

    /// Returns a lower bound of the rows' size in a reply.
    pub(crate) fn reply_bytes_min(&self) -> usize {
        ROW_BYTES_MIN * self.times.len() + VALUE_BYTES_MIN * self.values.len()
    }

    pub(super) fn row(&self, index: usize) -> &[f64] {
        &self.values[index * self.width..][..self.width]
    }

    /// Fails if the rows are certain to exceed the client's limit.
    pub(crate) fn write(&self, reply: &mut Reply<'_>) -> CommandResult {
        if self.reply_bytes_min() > reply.available() {
            return Err(CommandError::REPLY_TOO_LARGE);
        }
        let mut scratch = Vec::new();
        reply.array(self.times.len());
        for (index, time) in self.times.iter().enumerate() {
            reply.array(1 + self.width);
            reply.integer(time.cast_signed());
            for value in self.row(index) {
                write_value(reply, *value, &mut scratch);
            }
        }
        Ok(())
    }
}

impl RangeOptions {
    /// Runs the query. `open_bucket` is the sample that LATEST adds.
    pub fn run(
        &self,
        series: &TimeSeries,
        open_bucket: Option<Sample>,
        is_reverse: bool,
        budget: &mut Budget,
    ) -> Result<Rows, CommandError> {
        Query {
            options: self,
            series,
            kinds: self.aggregations(),
            is_reverse,
        }
        .run(open_bucket, budget)
    }

    /// Lowers COUNT to `rows_max`.
    pub(crate) fn stop_at(&mut self, rows_max: usize) {
        self.count = Some(self.count.map_or(rows_max, |count| count.min(rows_max)));
    }

    /// Returns the number of values in a row.
    pub(crate) fn width(&self) -> usize {
        self.aggregations().len().max(1)
    }

    /// Returns the most samples that the query reads, if it stops at the row of the time `last`.
    pub(crate) fn cost(&self, series: &TimeSeries, last: Option<u64>, is_reverse: bool) -> usize {
        let margin = self
            .grouping
            .as_ref()
            .map_or(0, |grouping| grouping.buckets.duration);
        let (from, to) = match last {
            Some(time) if is_reverse => (self.from.max(time.saturating_sub(margin)), self.to),
            Some(time) => (self.from, self.to.min(time + margin)),
            None => (self.from, self.to),
        };
        if !self.needs_neighbours(self.aggregations()) {
            return series.range_cost(from, to);
        }
        // Such a query may read twice, and as far as the nearest numbers.
        let (before, after) = self.neighbours(series, (from, to));
        let (earliest, latest) = self.passing_times();
        2 * series.range_cost(
            before.map_or(earliest.min(from), |sample| sample.time),
            after.map_or(latest.max(to), |sample| sample.time),
        )
    }

    /// Whether the result depends on samples outside the range: `twa` interpolates, and EMPTY fills a gap at either end.
    fn needs_neighbours(&self, kinds: &[Aggregation]) -> bool {
        kinds.contains(&Aggregation::Twa)
            || self.grouping.as_ref().is_some_and(|it| it.reports_empty)
    }

    fn neighbours(
        &self,
        series: &TimeSeries,
        range: (u64, u64),
    ) -> (Option<Sample>, Option<Sample>) {
        series.neighbours(range, self.passing_times(), |sample| self.passes(sample))
    }

    /// Returns the earliest and the latest time that FILTER_BY_TS lets pass.
    fn passing_times(&self) -> (u64, u64) {
        let times = self.times.as_deref().unwrap_or_default();
        (
            times.first().copied().unwrap_or(0),
            times.last().copied().unwrap_or(TIME_MAX),
        )
    }

    #[inline]
    fn passes(&self, sample: &Sample) -> bool {
        self.values
            .is_none_or(|(min, max)| (min..=max).contains(&sample.value))
            && self
                .times
                .as_ref()
                .is_none_or(|times| times.binary_search(&sample.time).is_ok())
    }
}

/// A reverse query returns the same buckets as a forward one, but aggregates their samples newest first, as Redis does.
pub(super) struct Query<'a> {
    pub(super) options: &'a RangeOptions,
    pub(super) series: &'a TimeSeries,
    pub(super) kinds: &'a [Aggregation],
    pub(super) is_reverse: bool,
}

impl Query<'_> {
    pub(super) fn run(
        &self,
        open_bucket: Option<Sample>,
        budget: &mut Budget,
    ) -> Result<Rows, CommandError> {
        let RangeOptions { from, to, .. } = *self.options;
        let open_bucket = open_bucket.filter(|open| {
            (from..=to).contains(&open.time)
                && self.series.last().is_none_or(|last| last.time < open.time)
        });
        let is_plain =
            open_bucket.is_none() && self.options.values.is_none() && self.options.times.is_none();
        let passes = |sample: &Sample| self.options.passes(sample);
        if self.is_reverse {
            self.collect(
                open_bucket
                    .into_iter()
                    .chain(self.series.reverse_range(from, to))
                    .filter(passes),
                budget,
            )
        } else if is_plain {
            // The adapters would cost as much as decoding does.
            self.collect(self.series.range(from, to), budget)
        } else {
            self.collect(
                self.series
                    .range(from, to)
                    .chain(open_bucket)
                    .filter(passes),
                budget,
            )
        }
    }

    fn limit(&self) -> usize {
        self.options.count.unwrap_or(usize::MAX)
    }

    fn collect(
        &self,
        samples: impl Iterator<Item = Sample> + Clone,
        budget: &mut Budget,
    ) -> Result<Rows, CommandError> {
        match &self.options.grouping {
            Some(grouping) => self.aggregate(grouping, samples, budget),
            None => Ok(Rows::of(samples.take(self.limit()))),
        }
    }

    /// Puts an earlier and a later item into the order of the query.
    fn ordered<T>(&self, (earlier, later): (T, T)) -> (T, T) {
        if self.is_reverse {
            (later, earlier)
        } else {
            (earlier, later)
        }
    }

    /// `first` and `last` refer to time, and an accumulator to the order of its samples.
    fn in_reading_order(&self, kind: Aggregation) -> Aggregation {
        match kind {
            Aggregation::First if self.is_reverse => Aggregation::Last,
            Aggregation::Last if self.is_reverse => Aggregation::First,
            kind => kind,
        }
    }

    /// Returns the result for a bucket. `next` is the number that the query reads after it.
    fn value(&self, kind: Aggregation, state: &Accumulator, next: Option<Sample>) -> f64 {
        match kind {
            Aggregation::First if state.is_empty() => f64::NAN,
            // An empty bucket repeats the last number before it in time.
            Aggregation::Last if state.is_empty() && self.is_reverse => {
                next.map_or(f64::NAN, |sample| sample.value)
            }
            _ => state.value_before(next),
        }
    }

    fn aggregate(
        &self,
        grouping: &Grouping,
        mut samples: impl Iterator<Item = Sample> + Clone,
        budget: &mut Budget,
    ) -> Result<Rows, CommandError> {
        let RangeOptions { from, to, .. } = *self.options;
        let (mut previous, beyond) = if self.options.needs_neighbours(self.kinds) {
            self.ordered(self.options.neighbours(self.series, (from, to)))
        } else {
            (None, None)
        };
        let looks_ahead = self.kinds.iter().any(|kind| match kind {
            Aggregation::Last => self.is_reverse && grouping.reports_empty,
            kind => *kind == Aggregation::Twa,
        });
        let mut ahead = samples
            .clone()
            .take_while(|_| looks_ahead)
            .filter(Sample::is_number)
            .peekable();
        let mut pending = samples.next();
        let mut adjacent = previous.map(|_| self.ordered((from, to)).0);
        let mut rows = Rows {
            width: self.kinds.len(),
            ..Rows::default()
        };
        let mut states = Vec::with_capacity(rows.width);
        let mut run = Vec::with_capacity(RUN_MAX);
        while rows.times.len() < self.limit() {
            let fills_gap = grouping.reports_empty && pending.or(beyond).is_some();
            let gap = adjacent.filter(|time| fills_gap && (from..=to).contains(time));
            let Some(time) = gap.or(pending.map(|sample| sample.time)) else {
                break;
            };
            let (start, end) = grouping.buckets.around(time);
            let is_inside = |sample: &Sample| (start..end).contains(&sample.time);
            let edges = self.ordered((start.max(from), end.min(to)));
            states.clear();
            states.extend(self.kinds.iter().map(|kind| {
                Accumulator::for_bucket(self.in_reading_order(*kind), edges, previous)
            }));
            if pending.filter(is_inside).is_none() {
                budget.spend(EMPTY_STEPS * rows.width)?;
            }
            while let Some(first) = pending.filter(is_inside) {
                pending = read_run(first, &mut samples, is_inside, &mut run);
                states.iter_mut().for_each(|state| state.add_all(&run));
                previous = run.iter().copied().rfind(Sample::is_number).or(previous);
            }
            while ahead.next_if(is_inside).is_some() {}
            if grouping.reports_empty || !states.iter().all(Accumulator::is_empty) {
                let next = ahead.peek().copied().or(beyond);
                rows.times.push((start + grouping.offset).min(TIME_MAX));
                let values = self.kinds.iter().zip(&states);
                rows.values
                    .extend(values.map(|(kind, state)| self.value(*kind, state, next)));
            }
            adjacent = self.ordered((start.checked_sub(1), Some(end))).1;
        }
        Ok(rows)
    }
}

/// Fills `run` with samples of one bucket, and returns the sample after them.
fn read_run(
    first: Sample,
    rest: &mut impl Iterator<Item = Sample>,
    is_inside: impl Fn(&Sample) -> bool,
    run: &mut Vec<Sample>,
) -> Option<Sample> {
    run.clear();
    run.push(first);
    for sample in rest {
        if run.len() == RUN_MAX || !is_inside(&sample) {
            return Some(sample);
        }
        run.push(sample);
    }
    None
}
