//! SLOWLOG and COMMANDLOG: logs of slow commands, large requests and large replies.

use almandine_catalog::index::wrong_subcommand_syntax;
use almandine_catalog::{CommandError, Flags, Group};

use crate::commands::help;
use crate::commands::{Command, CommandResult, NodeCall, Run, write_bulks};
use crate::stats::commandlog::Kind;

/// Default number of entries returned.
const DEFAULT_COUNT: usize = 10;

fn commandlog_get(call: &mut NodeCall<'_>) -> CommandResult {
    let count = count(call)?;
    let kind = kind(call, 3)?;
    write_entries(call, kind, count);
    Ok(())
}

fn commandlog_len(call: &mut NodeCall<'_>) -> CommandResult {
    let kind = kind(call, 2)?;
    call.reply.length(call.stats.log.entries(kind).len());
    Ok(())
}

fn commandlog_reset(call: &mut NodeCall<'_>) -> CommandResult {
    let kind = kind(call, 2)?;
    call.stats.log.reset(kind);
    call.reply.ok();
    Ok(())
}

fn slowlog_get(call: &mut NodeCall<'_>) -> CommandResult {
    let count = match call.args.len() {
        2 => DEFAULT_COUNT,
        3 => count(call)?,
        _ => return Err(wrong_subcommand_syntax(call.args)),
    };
    write_entries(call, Kind::Slow, count);
    Ok(())
}

fn slowlog_len(call: &mut NodeCall<'_>) -> CommandResult {
    call.reply.length(call.stats.log.entries(Kind::Slow).len());
    Ok(())
}

fn slowlog_reset(call: &mut NodeCall<'_>) -> CommandResult {
    call.stats.log.reset(Kind::Slow);
    call.reply.ok();
    Ok(())
}

/// Parses the entry count at argument 2; -1 means all.
fn count(call: &NodeCall<'_>) -> Result<usize, CommandError> {
    let invalid = || CommandError::new("ERR count should be greater than or equal to -1");
    match call.args.integer(2).map_err(|_| invalid())? {
        -1 => Ok(usize::MAX),
        count => usize::try_from(count).map_err(|_| invalid()),
    }
}

/// Parses the log type at argument `i`.
fn kind(call: &NodeCall<'_>, i: usize) -> Result<Kind, CommandError> {
    Kind::parse(call.args.at(i)).ok_or(CommandError::new(
        "ERR type should be one of the following: slow, large-request, large-reply",
    ))
}

fn write_entries(call: &mut NodeCall<'_>, kind: Kind, count: usize) {
    let entries = call.stats.log.entries(kind).take(count);
    call.reply.array(entries.len());
    for entry in entries {
        call.reply.array(6);
        call.reply.integer(entry.id as i64);
        call.reply.integer(entry.time_s);
        call.reply
            .integer(i64::try_from(entry.value).unwrap_or(i64::MAX));
        write_bulks(&mut call.reply, &entry.args);
        call.reply.bulk(entry.peer.as_bytes());
        call.reply.bulk(&entry.name);
    }
}

const FAMILY: Command = Command {
    group: Group::Server,
    ..Command::DEFAULTS
};

pub(super) const COMMANDLOG: Command = Command {
    name: "commandlog",
    arity: -2,
    flags: Flags::empty(),
    since: "8.1.0",
    summary: "Groups the subcommands for the logs of slow commands, large requests and large replies.",
    complexity: "Depends on the subcommand.",
    run: Run::Container(&[
        Command {
            name: "commandlog|get",
            arity: 4,
            flags: Flags::ADMIN.union(Flags::LOADING).union(Flags::STALE),
            since: "8.1.0",
            summary: "Returns the newest entries of one log: slow commands, large requests or large replies.",
            complexity: "O(N) with N entries returned",
            args: "count:integer type=<SLOW|LARGE-REQUEST|LARGE-REPLY>",
            tips: &["request_policy:all_nodes", "nondeterministic_output"],
            run: Run::Node(commandlog_get),
            ..FAMILY
        },
        Command {
            name: "commandlog|help",
            arity: 2,
            flags: Flags::LOADING.union(Flags::STALE),
            since: "8.1.0",
            summary: "Describes the subcommands.",
            complexity: "O(1)",
            run: Run::Node(help::reply),
            ..FAMILY
        },
        Command {
            name: "commandlog|len",
            arity: 3,
            flags: Flags::ADMIN.union(Flags::LOADING).union(Flags::STALE),
            since: "8.1.0",
            summary: "Returns the number of entries in a command log.",
            complexity: "O(1)",
            args: "type=<SLOW|LARGE-REQUEST|LARGE-REPLY>",
            tips: &[
                "request_policy:all_nodes",
                "response_policy:agg_sum",
                "nondeterministic_output",
            ],
            run: Run::Node(commandlog_len),
            ..FAMILY
        },
        Command {
            name: "commandlog|reset",
            arity: 3,
            flags: Flags::ADMIN.union(Flags::LOADING).union(Flags::STALE),
            since: "8.1.0",
            summary: "Clears a command log.",
            complexity: "O(N) with N entries in the log",
            args: "type=<SLOW|LARGE-REQUEST|LARGE-REPLY>",
            tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
            run: Run::Node(commandlog_reset),
            ..FAMILY
        },
    ]),
    ..FAMILY
};

pub(super) const SLOWLOG: Command = Command {
    name: "slowlog",
    arity: -2,
    flags: Flags::empty(),
    since: "2.2.12",
    summary: "Groups the subcommands for the slow log.",
    complexity: "Depends on the subcommand.",
    run: Run::Container(&[
        Command {
            name: "slowlog|get",
            arity: -2,
            flags: Flags::ADMIN.union(Flags::LOADING).union(Flags::STALE),
            since: "2.2.12",
            summary: "Returns the newest entries of the slow log.",
            complexity: "O(N) with N entries returned",
            args: "[count:integer]",
            tips: &["request_policy:all_nodes", "nondeterministic_output"],
            run: Run::Node(slowlog_get),
            ..FAMILY
        },
        Command {
            name: "slowlog|help",
            arity: 2,
            flags: Flags::LOADING.union(Flags::STALE),
            since: "6.2.0",
            summary: "Describes the subcommands.",
            complexity: "O(1)",
            run: Run::Node(help::reply),
            ..FAMILY
        },
        Command {
            name: "slowlog|len",
            arity: 2,
            flags: Flags::ADMIN.union(Flags::LOADING).union(Flags::STALE),
            since: "2.2.12",
            summary: "Counts the slow log's entries.",
            complexity: "O(1)",
            tips: &[
                "request_policy:all_nodes",
                "response_policy:agg_sum",
                "nondeterministic_output",
            ],
            run: Run::Node(slowlog_len),
            ..FAMILY
        },
        Command {
            name: "slowlog|reset",
            arity: 2,
            flags: Flags::ADMIN.union(Flags::LOADING).union(Flags::STALE),
            since: "2.2.12",
            summary: "Clears the slow log.",
            complexity: "O(N) with N entries in the log",
            tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
            run: Run::Node(slowlog_reset),
            ..FAMILY
        },
    ]),
    ..FAMILY
};
