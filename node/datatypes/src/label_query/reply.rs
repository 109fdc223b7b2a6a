//! Combines the matches of all shards into a reply.

use std::collections::{BTreeMap, BTreeSet};

use almandine_catalog::CommandError;
use almandine_protocol::{Reply, Version};
use almandine_storage::types::time_series::{Accumulator, Aggregation, Sample};

use super::{Grouping, Match, Output, Query, Ranges, Shown, rows_of};
use crate::CommandResult;
use crate::time_series::{Rows, write_sample};

const UNREADABLE: CommandError = CommandError::new(
    "NOPERM TSDB: current user doesn't have read permission to one or more keys that match the specified filter",
);

impl Query<'_> {
    /// Writes the reply. `may_read` checks the user's permission for a key.
    pub fn write(
        &self,
        mut matches: Vec<Match>,
        may_read: &dyn Fn(&[u8]) -> bool,
        reply: &mut Reply<'_>,
    ) -> CommandResult {
        matches.sort_by(|left, right| left.key.cmp(&right.key));
        let readable_labels = || {
            let readable = matches.iter().filter(|series| may_read(&series.key));
            readable.flat_map(|series| series.labels.iter())
        };
        match &self.output {
            // As with KEYS, listing names needs no permission for the keys.
            Output::Keys => {
                reply.set(matches.len());
                matches.iter().for_each(|series| reply.bulk(&series.key));
            }
            Output::Names => write_distinct(reply, readable_labels().map(|(name, _)| name)),
            Output::Values(wanted) => {
                let labels = readable_labels().filter(|(name, _)| name == wanted);
                write_distinct(reply, labels.map(|(_, value)| value));
            }
            _ if !matches.iter().all(|series| may_read(&series.key)) => return Err(UNREADABLE),
            Output::Newest { .. } => {
                start_entries(reply, matches.len());
                for series in &matches {
                    start_series(reply, &series.key, 2);
                    self.shown.write(reply, || series.labels.iter());
                    write_sample(reply, samples(&series.rows).next());
                }
            }
            Output::Ranges(ranges) => match ranges.grouping {
                Some(grouping) => self.write_groups(reply, ranges, grouping, &matches)?,
                None => self.write_ranges(reply, ranges, matches)?,
            },
        }
        Ok(())
    }

    fn write_ranges(
        &self,
        reply: &mut Reply<'_>,
        ranges: &Ranges<'_>,
        mut matches: Vec<Match>,
    ) -> CommandResult {
        if ranges.excludes_empty {
            matches.retain(|series| !series.rows.times.is_empty());
        }
        let aggregations = ranges.options.aggregations().iter();
        let aggregations = Vec::from_iter(aggregations.map(|kind| kind.name().as_bytes()));
        start_entries(reply, matches.len());
        for series in matches {
            start_series(reply, &series.key, 3);
            self.shown.write(reply, || series.labels.iter());
            write_metadata(reply, b"aggregators", &aggregations);
            series.rows.write(reply)?;
        }
        Ok(())
    }

    fn write_groups(
        &self,
        reply: &mut Reply<'_>,
        ranges: &Ranges<'_>,
        Grouping { label, reducer }: Grouping<'_>,
        matches: &[Match],
    ) -> CommandResult {
        let mut groups = BTreeMap::<&[u8], Vec<&Match>>::new();
        for series in matches {
            if let Some(value) = series.labels.get(label) {
                groups.entry(value).or_default().push(series);
            }
        }
        start_entries(reply, groups.len());
        for (value, members) in groups {
            let keys = Vec::from_iter(members.iter().map(|series| &*series.key));
            let joined_keys = keys.join(&b',');
            let labels: [(&[u8], &[u8]); 3] = [
                (label, value),
                (b"__reducer__", reducer.name().as_bytes()),
                (b"__source__", &joined_keys),
            ];
            let labels = match (self.shown, reply.version()) {
                (Shown::All, Version::Resp3) => &labels[..1],
                _ => &labels[..],
            };
            start_series(reply, &[label, value].join(&b'='), 4);
            self.shown.write(reply, || labels.iter().copied());
            write_metadata(reply, b"reducers", &[reducer.name().as_bytes()]);
            write_metadata(reply, b"sources", &keys);
            merge(&members, ranges, reducer).write(reply)?;
        }
        Ok(())
    }
}

impl Shown<'_> {
    fn write<'l, I>(self, reply: &mut Reply<'_>, labels: impl Fn() -> I)
    where
        I: Iterator<Item = (&'l [u8], &'l [u8])>,
    {
        match self {
            Shown::Nothing => start_entries(reply, 0),
            Shown::All => {
                start_entries(reply, labels().count());
                labels().for_each(|(name, value)| write_label(reply, name, Some(value)));
            }
            Shown::Selected(names) => {
                start_entries(reply, names.len());
                for wanted in names {
                    // Redis ignores case here, though not in filters.
                    match labels().find(|(name, _)| name.eq_ignore_ascii_case(wanted)) {
                        Some((name, value)) => write_label(reply, name, Some(value)),
                        None => write_label(reply, wanted, None),
                    }
                }
            }
        }
    }
}

/// Iterates over rows that have one value each.
fn samples(rows: &Rows) -> impl Iterator<Item = Sample> {
    std::iter::zip(&rows.times, &rows.values).map(|(&time, &value)| Sample { time, value })
}

/// Returns one row for each time at which a member has a sample.
fn merge(members: &[&Match], ranges: &Ranges<'_>, reducer: Aggregation) -> Rows {
    let mut all = Vec::from_iter(members.iter().flat_map(|series| samples(&series.rows)));
    // A stable sort adds the values in the order of their keys, so rounding does not depend on the shards.
    match ranges.is_reverse {
        true => all.sort_by_key(|sample| std::cmp::Reverse(sample.time)),
        false => all.sort_by_key(|sample| sample.time),
    }
    let rows = all
        .chunk_by(|left, right| left.time == right.time)
        .map(|simultaneous| Sample {
            time: simultaneous[0].time,
            value: reduce(simultaneous, reducer),
        });
    rows_of(rows.take(ranges.count))
}

fn reduce(samples: &[Sample], reducer: Aggregation) -> f64 {
    use Aggregation::{Count, CountAll, CountNan};
    if !matches!(reducer, Count | CountNan | CountAll)
        && samples.iter().all(|sample| sample.value.is_nan())
    {
        return f64::NAN;
    }
    let mut accumulator = Accumulator::new(reducer);
    for sample in samples {
        accumulator.add(*sample);
    }
    accumulator.value()
}

fn write_distinct<'t>(reply: &mut Reply<'_>, texts: impl Iterator<Item = &'t [u8]>) {
    let mut distinct = BTreeSet::<&[u8]>::new();
    distinct.extend(texts);
    reply.set(distinct.len());
    distinct.into_iter().for_each(|text| reply.bulk(text));
}

/// Starts a map, which in RESP2 is an array with an array for each entry.
fn start_entries(reply: &mut Reply<'_>, count: usize) {
    match reply.version() {
        Version::Resp2 => reply.array(count),
        Version::Resp3 => reply.map(count),
    }
}

fn start_series(reply: &mut Reply<'_>, name: &[u8], resp3_fields: usize) {
    if reply.version() == Version::Resp2 {
        reply.array(3);
        reply.bulk(name);
    } else {
        reply.bulk(name);
        reply.array(resp3_fields);
    }
}

fn write_label(reply: &mut Reply<'_>, name: &[u8], value: Option<&[u8]>) {
    if reply.version() == Version::Resp2 {
        reply.array(2);
    }
    reply.bulk(name);
    match value {
        Some(value) => reply.bulk(value),
        None => reply.null(),
    }
}

/// Writes a field that only RESP3 has.
fn write_metadata(reply: &mut Reply<'_>, name: &[u8], values: &[&[u8]]) {
    if reply.version() == Version::Resp3 {
        reply.map(1);
        reply.bulk(name);
        reply.array(values.len());
        values.iter().for_each(|value| reply.bulk(value));
    }
}
