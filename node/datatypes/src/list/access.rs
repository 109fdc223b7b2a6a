//! Commands that access list elements by index or value.

use std::ops::Range;

use almandine_catalog::events::Class;
use almandine_catalog::{CommandError, Flags, KeyFlags, KeySpec};
use almandine_storage::List;
use almandine_storage::types::list::End;

use super::{FAMILY, delete_if_empty};
use crate::element::bulk;
use crate::{Call, Command, CommandResult, Run};

fn llen(call: &mut Call<'_>) -> CommandResult {
    let length = call
        .keys
        .get_as::<List>(call.args.at(1))?
        .map_or(0, List::len);
    call.reply.length(length);
    Ok(())
}

fn lrange(call: &mut Call<'_>) -> CommandResult {
    let (start, stop) = (call.args.integer(2)?, call.args.integer(3)?);
    let Some(list) = call.keys.get_as::<List>(call.args.at(1))? else {
        call.reply.array(0);
        return Ok(());
    };
    let range = range(list.len(), start, stop);
    call.reply.array(range.len());
    if range.is_empty() {
        return Ok(());
    }
    list.load(range.clone(), call.parts)?;
    for element in list.iter_from(range.start).take(range.len()) {
        bulk(&mut call.reply, element);
    }
    Ok(())
}

/// Resolves an inclusive index range. Negative indexes count from the end.
fn range(length: usize, start: i64, stop: i64) -> Range<usize> {
    let length = length as i64;
    let from_end = |index: i64| {
        if index < 0 {
            index.saturating_add(length)
        } else {
            index
        }
    };
    let (start, stop) = (from_end(start).max(0), from_end(stop).min(length - 1));
    if start > stop {
        0..0
    } else {
        start as usize..stop as usize + 1
    }
}

fn lindex(call: &mut Call<'_>) -> CommandResult {
    let Some(list) = call.keys.get_as::<List>(call.args.at(1))? else {
        call.reply.null();
        return Ok(());
    };
    let position = resolve_index(list.len(), call.args.integer(2)?);
    if let Some(position) = position {
        list.load(position..position + 1, call.parts)?;
    }
    match position.and_then(|position| list.get(position)) {
        Some(element) => bulk(&mut call.reply, element),
        None => call.reply.null(),
    }
    Ok(())
}

fn lset(call: &mut Call<'_>) -> CommandResult {
    let (key, limits) = (call.args.at(1), call.thresholds);
    let list = call
        .keys
        .get_mut::<List>(key)?
        .ok_or(CommandError::NO_SUCH_KEY)?;
    let index = call.args.integer(2)?;
    // Redis converts the encoding as if the element were added, before it validates the index.
    list.prepare_insert(1, call.args.at(3).len(), limits);
    let position = resolve_index(list.len(), index).ok_or(CommandError::INDEX_OUT_OF_RANGE)?;
    list.load(position..position + 1, call.parts)?;
    list.set(position, call.args.at(3), limits);
    call.changes.modified(call.db, key, Class::LIST, "lset");
    call.reply.ok();
    Ok(())
}

/// Resolves an index, or returns `None` if it is out of range. Negative indexes count from the end.
fn resolve_index(length: usize, index: i64) -> Option<usize> {
    let index = if index < 0 {
        index.checked_add(length as i64)?
    } else {
        index
    };
    usize::try_from(index).ok().filter(|index| *index < length)
}

fn linsert(call: &mut Call<'_>) -> CommandResult {
    let (args, key, limits) = (call.args, call.args.at(1), call.thresholds);
    let before = args.is(2, "before");
    if !before && !args.is(2, "after") {
        return Err(CommandError::SYNTAX);
    }
    let Some(list) = call.keys.get_mut::<List>(key)? else {
        call.reply.integer(0);
        return Ok(());
    };
    if !list.insert(before, args.at(3), args.at(4), limits, call.parts)? {
        call.reply.integer(-1);
        return Ok(());
    }
    let length = list.len();
    call.changes.modified(call.db, key, Class::LIST, "linsert");
    call.keys.waiters.signal_ready(key);
    call.reply.length(length);
    Ok(())
}

fn lrem(call: &mut Call<'_>) -> CommandResult {
    let (key, limits, count) = (call.args.at(1), call.thresholds, call.args.integer(2)?);
    if count == i64::MIN {
        return Err(CommandError::NOT_NEGATABLE);
    }
    let from = if count < 0 { End::Right } else { End::Left };
    let max_count = if count == 0 {
        usize::MAX
    } else {
        usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX)
    };
    let list = call.keys.get_mut::<List>(key)?;
    let removed = list.map_or(Ok(0), |list| {
        list.remove(from, max_count, call.args.at(3), limits, call.parts)
    })?;
    if removed > 0 {
        call.changes.modified(call.db, key, Class::LIST, "lrem");
        delete_if_empty(call, key);
    }
    call.reply.length(removed);
    Ok(())
}

fn ltrim(call: &mut Call<'_>) -> CommandResult {
    let (key, limits) = (call.args.at(1), call.thresholds);
    let (start, stop) = (call.args.integer(2)?, call.args.integer(3)?);
    if let Some(list) = call.keys.get_mut::<List>(key)? {
        let kept = range(list.len(), start, stop);
        list.load_for_trim(&kept, call.parts)?;
        list.trim(kept, limits);
        call.changes.modified(call.db, key, Class::LIST, "ltrim");
        delete_if_empty(call, key);
    }
    call.reply.ok();
    Ok(())
}

pub static COMMANDS: &[Command] = &[
    Command {
        name: "lindex",
        arity: 3,
        flags: Flags::READONLY,
        keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
        since: "1.0.0",
        summary: "Returns the list element at an index.",
        complexity: "O(N) where N is the number of elements before it",
        args: "key:key index:integer",
        run: Run::Keyspace(lindex),
        ..FAMILY
    },
    Command {
        name: "linsert",
        arity: 5,
        flags: Flags::DENYOOM.union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::INSERT))],
        since: "2.2.0",
        summary: "Adds an element to a list, next to a pivot.",
        complexity: "O(N) where N is the number of elements before it",
        args: "key:key where=<BEFORE|AFTER> pivot element",
        run: Run::Keyspace(linsert),
        ..FAMILY
    },
    Command {
        name: "llen",
        arity: 2,
        flags: Flags::FAST.union(Flags::READONLY),
        keys: &[KeySpec::key(1, KeyFlags::RO)],
        since: "1.0.0",
        summary: "Returns the length of a list.",
        complexity: "O(1)",
        args: "key:key",
        run: Run::Keyspace(llen),
        ..FAMILY
    },
    Command {
        name: "lrange",
        arity: 4,
        flags: Flags::READONLY,
        keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
        since: "1.0.0",
        summary: "Returns the list elements in an index range.",
        complexity: "O(S+N) where S is the offset from the nearer end and N is the number of elements returned",
        args: "key:key start:integer stop:integer",
        run: Run::Keyspace(lrange),
        ..FAMILY
    },
    Command {
        name: "lrem",
        arity: 4,
        flags: Flags::WRITE,
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::DELETE))],
        since: "1.0.0",
        summary: "Removes occurrences of a value from a list.",
        complexity: "O(N) where N is the length of the list",
        args: "key:key count:integer element",
        run: Run::Keyspace(lrem),
        ..FAMILY
    },
    Command {
        name: "lset",
        arity: 4,
        flags: Flags::DENYOOM.union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::UPDATE))],
        since: "1.0.0",
        summary: "Replaces the list element at an index.",
        complexity: "O(N) where N is the number of elements before it",
        args: "key:key index:integer element",
        run: Run::Keyspace(lset),
        ..FAMILY
    },
    Command {
        name: "ltrim",
        arity: 4,
        flags: Flags::WRITE,
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::DELETE))],
        since: "1.0.0",
        summary: "Trims a list to an index range.",
        complexity: "O(N) where N is the number of elements removed",
        args: "key:key start:integer stop:integer",
        run: Run::Keyspace(ltrim),
        ..FAMILY
    },
];
