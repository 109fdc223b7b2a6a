//! Unions, intersections and differences of sorted sets and sets.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::{HashMap, HashSet};

use almandine_catalog::{ArgNote, Args, CommandError, Flags, KeyFlags, KeySpec};
use almandine_protocol::{Version, number};
use almandine_storage::Db;
use almandine_storage::types::zset::ZsetBuilder;

use super::FAMILY;
use super::inputs::{Aggregate, Input};
use super::range::store;
use crate::{Call, Command, CommandResult, Run, work};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operation {
    Union,
    Inter,
    Diff,
}

/// The parsed inputs and options.
struct Query<'a> {
    inputs: Vec<Input<'a>>,
    aggregate: Aggregate,
    with_scores: bool,
}

/// Members and their scores.
type Scores<'a> = Vec<(Cow<'a, [u8]>, f64)>;

fn zunion(call: &mut Call<'_>) -> CommandResult {
    reply_result(call, Operation::Union)
}

fn zinter(call: &mut Call<'_>) -> CommandResult {
    reply_result(call, Operation::Inter)
}

fn zdiff(call: &mut Call<'_>) -> CommandResult {
    reply_result(call, Operation::Diff)
}

fn zunionstore(call: &mut Call<'_>) -> CommandResult {
    store_result(call, Operation::Union, "zunionstore")
}

fn zinterstore(call: &mut Call<'_>) -> CommandResult {
    store_result(call, Operation::Inter, "zinterstore")
}

fn zdiffstore(call: &mut Call<'_>) -> CommandResult {
    store_result(call, Operation::Diff, "zdiffstore")
}

fn reply_result(call: &mut Call<'_>, operation: Operation) -> CommandResult {
    let query = parse(call, 1, operation, true)?;
    let with_scores = query.with_scores;
    let mut result = combine(call.keys, query, operation);
    // Zeros of both signs are equal, and no score is NaN.
    let by_score = |a: f64, b: f64| a.partial_cmp(&b).unwrap_or(Ordering::Equal);
    result.sort_by(|a, b| by_score(a.1, b.1).then_with(|| a.0.cmp(&b.0)));
    let is_flat = call.reply.version() == Version::Resp2;
    call.reply.array(if with_scores && is_flat {
        result.len() * 2
    } else {
        result.len()
    });
    for (member, score) in &result {
        if with_scores && !is_flat {
            call.reply.array(2);
        }
        call.reply.bulk(member);
        if with_scores {
            call.reply.double(*score);
        }
    }
    Ok(())
}

fn store_result(call: &mut Call<'_>, operation: Operation, event: &'static str) -> CommandResult {
    let query = parse(call, 2, operation, false)?;
    let result = combine(call.keys, query, operation);
    let mut builder = ZsetBuilder::new(call.rng);
    builder.reserve(result.len());
    for (member, score) in result {
        builder.add(&member, score);
    }
    let stored = builder.finish(call.thresholds);
    let target = call.args.at(1);
    // Counts as one change, regardless of the size of the result.
    store(call, target, stored, event, 1);
    Ok(())
}

fn zintercard(call: &mut Call<'_>) -> CommandResult {
    let (args, mut inputs) = (call.args, inputs(call, 1)?);
    let (mut limit, mut i) = (0, 2 + inputs.len());
    while i < args.len() {
        if !args.is(i, "limit") || i + 1 == args.len() {
            return Err(CommandError::SYNTAX);
        }
        let parsed = args
            .integer(i + 1)
            .ok()
            .and_then(|limit| usize::try_from(limit).ok());
        limit = parsed.ok_or(CommandError::new("ERR LIMIT can't be negative"))?;
        i += 2;
    }
    let max_count = if limit == 0 { usize::MAX } else { limit };
    inputs.sort_by_key(|input| input.size);
    let (db, mut count) = (&mut *call.keys, 0);
    if let [smallest, rest @ ..] = inputs.as_slice() {
        let lookups: Vec<_> = rest.iter().map(|input| input.scores(db)).collect();
        let common = smallest
            .members(db)
            .filter(|(member, _)| lookups.iter().all(|score_of| score_of(member).is_some()));
        count = common.take(max_count).count();
    }
    call.reply.length(count);
    Ok(())
}

fn parse<'a>(
    call: &mut Call<'a>,
    at: usize,
    operation: Operation,
    allows_scores: bool,
) -> Result<Query<'a>, CommandError> {
    let mut query = Query {
        inputs: inputs(call, at)?,
        aggregate: Aggregate::Sum,
        with_scores: false,
    };
    let (args, count) = (call.args, query.inputs.len());
    let (mut i, combines_scores) = (at + 1 + count, operation != Operation::Diff);
    while i < args.len() {
        if combines_scores && args.is(i, "weights") && args.len() - i > count {
            for (input, text) in query.inputs.iter_mut().zip(args.from(i + 1)) {
                input.weight = number::parse_double(text)
                    .ok_or(CommandError::new("ERR weight value is not a float"))?;
            }
            i += count + 1;
        } else if combines_scores && args.is(i, "aggregate") && i + 1 < args.len() {
            query.aggregate = aggregate(args, i + 1)?;
            i += 2;
        } else if allows_scores && args.is(i, "withscores") {
            query.with_scores = true;
            i += 1;
        } else {
            return Err(CommandError::SYNTAX);
        }
    }
    Ok(query)
}

/// Parses `numkeys key ...` at argument `at`. Type errors take precedence over errors in the options.
fn inputs<'a>(call: &mut Call<'a>, at: usize) -> Result<Vec<Input<'a>>, CommandError> {
    let keys = call.args.from(at + 1).take(key_count(call, at)?);
    work::check_sources(call, keys.clone(), work::traversal_steps)?;
    keys.map(|key| Input::find(call.keys, key)).collect()
}

fn key_count(call: &Call<'_>, at: usize) -> Result<usize, CommandError> {
    let count = call.args.integer(at)?;
    if count < 1 {
        let name = call.command.name;
        return Err(CommandError::text(format!(
            "ERR at least 1 input key is needed for '{name}' command"
        )));
    }
    let available = call.args.len() - at - 1;
    usize::try_from(count)
        .ok()
        .filter(|count| *count <= available)
        .ok_or(CommandError::SYNTAX)
}

fn aggregate(args: Args<'_>, i: usize) -> Result<Aggregate, CommandError> {
    let words = [
        ("sum", Aggregate::Sum),
        ("min", Aggregate::Min),
        ("max", Aggregate::Max),
        ("count", Aggregate::Count),
    ];
    words
        .into_iter()
        .find(|(word, _)| args.is(i, word))
        .map(|(_, aggregate)| aggregate)
        .ok_or(CommandError::SYNTAX)
}

/// Aggregates from the smallest input to the largest, like Redis, because floating-point sums depend on the order.
fn combine<'d>(db: &'d Db, mut query: Query<'_>, operation: Operation) -> Scores<'d> {
    let aggregate = query.aggregate;
    if operation != Operation::Diff {
        query.inputs.sort_by_key(|input| input.size);
    }
    let (Operation::Inter | Operation::Diff, [first, rest @ ..]) =
        (operation, query.inputs.as_slice())
    else {
        return union(db, &query);
    };
    let mut result = Scores::with_capacity(first.size);
    result.extend(
        first
            .members(db)
            .map(|(member, score)| (member, aggregate.weighted_or_zero(score, first.weight))),
    );
    let total: usize = rest.iter().map(|input| input.size).sum();
    if operation == Operation::Diff
        && first.size.saturating_mul(rest.len()) > 4 * (first.size + total)
    {
        // Probing many small inputs for each member would take quadratic time.
        let members = rest.iter().flat_map(|input| input.members(db));
        let excluded: HashSet<_> = members.map(|(member, _)| member).collect();
        result.retain(|(member, _)| !excluded.contains(member));
        return result;
    }
    for input in rest {
        let score_of = input.scores(db);
        result.retain_mut(|(member, sum)| {
            let Some(score) = score_of(member) else {
                return operation == Operation::Diff;
            };
            *sum = aggregate.combine(*sum, aggregate.weighted(score, input.weight));
            operation == Operation::Inter
        });
    }
    result
}

/// Keeps the members in the order of the inputs, whose sorted runs make the final sort cheaper.
fn union<'d>(db: &'d Db, query: &Query<'_>) -> Scores<'d> {
    let largest = query.inputs.last().map_or(0, |input| input.size);
    let (mut result, mut positions) = (
        Scores::with_capacity(largest),
        HashMap::with_capacity(largest),
    );
    for input in &query.inputs {
        for (member, score) in input.members(db) {
            let score = query.aggregate.weighted_or_zero(score, input.weight);
            let at = *positions.entry(member.clone()).or_insert(result.len());
            match result.get_mut(at) {
                Some((_, sum)) => *sum = query.aggregate.combine(*sum, score),
                None => result.push((member, score)),
            }
        }
    }
    result
}

const STORE: Command = Command {
    arity: -4,
    flags: Flags::DENYOOM.union(Flags::MOVABLEKEYS).union(Flags::WRITE),
    keys: &[
        KeySpec::key(1, KeyFlags::OW.union(KeyFlags::UPDATE)),
        KeySpec::counted(2, KeyFlags::RO_ACCESS),
    ],
    ..FAMILY
};

const COMBINE: Command = Command {
    arity: -3,
    flags: Flags::MOVABLEKEYS.union(Flags::READONLY),
    keys: &[KeySpec::counted(1, KeyFlags::RO_ACCESS)],
    ..FAMILY
};

pub static COMMANDS: &[Command] = &[
    Command {
        name: "zdiff",
        since: "6.2.0",
        summary: "Returns the difference between the first sorted set and the remaining ones.",
        complexity: "O(N) for N members in total",
        args: "numkeys:integer key:key... [WITHSCORES]",
        run: Run::Keyspace(zdiff),
        ..COMBINE
    },
    Command {
        name: "zdiffstore",
        since: "6.2.0",
        summary: "Stores the difference between the first sorted set and the remaining ones.",
        complexity: "O(N*log(N)) for N members in total",
        args: "destination:key numkeys:integer key:key...",
        run: Run::Keyspace(zdiffstore),
        ..STORE
    },
    Command {
        name: "zinter",
        since: "6.2.0",
        summary: "Returns the intersection of the given sorted sets.",
        complexity: "O(N*K) for N members of the smallest of K sets",
        args: "numkeys:integer key:key... [WEIGHTS weight:integer...] [AGGREGATE aggregate=<SUM|MIN|MAX|COUNT>] [WITHSCORES]",
        notes: &[ArgNote::on("aggregate/count").since("8.8.0")],
        run: Run::Keyspace(zinter),
        ..COMBINE
    },
    Command {
        name: "zintercard",
        since: "7.0.0",
        summary: "Returns the size of the intersection of the given sorted sets.",
        complexity: "O(N*K) for N members of the smallest of K sets",
        args: "numkeys:integer key:key... [LIMIT limit:integer]",
        run: Run::Keyspace(zintercard),
        ..COMBINE
    },
    Command {
        name: "zinterstore",
        since: "2.0.0",
        summary: "Stores the intersection of the given sorted sets.",
        complexity: "O(N*K)+O(M*log(M)) for N members of the smallest of K sets and M results",
        args: "destination:key numkeys:integer key:key... [WEIGHTS weight:integer...] [AGGREGATE aggregate=<SUM|MIN|MAX|COUNT>]",
        notes: &[ArgNote::on("aggregate/count").since("8.8.0")],
        run: Run::Keyspace(zinterstore),
        ..STORE
    },
    Command {
        name: "zunion",
        since: "6.2.0",
        summary: "Returns the union of the given sorted sets.",
        complexity: "O(N)+O(M*log(M)) for N members in total and M results",
        args: "numkeys:integer key:key... [WEIGHTS weight:integer...] [AGGREGATE aggregate=<SUM|MIN|MAX|COUNT>] [WITHSCORES]",
        notes: &[ArgNote::on("aggregate/count").since("8.8.0")],
        run: Run::Keyspace(zunion),
        ..COMBINE
    },
    Command {
        name: "zunionstore",
        since: "2.0.0",
        summary: "Stores the union of the given sorted sets.",
        complexity: "O(N)+O(M*log(M)) for N members in total and M results",
        args: "destination:key numkeys:integer key:key... [WEIGHTS weight:integer...] [AGGREGATE aggregate=<SUM|MIN|MAX|COUNT>]",
        notes: &[ArgNote::on("aggregate/count").since("8.8.0")],
        run: Run::Keyspace(zunionstore),
        ..STORE
    },
];
