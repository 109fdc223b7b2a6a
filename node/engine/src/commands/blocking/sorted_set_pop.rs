//! Blocking and non-blocking pops from a sorted set.

use almandine_catalog::{Acl, Args, CommandError, Flags, Group, KeyFlags, KeySpec};
use almandine_datatypes::sorted_set::record_removal;
use almandine_protocol::{Reply, Version};
use almandine_storage::{Db, Kind, WrongType, Zset};

use super::pop::{PopEnd, bmpop, bpop, mpop};
use crate::commands::{Call, Command, CommandResult, Run};

/// The end to pop from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Min,
    Max,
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
    if max_count.is_some() && call.reply.version() == Version::Resp3 {
        write_scored(&mut call.reply, &popped);
        return Ok(());
    }
    call.reply.array(popped.len() * 2);
    for (member, score) in &popped {
        call.reply.bulk(member);
        call.reply.double(*score);
    }
    Ok(())
}

impl PopEnd for End {
    const KIND: Kind = Kind::Zset;

    fn parse(args: Args<'_>, i: usize) -> Result<Self, CommandError> {
        if args.is(i, "min") {
            Ok(End::Min)
        } else if args.is(i, "max") {
            Ok(End::Max)
        } else {
            Err(CommandError::SYNTAX)
        }
    }

    fn exists(keys: &mut Db, key: &[u8]) -> Result<bool, WrongType> {
        Ok(keys.zset(key)?.is_some())
    }

    fn command(self) -> &'static [u8] {
        match self {
            End::Min => b"ZPOPMIN",
            End::Max => b"ZPOPMAX",
        }
    }

    fn pop_one(self, call: &mut Call<'_>, key: &[u8]) -> CommandResult {
        for (member, score) in take(call, key, self, 1)? {
            call.reply.array(3);
            call.reply.bulk(key);
            call.reply.bulk(&member);
            call.reply.double(score);
        }
        Ok(())
    }

    fn pop_many(
        self,
        call: &mut Call<'_>,
        key: &[u8],
        count: usize,
    ) -> Result<usize, CommandError> {
        let popped = take(call, key, self, count)?;
        write_scored(&mut call.reply, &popped);
        Ok(popped.len())
    }
}

/// Writes an array of `[member, score]` pairs.
pub(super) fn write_scored(reply: &mut Reply<'_>, members: &[(Vec<u8>, f64)]) {
    reply.array(members.len());
    for (member, score) in members {
        reply.array(2);
        reply.bulk(member);
        reply.double(*score);
    }
}

/// Pops up to `max_count` members, records the change and deletes the key if it is now empty.
fn take(
    call: &mut Call<'_>,
    key: &[u8],
    end: End,
    max_count: usize,
) -> Result<Vec<(Vec<u8>, f64)>, CommandError> {
    let Some(zset) = call.keys.get_mut::<Zset>(key)? else {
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
    let (ranks, event) = match end {
        End::Min => (0..count, "zpopmin"),
        End::Max => (length - count..length, "zpopmax"),
    };
    zset.remove_range(ranks);
    record_removal(call, key, event);
    Ok(popped)
}

const FAMILY: Command = Command {
    acl: Acl::SORTEDSET,
    group: Group::SortedSet,
    since: "5.0.0",
    ..Command::DEFAULTS
};

pub(in crate::commands) static COMMANDS: &[Command] = &[
    Command {
        name: "bzmpop",
        arity: -5,
        flags: Flags::BLOCKING
            .union(Flags::MOVABLEKEYS)
            .union(Flags::WRITE),
        keys: &[KeySpec::counted(2, KeyFlags::RW_ACCESS_DELETE)],
        since: "7.0.0",
        summary: "Pops members from the first non-empty sorted set, blocking while all are empty.",
        complexity: "O(K)+O(M*log(N)) for K keys and M members",
        args: "timeout:double numkeys:integer key:key... where=<MIN|MAX> [COUNT count:integer]",
        run: Run::Node(bmpop::<End>),
        ..FAMILY
    },
    Command {
        name: "bzpopmax",
        arity: -3,
        flags: Flags::BLOCKING.union(Flags::FAST).union(Flags::WRITE),
        keys: &[KeySpec::keys(1, -2, KeyFlags::RW_ACCESS_DELETE)],
        summary: "Pops the highest-scoring member of the first non-empty sorted set, blocking while all are empty.",
        complexity: "O(log(N))",
        args: "key:key... timeout:double",
        run: Run::Node(|call| bpop(call, End::Max)),
        ..FAMILY
    },
    Command {
        name: "bzpopmin",
        arity: -3,
        flags: Flags::BLOCKING.union(Flags::FAST).union(Flags::WRITE),
        keys: &[KeySpec::keys(1, -2, KeyFlags::RW_ACCESS_DELETE)],
        summary: "Pops the lowest-scoring member of the first non-empty sorted set, blocking while all are empty.",
        complexity: "O(log(N))",
        args: "key:key... timeout:double",
        run: Run::Node(|call| bpop(call, End::Min)),
        ..FAMILY
    },
    Command {
        name: "zmpop",
        arity: -4,
        flags: Flags::MOVABLEKEYS.union(Flags::WRITE),
        keys: &[KeySpec::counted(1, KeyFlags::RW_ACCESS_DELETE)],
        since: "7.0.0",
        summary: "Pops members from the first non-empty sorted set.",
        complexity: "O(K)+O(M*log(N)) for K keys and M members",
        args: "numkeys:integer key:key... where=<MIN|MAX> [COUNT count:integer]",
        run: Run::Keyspace(mpop::<End>),
        ..FAMILY
    },
    Command {
        name: "zpopmax",
        arity: -2,
        flags: Flags::FAST.union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW_ACCESS_DELETE)],
        summary: "Pops the highest-scoring members of a sorted set.",
        complexity: "O(log(N)*M) for M members",
        args: "key:key [count:integer]",
        run: Run::Keyspace(|call| pop(call, End::Max)),
        ..FAMILY
    },
    Command {
        name: "zpopmin",
        arity: -2,
        flags: Flags::FAST.union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW_ACCESS_DELETE)],
        summary: "Pops the lowest-scoring members of a sorted set.",
        complexity: "O(log(N)*M) for M members",
        args: "key:key [count:integer]",
        run: Run::Keyspace(|call| pop(call, End::Min)),
        ..FAMILY
    },
];
