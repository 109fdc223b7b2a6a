//! Commands that set and remove the TTLs of hash fields and set members.

use super::options::time;
use super::{Parts, deleted_parts};
use crate::commands::expiry::Form;
use crate::commands::{Call, Outcome};

/// Sets TTLs. Replies per element with -2 (missing), 0 (condition not met), 1 (set) or 2 (deleted because the time has
/// passed).
pub(in crate::commands) fn expire(call: &mut Call<'_>, parts: Parts, form: Form) -> Outcome {
    let (args, key) = (call.args, call.args.at(1));
    parts.holder(&mut call.dbs[call.db], key)?;
    let at = time(call, 2, form)?;
    let (condition, places) = parts.to_expire(args)?;
    let (has_passed, mut changed) = (at <= call.now_ms, Vec::new());
    let mut holder = parts.holder(&mut call.dbs[call.db], key)?;
    call.reply.array(places.len());
    for part in args.from(places.start).take(places.len()) {
        let holder = holder.as_mut();
        let found = holder.and_then(|holder| Some((holder.time(part)?, holder)));
        let Some((old, holder)) = found else {
            call.reply.integer(-2);
            continue;
        };
        if condition.is_some_and(|condition| !condition.allows(old, at)) {
            call.reply.integer(0);
            continue;
        }
        changed.push(part);
        if has_passed {
            holder.remove(part);
            call.reply.integer(2);
        } else {
            holder.set_time(part, Some(at), call.thresholds, call.rng);
            call.reply.integer(1);
        }
    }
    match has_passed {
        true => deleted(call, parts, &changed),
        false => expiring(call, parts, at, &changed),
    }
    Ok(())
}

/// Removes TTLs. Replies per element with -2 (missing), -1 (no TTL) or 1 (removed).
pub(in crate::commands) fn persist(call: &mut Call<'_>, parts: Parts) -> Outcome {
    let (args, key) = (call.args, call.args.at(1));
    parts.holder(&mut call.dbs[call.db], key)?;
    let first = parts.listed(args)?;
    let (mut holder, mut changed) = (parts.holder(&mut call.dbs[call.db], key)?, Vec::new());
    call.reply.array(args.len() - first);
    for part in args.from(first) {
        let holder = holder.as_mut();
        let found = holder.and_then(|holder| Some((holder.time(part)?, holder)));
        call.reply.integer(match found {
            None => -2,
            Some((None, _)) => -1,
            Some((Some(_), holder)) => {
                holder.set_time(part, None, call.thresholds, call.rng);
                changed.push(part);
                1
            }
        });
    }
    lasting(call, parts, &changed);
    Ok(())
}

/// Records and propagates the new expiry time of `elements` in the key at argument 1.
pub(in crate::commands) fn expiring(call: &mut Call<'_>, parts: Parts, at: i64, which: &[&[u8]]) {
    let (names, mut digits) = (parts.names(), itoa::Buffer::new());
    let command = [
        names.journal_expire,
        call.args.at(1),
        digits.format(at).as_bytes(),
    ];
    changed(call, parts, names.expire, which, &command);
}

/// Records and propagates the removal of the TTLs of `elements`.
pub(in crate::commands) fn lasting(call: &mut Call<'_>, parts: Parts, which: &[&[u8]]) {
    let names = parts.names();
    let command = [names.journal_persist, call.args.at(1)];
    changed(call, parts, names.persist, which, &command);
}

/// Records and propagates the deletion of `elements` that were given an expiry time in the past.
pub(in crate::commands) fn deleted(call: &mut Call<'_>, parts: Parts, which: &[&[u8]]) {
    if !which.is_empty() {
        deleted_parts(call, parts, which.len(), which);
        let command = [parts.names().journal_delete, call.args.at(1)];
        call.changes.journal(&[&command, which].concat());
    }
}

fn changed(
    call: &mut Call<'_>,
    parts: Parts,
    event: &'static str,
    which: &[&[u8]],
    command: &[&[u8]],
) {
    if which.is_empty() {
        return;
    }
    let (key, mut digits) = (call.args.at(1), itoa::Buffer::new());
    call.dbs[call.db].note_times(key);
    call.changes
        .modified_by(which.len(), call.db, key, parts.names().class, event);
    if parts == Parts::Fields {
        call.changes.about(which.iter().copied());
    }
    if call.changes.is_journalled() {
        let count = digits.format(which.len()).as_bytes();
        let command = [command, &[parts.word().as_bytes(), count], which].concat();
        call.changes.journal(&command);
    }
}
