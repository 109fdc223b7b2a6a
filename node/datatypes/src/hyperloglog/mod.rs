//! HyperLogLog commands, which estimate cardinality. Values are strings in the format of
//! `almandine_storage::types::hyperloglog`.

mod debug;
mod entries;
mod self_test;
#[cfg(test)]
mod tests;

use almandine_catalog::CommandError;
use almandine_catalog::events::Class;
use almandine_storage::types::hyperloglog::{self, Corrupt, Encoding, Registers};
use almandine_storage::{Db, StrRef, StringEncoding};

pub use self::entries::COMMANDS;
use crate::{Call, CommandResult, work};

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

/// Gives a string the encoding `raw`, which OBJECT ENCODING reports in Redis after PFCOUNT and PFDEBUG.
fn make_raw(db: &mut Db, key: &[u8]) -> CommandResult {
    if db.string_encoding(key) == Some(StringEncoding::Embstr) {
        db.edit_string(key, |_| (), |_| false)?;
    }
    Ok(())
}

/// Returns the size above which a replay makes a sparse value dense. That must not depend on the node, so it is the default
/// of `hll-sparse-max-bytes`, unless a primary with a higher limit has let the value grow beyond that.
fn replayed_sparse_max(bytes: &[u8]) -> usize {
    const DEFAULT: usize = 3000;
    if bytes.len() > DEFAULT {
        usize::MAX
    } else {
        DEFAULT
    }
}

/// Changes the HyperLogLog at argument 1 with `change`, which gets the size limit of the sparse encoding and returns the
/// number of changes. The value is journalled if a replay of the request would choose another encoding.
fn update(
    call: &mut Call<'_>,
    change: impl Fn(&mut Vec<u8>, usize) -> Result<usize, Corrupt>,
) -> Result<usize, CommandError> {
    let key = call.args.at(1);
    let edit = |bytes: &mut Vec<u8>| -> Result<usize, Corrupt> {
        let replayed_max = replayed_sparse_max(bytes);
        let sparse_max = if call.origin.is_replay() {
            replayed_max
        } else {
            call.params.hll_sparse_max_bytes
        };
        let may_differ = sparse_max != replayed_max
            && call.changes.is_journalled()
            && hyperloglog::encoding(bytes) != Some(Encoding::Dense);
        let replayed = may_differ.then(|| bytes.clone());
        let changes = change(bytes, sparse_max)?;
        if let Some(mut replayed) = replayed.filter(|_| changes > 0)
            && (change(&mut replayed, replayed_max).is_err() || replayed != *bytes)
        {
            call.changes.journal(&[b"SET", key, bytes, b"KEEPTTL"]);
        }
        Ok(changes)
    };
    call.keys
        .edit_string(key, edit, |changes| matches!(changes, Ok(1..)))?
        .map_err(corrupt)
}

fn pfadd(call: &mut Call<'_>) -> CommandResult {
    let args = call.args;
    let key = args.at(1);
    let is_new = read(call.keys, key)?.is_none();
    let changes = update(call, |bytes, sparse_max| {
        if is_new {
            *bytes = hyperloglog::empty();
        }
        let changes = usize::from(is_new) + hyperloglog::add(bytes, args.from(2), sparse_max)?;
        if changes > 0 {
            hyperloglog::invalidate_cache(bytes);
        }
        Ok(changes)
    })?;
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
        make_raw(db, key)?;
        return Ok(count);
    }
    let count = hyperloglog::count(bytes).map_err(corrupt)?;
    // The cache is part of the value, which must stay equal to the primary's.
    if db.mode.keeps_expired() && !call.origin.is_replay() {
        return Ok(count);
    }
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
    update(call, |bytes, sparse_max| {
        union.write(bytes, sparse_max)?;
        hyperloglog::invalidate_cache(bytes);
        Ok(1)
    })?;
    call.changes.modified(call.db, key, Class::STRING, "pfadd");
    call.reply.ok();
    Ok(())
}
