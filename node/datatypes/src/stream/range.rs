//! XLEN, XRANGE and XREVRANGE.

use std::ops::RangeInclusive;

use almandine_catalog::{Args, CommandError, Flags, KeyFlags, KeySpec};
use almandine_protocol::Reply;
use almandine_storage::Stream;
use almandine_storage::types::list::End;
use almandine_storage::types::stream::{Entry, Id};

use super::{FAMILY, entries, ids};
use crate::{Call, Command, CommandResult, Run};

fn xlen(call: &mut Call<'_>) -> CommandResult {
    let stream = call.keys.get_as::<Stream>(call.args.at(1))?;
    call.reply.integer(stream.map_or(0, Stream::len) as i64);
    Ok(())
}

fn xrange(call: &mut Call<'_>) -> CommandResult {
    let (start, stop) = (
        ids::parse_start(call.args.at(2))?,
        ids::parse_stop(call.args.at(3))?,
    );
    reply_range(call, start..=stop, End::Right)
}

fn xrevrange(call: &mut Call<'_>) -> CommandResult {
    let (start, stop) = (
        ids::parse_start(call.args.at(3))?,
        ids::parse_stop(call.args.at(2))?,
    );
    reply_range(call, start..=stop, End::Left)
}

fn reply_range(call: &mut Call<'_>, ids: RangeInclusive<Id>, towards: End) -> CommandResult {
    let count = count(call.args)?.unwrap_or(usize::MAX);
    let Some(stream) = call.keys.get_as::<Stream>(call.args.at(1))? else {
        call.reply.array(0);
        return Ok(());
    };
    stream.load_range(ids.clone(), towards, count, call.parts)?;
    match towards {
        _ if count == 0 => call.reply.null_array(),
        End::Right => write(&mut call.reply, stream.range(ids).take(count)),
        End::Left => write(&mut call.reply, stream.range_back(ids).take(count)),
    }
    Ok(())
}

fn write<'a>(reply: &mut Reply<'_>, range: impl Iterator<Item = Entry<'a>>) {
    let (header, mut length) = (reply.reserve(), 0);
    for entry in range {
        entries::entry(reply, &entry);
        length += 1;
    }
    reply.fill_array(header, length);
}

/// Parses `[COUNT count]`. A negative count is treated as 0.
fn count(args: Args<'_>) -> Result<Option<usize>, CommandError> {
    let mut count = None;
    for i in (4..args.len()).step_by(2) {
        if !args.is(i, "count") || i + 1 == args.len() {
            return Err(CommandError::SYNTAX);
        }
        count = Some(usize::try_from(args.integer(i + 1)?).unwrap_or(0));
    }
    Ok(count)
}

pub static COMMANDS: &[Command] = &[
    Command {
        name: "xlen",
        arity: 2,
        flags: Flags::FAST.union(Flags::READONLY),
        keys: &[KeySpec::key(1, KeyFlags::RO)],
        since: "5.0.0",
        summary: "Counts the entries of a stream.",
        complexity: "O(1)",
        args: "key:key",
        run: Run::Keyspace(xlen),
        ..FAMILY
    },
    Command {
        name: "xrange",
        arity: -4,
        flags: Flags::READONLY,
        keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
        since: "5.0.0",
        summary: "Returns the stream entries in a range of IDs.",
        complexity: "O(N) with N being the number of returned entries",
        args: "key:key start end [COUNT count:integer]",
        run: Run::Keyspace(xrange),
        ..FAMILY
    },
    Command {
        name: "xrevrange",
        arity: -4,
        flags: Flags::READONLY,
        keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
        since: "5.0.0",
        summary: "Returns the stream entries in a range of IDs, newest first.",
        complexity: "O(N) with N being the number of returned entries",
        args: "key:key end start [COUNT count:integer]",
        run: Run::Keyspace(xrevrange),
        ..FAMILY
    },
];
