//! Moving members from one sorted set to another, with their scores.

use almandine_catalog::events::Class;
use almandine_catalog::{Acl, Args, CommandError, Flags, Group, KeyFlags, KeySpec};
use almandine_datatypes::sorted_set::bounds::{Bounds, score_bound};
use almandine_datatypes::sorted_set::record_removal;
use almandine_storage::{Kind, StrRef, ValueRef, Zset};

use super::sorted_set_pop::write_scored;
use crate::commands::blocking::{deadline, pop_count, wait_for};
use crate::commands::{Call, Command, CommandResult, NodeCall, Run};
use crate::registries::wait::NullReply;

/// The source members to move.
enum Selection<'a> {
    /// Up to this many members with the lowest scores.
    Min(usize),
    /// Up to this many members with the highest scores.
    Max(usize),
    /// A limited number of members in a score range, lowest first.
    Scores(Bounds<'a>, usize),
    /// The listed members, optionally only if they exist (XX) or do not exist (NX) in the destination.
    Named {
        members: Vec<&'a [u8]>,
        if_exists: Option<bool>,
    },
}

fn zmove(call: &mut Call<'_>) -> CommandResult {
    let args = call.args;
    let selection = if args.is(3, "byscore") {
        let (Some(low), Some(high)) = (args.get(4), args.get(5)) else {
            return Err(CommandError::SYNTAX);
        };
        let bounds = Bounds::Score(score_bound(low)?, score_bound(high)?);
        Selection::Scores(bounds, pop_count(args, 6, usize::MAX)?)
    } else {
        parse_end(args, pop_count(args, 4, 1)?)?
    };
    move_members(call, &selection).map(drop)
}

fn bzmove(call: &mut NodeCall<'_>) -> CommandResult {
    let args = call.args;
    let selection = parse_end(args, 1)?;
    let deadline = deadline(args, 4, call.now_ms)?;
    let max_count = pop_count(args, 5, 1)?;
    let selection = match selection {
        Selection::Min(_) => Selection::Min(max_count),
        _ => Selection::Max(max_count),
    };
    if call.dbs[call.db].zset(args.at(1))?.is_some() || args.at(1) == args.at(2) {
        if move_members(&mut call.keys(), &selection)? {
            let words = args.from(1).take(3).chain(args.from(5));
            let command: Vec<&[u8]> = std::iter::once(b"ZMOVE".as_slice()).chain(words).collect();
            call.changes.journal(&command);
        }
        return Ok(());
    }
    let source = std::iter::once(args.at(1));
    wait_for(call, Kind::Zset, source, deadline, NullReply::Array)
}

fn zmovemember(call: &mut Call<'_>) -> CommandResult {
    const MISPLACED: CommandError =
        CommandError::new("ERR Mandatory argument MEMBERS is missing or not at the right position");
    let (args, mut if_exists, mut members, mut i) = (call.args, None, None, 3);
    while i < args.len() {
        if args.is(i, "nx") || args.is(i, "xx") {
            let must_exist = args.is(i, "xx");
            if if_exists
                .replace(must_exist)
                .is_some_and(|before| before != must_exist)
            {
                return Err(CommandError::new(
                    "ERR XX and NX options at the same time are not compatible",
                ));
            }
            i += 1;
        } else if args.is(i, "members") && members.is_none() {
            let count = args.integer(i + 1).ok().filter(|count| *count > 0);
            let count = count.ok_or(CommandError::new(
                "ERR Number of members must be a positive integer",
            ))?;
            let left = args.len() - i - 2;
            let count = usize::try_from(count).ok().filter(|count| *count <= left);
            let count = count.ok_or(CommandError::new(
                "ERR The `num-members` parameter must match the number of arguments",
            ))?;
            members = Some(args.from(i + 2).take(count).collect());
            i += 2 + count;
        } else if members.is_none() {
            return Err(MISPLACED);
        } else {
            return Err(CommandError::SYNTAX);
        }
    }
    let members = members.ok_or(MISPLACED)?;
    move_members(call, &Selection::Named { members, if_exists }).map(drop)
}

/// Parses MIN or MAX at argument 3.
fn parse_end<'a>(args: Args<'_>, max_count: usize) -> Result<Selection<'a>, CommandError> {
    if args.is(3, "min") {
        Ok(Selection::Min(max_count))
    } else if args.is(3, "max") {
        Ok(Selection::Max(max_count))
    } else {
        Err(CommandError::SYNTAX)
    }
}

/// Moves members and replies with them and their scores. Returns `false` if none were moved.
fn move_members(call: &mut Call<'_>, selection: &Selection<'_>) -> Result<bool, CommandError> {
    let (source, target) = (call.args.at(1), call.args.at(2));
    let db = &mut *call.keys;
    let exists = db.zset(source)?.is_some();
    if !exists || source == target {
        call.reply.null_array();
        return Ok(false);
    }
    db.zset(target)?;
    let chosen = match db.view(source) {
        Some(ValueRef::Zset(from)) => match db.view(target) {
            Some(ValueRef::Zset(to)) => selection.members(from, Some(to)),
            _ => selection.members(from, None),
        },
        _ => Vec::new(),
    };
    if chosen.is_empty() {
        call.reply.null_array();
        return Ok(false);
    }
    let mut expiries = Vec::new();
    if let Some(from) = db.get_mut::<Zset>(source)? {
        for (member, _) in &chosen {
            expiries.push(from.stored_expiry(StrRef::Bytes(member)));
            from.remove(member);
        }
    }
    let event = match selection {
        Selection::Min(_) => "zpopmin",
        Selection::Max(_) => "zpopmax",
        Selection::Scores(..) => "zremrangebyscore",
        Selection::Named { .. } => "zrem",
    };
    record_removal(call, source, event);
    let to = call.keys.get_or_create::<Zset>(target)?;
    let longest = chosen.iter().map(|(member, _)| member.len()).max();
    to.prepare_insert(
        chosen.len(),
        longest.unwrap_or(0),
        call.thresholds,
        call.rng,
    );
    let mut changed = 0;
    for ((member, score), expiry) in chosen.iter().zip(expiries) {
        let old_expiry = to.stored_expiry(StrRef::Bytes(member));
        let old = to.set(member, *score, call.thresholds, call.rng);
        to.set_expiry(member, expiry, call.thresholds, call.rng);
        changed += usize::from((old, old_expiry) != (Some(*score), expiry));
    }
    call.keys.update_field_expiry(target);
    if changed > 0 {
        call.changes
            .modified_by(changed, call.db, target, Class::ZSET, "zadd");
    }
    write_scored(&mut call.reply, &chosen);
    Ok(true)
}

impl Selection<'_> {
    /// Returns the members to move, in reply order.
    fn members(&self, from: &Zset, to: Option<&Zset>) -> Vec<(Vec<u8>, f64)> {
        let owned = |(member, score): (StrRef<'_>, f64)| (member.to_vec(), score);
        match self {
            Selection::Min(max_count) => from.iter().take(*max_count).map(owned).collect(),
            Selection::Max(max_count) => {
                let back = from.iter_back_from(from.len().saturating_sub(1));
                back.take(*max_count).map(owned).collect()
            }
            Selection::Scores(bounds, max_count) => {
                let ranks = bounds.ranks(from.live(), false);
                let count = ranks.len().min(*max_count);
                match count {
                    0 => Vec::new(),
                    _ => from.iter_from(ranks.start).take(count).map(owned).collect(),
                }
            }
            Selection::Named { members, if_exists } => {
                let is_selected = |member: &[u8]| {
                    let exists = || to.is_some_and(|to| to.score(member).is_some());
                    if_exists.is_none_or(|must_exist| exists() == must_exist)
                };
                let mut seen = std::collections::HashSet::new();
                let members = members.iter().filter(|member| seen.insert(**member));
                members
                    .filter(|member| is_selected(member))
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
        KeySpec::key(1, KeyFlags::RW_ACCESS_DELETE),
        KeySpec::key(2, KeyFlags::RW.union(KeyFlags::INSERT)),
    ],
    group: Group::SortedSet,
    since: "8.12.0",
    complexity: "O(M*log(N)) where N is the size of the larger set and M is the number of members moved",
    ..Command::DEFAULTS
};

pub(in crate::commands) static COMMANDS: &[Command] = &[
    Command {
        name: "bzmove",
        arity: -5,
        flags: Flags::BLOCKING.union(Flags::DENYOOM).union(Flags::WRITE),
        summary: "Moves the lowest- or highest-scoring members to another sorted set, blocking while the source is empty.",
        args: "source:key destination:key where=<MIN|MAX> timeout:double [COUNT count:integer]",
        run: Run::Node(bzmove),
        ..MOVE
    },
    Command {
        name: "zmove",
        arity: -4,
        summary: "Moves the lowest- or highest-scoring members, or those in a score range, to another sorted set.",
        args: "source:key destination:key which=<MIN|MAX|byscore=(BYSCORE min:double max:double)> [COUNT count:integer]",
        run: Run::Keyspace(zmove),
        ..MOVE
    },
    Command {
        name: "zmovemember",
        arity: -6,
        summary: "Moves the given members from one sorted set to another.",
        args: "source:key destination:key [condition=<NX|XX>] MEMBERS members=(num-members:integer member...)",
        run: Run::Keyspace(zmovemember),
        ..MOVE
    },
];
