//! Commands that push, pop and move elements at the ends of a list.

use almandine_catalog::{ArgNote, CommandError, Deprecated, Flags, KeyFlags, KeySpec};
use almandine_storage::List;
use almandine_storage::types::list::End;

use super::{FAMILY, parse_end, record_pop, record_push};
use crate::element::bulk;
use crate::{Call, Command, CommandResult, Run};

fn lpush(call: &mut Call<'_>) -> CommandResult {
    push(call, End::Left)
}

fn rpush(call: &mut Call<'_>) -> CommandResult {
    push(call, End::Right)
}

fn lpushx(call: &mut Call<'_>) -> CommandResult {
    push_if_present(call, End::Left)
}

fn rpushx(call: &mut Call<'_>) -> CommandResult {
    push_if_present(call, End::Right)
}

fn push_if_present(call: &mut Call<'_>, end: End) -> CommandResult {
    if call.keys.get_mut::<List>(call.args.at(1))?.is_none() {
        call.reply.integer(0);
        return Ok(());
    }
    push(call, end)
}

fn push(call: &mut Call<'_>, end: End) -> CommandResult {
    let (key, limits) = (call.args.at(1), call.thresholds);
    let list = call.keys.get_or_create::<List>(key)?;
    let elements = call.args.from(2);
    list.prepare_insert(
        elements.len(),
        elements.clone().map(<[u8]>::len).sum(),
        limits,
    );
    for element in elements {
        list.push_prepared(end, element, limits);
    }
    let length = list.len();
    record_push(call, key, end);
    call.reply.length(length);
    Ok(())
}

fn lpop(call: &mut Call<'_>) -> CommandResult {
    pop(call, End::Left)
}

fn rpop(call: &mut Call<'_>) -> CommandResult {
    pop(call, End::Right)
}

fn pop(call: &mut Call<'_>, end: End) -> CommandResult {
    let (args, key, limits) = (call.args, call.args.at(1), call.thresholds);
    let max_count = match args.len() {
        2 => None,
        3 => Some(
            args.integer(2)
                .ok()
                .and_then(|count| usize::try_from(count).ok())
                .ok_or(CommandError::NOT_POSITIVE)?,
        ),
        _ => return Err(call.command.wrong_arity()),
    };
    let reply = &mut call.reply;
    let Some(list) = call.keys.get_mut::<List>(key)? else {
        if max_count.is_some() {
            reply.null_array()
        } else {
            reply.null()
        }
        return Ok(());
    };
    match max_count {
        Some(0) => reply.array(0),
        Some(max_count) => drop(pop_many(call, key, end, max_count)?),
        None => {
            list.load_end(end, 1, call.parts)?;
            list.pop(end, limits, |element| bulk(reply, element));
            record_pop(call, key, end);
        }
    }
    Ok(())
}

/// Pops up to `max_count` elements, writes them as an array and returns their number.
pub fn pop_many(
    call: &mut Call<'_>,
    key: &[u8],
    end: End,
    max_count: usize,
) -> Result<usize, CommandError> {
    let (reply, limits) = (&mut call.reply, call.thresholds);
    let Some(list) = call.keys.get_mut::<List>(key)? else {
        return Ok(0);
    };
    let count = max_count.min(list.len());
    list.load_end(end, count, call.parts)?;
    reply.array(count);
    for _ in 0..count {
        list.pop(end, limits, |element| bulk(reply, element));
    }
    record_pop(call, key, end);
    Ok(count)
}

fn lmove(call: &mut Call<'_>) -> CommandResult {
    let (from, to) = (parse_end(call.args, 3)?, parse_end(call.args, 4)?);
    if !move_element(call, from, to)? {
        call.reply.null();
    }
    Ok(())
}

fn rpoplpush(call: &mut Call<'_>) -> CommandResult {
    if !move_element(call, End::Right, End::Left)? {
        call.reply.null();
    }
    Ok(())
}

/// Moves one element from the list at argument 1 to the list at argument 2 and replies with it. Returns `false` if the
/// source is missing.
pub fn move_element(call: &mut Call<'_>, from: End, to: End) -> Result<bool, CommandError> {
    let (source, target, limits) = (call.args.at(1), call.args.at(2), call.thresholds);
    let db = &mut *call.keys;
    let Some(list) = db.get_as::<List>(source)? else {
        return Ok(false);
    };
    list.load_end(from, 1, call.parts)?;
    // Check the destination's type before changing the source.
    db.get_mut::<List>(target)?;
    let popped = db
        .get_mut::<List>(source)?
        .and_then(|list| list.pop(from, limits, |element| element.to_vec()));
    let Some(element) = popped else {
        return Ok(false);
    };
    db.get_or_create::<List>(target)?.push(to, &element, limits);
    record_push(call, target, to);
    record_pop(call, source, from);
    call.reply.bulk(&element);
    Ok(true)
}

const PUSH: Command = Command {
    arity: -3,
    flags: Flags::DENYOOM.union(Flags::FAST).union(Flags::WRITE),
    keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::INSERT))],
    complexity: "O(N) for N elements",
    args: "key:key element...",
    ..FAMILY
};

const POP: Command = Command {
    arity: -2,
    flags: Flags::FAST.union(Flags::WRITE),
    keys: &[KeySpec::key(1, KeyFlags::RW_ACCESS_DELETE)],
    since: "1.0.0",
    complexity: "O(N) for N elements",
    args: "key:key [count:integer]",
    notes: &[ArgNote::on("count").since("6.2.0")],
    ..FAMILY
};

pub static COMMANDS: &[Command] = &[
    Command {
        name: "lmove",
        arity: 5,
        flags: Flags::DENYOOM.union(Flags::WRITE),
        keys: &[
            KeySpec::key(1, KeyFlags::RW_ACCESS_DELETE),
            KeySpec::key(2, KeyFlags::RW.union(KeyFlags::INSERT)),
        ],
        since: "6.2.0",
        summary: "Moves an element from one list to another.",
        complexity: "O(1)",
        args: "source:key destination:key wherefrom=<LEFT|RIGHT> whereto=<LEFT|RIGHT>",
        run: Run::Keyspace(lmove),
        ..FAMILY
    },
    Command {
        name: "lpop",
        summary: "Pops elements from the head of a list.",
        run: Run::Keyspace(lpop),
        ..POP
    },
    Command {
        name: "lpush",
        since: "1.0.0",
        summary: "Pushes elements to the head of a list.",
        run: Run::Keyspace(lpush),
        ..PUSH
    },
    Command {
        name: "lpushx",
        since: "2.2.0",
        summary: "Pushes elements to the head of a list that exists.",
        run: Run::Keyspace(lpushx),
        ..PUSH
    },
    Command {
        name: "rpop",
        summary: "Pops elements from the tail of a list.",
        run: Run::Keyspace(rpop),
        ..POP
    },
    Command {
        name: "rpoplpush",
        arity: 3,
        flags: Flags::DENYOOM.union(Flags::WRITE),
        keys: &[
            KeySpec::key(1, KeyFlags::RW_ACCESS_DELETE),
            KeySpec::key(2, KeyFlags::RW.union(KeyFlags::INSERT)),
        ],
        since: "1.2.0",
        summary: "Moves the tail of a list to the head of another.",
        complexity: "O(1)",
        args: "source:key destination:key",
        deprecated: Deprecated::since("6.2.0", "`LMOVE` with the `RIGHT` and `LEFT` arguments"),
        run: Run::Keyspace(rpoplpush),
        ..FAMILY
    },
    Command {
        name: "rpush",
        since: "1.0.0",
        summary: "Pushes elements to the tail of a list.",
        run: Run::Keyspace(rpush),
        ..PUSH
    },
    Command {
        name: "rpushx",
        since: "2.2.0",
        summary: "Pushes elements to the tail of a list that exists.",
        run: Run::Keyspace(rpushx),
        ..PUSH
    },
];
