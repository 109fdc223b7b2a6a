//! Commands that set and delete the fields and paths of a path hash.

use std::ops::Range;

use almandine_catalog::events::Class;
use almandine_catalog::{Args, Fault};

use super::{Call, Outcome, groups, listed};

/// Returns the field-value pairs in `arg_range`.
fn pairs<'a>(args: Args<'a>, places: &Range<usize>) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
    let fields = places.clone().step_by(2);
    fields.map(move |i| (args.at(i), args.at(i + 1)))
}

pub(super) fn phset(call: &mut Call<'_>) -> Outcome {
    let (args, key, path) = (call.args, call.args.at(1), call.args.at(2));
    // FXX requires all fields to exist; FNX requires that none do.
    let wanted = match (args.is(3, "fxx"), args.is(3, "fnx")) {
        (false, false) => None,
        (is_there, _) => Some(is_there),
    };
    let places = listed(args, 3 + usize::from(wanted.is_some()), 2)?;
    if places.end != args.len() {
        return Err(Fault::SYNTAX);
    }
    let db = &mut call.dbs[call.db];
    if let Some(wanted) = wanted {
        let hash = db.path_hash_mut(key)?;
        let fields = hash.and_then(|hash| hash.get(path));
        let is_there = |field| fields.is_some_and(|fields| fields.contains(field));
        if !pairs(args, &places).all(|(field, _)| is_there(field) == wanted) {
            call.reply.null();
            return Ok(());
        }
    }
    let hash = db.path_hash_or_create(key)?;
    hash.set(path, pairs(args, &places), call.thresholds, call.rng);
    call.changes
        .modified_by(places.len() / 2, call.db, key, Class::PATH_HASH, "phset");
    call.reply.ok();
    Ok(())
}

pub(super) fn phmset(call: &mut Call<'_>) -> Outcome {
    let (args, key) = (call.args, call.args.at(1));
    let groups = groups(args, 2)?;
    let hash = call.dbs[call.db].path_hash_or_create(key)?;
    let mut written = 0;
    for (path, places) in groups {
        hash.set(path, pairs(args, &places), call.thresholds, call.rng);
        written += places.len() / 2;
    }
    call.changes
        .modified_by(written, call.db, key, Class::PATH_HASH, "phmset");
    call.reply.ok();
    Ok(())
}

pub(super) fn phdel(call: &mut Call<'_>) -> Outcome {
    let (args, path) = (call.args, call.args.at(2));
    let Some(hash) = call.dbs[call.db].path_hash_mut(args.at(1))? else {
        call.reply.length(0);
        return Ok(());
    };
    let before = hash.fields();
    let deleted = match args.len() {
        3 => usize::from(hash.remove_path(path)),
        _ => hash.remove(path, args.from(3)),
    };
    let fields = before - hash.fields();
    told_of_deletion(call, fields, "phdel");
    call.reply.length(deleted);
    Ok(())
}

pub(super) fn phpathdel(call: &mut Call<'_>) -> Outcome {
    let (args, path) = (call.args, call.args.at(2));
    let goes_deeper = match args.len() {
        3 => false,
        4 if args.is(3, "withsubpaths") => true,
        _ => return Err(Fault::SYNTAX),
    };
    let Some(hash) = call.dbs[call.db].path_hash_mut(args.at(1))? else {
        call.reply.length(0);
        return Ok(());
    };
    let deleted = match goes_deeper {
        false => usize::from(hash.remove_path(path)),
        true => hash.remove_below(path),
    };
    told_of_deletion(call, deleted, "phpathdel");
    call.reply.length(deleted);
    Ok(())
}

/// Records deletions from the key at argument 1 and removes the key if no paths remain.
fn told_of_deletion(call: &mut Call<'_>, changes: usize, event: &'static str) {
    let key = call.args.at(1);
    if changes == 0 {
        return;
    }
    call.changes
        .modified_by(changes, call.db, key, Class::PATH_HASH, event);
    if call.dbs[call.db].remove_if_empty(key) {
        call.changes.notify(call.db, key, Class::GENERIC, "del");
    }
}
