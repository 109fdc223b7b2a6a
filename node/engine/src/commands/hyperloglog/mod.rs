//! HyperLogLog commands, which estimate cardinality. Values are strings in the format of
//! `almandine_storage::hyperloglog`.

mod debug;
mod entries;
mod self_test;
#[cfg(test)]
mod tests;

use almandine_catalog::CommandError;
use almandine_catalog::events::Class;
use almandine_storage::hyperloglog::{self, Corrupt, Registers};
use almandine_storage::{Db, StrRef, StringEncoding};

pub use self::entries::COMMANDS;
use super::{Call, CommandResult};
use crate::commands::work;

const NOT_HYPERLOGLOG: CommandError =
    CommandError::new("WRONGTYPE Key is not a valid HyperLogLog string value.");

fn corrupt(Corrupt: Corrupt) -> CommandError {
    CommandError::new("INVALIDOBJ Corrupted HLL object detected")
}

/// Looks up a HyperLogLog without validating its registers.
fn read<'d>(db: &'d mut Db, key: &[u8]) -> Result<Option<&'d [u8]>, CommandError> {
    match db.string(key)? {
        None => Ok(None),
        Some(StrRef::Bytes(bytes)) if hyperloglog::encoding(bytes).is_some() => Ok(Some(bytes)),
        Some(_) => Err(NOT_HYPERLOGLOG),
    }
}

fn pfadd(call: &mut Call<'_>) -> CommandResult {
    let (key, elements) = (call.args.at(1), call.args.from(2));
    let sparse_max = call.params.hll_sparse_max_bytes;
    let db = &mut *call.keys;
    let is_new = read(db, key)?.is_none();
    let added = db.edit_string(
        key,
        |bytes| -> Result<usize, Corrupt> {
            if is_new {
                *bytes = hyperloglog::empty();
            }
            let added = hyperloglog::add(bytes, elements, sparse_max)?;
            if is_new || added > 0 {
                hyperloglog::invalidate_cache(bytes);
            }
            Ok(added)
        },
        |added| matches!(added, Ok(1..)),
    )?;
    let changes = usize::from(is_new) + added.map_err(corrupt)?;
    if changes > 0 {
        call.changes
            .modified_by(changes, call.db, key, Class::STRING, "pfadd");
    }
    call.reply.integer(i64::from(changes > 0));
    Ok(())
}

fn pfcount(call: &mut Call<'_>) -> CommandResult {
    let count = match call.args.len() {
        2 => count_one(call)?,
        _ => merge_keys(call)?.count(),
    };
    // An estimate that overflows becomes negative, as in Redis.
    call.reply.integer(count as i64);
    Ok(())
}

/// Returns the cardinality of a single key and caches it in the value, which counts as a modification.
fn count_one(call: &mut Call<'_>) -> Result<u64, CommandError> {
    let key = call.args.at(1);
    let db = &mut *call.keys;
    let Some(bytes) = read(db, key)? else {
        return Ok(0);
    };
    if let Some(count) = hyperloglog::cached_cardinality(bytes) {
        // The empty edit converts the string to `raw`, which OBJECT ENCODING reports in Redis after PFCOUNT.
        if db.string_encoding(key) == Some(StringEncoding::Embstr) {
            db.edit_string(key, |_| (), |_| false)?;
        }
        return Ok(count);
    }
    let count = hyperloglog::count(bytes).map_err(corrupt)?;
    db.edit_string(
        key,
        |bytes| hyperloglog::cache_cardinality(bytes, count),
        |_| false,
    )?;
    call.changes.touch(call.db, key);
    call.changes.dirty += 1;
    Ok(count)
}

/// Merges the registers of all keys in the request.
fn merge_keys(call: &mut Call<'_>) -> Result<Registers, CommandError> {
    /// One step per register.
    const MERGE_STEPS: usize = 1 << 14;
    work::check_sources(call, call.args.from(1), |_| MERGE_STEPS)?;
    let mut union = Registers::default();
    for key in call.args.from(1) {
        if let Some(bytes) = read(call.keys, key)? {
            union.merge(bytes).map_err(corrupt)?;
        }
    }
    Ok(union)
}

fn pfmerge(call: &mut Call<'_>) -> CommandResult {
    let (key, union) = (call.args.at(1), merge_keys(call)?);
    let sparse_max = call.params.hll_sparse_max_bytes;
    let written = call.keys.edit_string(
        key,
        |bytes| -> Result<(), Corrupt> {
            union.write(bytes, sparse_max)?;
            hyperloglog::invalidate_cache(bytes);
            Ok(())
        },
        Result::is_ok,
    )?;
    written.map_err(corrupt)?;
    call.changes.modified(call.db, key, Class::STRING, "pfadd");
    call.reply.ok();
    Ok(())
}
