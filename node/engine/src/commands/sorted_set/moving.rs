//! Moving members from one sorted set to another, with their scores.

use almandine_catalog::events::Class;
use almandine_catalog::{Acl, Args, Fault, Flags, Group, KeyFlags, KeySpec};
use almandine_storage::{Kind, StrRef, ValueRef, Zset};

use super::bounds::{Bounds, score_edge};
use super::note_removed;
use crate::commands::wait::{deadline, pop_count, wait_for};
use crate::commands::{Call, Command, Outcome, Run};
use crate::others::wait::Nothing;

/// The source members to move.
enum Choice<'a> {
    /// Up to this many members with the lowest scores.
    Min(usize),
    /// Up to this many members with the highest scores.
    Max(usize),
    /// A limited number of members in a score range, lowest first.
    Scores(Bounds<'a>, usize),
    /// The listed members, optionally only if they exist (XX) or do not exist (NX) in the destination.
    Named {
        members: Vec<&'a [u8]>,
        if_there: Option<bool>,
    },
}

fn zmove(call: &mut Call<'_>) -> Outcome {
    let args = call.args;
    let choice = if args.is(3, "byscore") {
        let (Some(low), Some(high)) = (args.get(4), args.get(5)) else {
            return Err(Fault::SYNTAX);
        };
        let bounds = Bounds::Score(score_edge(low)?, score_edge(high)?);
        Choice::Scores(bounds, pop_count(args, 6, usize::MAX)?)
    } else {
        end(args, pop_count(args, 4, 1)?)?
    };
    answer(call, &choice).map(drop)
}

fn bzmove(call: &mut Call<'_>) -> Outcome {
    let args = call.args;
    let choice = end(args, 1)?;
    let deadline = deadline(args, 4, call.now_ms)?;
    let most = pop_count(args, 5, 1)?;
    let choice = match choice {
        Choice::Min(_) => Choice::Min(most),
        _ => Choice::Max(most),
    };
    if call.db().zset(args.at(1))?.is_some() || args.at(1) == args.at(2) {
        if answer(call, &choice)? {
            let words = args.from(1).take(3).chain(args.from(5));
            let command: Vec<&[u8]> = std::iter::once(b"ZMOVE".as_slice()).chain(words).collect();
            call.changes.journal(&command);
        }
        return Ok(());
    }
    let source = std::iter::once(args.at(1));
    wait_for(call, Kind::Zset, source, deadline, Nothing::Array)
}

fn zmovemember(call: &mut Call<'_>) -> Outcome {
    const MISPLACED: Fault =
        Fault::new("ERR Mandatory argument MEMBERS is missing or not at the right position");
    let (args, mut if_there, mut members, mut i) = (call.args, None, None, 3);
    while i < args.len() {
        if args.is(i, "nx") || args.is(i, "xx") {
            let wanted = args.is(i, "xx");
            if if_there
                .replace(wanted)
                .is_some_and(|before| before != wanted)
            {
                return Err(Fault::new(
                    "ERR XX and NX options at the same time are not compatible",
                ));
            }
            i += 1;
        } else if args.is(i, "members") && members.is_none() {
            let count = args.integer(i + 1).ok().filter(|count| *count > 0);
            let count = count.ok_or(Fault::new(
                "ERR Number of members must be a positive integer",
            ))?;
            let left = args.len() - i - 2;
            let count = usize::try_from(count).ok().filter(|count| *count <= left);
            let count = count.ok_or(Fault::new(
                "ERR The `num-members` parameter must match the number of arguments",
            ))?;
            members = Some(args.from(i + 2).take(count).collect());
            i += 2 + count;
        } else if members.is_none() {
            return Err(MISPLACED);
        } else {
            return Err(Fault::SYNTAX);
        }
    }
    let members = members.ok_or(MISPLACED)?;
    answer(call, &Choice::Named { members, if_there }).map(drop)
}

/// Parses MIN or MAX at argument 3.
fn end<'a>(args: Args<'_>, most: usize) -> Result<Choice<'a>, Fault> {
    if args.is(3, "min") {
        Ok(Choice::Min(most))
    } else if args.is(3, "max") {
        Ok(Choice::Max(most))
    } else {
        Err(Fault::SYNTAX)
    }
}

/// Moves members and replies with them and their scores. Returns `false` if none were moved.
fn answer(call: &mut Call<'_>, choice: &Choice<'_>) -> Result<bool, Fault> {
    let (source, target) = (call.args.at(1), call.args.at(2));
    let db = &mut call.dbs[call.db];
    let is_there = db.zset(source)?.is_some();
    if !is_there || source == target {
        call.reply.null_array();
        return Ok(false);
    }
    db.zset(target)?;
    let chosen = match db.view(source) {
        Some(ValueRef::Zset(from)) => match db.view(target) {
            Some(ValueRef::Zset(to)) => choice.members(from, Some(to)),
            _ => choice.members(from, None),
        },
        _ => Vec::new(),
    };
    if chosen.is_empty() {
        call.reply.null_array();
        return Ok(false);
    }
    if let Some(from) = db.zset_mut(source)? {
        for (member, _) in &chosen {
            from.remove(member);
        }
    }
    let event = match choice {
        Choice::Min(_) => "zpopmin",
        Choice::Max(_) => "zpopmax",
        Choice::Scores(..) => "zremrangebyscore",
        Choice::Named { .. } => "zrem",
    };
    note_removed(call, source, event);
    let to = call.dbs[call.db].zset_or_create(target)?;
    let longest = chosen.iter().map(|(member, _)| member.len()).max();
    to.expect(
        chosen.len(),
        longest.unwrap_or(0),
        call.thresholds,
        call.rng,
    );
    let mut changed = 0;
    for (member, score) in &chosen {
        let old = to.set(member, *score, call.thresholds, call.rng);
        changed += usize::from(old != Some(*score));
    }
    if changed > 0 {
        call.changes
            .modified_by(changed, call.db, target, Class::ZSET, "zadd");
    }
    call.reply.array(chosen.len());
    for (member, score) in &chosen {
        call.reply.array(2);
        call.reply.bulk(member);
        call.reply.double(*score);
    }
    Ok(true)
}

impl Choice<'_> {
    /// Returns the members to move, in reply order.
    fn members(&self, from: &Zset, to: Option<&Zset>) -> Vec<(Vec<u8>, f64)> {
        let owned = |(member, score): (StrRef<'_>, f64)| (member.to_vec(), score);
        match self {
            Choice::Min(most) => from.iter().take(*most).map(owned).collect(),
            Choice::Max(most) => {
                let back = from.iter_back_from(from.len().saturating_sub(1));
                back.take(*most).map(owned).collect()
            }
            Choice::Scores(bounds, most) => {
                let ranks = bounds.ranks(from, false);
                let count = ranks.len().min(*most);
                match count {
                    0 => Vec::new(),
                    _ => from.iter_from(ranks.start).take(count).map(owned).collect(),
                }
            }
            Choice::Named { members, if_there } => {
                let is_wanted = |member: &[u8]| {
                    let is_there = || to.is_some_and(|to| to.score(member).is_some());
                    if_there.is_none_or(|wanted| is_there() == wanted)
                };
                let mut seen = std::collections::HashSet::new();
                let members = members.iter().filter(|member| seen.insert(**member));
                members
                    .filter(|member| is_wanted(member))
                    .filter_map(|member| Some((member.to_vec(), from.score(member)?)))
                    .collect()
            }
        }
    }
}

const MOVE: Command = Command {
    flags: Flags::DENYOOM.union(Flags::WRITE),
    acl: Acl::SORTEDSET,
    keys: &[
        KeySpec::key(
            1,
            KeyFlags::RW.union(KeyFlags::ACCESS).union(KeyFlags::DELETE),
        ),
        KeySpec::key(2, KeyFlags::RW.union(KeyFlags::INSERT)),
    ],
    group: Group::SortedSet,
    since: "8.12.0",
    complexity: "O(M*log(N)) where N is the size of the larger set and M is the number of members moved",
    ..Command::PLAIN
};

pub(in crate::commands) static COMMANDS: &[Command] = &[
    Command {
        name: "bzmove",
        arity: -5,
        flags: Flags::BLOCKING.union(Flags::DENYOOM).union(Flags::WRITE),
        summary: "Moves members from one end of a sorted set to another set, waits for some if need be.",
        args: "source:key destination:key where=<MIN|MAX> timeout:double [COUNT count:integer]",
        run: Run::Shard(bzmove),
        ..MOVE
    },
    Command {
        name: "zmove",
        arity: -4,
        summary: "Moves members from one end of a sorted set, or of a range of scores, to another set.",
        args: "source:key destination:key which=<MIN|MAX|byscore=(BYSCORE min:double max:double)> [COUNT count:integer]",
        run: Run::Shard(zmove),
        ..MOVE
    },
    Command {
        name: "zmovemember",
        arity: -6,
        summary: "Moves members by their names from one sorted set to another.",
        args: "source:key destination:key [condition=<NX|XX>] MEMBERS members=(num-members:integer member...)",
        run: Run::Shard(zmovemember),
        ..MOVE
    },
];
