//! Commands that access the elements of an array, Redis 8.8's sparse sequence of strings, by index.

use almandine_catalog::CommandError;
use almandine_catalog::events::Class;
use almandine_storage::Array;
use almandine_storage::types::array::{MAX_INDEX, SLICE_LEN};

use super::{Call, CommandResult, IndexRange, index, limit, write_index};
use crate::work::Repeats;

/// Maximum number of indexes in an ARGETRANGE.
const RANGE_MAX: u64 = 1_000_000;

const OVERFLOW: CommandError = CommandError::new("ERR array index overflow");
const TOO_MANY: CommandError = CommandError::new("ERR range exceeds maximum of 1000000 items");

pub(super) fn arset(call: &mut Call<'_>) -> CommandResult {
    let (key, first) = (call.args.at(1), index(call.args, 2)?);
    let values = call.args.from(3);
    if MAX_INDEX - first < values.len() as u64 - 1 {
        return Err(OVERFLOW);
    }
    let array = call.keys.get_or_create::<Array>(key)?;
    let count = values.len();
    let added = (first..)
        .zip(values)
        .filter(|(at, value)| array.set(*at, value));
    let added = added.count();
    call.changes
        .modified_by(count, call.db, key, Class::ARRAY, "arset");
    call.reply.length(added);
    Ok(())
}

pub(super) fn armset(call: &mut Call<'_>) -> CommandResult {
    let (args, key) = (call.args, call.args.at(1));
    if args.len() % 2 == 1 {
        return Err(call.command.wrong_arity());
    }
    let pairs = (2..args.len()).step_by(2);
    for i in pairs.clone() {
        index(args, i)?;
    }
    let array = call.keys.get_or_create::<Array>(key)?;
    let (mut added, count) = (0, pairs.len());
    for i in pairs {
        added += usize::from(array.set(index(args, i)?, args.at(i + 1)));
    }
    call.changes
        .modified_by(count, call.db, key, Class::ARRAY, "armset");
    call.reply.length(added);
    Ok(())
}

pub(super) fn arget(call: &mut Call<'_>) -> CommandResult {
    let array = call.keys.get_as::<Array>(call.args.at(1))?;
    let index = index(call.args, 2)?;
    match array.and_then(|array| array.get(index)) {
        Some(value) => call.reply.bulk(value),
        None => call.reply.null(),
    }
    Ok(())
}

pub(super) fn armget(call: &mut Call<'_>) -> CommandResult {
    let array = call.keys.get_as::<Array>(call.args.at(1))?;
    call.reply.array(call.args.len() - 2);
    let mut repeats = Repeats::new(call.reply.position());
    for i in 2..call.args.len() {
        let index = index(call.args, i)?;
        match array.and_then(|array| array.get(index)) {
            Some(value) => call.reply.bulk(value),
            None => call.reply.null(),
        }
        repeats.record_written(index, &call.reply)?;
    }
    Ok(())
}

pub(super) fn argetrange(call: &mut Call<'_>) -> CommandResult {
    let range = IndexRange::parse(call.args, 2)?;
    let array = call.keys.get_as::<Array>(call.args.at(1))?;
    let (first, last) = range.indexes.clone().into_inner();
    if last - first >= RANGE_MAX {
        return Err(TOO_MANY);
    }
    let reply = &mut call.reply;
    reply.array((last - first + 1) as usize);
    let mut written = 0;
    if let Some(array) = array {
        range.visit_while(array.range(first..=last), |index, value| {
            let before = match range.is_backwards {
                true => last - index,
                false => index - first,
            };
            (written..before).for_each(|_| reply.null());
            reply.bulk(value);
            written = before + 1;
            true
        });
    }
    (written..=last - first).for_each(|_| reply.null());
    Ok(())
}

pub(super) fn arscan(call: &mut Call<'_>) -> CommandResult {
    let args = call.args;
    let range = IndexRange::parse(args, 2)?;
    let max_count = match args.len() {
        4 => usize::MAX,
        6 if args.is(4, "limit") => limit(args, 5)?,
        6 => return Err(CommandError::SYNTAX),
        _ => return Err(call.command.wrong_arity()),
    };
    let array = call.keys.get_as::<Array>(args.at(1))?;
    let (reply, mut count) = (&mut call.reply, 0);
    let header = reply.reserve();
    if let Some(array) = array {
        range.visit_while(array.range(range.indexes.clone()), |index, value| {
            reply.array(2);
            write_index(reply, index);
            reply.bulk(value);
            count += 1;
            count < max_count
        });
    }
    reply.fill_array(header, count);
    Ok(())
}

pub(super) fn ardel(call: &mut Call<'_>) -> CommandResult {
    let args = call.args;
    for i in 2..args.len() {
        index(args, i)?;
    }
    let (mut deleted, db) = (0, &mut *call.keys);
    if let Some(array) = db.get_mut::<Array>(args.at(1))? {
        for i in 2..args.len() {
            deleted += usize::from(array.remove(index(args, i)?));
        }
    }
    finish_delete(call, deleted, "ardel");
    Ok(())
}

pub(super) fn ardelrange(call: &mut Call<'_>) -> CommandResult {
    let (args, key) = (call.args, call.args.at(1));
    if args.len() % 2 == 1 {
        return Err(call.command.wrong_arity());
    }
    let ranges = (2..args.len()).step_by(2);
    for i in ranges.clone() {
        IndexRange::parse(args, i)?;
    }
    let (mut deleted, db) = (0, &mut *call.keys);
    if let Some(array) = db.get_mut::<Array>(key)? {
        for i in ranges {
            deleted += array.remove_range(IndexRange::parse(args, i)?.indexes);
        }
    }
    finish_delete(call, deleted, "ardelrange");
    Ok(())
}

/// Records the deletion, removes the key if the array is now empty, and replies with the count.
fn finish_delete(call: &mut Call<'_>, deleted: usize, event: &'static str) {
    let key = call.args.at(1);
    if deleted > 0 {
        call.changes
            .modified_by(deleted, call.db, key, Class::ARRAY, event);
        if call.keys.remove_if_empty(key) {
            call.changes.notify(call.db, key, Class::GENERIC, "del");
        }
    }
    call.reply.length(deleted);
}

pub(super) fn arcount(call: &mut Call<'_>) -> CommandResult {
    let array = call.keys.get_as::<Array>(call.args.at(1))?;
    call.reply.length(array.map_or(0, |array| array.len()));
    Ok(())
}

pub(super) fn arlen(call: &mut Call<'_>) -> CommandResult {
    let array = call.keys.get_as::<Array>(call.args.at(1))?;
    write_index(&mut call.reply, array.map_or(0, |array| array.end()));
    Ok(())
}

/// Handles ARINFO. The reply's fields describe Redis's encoding, a directory of slices (fixed-size index ranges) that
/// are dense or sparse. Here every slice is reported as sparse.
pub(super) fn arinfo(call: &mut Call<'_>) -> CommandResult {
    let is_full = match call.args.len() {
        2 => false,
        3 if call.args.is(2, "full") => true,
        _ => return Err(CommandError::SYNTAX),
    };
    let array = call.keys.get_as::<Array>(call.args.at(1))?;
    let array = array.ok_or(CommandError::NO_SUCH_KEY)?;
    let (reply, slices) = (&mut call.reply, array.slices());
    reply.map(if is_full { 12 } else { 7 });
    for (name, number) in [
        ("count", array.len() as u64),
        ("len", array.end()),
        ("next-insert-index", array.next().unwrap_or(0)),
        ("slices", slices as u64),
        ("directory-size", slices as u64),
        ("super-dir-entries", 0),
        ("slice-size", SLICE_LEN),
    ] {
        reply.bulk(name.as_bytes());
        write_index(reply, number);
    }
    if is_full {
        reply.bulk(b"dense-slices");
        reply.integer(0);
        reply.bulk(b"sparse-slices");
        reply.length(slices);
        for (name, number) in [
            ("avg-dense-size", 0.0),
            ("avg-dense-fill", 0.0),
            ("avg-sparse-size", array.len() as f64 / slices as f64),
        ] {
            reply.bulk(name.as_bytes());
            reply.double(number);
        }
    }
    Ok(())
}
