//! Commands that set, increment and delete hash fields.

use almandine_catalog::CommandError;
use almandine_catalog::events::Class;
use almandine_protocol::number::{self, Infinite, Itoa, LongDouble};
use almandine_storage::{Hash, StrRef};

use crate::field_ttl::{ElementKind::Fields, record_removed};
use crate::{Call, CommandResult, element};

const NOT_INTEGER: CommandError = CommandError::new("ERR hash value is not an integer");
const NOT_FLOAT: CommandError = CommandError::new("ERR hash value is not a float");
const INFINITE: CommandError = CommandError::new("ERR value is NaN or Infinity");
pub(super) fn hset(call: &mut Call<'_>) -> CommandResult {
    let added = set_fields(call)?;
    call.reply.length(added);
    Ok(())
}

pub(super) fn hmset(call: &mut Call<'_>) -> CommandResult {
    set_fields(call)?;
    call.reply.ok();
    Ok(())
}

/// Sets the field-value pairs starting at argument 2 and returns the number of new fields.
fn set_fields(call: &mut Call<'_>) -> Result<usize, CommandError> {
    let (key, count) = (call.args.at(1), call.args.len() - 2);
    if count % 2 == 1 {
        return Err(call.command.wrong_arity());
    }
    let (limits, rng) = (call.thresholds, &mut *call.rng);
    // As in Redis, an expired field is overwritten like any other.
    let hash = call.keys.elements(key, []).get_or_create::<Hash>()?;
    let longest = call.args.from(2).map(<[u8]>::len).max().unwrap_or(0);
    hash.prepare_insert(count / 2, longest, limits, rng);
    let had_ttls = hash.min_expiry().is_some();
    let mut added = 0;
    for at in (2..call.args.len()).step_by(2) {
        let is_new = hash.set(call.args.at(at), call.args.at(at + 1), limits, rng);
        added += usize::from(is_new);
    }
    if had_ttls {
        call.keys.update_field_expiry(key);
    }
    call.changes
        .modified_by(count / 2, call.db, key, Class::HASH, "hset");
    call.changes.set_subkeys(call.args.from(2).step_by(2));
    Ok(added)
}

pub(super) fn hsetnx(call: &mut Call<'_>) -> CommandResult {
    let (key, field, value) = (call.args.at(1), call.args.at(2), call.args.at(3));
    let hash = call.keys.elements(key, [field]).get_or_create::<Hash>()?;
    let is_new = !hash.contains(field);
    if is_new {
        hash.set(field, value, call.thresholds, call.rng);
        call.changes.modified(call.db, key, Class::HASH, "hset");
        call.changes.set_subkeys(std::iter::once(field));
    }
    call.reply.length(usize::from(is_new));
    Ok(())
}

pub(super) fn hincrby(call: &mut Call<'_>) -> CommandResult {
    let (key, field, increment) = (call.args.at(1), call.args.at(2), call.args.integer(3)?);
    let hash = call.keys.elements(key, [field]).get_or_create::<Hash>()?;
    let old = match hash.get(field) {
        None => 0,
        Some(StrRef::Int(n)) => n,
        Some(StrRef::Bytes(bytes)) => number::parse_i64(bytes).ok_or(NOT_INTEGER)?,
    };
    let new = old
        .checked_add(increment)
        .ok_or(CommandError::INCREMENT_OVERFLOW)?;
    hash.set_keeping_ttl(
        field,
        Itoa::new().format(new).as_bytes(),
        call.thresholds,
        call.rng,
    );
    call.changes.modified(call.db, key, Class::HASH, "hincrby");
    call.changes.set_subkeys(std::iter::once(field));
    call.reply.integer(new);
    Ok(())
}

pub(super) fn hincrbyfloat(call: &mut Call<'_>) -> CommandResult {
    let (key, field, increment) = (call.args.at(1), call.args.at(2), call.args.at(3));
    if LongDouble::is_infinity(increment) {
        return Err(INFINITE);
    }
    let increment = LongDouble::parse(increment).ok_or(CommandError::NOT_FLOAT)?;
    let hash = call.keys.elements(key, [field]).get_or_create::<Hash>()?;
    let sum = match hash.get(field) {
        None => increment,
        Some(old) => {
            let mut digits = Itoa::new();
            let old = old.bytes(&mut digits);
            if LongDouble::is_infinity(old) {
                return Err(CommandError::INCREMENT_NAN);
            }
            let old = LongDouble::parse(old).ok_or(NOT_FLOAT)?;
            old.plus(increment)
                .map_err(|Infinite| CommandError::INCREMENT_NAN)?
        }
    };
    let new = sum.to_string();
    hash.set_keeping_ttl(field, new.as_bytes(), call.thresholds, call.rng);
    let has_ttl = hash.expiry(field).flatten().is_some();
    call.changes
        .modified(call.db, key, Class::HASH, "hincrbyfloat");
    call.changes.set_subkeys(std::iter::once(field));
    // Prefer HSET, which older servers understand, unless it would clear the field's TTL.
    let command: &[&[u8]] = match has_ttl {
        false => &[b"HSET", key, field, new.as_bytes()],
        true => &[
            b"HSETEX",
            key,
            b"KEEPTTL",
            b"FIELDS",
            b"1",
            field,
            new.as_bytes(),
        ],
    };
    call.changes.journal(command);
    call.reply.bulk(new.as_bytes());
    Ok(())
}

pub(super) fn hdel(call: &mut Call<'_>) -> CommandResult {
    let key = call.args.at(1);
    // As in Redis, an expired field is deleted like any other.
    let Some(hash) = call.keys.elements(key, []).get_mut::<Hash>()? else {
        call.reply.length(0);
        return Ok(());
    };
    let (mut deleted_names, needs_names) = (Vec::new(), call.changes.notifies_subkeys());
    let deleted = call.args.from(2).filter(|field| hash.remove(field));
    let deleted = deleted.inspect(|field| {
        if needs_names {
            deleted_names.push(*field);
        }
    });
    let deleted = deleted.count();
    record_removed(call, Fields, deleted, &deleted_names);
    call.reply.length(deleted);
    Ok(())
}

pub(super) fn hgetdel(call: &mut Call<'_>) -> CommandResult {
    let (key, args) = (call.args.at(1), call.args);
    Fields.check_type(call.keys, key)?;
    let first_field = Fields.parse_list(args)?;
    call.reply.array(args.len() - first_field);
    let Some(hash) = call
        .keys
        .elements(key, args.from(first_field))
        .get_mut::<Hash>()?
    else {
        args.from(first_field).for_each(|_| call.reply.null());
        return Ok(());
    };
    let mut deleted = Vec::new();
    for field in args.from(first_field) {
        element::bulk_or_null(&mut call.reply, hash.get(field));
        if hash.remove(field) {
            deleted.push(field);
        }
    }
    record_removed(call, Fields, deleted.len(), &deleted);
    if !deleted.is_empty() {
        let command: Vec<&[u8]> = [b"HDEL", key]
            .into_iter()
            .chain(args.from(first_field))
            .collect();
        call.changes.journal(&command);
    }
    Ok(())
}
