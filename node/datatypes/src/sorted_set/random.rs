//! ZRANDMEMBER.

use almandine_catalog::{CommandError, Flags, KeyFlags, KeySpec};
use almandine_protocol::{Reply, Version};
use almandine_storage::StrRef;
use almandine_storage::types::zset::LiveZset;

use super::FAMILY;
use crate::element::bulk;
use crate::random::{Count, distinct_ranks, repeat};
use crate::{Call, Command, CommandResult, Run};

/// Maximum count with WITHSCORES, where each member takes two reply elements.
const COUNT_MAX: usize = usize::MAX / 4;

fn zrandmember(call: &mut Call<'_>) -> CommandResult {
    let args = call.args;
    let count = match args.len() {
        2 => None,
        _ => Some(Count::parse(args, 2)?),
    };
    let with_scores = args.len() > 3;
    if args.len() > 4 || (with_scores && !args.is(3, "withscores")) {
        return Err(CommandError::SYNTAX);
    }
    if with_scores && count.is_some_and(|count| count.size() > COUNT_MAX) {
        return Err(CommandError::OUT_OF_RANGE);
    }
    let (reply, rng) = (&mut call.reply, &mut *call.rng);
    let zset = call.keys.zset(args.at(1))?;
    let length = zset.map_or(0, LiveZset::len);
    // RESP2 interleaves members and scores in a flat array.
    let width = match with_scores && reply.version() == Version::Resp2 {
        true => 2,
        false => 1,
    };
    let write_member = |reply: &mut Reply<'_>, (member, score): (StrRef<'_>, f64)| {
        write_member(reply, member, with_scores.then_some(score));
    };
    match (zset, count) {
        (None, None) => reply.null(),
        (None, Some(_)) => reply.array(0),
        (Some(zset), None) => zset
            .get(rng.below(length))
            .into_iter()
            .for_each(|drawn| write_member(reply, drawn)),
        (Some(zset), Some(Count::Distinct(count))) if count >= length => {
            reply.array(length * width);
            zset.iter().for_each(|entry| write_member(reply, entry));
        }
        (Some(zset), Some(Count::Distinct(count))) => {
            reply.array(count * width);
            for rank in distinct_ranks(length, count, rng) {
                zset.get(rank)
                    .into_iter()
                    .for_each(|drawn| write_member(reply, drawn));
            }
        }
        (Some(zset), Some(Count::Repeated(count))) => {
            reply.array(count.saturating_mul(width));
            repeat(reply, count, length, |reply| {
                let drawn = zset.get(rng.below(length));
                drawn
                    .into_iter()
                    .for_each(|drawn| write_member(reply, drawn));
            })?;
        }
    }
    Ok(())
}

fn write_member(reply: &mut Reply<'_>, member: StrRef<'_>, score: Option<f64>) {
    if score.is_some() && reply.version() == Version::Resp3 {
        reply.array(2);
    }
    bulk(reply, member);
    if let Some(score) = score {
        reply.double(score);
    }
}

pub static COMMANDS: &[Command] = &[Command {
    name: "zrandmember",
    arity: -2,
    flags: Flags::READONLY,
    keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
    since: "6.2.0",
    summary: "Returns random members of a sorted set.",
    complexity: "O(N) for N members",
    args: "key:key [options=(count:integer [WITHSCORES])]",
    tips: &["nondeterministic_output"],
    run: Run::Keyspace(zrandmember),
    ..FAMILY
}];
