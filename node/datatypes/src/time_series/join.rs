//! TS.NRANGE and TS.NREVRANGE, which join several series by time.

use std::collections::HashSet;

use almandine_catalog::CommandError;
use almandine_protocol::Reply;
use almandine_storage::TimeSeries;
use almandine_storage::primitives::work::ELEMENT;

use super::query::Query;
use super::{RangeOptions, Rows, existing, links, parse_time, write_value};
use crate::{Call, CommandResult, work};

pub(super) fn range(call: &mut Call<'_>, is_reverse: bool) -> CommandResult {
    let args = call.args;
    let count = parse_time(args.at(1)).filter(|count| *count > 0);
    let count = count.ok_or(CommandError::new(
        "ERR TSDB: numkeys must be a positive integer",
    ))? as usize;
    let mut options = RangeOptions::parse_lists(
        &Vec::from_iter(args.from(2 + count)),
        count,
        call.command.name,
    )?;
    let widths = (0..count).map(|index| options.aggregations_of(index).len().max(1));
    let width = widths.sum();
    let too_many = Rows::too_many_for(call.reply.available(), width);
    options.stop_at(too_many);
    let mut budget = work::budget(call);
    let mut seen = HashSet::new();
    let mut columns = Vec::new();
    for (index, key) in args.from(2).take(count).enumerate() {
        let open_bucket = options.latest.then(|| links::latest(call, key)).flatten();
        let series = existing(call.keys.get_as::<TimeSeries>(key))?;
        let kinds = options.aggregations_of(index);
        let steps = series.stored_count() * kinds.len().max(1) * ELEMENT;
        if seen.insert(key) {
            budget.earn(steps);
        }
        budget.spend(steps)?;
        columns.push(
            Query {
                options: &options,
                series,
                kinds,
                is_reverse,
            }
            .run(open_bucket, &mut budget)?,
        );
        if columns[index].times.len() == too_many {
            return Err(CommandError::REPLY_TOO_LARGE);
        }
    }
    let mut times = Vec::from_iter(columns.iter().flat_map(|rows| &rows.times).copied());
    times.sort();
    times.dedup();
    if is_reverse {
        times.reverse();
    }
    times.truncate(options.count.unwrap_or(usize::MAX));
    if times.len() == too_many {
        return Err(CommandError::REPLY_TOO_LARGE);
    }
    budget.spend(times.len().saturating_mul(width * ELEMENT))?;
    write_joined(&mut call.reply, &times, &columns, width);
    Ok(())
}

fn write_joined(reply: &mut Reply<'_>, times: &[u64], columns: &[Rows], width: usize) {
    let mut positions = vec![0; columns.len()];
    let mut scratch = Vec::new();
    reply.array(times.len());
    for time in times {
        reply.array(2);
        reply.integer(time.cast_signed());
        reply.array(width);
        for (rows, position) in columns.iter().zip(&mut positions) {
            let row = (rows.times.get(*position) == Some(time)).then(|| rows.row(*position));
            *position += usize::from(row.is_some());
            for index in 0..rows.width {
                write_value(reply, row.map_or(f64::NAN, |row| row[index]), &mut scratch);
            }
        }
    }
}
