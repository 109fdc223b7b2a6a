//! ZREM, ZCARD, ZSCAN, and score and rank lookups.

use almandine_catalog::{CommandError, Flags, KeyFlags, KeySpec};
use almandine_protocol::Reply;
use almandine_storage::Zset;
use almandine_storage::types::zset::LiveZset;

use super::{FAMILY, record_removal};
use crate::{Call, Command, CommandResult, Run, scan};

fn zrem(call: &mut Call<'_>) -> CommandResult {
    let key = call.args.at(1);
    let mut removed = 0;
    if let Some(zset) = call.keys.get_mut::<Zset>(key)? {
        removed = call
            .args
            .from(2)
            .filter(|member| zset.remove(member).is_some())
            .count();
    }
    if removed > 0 {
        record_removal(call, key, "zrem");
    }
    call.reply.length(removed);
    Ok(())
}

fn zcard(call: &mut Call<'_>) -> CommandResult {
    let count = call.keys.zset(call.args.at(1))?.map_or(0, LiveZset::len);
    call.reply.length(count);
    Ok(())
}

fn zscore(call: &mut Call<'_>) -> CommandResult {
    let zset = call.keys.zset_scores(call.args.at(1))?;
    match zset.and_then(|zset| zset.score(call.args.at(2))) {
        Some(score) => call.reply.double(score),
        None => call.reply.null(),
    }
    Ok(())
}

fn zmscore(call: &mut Call<'_>) -> CommandResult {
    let zset = call.keys.zset_scores(call.args.at(1))?;
    call.reply.array(call.args.len() - 2);
    for member in call.args.from(2) {
        match zset.and_then(|zset| zset.score(member)) {
            Some(score) => call.reply.double(score),
            None => call.reply.null(),
        }
    }
    Ok(())
}

fn zrank(call: &mut Call<'_>) -> CommandResult {
    rank(call, false)
}

fn zrevrank(call: &mut Call<'_>) -> CommandResult {
    rank(call, true)
}

fn rank(call: &mut Call<'_>, reverse: bool) -> CommandResult {
    let (args, member) = (call.args, call.args.at(2));
    let with_score = args.len() > 3;
    if args.len() > 4 {
        return Err(call.command.wrong_arity());
    }
    if with_score && !args.is(3, "withscore") {
        return Err(CommandError::SYNTAX);
    }
    let zset = call.keys.zset(args.at(1))?;
    let found = zset.and_then(|zset| {
        let rank = zset.rank(member)?;
        let rank = if reverse { zset.len() - 1 - rank } else { rank };
        Some((rank, zset.score(member)?))
    });
    match found {
        None if with_score => call.reply.null_array(),
        None => call.reply.null(),
        Some((rank, score)) => {
            if with_score {
                call.reply.array(2);
            }
            call.reply.length(rank);
            if with_score {
                call.reply.double(score);
            }
        }
    }
    Ok(())
}

fn zscan(call: &mut Call<'_>) -> CommandResult {
    let cursor = scan::cursor(call.args.at(2))?;
    let zset = call.keys.zset_scores(call.args.at(1))?;
    let options = scan::Options::parse(call.args, 3, scan::ScanKind::Scores);
    let Some(zset) = zset else {
        call.reply.array(2);
        call.reply.bulk(b"0");
        call.reply.array(0);
        return Ok(());
    };
    let mut digits = itoa::Buffer::new();
    // Redis formats ZSCAN scores differently for the skiplist encoding: with `%.17g`.
    let print: fn(&mut Reply<'_>, f64) = if zset.is_packed() {
        |reply, score| reply.bulk_double(score)
    } else {
        |reply, score| reply.bulk_double_g17(score)
    };
    options?.page(&mut call.reply, call.cursors, cursor, |cursor, page| {
        zset.scan(cursor, &mut |member, score| {
            page.pair(member.bytes(&mut digits), |reply| print(reply, score));
        })
    })
}

const READ: Command = Command {
    flags: Flags::FAST.union(Flags::READONLY),
    keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
    ..FAMILY
};

pub static COMMANDS: &[Command] = &[
    Command {
        name: "zcard",
        arity: 2,
        flags: Flags::FAST.union(Flags::READONLY),
        keys: &[KeySpec::key(1, KeyFlags::RO)],
        since: "1.2.0",
        summary: "Counts the members of a sorted set.",
        complexity: "O(1)",
        args: "key:key",
        run: Run::Keyspace(zcard),
        ..FAMILY
    },
    Command {
        name: "zmscore",
        arity: -3,
        since: "6.2.0",
        summary: "Returns the scores of several sorted set members.",
        complexity: "O(N) for N members",
        args: "key:key member...",
        run: Run::Keyspace(zmscore),
        ..READ
    },
    Command {
        name: "zrank",
        arity: -3,
        since: "2.0.0",
        summary: "Returns the rank of a member, counting from the lowest score.",
        complexity: "O(log(N))",
        args: "key:key member [WITHSCORE]",
        run: Run::Keyspace(zrank),
        ..READ
    },
    Command {
        name: "zrem",
        arity: -3,
        flags: Flags::FAST.union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::DELETE))],
        since: "1.2.0",
        summary: "Removes members from a sorted set.",
        complexity: "O(M*log(N)) for M members",
        args: "key:key member...",
        run: Run::Keyspace(zrem),
        ..FAMILY
    },
    Command {
        name: "zrevrank",
        arity: -3,
        since: "2.0.0",
        summary: "Returns the rank of a member, counting from the highest score.",
        complexity: "O(log(N))",
        args: "key:key member [WITHSCORE]",
        run: Run::Keyspace(zrevrank),
        ..READ
    },
    Command {
        name: "zscan",
        arity: -3,
        flags: Flags::READONLY,
        keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
        since: "2.8.0",
        summary: "Reads a sorted set in batches, using a cursor.",
        complexity: "O(1) for every call",
        args: "key:key cursor:integer [MATCH pattern:pattern] [COUNT count:integer]",
        tips: &["nondeterministic_output"],
        run: Run::Keyspace(zscan),
        ..FAMILY
    },
    Command {
        name: "zscore",
        arity: 3,
        since: "1.2.0",
        summary: "Returns the score of a sorted set member.",
        complexity: "O(1)",
        args: "key:key member",
        run: Run::Keyspace(zscore),
        ..READ
    },
];
