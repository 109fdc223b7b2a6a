//! Commands that use an array's insertion cursor instead of explicit indexes.
//!
//! An array (Redis 8.8) is a sparse sequence of strings. Its cursor is the index that the next ARINSERT writes. ARRING
//! wraps the cursor at a given size, as in a ring buffer.

use almandine_catalog::CommandError;
use almandine_catalog::events::Class;
use almandine_protocol::number;
use almandine_storage::Array;
use almandine_storage::types::array::MAX_INDEX;

use super::{BAD_INDEX, Call, CommandResult, write_index};

const OVERFLOW: CommandError = CommandError::new("ERR insert index overflow");
const BAD_SIZE: CommandError = CommandError::new("ERR invalid size");
const SIZE_NOT_POSITIVE: CommandError = CommandError::new("ERR size must be positive");
const BAD_COUNT: CommandError = CommandError::new("ERR invalid COUNT");

pub(super) fn arinsert(call: &mut Call<'_>) -> CommandResult {
    let (key, values) = (call.args.at(1), call.args.from(2));
    let db = &mut *call.keys;
    if let Some(array) = db.get_mut::<Array>(key)? {
        let left = array.next().map_or(0, |next| MAX_INDEX - next + 1);
        if left < values.len() as u64 {
            return Err(OVERFLOW);
        }
    }
    let (array, count) = (db.get_or_create::<Array>(key)?, values.len());
    let last = values.filter_map(|value| array.push(value)).last();
    call.changes
        .modified_by(count, call.db, key, Class::ARRAY, "arinsert");
    write_index(&mut call.reply, last.unwrap_or(0));
    Ok(())
}

pub(super) fn arring(call: &mut Call<'_>) -> CommandResult {
    let (key, values) = (call.args.at(1), call.args.from(3));
    let size = number::parse_i64(call.args.at(2)).ok_or(BAD_SIZE)?;
    let size = u64::try_from(size).ok().filter(|size| *size > 0);
    let size = size.ok_or(SIZE_NOT_POSITIVE)?;
    let array = call.keys.get_or_create::<Array>(key)?;
    array.resize_ring(size);
    let count = values.len();
    let last = values.map(|value| array.push_in_ring(size, value)).last();
    call.changes
        .modified_by(count, call.db, key, Class::ARRAY, "arring");
    write_index(&mut call.reply, last.unwrap_or(0));
    Ok(())
}

pub(super) fn arseek(call: &mut Call<'_>) -> CommandResult {
    let key = call.args.at(1);
    let index = number::parse_u64(call.args.at(2)).ok_or(BAD_INDEX)?;
    let Some(array) = call.keys.get_mut::<Array>(key)? else {
        call.reply.integer(0);
        return Ok(());
    };
    array.seek(index);
    call.changes.modified(call.db, key, Class::ARRAY, "arseek");
    call.reply.integer(1);
    Ok(())
}

pub(super) fn arnext(call: &mut Call<'_>) -> CommandResult {
    let array = call.keys.get_as::<Array>(call.args.at(1))?;
    match array.map_or(Some(0), |array| array.next()) {
        Some(index) => write_index(&mut call.reply, index),
        None => call.reply.null(),
    }
    Ok(())
}

pub(super) fn arlastitems(call: &mut Call<'_>) -> CommandResult {
    let args = call.args;
    let count = number::parse_i64(args.at(2)).ok_or(BAD_COUNT)?;
    let count = usize::try_from(count).unwrap_or(0);
    if count == 0 {
        call.reply.array(0);
        return Ok(());
    }
    if args.len() > 4 {
        return Err(call.command.wrong_arity());
    }
    let newest_first = match args.len() {
        3 => false,
        4 if args.is(3, "rev") => true,
        _ => return Err(CommandError::SYNTAX),
    };
    let array = call.keys.get_as::<Array>(args.at(1))?;
    let mut items: Vec<_> = array.map_or_else(Vec::new, |array| array.newest(count).collect());
    if !newest_first {
        items.reverse();
    }
    call.reply.array(items.len());
    for item in items {
        match item {
            Some(value) => call.reply.bulk(value),
            None => call.reply.null(),
        }
    }
    Ok(())
}
