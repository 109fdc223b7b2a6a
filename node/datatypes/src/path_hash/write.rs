//! Commands that set and delete the fields and paths of a path hash.

use std::ops::Range;

use almandine_catalog::events::Class;
use almandine_catalog::{Args, CommandError};
use almandine_storage::PathHash;

use super::{Call, CommandResult, groups, parse_fields};

/// Returns the field-value pairs in `arg_range`.
fn pairs<'a>(
    args: Args<'a>,
    arg_range: &Range<usize>,
) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
    let fields = arg_range.clone().step_by(2);
    fields.map(move |i| (args.at(i), args.at(i + 1)))
}

pub(super) fn phset(call: &mut Call<'_>) -> CommandResult {
    let (args, key, path) = (call.args, call.args.at(1), call.args.at(2));
    // FXX requires all fields to exist; FNX requires that none do.
    let must_exist = match (args.is(3, "fxx"), args.is(3, "fnx")) {
        (false, false) => None,
        (exists, _) => Some(exists),
    };
    let arg_range = parse_fields(args, 3 + usize::from(must_exist.is_some()), 2)?;
    if arg_range.end != args.len() {
        return Err(CommandError::SYNTAX);
    }
    let db = &mut *call.keys;
    if let Some(must_exist) = must_exist {
        let hash = db.get_mut::<PathHash>(key)?;
        let fields = hash.and_then(|hash| hash.get(path));
        let exists = |field| fields.is_some_and(|fields| fields.contains(field));
        if !pairs(args, &arg_range).all(|(field, _)| exists(field) == must_exist) {
            call.reply.null();
            return Ok(());
        }
    }
    let hash = db.get_or_create::<PathHash>(key)?;
    hash.set(path, pairs(args, &arg_range), call.thresholds, call.rng);
    call.changes
        .modified_by(arg_range.len() / 2, call.db, key, Class::PATH_HASH, "phset");
    call.reply.ok();
    Ok(())
}

pub(super) fn phmset(call: &mut Call<'_>) -> CommandResult {
    let (args, key) = (call.args, call.args.at(1));
    // Each group is `path FIELDS n field value ...`, with two arguments per field.
    let groups = groups(args, 2)?;
    let hash = call.keys.get_or_create::<PathHash>(key)?;
    let mut written = 0;
    for (path, arg_range) in groups {
        hash.set(path, pairs(args, &arg_range), call.thresholds, call.rng);
        written += arg_range.len() / 2;
    }
    call.changes
        .modified_by(written, call.db, key, Class::PATH_HASH, "phmset");
    call.reply.ok();
    Ok(())
}

pub(super) fn phdel(call: &mut Call<'_>) -> CommandResult {
    let (args, path) = (call.args, call.args.at(2));
    let Some(hash) = call.keys.get_mut::<PathHash>(args.at(1))? else {
        call.reply.length(0);
        return Ok(());
    };
    let before = hash.fields();
    let deleted = match args.len() {
        3 => usize::from(hash.remove_path(path)),
        _ => hash.remove(path, args.from(3)),
    };
    let fields = before - hash.fields();
    record_deletion(call, fields, "phdel");
    call.reply.length(deleted);
    Ok(())
}

pub(super) fn phpathdel(call: &mut Call<'_>) -> CommandResult {
    let (args, path) = (call.args, call.args.at(2));
    let with_subpaths = match args.len() {
        3 => false,
        4 if args.is(3, "withsubpaths") => true,
        _ => return Err(CommandError::SYNTAX),
    };
    let Some(hash) = call.keys.get_mut::<PathHash>(args.at(1))? else {
        call.reply.length(0);
        return Ok(());
    };
    let deleted = match with_subpaths {
        false => usize::from(hash.remove_path(path)),
        true => hash.remove_prefix(path),
    };
    record_deletion(call, deleted, "phpathdel");
    call.reply.length(deleted);
    Ok(())
}

/// Records deletions from the key at argument 1 and removes the key if no paths remain.
fn record_deletion(call: &mut Call<'_>, changes: usize, event: &'static str) {
    let key = call.args.at(1);
    if changes == 0 {
        return;
    }
    call.changes
        .modified_by(changes, call.db, key, Class::PATH_HASH, event);
    if call.keys.remove_if_empty(key) {
        call.changes.notify(call.db, key, Class::GENERIC, "del");
    }
}
