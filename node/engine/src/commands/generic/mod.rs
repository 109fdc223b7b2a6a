//! Commands for keys of any type.

mod bless;
mod crossing;
mod dump;
mod entries;
mod expire;
mod migrate;
mod sort;
#[cfg(test)]
mod tests;

use almandine_catalog::CommandError;
use almandine_catalog::events::Class;
use almandine_datatypes::scan::{Options, ScanKind};
use almandine_storage::Cause;
use almandine_storage::keyspace::tier::{Cold, Reads};
use almandine_storage::primitives::glob::NameFilter;
use almandine_storage::{Db, Kind, StringEncoding, Value, ValueRef};

use self::crossing::Crossing;
pub use self::entries::COMMANDS;
use super::{Call, CommandResult, NodeCall};

fn copy(call: &mut NodeCall<'_>) -> CommandResult {
    let (args, mut target_db, mut replaces, mut i) = (call.args, call.db, false, 3);
    while i < args.len() {
        if args.is(i, "replace") {
            replaces = true;
        } else if args.is(i, "db") && i + 1 < args.len() {
            target_db = call.database(i + 1)?;
            i += 1;
        } else {
            return Err(CommandError::SYNTAX);
        }
        i += 1;
    }
    let (source, target) = (args.at(1), args.at(2));
    if target_db == call.db && source == target {
        return Err(SAME_OBJECT);
    }
    let crossing = Crossing::admit(call, source, (target_db, target))?;
    let found = call.dbs[call.db].get(source).map(ValueRef::kind);
    let source_exists = found.is_some();
    let is_target_missing = source_exists && !call.dbs[target_db].touch(target);
    let is_possible = source_exists && (is_target_missing || replaces);
    if is_possible && found == Some(Kind::VectorSet) {
        return Err(COPY_UNSUPPORTED);
    }
    if is_possible {
        if let Some(value) = call.dbs[call.db].peek(source) {
            value.load_all(&mut call.session.parts)?;
        }
        thaw_etag(&mut call.dbs[target_db], target)?;
    }
    let old = call
        .changes
        .kind_before_overwrite(&mut call.dbs[target_db], target);
    if is_possible && let Some((mut value, expire_at)) = call.dbs[call.db].duplicate(source) {
        if let Value::TimeSeries(series) = &mut value {
            series.detach();
        }
        if !is_target_missing {
            value = call.dbs[target_db].inherit_etag(target, value);
            // Delete first, so that the copy starts with fresh LRU/LFU data.
            call.dbs[target_db].delete(target);
        }
        let new = value.kind();
        call.dbs[target_db].insert(target, value, expire_at);
        call.changes
            .modified(target_db, target, Class::GENERIC, "copy_to");
        call.changes.overwritten(target_db, target, old, new);
        crossing.journal_arrival(call);
    }
    call.reply.integer(i64::from(is_possible));
    Ok(())
}

/// Prepares to replace a key in another database, which the request does not declare.
fn thaw_etag(db: &mut Db, key: &[u8]) -> CommandResult {
    if db.tables.cold(key).is_some_and(Cold::has_etag) {
        db.thaw(key, Reads::NONE).map_err(super::unreadable)?;
    }
    Ok(())
}

/// COPY of a vector set is rejected because a Redis replica could not apply it.
const COPY_UNSUPPORTED: CommandError = CommandError::new("ERR not supported for this module key");
const SAME_OBJECT: CommandError =
    CommandError::new("ERR source and destination objects are the same");

fn move_(call: &mut NodeCall<'_>) -> CommandResult {
    // REPLACE comes from Valkey 9.2.
    let replaces = match call.args.len() {
        3 => false,
        4 if call.args.is(3, "replace") => true,
        _ => return Err(call.command.wrong_arity()),
    };
    if call.services.mode().is_cluster() && call.dbs.count() == 1 {
        return Err(CommandError::new("ERR MOVE is not allowed in cluster mode"));
    }
    let (key, target_db) = (call.args.at(1), call.database(2)?);
    if target_db == call.db {
        return Err(SAME_OBJECT);
    }
    let crossing = Crossing::admit(call, key, (target_db, key))?;
    let is_possible = call.dbs[call.db].touch(key) && (!call.dbs[target_db].touch(key) || replaces);
    if is_possible {
        if crossing.is_exported
            && let Some(value) = call.dbs[call.db].peek(key)
        {
            value.load_all(&mut call.session.parts)?;
        }
        thaw_etag(&mut call.dbs[target_db], key)?;
    }
    if is_possible && let Some((value, expire_at)) = call.dbs[call.db].take(key) {
        let value = call.dbs[target_db].inherit_etag(key, value);
        call.dbs[target_db].insert(key, value, expire_at);
        call.changes
            .modified(call.db, key, Class::GENERIC, "move_from");
        call.changes.touch(target_db, key);
        call.changes
            .notify(target_db, key, Class::GENERIC, "move_to");
        if crossing.is_exported {
            crossing.journal_arrival(call);
            call.changes.journal(&[b"UNLINK", key]);
        }
    }
    call.reply.integer(i64::from(is_possible));
    Ok(())
}

fn del(call: &mut Call<'_>) -> CommandResult {
    let mut count = 0;
    call.for_keys(1, 1, |call, key, _| {
        if call.keys.delete_for(key, Cause::Deletion) {
            count += 1;
            call.changes.modified(call.db, key, Class::GENERIC, "del");
        }
    });
    call.reply.length(count);
    Ok(())
}

/// UNLINK frees values with more elements than this on the lazyfree thread.
const LAZYFREE_THRESHOLD: usize = 64;

fn unlink(call: &mut Call<'_>) -> CommandResult {
    let mut count = 0;
    call.for_keys(1, 1, |call, key, _| {
        let Some(value) = call.keys.remove(key) else {
            return;
        };
        count += 1;
        if value.len() > LAZYFREE_THRESHOLD {
            call.memory.heap.free_lazily(value);
        }
        call.changes.modified(call.db, key, Class::GENERIC, "del");
    });
    call.reply.length(count);
    Ok(())
}

fn exists(call: &mut Call<'_>) -> CommandResult {
    let mut count = 0;
    call.for_keys(1, 1, |call, key, _| {
        count += usize::from(call.keys.exists(key));
    });
    call.reply.length(count);
    Ok(())
}

fn touch(call: &mut Call<'_>) -> CommandResult {
    // TOUCH updates the access time even under CLIENT NO-TOUCH.
    call.keys.mode.force_lru_lfu_updates();
    let mut count = 0;
    call.for_keys(1, 1, |call, key, _| {
        count += usize::from(call.keys.exists(key) && call.keys.touch(key));
    });
    call.reply.length(count);
    Ok(())
}

fn type_(call: &mut Call<'_>) -> CommandResult {
    let kind = call.keys.kind(call.args.at(1));
    call.reply.simple(kind.map_or("none", |kind| kind.name()));
    Ok(())
}

fn keys(call: &mut Call<'_>) -> CommandResult {
    let (pattern, header) = (call.args.at(1), call.reply.reserve());
    let (reply, mut count) = (&mut call.reply, 0);
    let mut filter = NameFilter::new(Some(pattern).filter(|it| *it != b"*"));
    call.keys.visible().for_each(|key, _, _| {
        if filter.passes(key) {
            reply.bulk(key);
            count += 1;
        }
    });
    reply.fill_array(header, count);
    Ok(filter.finish()?)
}

fn randomkey(call: &mut Call<'_>) -> CommandResult {
    match call.keys.random_key(call.rng) {
        Some(key) => call.reply.bulk(&key),
        None => call.reply.null(),
    }
    Ok(())
}

fn rename(call: &mut Call<'_>) -> CommandResult {
    rename_key(call, true)?;
    call.reply.ok();
    Ok(())
}

fn renamenx(call: &mut Call<'_>) -> CommandResult {
    let is_done = rename_key(call, false)?;
    call.reply.integer(i64::from(is_done));
    Ok(())
}

/// Moves the value and TTL to the new key. Returns `false` if that key exists and `replaces` is not set.
fn rename_key(call: &mut Call<'_>, replaces: bool) -> Result<bool, CommandError> {
    let (source, target) = (call.args.at(1), call.args.at(2));
    let db = &mut *call.keys;
    if !db.touch(source) {
        return Err(CommandError::NO_SUCH_KEY);
    }
    if source == target {
        return Ok(replaces);
    }
    let old = call.changes.kind_before_overwrite(db, target);
    let exists = db.touch(target);
    if exists && !replaces {
        return Ok(false);
    }
    almandine_datatypes::time_series::rename_links(call, source, target)?;
    let db = &mut *call.keys;
    let Some((mut value, expire_at)) = db.take(source) else {
        return Err(CommandError::NO_SUCH_KEY);
    };
    let new = value.kind();
    if exists {
        value = db.inherit_etag(target, value);
        db.delete(target);
    }
    db.insert(target, value, expire_at);
    call.changes
        .modified(call.db, source, Class::GENERIC, "rename_from");
    call.changes.touch(call.db, target);
    call.changes
        .notify(call.db, target, Class::GENERIC, "rename_to");
    call.changes.overwritten(call.db, target, old, new);
    Ok(true)
}

fn scan(call: &mut Call<'_>) -> CommandResult {
    let cursor = almandine_datatypes::scan::cursor(call.args.at(1))?;
    let options = Options::parse(call.args, 2, ScanKind::Keys)?;
    if let Some(end) = call.cursors.slots_end() {
        return scan_slots(call, &options, cursor, end);
    }
    let db = &mut *call.keys;
    options.page(&mut call.reply, call.cursors, cursor, |cursor, page| {
        db.visible()
            .scan(cursor, &mut |key, value| page.key(key, value.kind()))
    })
}

/// Continues a scan of the whole cluster, which this node can do up to the slot `end`.
fn scan_slots(call: &mut Call<'_>, options: &Options<'_>, cursor: u64, end: u16) -> CommandResult {
    let (mut slot, mut position) = call.cursors.slot_position(cursor);
    let db = &*call.keys;
    let header = call.reply.reserve();
    let written = options.fill(&mut call.reply, |page| {
        position = db.visible().scan_slot(slot, position, &mut |key, value| {
            page.key(key, value.kind())
        });
        if position == 0 {
            slot = (slot + 1..end)
                .find(|&next| db.tables.count_in_slot(next) > 0)
                .unwrap_or(end);
        }
        slot < end
    })?;
    let cursor = call.cursors.slot_cursor(slot, position);
    call.reply
        .fill_page(header, itoa::Buffer::new().format(cursor), written);
    Ok(())
}

fn object_encoding(call: &mut Call<'_>) -> CommandResult {
    match encoding(call.keys, call.args.at(2)) {
        Some(encoding) => call.reply.bulk(encoding.as_bytes()),
        None => call.reply.null(),
    }
    Ok(())
}

/// Returns the OBJECT ENCODING of a key without updating its access time.
pub(crate) fn encoding(db: &mut Db, key: &[u8]) -> Option<&'static str> {
    let string = db.string_encoding(key).map(|encoding| match encoding {
        StringEncoding::Int => "int",
        StringEncoding::Embstr => "embstr",
        StringEncoding::Raw => "raw",
    });
    match db.peek(key)? {
        ValueRef::String(_) => string,
        value => value.encoding(),
    }
}

fn object_refcount(call: &mut Call<'_>) -> CommandResult {
    if call.keys.contains(call.args.at(2)) {
        call.reply.integer(1);
    } else {
        call.reply.null();
    }
    Ok(())
}

fn object_idletime(call: &mut Call<'_>) -> CommandResult {
    let Some(idle) = call.keys.idle_seconds(call.args.at(2)) else {
        call.reply.null();
        return Ok(());
    };
    if call.keys.mode.is_lfu() {
        return Err(CommandError::new(
            "ERR An LFU maxmemory policy is selected, idle time not tracked. Please note that when switching between \
             policies at runtime LRU and LFU data will take some time to adjust.",
        ));
    }
    call.reply.integer(i64::try_from(idle).unwrap_or(i64::MAX));
    Ok(())
}

fn object_freq(call: &mut Call<'_>) -> CommandResult {
    let Some(frequency) = call.keys.frequency(call.args.at(2)) else {
        call.reply.null();
        return Ok(());
    };
    if !call.keys.mode.is_lfu() {
        return Err(CommandError::new(
            "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when switching \
             between policies at runtime LRU and LFU data will take some time to adjust.",
        ));
    }
    call.reply.integer(i64::from(frequency));
    Ok(())
}
