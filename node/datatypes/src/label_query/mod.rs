//! The commands that select time series by their labels, such as TS.MRANGE.
//!
//! A query has two steps: [`Query::read`] runs on each shard, and [`Query::write`] on the node that replies. The handler
//! needs the user and the cluster, so it is in the engine.

mod ceiling;
mod filter;
mod parser;
mod reply;

use almandine_catalog::CommandError;
use almandine_storage::keyspace::db::{Labelled, ValueType};
use almandine_storage::primitives::work::{Budget, ELEMENT};
use almandine_storage::types::time_series::{Aggregation, Labels, Sample, TimeSeries};
use almandine_storage::{Db, Kind, Stored};

pub use self::ceiling::Ceiling;
use self::ceiling::SAMPLE_STEPS;
use self::filter::{Filter, size_of_labels};
use crate::time_series::{RangeOptions, Rows, open_bucket};

pub struct Query<'a> {
    filter: Filter<'a>,
    shown: Shown<'a>,
    output: Output<'a>,
}

/// The labels that a reply includes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Shown<'a> {
    Nothing,
    All,
    Selected(&'a [&'a [u8]]),
}

enum Output<'a> {
    Keys,
    /// The distinct names of labels.
    Names,
    /// The distinct values of one label.
    Values(&'a [u8]),
    Newest {
        /// Whether the open bucket of a rule counts as a sample.
        latest: bool,
    },
    Ranges(Box<Ranges<'a>>),
}

struct Ranges<'a> {
    /// How each series is read.
    options: RangeOptions,
    reads_in_reverse: bool,
    /// Whether no COUNT can end the reading of a range early.
    reads_all: bool,
    /// The order and the greatest number of a group's rows.
    is_reverse: bool,
    count: usize,
    excludes_empty: bool,
    grouping: Option<Grouping<'a>>,
}

impl Ranges<'_> {
    /// Returns the steps for reading a series, up to the row of the time `last`.
    fn steps(&self, series: &TimeSeries, last: Option<u64>) -> usize {
        let passes = 1 + self.options.aggregations().len();
        self.options.cost(series, last, self.reads_in_reverse) * passes * SAMPLE_STEPS
    }
}

#[derive(Clone, Copy)]
struct Grouping<'a> {
    label: &'a [u8],
    reducer: Aggregation,
}

/// A matching series, and the samples that the query has read from it.
pub struct Match {
    pub key: Box<[u8]>,
    pub labels: Labels,
    pub rows: Rows,
}

impl Query<'_> {
    /// Reads the matching series whose keys this shard `owns`.
    pub fn read(
        &mut self,
        db: &mut Db,
        owns: &dyn Fn(&[u8]) -> bool,
        mut ceiling: Ceiling,
    ) -> Result<Vec<Match>, CommandError> {
        let mut budget = Budget::default();
        let mut matches = Vec::new();
        if let Output::Ranges(ranges) = &mut self.output {
            // The query fails at this many rows, so even one series need not yield more.
            let options = &mut ranges.options;
            options.stop_at(ceiling.too_many_rows(options.width()));
        }
        let mut selected = self.filter.select(&db.labels, &mut budget, &mut ceiling)?;
        selected.retain(|series| owns(&series.key));
        if let Output::Ranges(ranges) = &self.output
            && ranges.reads_all
        {
            // A query that is certain to fail should not delay other clients first.
            let mut forecast = ceiling.clone();
            for Labelled { key, .. } in &selected {
                let warm = db
                    .view_stored(key)
                    .and_then(Stored::warm)
                    .and_then(TimeSeries::from_ref);
                forecast.spend(warm.map_or(0, |series| ranges.steps(series, None)))?;
            }
        }
        let reads_samples = matches!(self.output, Output::Newest { .. } | Output::Ranges(_));
        for Labelled { key, labels } in selected {
            match db.view_stored(&key) {
                None => continue,
                Some(Stored::Cold(_)) if reads_samples => ceiling.admit_cold_read()?,
                Some(_) => {}
            }
            if let Shown::Selected(names) = self.shown {
                let size = size_of_labels(&labels);
                let steps = names.iter().map(|name| ELEMENT + name.len() + size).sum();
                budget.spend(steps)?;
                ceiling.spend(steps)?;
            }
            let rows = match &self.output {
                Output::Keys | Output::Names | Output::Values(_) => None,
                Output::Newest { latest } => read_samples(db, &key, *latest, |series, open| {
                    Ok(rows_of(open.or_else(|| series.last())))
                })?,
                Output::Ranges(ranges) => {
                    read_samples(db, &key, ranges.options.latest, |series, open| {
                        let is_reverse = ranges.reads_in_reverse;
                        let rows = ranges.options.run(series, open, is_reverse, &mut budget)?;
                        let is_cut_short = ranges.options.count == Some(rows.times.len());
                        let last = rows.times.last().copied().filter(|_| is_cut_short);
                        ceiling.spend(ranges.steps(series, last))?;
                        Ok(rows)
                    })?
                }
            };
            let rows = rows.unwrap_or_else(|| rows_of(None));
            let series = Match { key, labels, rows };
            ceiling.spend_on_values(&series)?;
            matches.push(series);
        }
        Ok(matches)
    }

    /// Whether [`Query::write`] uses [`Match::labels`].
    pub fn needs_labels(&self) -> bool {
        self.shown != Shown::Nothing || self.is_grouped()
    }

    /// Whether the reply reduces the samples of the matches instead of listing them.
    pub fn is_grouped(&self) -> bool {
        matches!(&self.output, Output::Ranges(ranges) if ranges.grouping.is_some())
    }
}

/// Records an access, and calls `read` with the series and, for LATEST, the open bucket of the rule that writes to it.
fn read_samples(
    db: &mut Db,
    key: &[u8],
    latest: bool,
    read: impl FnOnce(&TimeSeries, Option<Sample>) -> Result<Rows, CommandError>,
) -> Result<Option<Rows>, CommandError> {
    db.touch(key);
    with_series(db, key, |series| {
        let open = match series.source().filter(|_| latest) {
            Some(source) => with_series(db, source, |source| open_bucket(source, key))?.flatten(),
            None => None,
        };
        read(series, open)
    })?
    .transpose()
}

/// Leaves a cold series in the tier, because all matches together may not fit in memory.
fn with_series<T>(
    db: &Db,
    key: &[u8],
    read: impl FnOnce(&TimeSeries) -> T,
) -> Result<Option<T>, CommandError> {
    match db.view_stored(key) {
        Some(stored) if stored.kind() == Kind::TimeSeries => {
            Ok(stored.with_value(|value| TimeSeries::from_ref(value).map(read))?)
        }
        _ => Ok(None),
    }
}

fn rows_of(samples: impl IntoIterator<Item = Sample>) -> Rows {
    let pairs = samples
        .into_iter()
        .map(|sample| (sample.time, sample.value));
    let (times, values) = pairs.unzip();
    Rows {
        times,
        values,
        width: 1,
    }
}

#[cfg(test)]
mod tests {
    use almandine_storage::Rng;

    use super::Query;

    #[test]
    fn arbitrary_arguments_are_parsed_or_refused() {
        let vocabulary = "- + 1 FILTER FILTER GROUPBY REDUCE sum SELECTED_LABELS WITHLABELS COUNT \
                          AGGREGATION EXCLUDEEMPTY LABELS VALUES a=b a=b a!= a=( a=() =(,) != =";
        let vocabulary = Vec::from_iter(vocabulary.split(' ').map(str::as_bytes));
        let mut rng = Rng::new(1);
        for command in ["ts.queryindex", "ts.querylabels", "ts.mget", "ts.mrange"] {
            for _ in 0..10_000 {
                let mut words = vocabulary[..rng.below(3)].to_vec();
                words.extend((0..rng.below(8)).map(|_| vocabulary[rng.below(vocabulary.len())]));
                if let Err(error) = Query::parse(command, &words) {
                    assert!(!error.text_bytes().is_empty());
                }
            }
        }
    }
}
