//! ZRANGE and its variants, which select members by rank, score or lexicographic order.

use std::ops::Range;

use almandine_catalog::events::Class;
use almandine_catalog::{ArgNote, Args, CommandError, Deprecated, Flags, KeyFlags, KeySpec};
use almandine_protocol::Version;
use almandine_storage::types::zset::{LiveIter, LiveZset, ZsetBuilder};
use almandine_storage::{Kind, Value, Zset};

use super::FAMILY;
use super::bounds::{Bounds, journal_ranks, lex_bound, score_bound};
use crate::element::bulk;
use crate::{Call, Command, CommandResult, Run};

/// The type of a range's bounds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum By {
    Rank,
    Score,
    Lex,
}

/// A parsed range request.
#[derive(Debug)]
struct Query<'a> {
    bounds: Bounds<'a>,
    reverse: bool,
    with_scores: bool,
    /// XX (Valkey 9.2): reply with null instead of an empty array for a missing key.
    reports_missing: bool,
    offset: i64,
    /// Maximum number of members; negative means unlimited.
    count: i64,
}

/// The argument layout of a range command.
#[derive(Debug, Clone, Copy)]
struct Syntax {
    /// Argument index of the first bound.
    at: usize,
    /// `None` if the BYSCORE and BYLEX options decide, as in ZRANGE.
    by: Option<By>,
    reverse: bool,
    allows_scores: bool,
}

fn zrange(call: &mut Call<'_>) -> CommandResult {
    reply_range(
        call,
        Syntax {
            at: 2,
            by: None,
            reverse: false,
            allows_scores: true,
        },
    )
}

fn zrevrange(call: &mut Call<'_>) -> CommandResult {
    reply_range(
        call,
        Syntax {
            at: 2,
            by: Some(By::Rank),
            reverse: true,
            allows_scores: true,
        },
    )
}

fn zrangebyscore(call: &mut Call<'_>) -> CommandResult {
    reply_range(
        call,
        Syntax {
            at: 2,
            by: Some(By::Score),
            reverse: false,
            allows_scores: true,
        },
    )
}

fn zrevrangebyscore(call: &mut Call<'_>) -> CommandResult {
    reply_range(
        call,
        Syntax {
            at: 2,
            by: Some(By::Score),
            reverse: true,
            allows_scores: true,
        },
    )
}

fn zrangebylex(call: &mut Call<'_>) -> CommandResult {
    reply_range(
        call,
        Syntax {
            at: 2,
            by: Some(By::Lex),
            reverse: false,
            allows_scores: true,
        },
    )
}

fn zrevrangebylex(call: &mut Call<'_>) -> CommandResult {
    reply_range(
        call,
        Syntax {
            at: 2,
            by: Some(By::Lex),
            reverse: true,
            allows_scores: true,
        },
    )
}

fn reply_range(call: &mut Call<'_>, syntax: Syntax) -> CommandResult {
    let query = parse(call.args, syntax)?;
    let Some(zset) = call.keys.zset(call.args.at(1))? else {
        match query.reports_missing {
            true => call.reply.null_array(),
            false => call.reply.array(0),
        }
        return Ok(());
    };
    let (members, count) = query.select(zset);
    let is_flat = call.reply.version() == Version::Resp2;
    call.reply.array(if query.with_scores && is_flat {
        count * 2
    } else {
        count
    });
    for (member, score) in members {
        if query.with_scores && !is_flat {
            call.reply.array(2);
        }
        bulk(&mut call.reply, member);
        if query.with_scores {
            call.reply.double(score);
        }
    }
    Ok(())
}

fn zrangestore(call: &mut Call<'_>) -> CommandResult {
    let query = parse(
        call.args,
        Syntax {
            at: 3,
            by: None,
            reverse: false,
            allows_scores: false,
        },
    )?;
    let (target, source) = (call.args.at(1), call.args.at(2));
    let mut builder = ZsetBuilder::new(call.rng);
    // A negative offset selects nothing here, but a Valkey replica would count from the end and store members.
    let mut is_ambiguous = query.offset < 0;
    if let Some(zset) = call.keys.zset(source)? {
        let (members, count) = query.select(zset);
        is_ambiguous |= query.bounds.depend_on_encoding(zset);
        if is_ambiguous && count > 0 {
            journal_ranks(
                call.changes,
                &[b"ZRANGESTORE", target, source],
                &query.ranks(zset),
            );
        }
        builder.reserve(count);
        for (member, score) in members {
            builder.add(member.bytes(&mut itoa::Buffer::new()), score);
        }
    }
    let stored = builder.finish(call.thresholds);
    if is_ambiguous && stored.is_empty() && call.keys.contains(target) {
        call.changes.journal(&[b"DEL", target]);
    }
    store(call, target, stored, "zrangestore", 1);
    Ok(())
}

/// Stores the result in `target` and counts `changes` modifications, or deletes `target` if the result is empty.
/// Replies with the result's size.
pub(crate) fn store(
    call: &mut Call<'_>,
    target: &[u8],
    stored: Zset,
    event: &'static str,
    changes: usize,
) {
    let count = stored.len();
    if count > 0 {
        call.changes
            .before_overwrite(call.keys, call.db, target, Kind::Zset);
        call.keys.insert(target, Value::Zset(stored), None);
        call.changes
            .modified_by(changes, call.db, target, Class::ZSET, event);
    } else if call.keys.delete(target) {
        call.changes
            .modified(call.db, target, Class::GENERIC, "del");
    }
    call.reply.length(count);
}

fn parse(args: Args<'_>, syntax: Syntax) -> Result<Query<'_>, CommandError> {
    let (mut by, mut reverse) = (syntax.by, syntax.reverse);
    let (mut with_scores, mut limit, mut i) = (false, None, syntax.at + 2);
    let mut reports_missing = false;
    while i < args.len() {
        if syntax.allows_scores && args.is(i, "withscores") {
            with_scores = true;
        } else if syntax.allows_scores && args.is(i, "xx") {
            reports_missing = true;
        } else if args.is(i, "limit") && i + 2 < args.len() {
            limit = Some((args.integer(i + 1)?, args.integer(i + 2)?));
            i += 2;
        } else if syntax.by.is_none() && !reverse && args.is(i, "rev") {
            reverse = true;
        } else if syntax.by.is_none() && by.is_none() && args.is(i, "byscore") {
            by = Some(By::Score);
        } else if syntax.by.is_none() && by.is_none() && args.is(i, "bylex") {
            by = Some(By::Lex);
        } else {
            return Err(CommandError::SYNTAX);
        }
        i += 1;
    }
    let by = by.unwrap_or(By::Rank);
    // Redis treats a count of -1 as no LIMIT.
    if limit.is_some_and(|(_, count)| count != -1) && by == By::Rank {
        return Err(CommandError::new(
            "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
        ));
    }
    if with_scores && by == By::Lex {
        return Err(CommandError::new(
            "ERR syntax error, WITHSCORES not supported in combination with BYLEX",
        ));
    }
    // Reversed score and lexicographic ranges give the upper bound first.
    let (low, high) = if reverse && by != By::Rank {
        (syntax.at + 1, syntax.at)
    } else {
        (syntax.at, syntax.at + 1)
    };
    let bounds = match by {
        By::Rank => Bounds::Rank(args.integer(low)?, args.integer(high)?),
        By::Score => Bounds::Score(score_bound(args.at(low))?, score_bound(args.at(high))?),
        By::Lex => Bounds::Lex(lex_bound(args.at(low))?, lex_bound(args.at(high))?),
    };
    let (offset, count) = limit.filter(|_| by != By::Rank).unwrap_or((0, -1));
    Ok(Query {
        bounds,
        reverse,
        with_scores,
        reports_missing,
        offset,
        count,
    })
}

impl Query<'_> {
    /// Returns the ascending ranks of the selected members.
    fn ranks(&self, zset: LiveZset<'_>) -> Range<usize> {
        let ranks = self.bounds.ranks(zset, self.reverse);
        let skipped = usize::try_from(self.offset)
            .unwrap_or(usize::MAX)
            .min(ranks.len());
        let left = ranks.len() - skipped;
        let count = usize::try_from(self.count).map_or(left, |count| count.min(left));
        let start = if self.reverse {
            ranks.end - skipped - count
        } else {
            ranks.start + skipped
        };
        start..start + count
    }

    /// Returns the selected members in the requested order, and their number.
    fn select<'z>(&self, zset: LiveZset<'z>) -> (std::iter::Take<LiveIter<'z>>, usize) {
        let ranks = self.ranks(zset);
        let count = ranks.len();
        let members = match (count, self.reverse) {
            (0, _) => zset.iter(),
            (_, false) => zset.iter_from(ranks.start),
            (_, true) => zset.iter_back_from(ranks.end - 1),
        };
        (members.take(count), count)
    }
}

const READ: Command = Command {
    arity: -4,
    flags: Flags::READONLY,
    keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
    complexity: "O(log(N)+M) where N is the size of the set and M that of the range",
    ..FAMILY
};

pub static COMMANDS: &[Command] = &[
    Command {
        name: "zrange",
        since: "1.2.0",
        summary: "Returns a range of members by rank, score or lexicographic order.",
        args: "key:key start stop [sortby=<BYSCORE|BYLEX>] [REV] [LIMIT limit=(offset:integer count:integer)] [WITHSCORES] [XX]",
        notes: &[
            ArgNote::on("sortby").since("6.2.0"),
            ArgNote::on("rev").since("6.2.0"),
            ArgNote::on("limit").since("6.2.0"),
        ],
        run: Run::Keyspace(zrange),
        ..READ
    },
    Command {
        name: "zrangebylex",
        since: "2.8.9",
        summary: "Returns the members in a lexicographic range.",
        args: "key:key min max [LIMIT limit=(offset:integer count:integer)]",
        deprecated: Deprecated::since("6.2.0", "`ZRANGE` with the `BYLEX` argument"),
        run: Run::Keyspace(zrangebylex),
        ..READ
    },
    Command {
        name: "zrangebyscore",
        since: "1.0.5",
        summary: "Returns the members in a range of scores.",
        args: "key:key min:double max:double [WITHSCORES] [LIMIT limit=(offset:integer count:integer)]",
        deprecated: Deprecated::since("6.2.0", "`ZRANGE` with the `BYSCORE` argument"),
        notes: &[ArgNote::on("withscores").since("2.0.0")],
        run: Run::Keyspace(zrangebyscore),
        ..READ
    },
    Command {
        name: "zrangestore",
        arity: -5,
        flags: Flags::DENYOOM.union(Flags::WRITE),
        keys: &[
            KeySpec::key(1, KeyFlags::OW.union(KeyFlags::UPDATE)),
            KeySpec::key(2, KeyFlags::RO_ACCESS),
        ],
        since: "6.2.0",
        summary: "Stores a range of a sorted set in another key.",
        complexity: "O(log(N)+M) where N is the size of the set and M that of the range",
        args: "dst:key src:key min max [sortby=<BYSCORE|BYLEX>] [REV] [LIMIT limit=(offset:integer count:integer)]",
        run: Run::Keyspace(zrangestore),
        ..FAMILY
    },
    Command {
        name: "zrevrange",
        since: "1.2.0",
        summary: "Returns the members in a range of ranks, highest score first.",
        args: "key:key start:integer stop:integer [WITHSCORES]",
        deprecated: Deprecated::since("6.2.0", "`ZRANGE` with the `REV` argument"),
        run: Run::Keyspace(zrevrange),
        ..READ
    },
    Command {
        name: "zrevrangebylex",
        since: "2.8.9",
        summary: "Returns the members in a lexicographic range, in descending order.",
        args: "key:key max min [LIMIT limit=(offset:integer count:integer)]",
        deprecated: Deprecated::since("6.2.0", "`ZRANGE` with the `REV` and `BYLEX` arguments"),
        run: Run::Keyspace(zrevrangebylex),
        ..READ
    },
    Command {
        name: "zrevrangebyscore",
        since: "2.2.0",
        summary: "Returns the members in a range of scores, highest first.",
        args: "key:key max:double min:double [WITHSCORES] [LIMIT limit=(offset:integer count:integer)]",
        deprecated: Deprecated::since("6.2.0", "`ZRANGE` with the `REV` and `BYSCORE` arguments"),
        run: Run::Keyspace(zrevrangebyscore),
        ..READ
    },
];

#[cfg(test)]
mod tests {
    use almandine_engine::commands::testing::Fixture;

    #[test]
    fn a_negative_offset_is_journalled_by_its_result() {
        let mut fixture = Fixture::new();
        fixture.run("ZADD from 1 a 2 b");
        fixture.run("SET to old");
        let request = "ZRANGESTORE to from 0 9 BYSCORE LIMIT -1 5";
        assert_eq!(fixture.side_effects(request), "1 | del to | DEL to");
        assert_eq!(fixture.side_effects(request), "0 | ");
    }
}
