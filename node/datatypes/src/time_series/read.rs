//! Commands that read the samples of one series.

use almandine_catalog::{Args, CommandError};
use almandine_protocol::Reply;
use almandine_storage::types::time_series::TIME_MAX;
use almandine_storage::{Db, TimeSeries};

use super::{
    INVALID_TIME, RangeOptions, Rows, WRONG_TYPE, existing, links, parse_time, write_sample,
};
use crate::{Call, CommandResult, work};

pub(super) fn get(call: &mut Call<'_>) -> CommandResult {
    let key = call.args.at(1);
    if call.args.len() > 3 {
        return Err(call.command.wrong_arity());
    }
    let mut sample = existing(call.keys.get_as::<TimeSeries>(key))?.last();
    if call.args.is(2, "latest") {
        sample = links::latest(call, key).or(sample);
    } else if call.args.len() == 3 {
        return Err(CommandError::new("ERR TSDB: wrong 3rd argument"));
    }
    write_sample(&mut call.reply, sample);
    Ok(())
}

pub(super) fn range(call: &mut Call<'_>, is_reverse: bool) -> CommandResult {
    let key = call.args.at(1);
    // A missing key is reported before invalid options.
    let options = RangeOptions::parse(&Vec::from_iter(call.args.from(2)), call.command.name);
    let open_bucket = options
        .as_ref()
        .is_ok_and(|options| options.latest)
        .then(|| links::latest(call, key))
        .flatten();
    let mut budget = work::budget(call);
    let series = existing(call.keys.get_as(key))?;
    let mut options = options?;
    options.stop_at(Rows::too_many_for(call.reply.available(), options.width()));
    options
        .run(series, open_bucket, is_reverse, &mut budget)?
        .write(&mut call.reply)
}

/// The arguments of TS.READ.
#[derive(Debug)]
pub struct ReadOptions {
    /// The earliest time, with `+` and `$` resolved.
    pub from: u64,
    /// `None` without BLOCK.
    pub timeout_ms: Option<i64>,
    min_count: usize,
    pub max_count: usize,
}

impl ReadOptions {
    pub fn parse(args: Args<'_>, series: Option<&TimeSeries>) -> Result<ReadOptions, CommandError> {
        let newest = series.and_then(TimeSeries::last).map(|last| last.time);
        let from = match args.at(2) {
            b"-" => 0,
            b"+" => newest.unwrap_or(0),
            b"$" => newest.map_or(0, |time| time + 1),
            text => parse_time(text).ok_or(INVALID_TIME)?,
        };
        let number = |at, min, error| {
            parse_time(args.at(at))
                .filter(|number| *number >= min)
                .ok_or(CommandError::new(error))
        };
        let mut options = ReadOptions {
            from,
            timeout_ms: None,
            min_count: 0,
            max_count: usize::MAX,
        };
        let mut at = 3;
        while at < args.len() {
            if args.is(at, "block") && at + 2 < args.len() {
                options.timeout_ms = Some(
                    number(
                        at + 1,
                        0,
                        "ERR TSDB: BLOCK milliseconds must be a non-negative integer",
                    )?
                    .cast_signed(),
                );
                options.min_count = number(
                    at + 2,
                    1,
                    "ERR TSDB: BLOCK min_count must be a positive integer",
                )? as usize;
                at += 3;
            } else if args.is(at, "max_count") && at + 1 < args.len() {
                options.max_count =
                    number(at + 1, 1, "ERR TSDB: MAX_COUNT must be a positive integer")? as usize;
                at += 2;
            } else {
                return Err(CommandError::arity("ts.read"));
            }
        }
        if options.min_count > options.max_count {
            return Err(CommandError::new(
                "ERR TSDB: BLOCK min_count must be <= MAX_COUNT",
            ));
        }
        Ok(options)
    }

    /// Whether there are enough samples to reply before the timeout.
    pub fn is_satisfied(&self, series: &TimeSeries) -> bool {
        series.stored_count() >= self.min_count
            && series
                .range(self.from, TIME_MAX)
                .take(self.min_count)
                .count()
                == self.min_count
    }
}

/// Writes the reply of TS.READ, for which a missing key has no samples.
pub fn write_from(
    reply: &mut Reply<'_>,
    keys: &mut Db,
    key: &[u8],
    from: u64,
    max_count: usize,
) -> CommandResult {
    let series = keys.get_as::<TimeSeries>(key).map_err(|_| WRONG_TYPE)?;
    let samples = series
        .into_iter()
        .flat_map(|series| series.range(from, TIME_MAX));
    let count = max_count.min(Rows::too_many_for(reply.available(), 1));
    Rows::of(samples.take(count)).write(reply)
}
