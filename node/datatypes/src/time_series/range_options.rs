//! The arguments of range queries.

use almandine_catalog::CommandError;
use almandine_protocol::number;
use almandine_storage::types::time_series::{Aggregation, Buckets, TIME_MAX};

use super::options::Words;
use super::parse_time;

pub(super) const UNKNOWN_AGGREGATION: CommandError =
    CommandError::new("ERR TSDB: Unknown aggregation type");
/// The most aggregations of one series in a query.
const AGGREGATIONS_MAX: usize = 16;

#[derive(Debug, Clone)]
pub struct RangeOptions {
    pub(super) from: u64,
    pub(super) to: u64,
    /// Whether a destination includes the open bucket of its rule.
    pub latest: bool,
    /// The most rows.
    pub count: Option<usize>,
    /// The times that pass, in ascending order.
    pub(super) times: Option<Vec<u64>>,
    /// The lowest and the highest value that pass.
    pub(super) values: Option<(f64, f64)>,
    pub(super) grouping: Option<Grouping>,
}

/// AGGREGATION and the options that depend on it.
#[derive(Debug, Clone)]
pub(super) struct Grouping {
    /// One list for each key of TS.NRANGE, and otherwise a single list.
    pub(super) kinds: Vec<Vec<Aggregation>>,
    pub(super) buckets: Buckets,
    /// How long after its start a bucket is reported.
    pub(super) offset: u64,
    pub(super) reports_empty: bool,
}

pub(super) fn parse_bounds(from: &[u8], to: &[u8]) -> Result<(u64, u64), CommandError> {
    let from = if from == b"-" {
        Some(0)
    } else {
        parse_time(from)
    };
    let to = if to == b"+" {
        Some(TIME_MAX)
    } else {
        parse_time(to)
    };
    Ok((
        from.ok_or(CommandError::new("ERR TSDB: wrong fromTimestamp"))?,
        to.ok_or(CommandError::new("ERR TSDB: wrong toTimestamp"))?,
    ))
}

pub(super) fn check_duration(duration: i64) -> Result<u64, CommandError> {
    (duration > 0)
        .then_some(duration.cast_unsigned())
        .ok_or(CommandError::new(
            "ERR TSDB: bucketDuration must be greater than zero",
        ))
}

fn parse_count(words: Words<'_>, lists: usize) -> Result<Option<usize>, CommandError> {
    // `count` also names an aggregation and a reducer.
    let kinds = words
        .position("aggregation")
        .map_or(0..0, |at| at + 1..at + 1 + lists);
    let reducer = words.position("reduce").map(|at| at + 1);
    let is_option = |at: &usize| {
        words.0[*at].eq_ignore_ascii_case(b"count") && !kinds.contains(at) && reducer != Some(*at)
    };
    let Some(at) = (0..words.0.len()).find(is_option) else {
        return Ok(None);
    };
    words
        .get(at + 1)
        .ok_or(CommandError::new("ERR TSDB: COUNT argument is missing"))?;
    match words.parse(at + 1, number::parse_i64, "COUNT")? {
        count @ 1.. => Ok(Some(count as usize)),
        _ => Err(CommandError::new("ERR TSDB: Invalid COUNT value")),
    }
}

fn parse_kinds(list: &[u8]) -> Result<Vec<Aggregation>, CommandError> {
    let names = list.split(|byte| *byte == b',');
    if names.clone().count() > AGGREGATIONS_MAX {
        return Err(CommandError::new("ERR TSDB: Too many aggregation types"));
    }
    names
        .map(|name| Aggregation::from_name(name).ok_or(UNKNOWN_AGGREGATION))
        .collect()
}

fn parse_grouping(
    words: Words<'_>,
    lists: usize,
    command: &str,
) -> Result<Option<Grouping>, CommandError> {
    let Some(start) = words.position("aggregation").map(|at| at + 1) else {
        return Ok(None);
    };
    let end = start + lists;
    let duration = words.parse(end, number::parse_i64, "AGGREGATION")?;
    let kinds = words.0[start..end]
        .iter()
        .map(|list| parse_kinds(list))
        .collect::<Result<_, _>>()?;
    let duration = check_duration(duration)?;
    let empty = words.position("empty");
    if empty.is_some_and(|at| at != end + 1 && at != end + 3) {
        return Err(CommandError::new(
            "ERR TSDB: EMPTY flag should be the 3rd or 5th flag after AGGREGATION flag",
        ));
    }
    let mut offset = 0;
    if let Some(at) = words.position("buckettimestamp") {
        if at != end + 1 && at != end + 2 {
            return Err(CommandError::new(
                "ERR TSDB: BUCKETTIMESTAMP flag should be the 3rd or 4th flag after AGGREGATION flag",
            ));
        }
        let word = words
            .get(at + 1)
            .ok_or_else(|| CommandError::arity(command))?;
        offset = match &word.to_ascii_lowercase()[..] {
            b"-" | b"start" => 0,
            b"~" | b"mid" => duration / 2,
            b"+" | b"end" => duration,
            _ => {
                return Err(CommandError::new(
                    "ERR TSDB: unknown BUCKETTIMESTAMP parameter",
                ));
            }
        };
    }
    Ok(Some(Grouping {
        kinds,
        buckets: Buckets {
            duration,
            alignment: 0,
        },
        offset,
        reports_empty: empty.is_some(),
    }))
}

fn align(
    grouping: Option<&mut Grouping>,
    word: &[u8],
    from: &[u8],
    to: &[u8],
) -> Result<(), &'static str> {
    let alignment = match &word.to_ascii_lowercase()[..] {
        b"-" | b"start" => parse_time(from)
            .ok_or("ERR TSDB: start alignment can only be used with explicit start timestamp"),
        b"+" | b"end" => parse_time(to)
            .ok_or("ERR TSDB: end alignment can only be used with explicit end timestamp"),
        _ => Ok(parse_time(word).ok_or("ERR TSDB: unknown ALIGN parameter")?),
    };
    let grouping = grouping.ok_or("ERR TSDB: ALIGN parameter can only be used with AGGREGATION")?;
    grouping.buckets.alignment = alignment?;
    Ok(())
}

fn parse_values(words: Words<'_>) -> Result<(f64, f64), CommandError> {
    words.get(1).ok_or(CommandError::new(
        "ERR TSDB: FILTER_BY_VALUE one or more arguments are missing",
    ))?;
    Ok((
        words.parse(0, number::parse_double, "MIN")?,
        words.parse(1, number::parse_double, "MAX")?,
    ))
}

fn parse_times(words: Words<'_>) -> Result<Vec<u64>, CommandError> {
    let mut times = Vec::from_iter(words.0.iter().map_while(|word| parse_time(word)));
    times.sort_unstable();
    (!times.is_empty())
        .then_some(times)
        .ok_or(CommandError::new(
            "ERR TSDB: FILTER_BY_TS one or more arguments are missing",
        ))
}

impl RangeOptions {
    /// Parses the bounds of a range and the options that follow them. `command` is for errors.
    pub fn parse(args: &[&[u8]], command: &str) -> Result<RangeOptions, CommandError> {
        RangeOptions::parse_lists(args, 1, command)
    }

    /// Like [`RangeOptions::parse`], with this many lists after AGGREGATION.
    pub(super) fn parse_lists(
        args: &[&[u8]],
        lists: usize,
        command: &str,
    ) -> Result<RangeOptions, CommandError> {
        let [start, end, rest @ ..] = args else {
            return Err(CommandError::arity(command));
        };
        let (from, to) = parse_bounds(start, end)?;
        let words = Words(rest);
        let count = parse_count(words, lists)?;
        let mut grouping = parse_grouping(words, lists, command)?;
        if let Some(rest) = words.after("align") {
            let word = rest.get(0).ok_or_else(|| CommandError::arity(command))?;
            align(grouping.as_mut(), word, start, end).map_err(CommandError::new)?;
        }
        Ok(RangeOptions {
            from,
            to,
            count,
            grouping,
            latest: words.has("latest"),
            values: words
                .after("filter_by_value")
                .map(parse_values)
                .transpose()?,
            times: words.after("filter_by_ts").map(parse_times).transpose()?,
        })
    }

    pub fn aggregations(&self) -> &[Aggregation] {
        self.aggregations_of(0)
    }

    pub(super) fn aggregations_of(&self, list: usize) -> &[Aggregation] {
        self.grouping
            .as_ref()
            .map_or(&[], |grouping| &grouping.kinds[list])
    }
}
