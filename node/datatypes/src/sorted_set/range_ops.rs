//! Commands that count or remove the members in a range.

use almandine_catalog::{Flags, KeyFlags, KeySpec};
use almandine_storage::Zset;

use super::bounds::{Bounds, journal_ranks, lex_bound, score_bound};
use super::{FAMILY, record_removal};
use crate::{Call, Command, CommandResult, Run};

fn zcount(call: &mut Call<'_>) -> CommandResult {
    let bounds = Bounds::Score(score_bound(call.args.at(2))?, score_bound(call.args.at(3))?);
    count(call, bounds)
}

fn zlexcount(call: &mut Call<'_>) -> CommandResult {
    let bounds = Bounds::Lex(lex_bound(call.args.at(2))?, lex_bound(call.args.at(3))?);
    count(call, bounds)
}

fn count(call: &mut Call<'_>, bounds: Bounds<'_>) -> CommandResult {
    let zset = call.keys.zset(call.args.at(1))?;
    // `false`: the range is not reversed.
    let count = zset.map_or(0, |zset| bounds.ranks(zset, false).len());
    call.reply.length(count);
    Ok(())
}

fn zremrangebyrank(call: &mut Call<'_>) -> CommandResult {
    let bounds = Bounds::Rank(call.args.integer(2)?, call.args.integer(3)?);
    remove(call, bounds, "zremrangebyrank")
}

fn zremrangebyscore(call: &mut Call<'_>) -> CommandResult {
    let bounds = Bounds::Score(score_bound(call.args.at(2))?, score_bound(call.args.at(3))?);
    remove(call, bounds, "zremrangebyscore")
}

fn zremrangebylex(call: &mut Call<'_>) -> CommandResult {
    let bounds = Bounds::Lex(lex_bound(call.args.at(2))?, lex_bound(call.args.at(3))?);
    remove(call, bounds, "zremrangebylex")
}

fn remove(call: &mut Call<'_>, bounds: Bounds<'_>, event: &'static str) -> CommandResult {
    let key = call.args.at(1);
    let mut removed = 0;
    if let Some(zset) = call.keys.get_mut::<Zset>(key)? {
        let ranks = bounds.ranks(zset.live(), false);
        removed = ranks.len();
        if removed > 0 && bounds.depend_on_encoding(zset.live()) {
            journal_ranks(call.changes, &[b"ZREMRANGEBYRANK", key], &ranks);
        }
        zset.remove_range(ranks);
    }
    if removed > 0 {
        record_removal(call, key, event);
    }
    call.reply.length(removed);
    Ok(())
}

const REMOVE: Command = Command {
    arity: 4,
    flags: Flags::WRITE,
    keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::DELETE))],
    complexity: "O(log(N)+M) where N is the size of the set and M that of the range",
    ..FAMILY
};

pub static COMMANDS: &[Command] = &[
    Command {
        name: "zcount",
        arity: 4,
        flags: Flags::FAST.union(Flags::READONLY),
        keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
        since: "2.0.0",
        summary: "Counts the members in a range of scores.",
        complexity: "O(log(N))",
        args: "key:key min:double max:double",
        run: Run::Keyspace(zcount),
        ..FAMILY
    },
    Command {
        name: "zlexcount",
        arity: 4,
        flags: Flags::FAST.union(Flags::READONLY),
        keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
        since: "2.8.9",
        summary: "Counts the members in a lexicographic range.",
        complexity: "O(log(N))",
        args: "key:key min max",
        run: Run::Keyspace(zlexcount),
        ..FAMILY
    },
    Command {
        name: "zremrangebylex",
        since: "2.8.9",
        summary: "Removes the members in a lexicographic range.",
        args: "key:key min max",
        run: Run::Keyspace(zremrangebylex),
        ..REMOVE
    },
    Command {
        name: "zremrangebyrank",
        since: "2.0.0",
        summary: "Removes the members in a range of ranks.",
        args: "key:key start:integer stop:integer",
        run: Run::Keyspace(zremrangebyrank),
        ..REMOVE
    },
    Command {
        name: "zremrangebyscore",
        since: "1.2.0",
        summary: "Removes the members in a range of scores.",
        args: "key:key min:double max:double",
        run: Run::Keyspace(zremrangebyscore),
        ..REMOVE
    },
];
