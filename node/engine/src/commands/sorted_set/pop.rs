//! Blocking and non-blocking pops from a sorted set.

use almandine_catalog::{Acl, Args, CommandError, Flags, Group, KeyFlags, KeySpec};
use almandine_protocol::Version;
use almandine_storage::Kind;

use super::record_removal;
use crate::commands::wait::{PopQuery, deadline, wait_for};
use crate::commands::{Call, Command, CommandResult, NodeCall, Run};
use crate::registries::wait::NullReply;

/// The end to pop from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Min,
    Max,
}

fn zpopmin(call: &mut Call<'_>) -> CommandResult {
    pop(call, End::Min)
}

fn zpopmax(call: &mut Call<'_>) -> CommandResult {
    pop(call, End::Max)
}

fn pop(call: &mut Call<'_>, end: End) -> CommandResult {
    let (args, key) = (call.args, call.args.at(1));
    let max_count = match args.len() {
        2 => None,
        3 => Some(
            args.integer(2)
                .ok()
                .and_then(|count| usize::try_from(count).ok())
                .ok_or(CommandError::NOT_POSITIVE)?,
        ),
        _ => return Err(CommandError::SYNTAX),
    };
    let popped = take(call, key, end, max_count.unwrap_or(1))?;
    // RESP3 nests the pairs only if a count was given.
    let is_nested = max_count.is_some() && call.reply.version() == Version::Resp3;
    call.reply.array(if is_nested {
        popped.len()
    } else {
        popped.len() * 2
    });
    for (member, score) in &popped {
        if is_nested {
            call.reply.array(2);
        }
        call.reply.bulk(member);
        call.reply.double(*score);
    }
    Ok(())
}

fn zmpop(call: &mut Call<'_>) -> CommandResult {
    let query = PopQuery::parse(call.args, 1, parse_end)?;
    if !pop_from_first(call, query)? {
        call.reply.null_array();
    }
    Ok(())
}

fn bzmpop(call: &mut NodeCall<'_>) -> CommandResult {
    let query = PopQuery::parse(call.args, 2, parse_end)?;
    let deadline = deadline(call.args, 1, call.now_ms)?;
    if pop_from_first(&mut call.keys(), query)? {
        return Ok(());
    }
    let keys = query.keys(call.args);
    wait_for(call, Kind::Zset, keys, deadline, NullReply::Array)
}

/// Pops from the first non-empty sorted set. Returns `false` if there is none.
fn pop_from_first(call: &mut Call<'_>, query: PopQuery<End>) -> Result<bool, CommandError> {
    let end = query.end;
    for key in query.keys(call.args) {
        if call.keys.zset(key)?.is_none() {
            continue;
        }
        let popped = take(call, key, end, query.max_count)?;
        call.reply.array(2);
        call.reply.bulk(key);
        call.reply.array(popped.len());
        for (member, score) in &popped {
            call.reply.array(2);
            call.reply.bulk(member);
            call.reply.double(*score);
        }
        let count = itoa::Buffer::new().format(popped.len()).to_owned();
        call.changes
            .journal(&[pop_command(end), key, count.as_bytes()]);
        return Ok(true);
    }
    Ok(false)
}

fn bzpopmin(call: &mut NodeCall<'_>) -> CommandResult {
    pop_first(call, End::Min)
}

fn bzpopmax(call: &mut NodeCall<'_>) -> CommandResult {
    pop_first(call, End::Max)
}

fn pop_first(call: &mut NodeCall<'_>, end: End) -> CommandResult {
    let (args, last) = (call.args, call.args.len() - 1);
    let deadline = deadline(args, last, call.now_ms)?;
    for key in args.from(1).take(last - 1) {
        if call.dbs[call.db].zset(key)?.is_none() {
            continue;
        }
        for (member, score) in take(&mut call.keys(), key, end, 1)? {
            call.reply.array(3);
            call.reply.bulk(key);
            call.reply.bulk(&member);
            call.reply.double(score);
        }
        call.changes.journal(&[pop_command(end), key]);
        return Ok(());
    }
    wait_for(
        call,
        Kind::Zset,
        args.from(1).take(last - 1),
        deadline,
        NullReply::Array,
    )
}

/// Pops up to `max_count` members, records the change and deletes the key if it is now empty.
fn take(
    call: &mut Call<'_>,
    key: &[u8],
    end: End,
    max_count: usize,
) -> Result<Vec<(Vec<u8>, f64)>, CommandError> {
    let Some(zset) = call.keys.zset_mut(key)? else {
        return Ok(Vec::new());
    };
    let (length, count) = (zset.len(), max_count.min(zset.len()));
    if count == 0 {
        return Ok(Vec::new());
    }
    let members = match end {
        End::Min => zset.iter(),
        End::Max => zset.iter_back_from(length - 1),
    };
    let popped = members
        .take(count)
        .map(|(member, score)| (member.to_vec(), score))
        .collect();
    zset.remove_range(if end == End::Min {
        0..count
    } else {
        length - count..length
    });
    record_removal(
        call,
        key,
        if end == End::Min {
            "zpopmin"
        } else {
            "zpopmax"
        },
    );
    Ok(popped)
}

fn parse_end(args: Args<'_>, i: usize) -> Result<End, CommandError> {
    if args.is(i, "min") {
        Ok(End::Min)
    } else if args.is(i, "max") {
        Ok(End::Max)
    } else {
        Err(CommandError::SYNTAX)
    }
}

fn pop_command(end: End) -> &'static [u8] {
    if end == End::Min {
        b"ZPOPMIN"
    } else {
        b"ZPOPMAX"
    }
}

const FAMILY: Command = Command {
    acl: Acl::SORTEDSET,
    group: Group::SortedSet,
    ..Command::DEFAULTS
};

pub(in crate::commands) static COMMANDS: &[Command] = &[
    Command {
        name: "bzmpop",
        arity: -5,
        flags: Flags::BLOCKING
            .union(Flags::MOVABLEKEYS)
            .union(Flags::WRITE),
        keys: &[KeySpec::counted(
            2,
            KeyFlags::RW.union(KeyFlags::ACCESS).union(KeyFlags::DELETE),
        )],
        since: "7.0.0",
        summary: "Pops members from the first non-empty sorted set, blocking while all are empty.",
        complexity: "O(K)+O(M*log(N)) for K keys and M members",
        args: "timeout:double numkeys:integer key:key... where=<MIN|MAX> [COUNT count:integer]",
        run: Run::Node(bzmpop),
        ..FAMILY
    },
    Command {
        name: "bzpopmax",
        arity: -3,
        flags: Flags::BLOCKING.union(Flags::FAST).union(Flags::WRITE),
        keys: &[KeySpec::keys(
            1,
            -2,
            KeyFlags::RW.union(KeyFlags::ACCESS).union(KeyFlags::DELETE),
        )],
        since: "5.0.0",
        summary: "Pops the highest-scoring member of the first non-empty sorted set, blocking while all are empty.",
        complexity: "O(log(N))",
        args: "key:key... timeout:double",
        run: Run::Node(bzpopmax),
        ..FAMILY
    },
    Command {
        name: "bzpopmin",
        arity: -3,
        flags: Flags::BLOCKING.union(Flags::FAST).union(Flags::WRITE),
        keys: &[KeySpec::keys(
            1,
            -2,
            KeyFlags::RW.union(KeyFlags::ACCESS).union(KeyFlags::DELETE),
        )],
        since: "5.0.0",
        summary: "Pops the lowest-scoring member of the first non-empty sorted set, blocking while all are empty.",
        complexity: "O(log(N))",
        args: "key:key... timeout:double",
        run: Run::Node(bzpopmin),
        ..FAMILY
    },
    Command {
        name: "zmpop",
        arity: -4,
        flags: Flags::MOVABLEKEYS.union(Flags::WRITE),
        keys: &[KeySpec::counted(
            1,
            KeyFlags::RW.union(KeyFlags::ACCESS).union(KeyFlags::DELETE),
        )],
        since: "7.0.0",
        summary: "Pops members from the first non-empty sorted set.",
        complexity: "O(K)+O(M*log(N)) for K keys and M members",
        args: "numkeys:integer key:key... where=<MIN|MAX> [COUNT count:integer]",
        run: Run::Keyspace(zmpop),
        ..FAMILY
    },
    Command {
        name: "zpopmax",
        arity: -2,
        flags: Flags::FAST.union(Flags::WRITE),
        keys: &[KeySpec::key(
            1,
            KeyFlags::RW.union(KeyFlags::ACCESS).union(KeyFlags::DELETE),
        )],
        since: "5.0.0",
        summary: "Pops the highest-scoring members of a sorted set.",
        complexity: "O(log(N)*M) for M members",
        args: "key:key [count:integer]",
        run: Run::Keyspace(zpopmax),
        ..FAMILY
    },
    Command {
        name: "zpopmin",
        arity: -2,
        flags: Flags::FAST.union(Flags::WRITE),
        keys: &[KeySpec::key(
            1,
            KeyFlags::RW.union(KeyFlags::ACCESS).union(KeyFlags::DELETE),
        )],
        since: "5.0.0",
        summary: "Pops the lowest-scoring members of a sorted set.",
        complexity: "O(log(N)*M) for M members",
        args: "key:key [count:integer]",
        run: Run::Keyspace(zpopmin),
        ..FAMILY
    },
];
