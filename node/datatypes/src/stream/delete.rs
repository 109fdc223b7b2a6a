//! XDEL, XDELEX and XACKDEL: delete entries and, optionally, consumer groups' references to them.

use almandine_catalog::{Args, CommandError, Flags, KeyFlags, KeySpec, events::Class};
use almandine_storage::Stream;
use almandine_storage::types::stream::{Id, References};

use super::trim::references_at;
use super::{FAMILY, ids};
use crate::{Call, Command, CommandResult, Run};

fn xdel(call: &mut Call<'_>) -> CommandResult {
    let (args, key) = (call.args, call.args.at(1));
    let Some(stream) = call.keys.get_mut::<Stream>(key)? else {
        call.reply.integer(0);
        return Ok(());
    };
    let ids = args
        .from(2)
        .map(ids::parse)
        .collect::<Result<Vec<_>, _>>()?;
    stream.load_ids(ids.iter().copied(), call.parts)?;
    let deleted = ids.into_iter().filter(|id| stream.remove(*id)).count();
    if deleted > 0 {
        call.changes
            .modified_by(deleted, call.db, key, Class::STREAM, "xdel");
    }
    call.reply.length(deleted);
    Ok(())
}

/// `[KEEPREF|DELREF|ACKED] IDS numids id ...`
#[derive(Debug, Clone, Copy)]
struct Query {
    references: References,
    /// Argument index of the first ID.
    first: usize,
    count: usize,
}

impl Query {
    /// Parses the arguments starting at `at`.
    fn parse(args: Args<'_>, at: usize) -> Result<Self, CommandError> {
        let (mut references, mut found, mut i) = (None, None, at);
        while i < args.len() {
            if args.is(i, "ids") && i + 1 < args.len() {
                let count = args.integer(i + 1).ok().filter(|count| *count > 0);
                let count = count.and_then(|count| usize::try_from(count).ok()).ok_or(
                    CommandError::new("ERR Number of IDs must be a positive integer"),
                )?;
                if count > args.len() - i - 2 {
                    return Err(CommandError::new(
                        "ERR The `numids` parameter must match the number of arguments",
                    ));
                }
                found = Some((i + 2, count));
                i += 2 + count;
                continue;
            }
            let parsed = references_at(args, i).filter(|_| references.is_none());
            references = Some(parsed.ok_or(CommandError::SYNTAX)?);
            i += 1;
        }
        let (first, count) = found.ok_or(CommandError::SYNTAX)?;
        Ok(Query {
            references: references.unwrap_or_default(),
            first,
            count,
        })
    }

    fn ids(self, args: Args<'_>) -> Result<Vec<Id>, CommandError> {
        args.from(self.first)
            .take(self.count)
            .map(ids::parse)
            .collect()
    }
}

/// The reply code for one entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DeleteOutcome {
    NotFound = -1,
    Deleted = 1,
    /// A group still needs it.
    Referenced = 2,
}

fn xdelex(call: &mut Call<'_>) -> CommandResult {
    run(call, 2, |stream, id, references| match references {
        References::Acked if stream.is_referenced(id) => (DeleteOutcome::Referenced, false),
        _ => {
            let dropped_refs = references == References::Drop && stream.drop_references(id);
            match stream.remove(id) {
                true => (DeleteOutcome::Deleted, true),
                false => (DeleteOutcome::NotFound, dropped_refs),
            }
        }
    })
}

fn xackdel(call: &mut Call<'_>) -> CommandResult {
    let group = call.args.at(2);
    run(call, 3, |stream, id, references| {
        let found = stream.group_mut(group);
        if found.and_then(|group| group.acknowledge(id)).is_none() {
            return (DeleteOutcome::NotFound, false);
        }
        if references == References::Acked && stream.is_referenced(id) {
            return (DeleteOutcome::Referenced, true);
        }
        if references == References::Drop {
            stream.drop_references(id);
        }
        stream.remove(id);
        (DeleteOutcome::Deleted, true)
    })
}

/// Applies `each` to the IDs listed from argument `at` and replies with the outcomes. `each` also returns whether it
/// changed anything.
fn run(
    call: &mut Call<'_>,
    at: usize,
    mut each: impl FnMut(&mut Stream, Id, References) -> (DeleteOutcome, bool),
) -> CommandResult {
    let (args, key) = (call.args, call.args.at(1));
    let stream = call.keys.get_mut::<Stream>(key)?;
    let query = Query::parse(args, at)?;
    // XACKDEL has a group name at argument 2, and the group must exist.
    let stream = stream.filter(|stream| at == 2 || stream.group(args.at(2)).is_some());
    let Some(stream) = stream else {
        call.reply.array(query.count);
        (0..query.count).for_each(|_| call.reply.integer(DeleteOutcome::NotFound as i64));
        return Ok(());
    };
    let ids = query.ids(args)?;
    stream.load_ids(ids.iter().copied(), call.parts)?;
    let (before, mut changes) = (stream.len(), 0);
    call.reply.array(ids.len());
    for id in ids {
        let (outcome, has_changed) = each(stream, id, query.references);
        call.reply.integer(outcome as i64);
        changes += usize::from(has_changed);
    }
    let is_shorter = stream.len() < before;
    call.changes.dirty += changes as u64;
    if is_shorter {
        call.changes.touch(call.db, key);
        call.changes.notify(call.db, key, Class::STREAM, "xdel");
    }
    Ok(())
}

pub static COMMANDS: &[Command] = &[
    Command {
        name: "xackdel",
        arity: -6,
        flags: Flags::FAST.union(Flags::WRITE),
        keys: &[KeySpec::key(
            1,
            KeyFlags::RW.union(KeyFlags::UPDATE).union(KeyFlags::DELETE),
        )],
        since: "8.2.0",
        summary: "Acknowledges entries in a group and deletes them.",
        complexity: "O(1) for each entry",
        args: "key:key group [condition=<KEEPREF|DELREF|ACKED>] IDS ids=(numids:integer id...)",
        run: Run::Keyspace(xackdel),
        ..FAMILY
    },
    Command {
        name: "xdel",
        arity: -3,
        flags: Flags::FAST.union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::DELETE))],
        since: "5.0.0",
        summary: "Deletes entries of a stream.",
        complexity: "O(1) for each entry",
        args: "key:key id...",
        run: Run::Keyspace(xdel),
        ..FAMILY
    },
    Command {
        name: "xdelex",
        arity: -5,
        flags: Flags::FAST.union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::DELETE))],
        since: "8.2.0",
        summary: "Deletes stream entries, with control over consumer group references, and returns a status for each.",
        complexity: "O(1) for each entry",
        args: "key:key [condition=<KEEPREF|DELREF|ACKED>] IDS ids=(numids:integer id...)",
        run: Run::Keyspace(xdelex),
        ..FAMILY
    },
];
