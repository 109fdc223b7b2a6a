//! String commands, including integer and floating-point counters.

mod condition;
mod entries;
pub mod etag;
mod increx;
mod lcs;
mod set;
#[cfg(test)]
mod tests;

use almandine_catalog::CommandError;
use almandine_catalog::events::Class;
use almandine_protocol::Reply;
use almandine_protocol::number::{self, Infinite, LongDouble};
use almandine_storage::{Db, Stored, StrRef, Ttl, ValueRef, WrongType};

pub use self::entries::COMMANDS;
use crate::work::Repeats;
use crate::{Call, CommandResult};

/// Values of at least this many bytes are shared with connections instead of copied.
const SHARE_THRESHOLD: usize = 16 * 1024;

fn get(call: &mut Call<'_>) -> CommandResult {
    let string = match call.keys.get_without_thawing(call.args.at(1)) {
        None => None,
        Some(Stored::Warm(ValueRef::String(string))) => Some(string),
        Some(Stored::Warm(other)) => Some(other.as_string().ok_or(WrongType)?),
        // The lookup expands a compressed value.
        Some(Stored::Cold(_) | Stored::Compressed(_)) => return Err(call.parts.decline().into()),
    };
    match string {
        None => call.reply.null(),
        Some(StrRef::Int(n)) => call.reply.bulk_integer(n),
        Some(StrRef::Bytes(bytes)) if bytes.len() < SHARE_THRESHOLD => call.reply.bulk(bytes),
        Some(StrRef::Bytes(_)) => get_long(call),
    }
    Ok(())
}

/// Replies with a large value without copying it. The connection holds a reference until it has been sent.
#[cold]
fn get_long(call: &mut Call<'_>) {
    if let Some(bytes) = call.keys.tables.share_string(call.args.at(1)) {
        // Write only the RESP header and trailer. The value is inserted at `position` when the reply is sent.
        let position = call.reply.bulk_framing(bytes.len());
        call.spliced.push(position, bytes);
    }
}

/// Treats non-string values as missing.
fn mget(call: &mut Call<'_>) -> CommandResult {
    call.reply.array(call.args.len() - 1);
    let (mut repeats, mut result) = (Repeats::new(call.reply.position()), Ok(()));
    // The keys start at argument 1, with a step of 1.
    call.for_keys(1, 1, |call, key, _| {
        if result.is_ok() {
            mget_element(call.keys, key, &mut call.reply);
            result = repeats.record_written(key, &call.reply);
        }
    });
    result
}

#[inline]
pub fn mget_element(db: &mut Db, key: &[u8], reply: &mut Reply<'_>) {
    match db.string(key).ok().flatten() {
        Some(StrRef::Int(n)) => reply.bulk_integer(n),
        Some(StrRef::Bytes(bytes)) => reply.bulk(bytes),
        _ => reply.null(),
    }
}

fn strlen(call: &mut Call<'_>) -> CommandResult {
    let length = call.keys.string(call.args.at(1))?.map_or(0, StrRef::len);
    call.reply.length(length);
    Ok(())
}

fn append(call: &mut Call<'_>) -> CommandResult {
    let (key, suffix) = (call.args.at(1), call.args.at(2));
    let old = call.keys.string(key)?.map_or(0, StrRef::len);
    check_length(call, old, suffix.len())?;
    let db = &mut *call.keys;
    let length = if old == 0 && !db.contains(key) {
        db.set_string(key, suffix, Ttl::Clear);
        suffix.len()
    } else {
        db.edit_string(
            key,
            |bytes| {
                bytes.extend_from_slice(suffix);
                bytes.len()
            },
            |_| true,
        )?
    };
    call.changes.modified(call.db, key, Class::STRING, "append");
    call.reply.length(length);
    Ok(())
}

fn setrange(call: &mut Call<'_>) -> CommandResult {
    let (key, patch) = (call.args.at(1), call.args.at(3));
    let offset = call.args.integer(2)?;
    let offset =
        usize::try_from(offset).map_err(|_| CommandError::new("ERR offset is out of range"))?;
    let old = call.keys.string(key)?.map_or(0, StrRef::len);
    if patch.is_empty() {
        call.reply.length(old);
        return Ok(());
    }
    check_length(call, offset, patch.len())?;
    let length = call.keys.edit_string(
        key,
        |bytes| {
            let end = offset + patch.len();
            if bytes.len() < end {
                bytes.resize(end, 0);
            }
            bytes[offset..end].copy_from_slice(patch);
            bytes.len()
        },
        |_| true,
    )?;
    call.changes
        .modified(call.db, key, Class::STRING, "setrange");
    call.reply.length(length);
    Ok(())
}

/// Checks that a string of `a + b` bytes is within `proto-max-bulk-len`.
fn check_length(call: &Call<'_>, a: usize, b: usize) -> Result<(), CommandError> {
    let fits = a
        .checked_add(b)
        .is_some_and(|length| length as u64 <= call.string_len_max());
    if fits {
        Ok(())
    } else {
        Err(CommandError::STRING_TOO_LONG)
    }
}

fn getrange(call: &mut Call<'_>) -> CommandResult {
    let (start, end) = (call.args.integer(2)?, call.args.integer(3)?);
    let mut digits = itoa::Buffer::new();
    match call.keys.string(call.args.at(1))? {
        None => call.reply.bulk(b""),
        Some(value) => {
            let bytes = value.bytes(&mut digits);
            call.reply.bulk(&bytes[slice(bytes.len(), start, end)]);
        }
    }
    Ok(())
}

/// Resolves an inclusive index range. Negative indexes count from the end.
fn slice(length: usize, start: i64, end: i64) -> std::ops::Range<usize> {
    let length = length as i64;
    if start < 0 && end < 0 && start > end {
        return 0..0;
    }
    let from_end = |index: i64| {
        if index < 0 {
            index.saturating_add(length).max(0)
        } else {
            index
        }
    };
    let (start, end) = (from_end(start), from_end(end).min(length - 1));
    if start > end || length == 0 {
        0..0
    } else {
        start as usize..end as usize + 1
    }
}

fn incr(call: &mut Call<'_>) -> CommandResult {
    add(call, 1)
}

fn decr(call: &mut Call<'_>) -> CommandResult {
    add(call, -1)
}

fn incrby(call: &mut Call<'_>) -> CommandResult {
    add(call, call.args.integer(2)?)
}

fn decrby(call: &mut Call<'_>) -> CommandResult {
    let decrement = call.args.integer(2)?;
    let increment = decrement
        .checked_neg()
        .ok_or(CommandError::new("ERR decrement would overflow"))?;
    add(call, increment)
}

fn add(call: &mut Call<'_>, increment: i64) -> CommandResult {
    let key = call.args.at(1);
    let db = &mut *call.keys;
    let old = integer_at(db, key)?;
    let new = old
        .checked_add(increment)
        .ok_or(CommandError::INCREMENT_OVERFLOW)?;
    db.set_int(key, new);
    call.changes.modified(call.db, key, Class::STRING, "incrby");
    call.reply.integer(new);
    Ok(())
}

/// Reads a key as an integer. A missing key is zero.
fn integer_at(db: &mut Db, key: &[u8]) -> Result<i64, CommandError> {
    match db.string(key)? {
        None => Ok(0),
        Some(StrRef::Int(n)) => Ok(n),
        Some(StrRef::Bytes(bytes)) => number::parse_i64(bytes).ok_or(CommandError::NOT_INTEGER),
    }
}

fn incrbyfloat(call: &mut Call<'_>) -> CommandResult {
    let (key, increment) = (call.args.at(1), call.args.at(2));
    let db = &mut *call.keys;
    let mut digits = itoa::Buffer::new();
    let old = db
        .string(key)?
        .map_or(b"0".as_slice(), |value| value.bytes(&mut digits));
    let sum = add_long_doubles(old, increment)?;
    db.set_float(key, sum.as_bytes());
    call.changes
        .modified(call.db, key, Class::STRING, "incrbyfloat");
    call.changes
        .journal(&[b"SET", key, sum.as_bytes(), b"KEEPTTL"]);
    call.reply.bulk(sum.as_bytes());
    Ok(())
}

/// Adds two numbers and formats the sum as INCRBYFLOAT does.
fn add_long_doubles(old: &[u8], increment: &[u8]) -> Result<String, CommandError> {
    let parse = |text| match LongDouble::is_infinity(text) {
        true => Ok(None),
        false => LongDouble::parse(text)
            .map(Some)
            .ok_or(CommandError::NOT_FLOAT),
    };
    // A parse error takes precedence over an infinite operand.
    match (parse(old)?, parse(increment)?) {
        (Some(old), Some(increment)) => match old.plus(increment) {
            Ok(sum) => Ok(sum.to_string()),
            Err(Infinite) => Err(CommandError::INCREMENT_NAN),
        },
        _ => Err(CommandError::INCREMENT_NAN),
    }
}
