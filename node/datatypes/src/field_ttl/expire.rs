//! Commands that set and remove the TTLs of elements.

use almandine_catalog::CommandError;

use super::options::{EXPIRY_MAX_MS, parse_expiry};
use super::{ElementKind, record_removed};
use crate::expiry::ExpiryUnit;
use crate::{Call, CommandResult};

/// Sets TTLs. Replies per element with -2 (missing), 0 (condition not met), 1 (set) or 2 (deleted because the time has
/// passed).
pub(crate) fn expire(call: &mut Call<'_>, kind: ElementKind, unit: ExpiryUnit) -> CommandResult {
    let (args, key) = (call.args, call.args.at(1));
    kind.check_type(call.keys, key)?;
    let at = parse_expiry(call, 2, unit)?;
    // Also in a replay: a snapshot with a later time would not load.
    if at > EXPIRY_MAX_MS && matches!(kind, ElementKind::SortedMembers) {
        return Err(CommandError::invalid_expire(call.command.name));
    }
    let (condition, arg_range) = kind.parse_expire_options(args)?;
    let (has_passed, mut changed) = (at <= call.now_ms, Vec::new());
    let elements = args.from(arg_range.start).take(arg_range.len());
    let mut collection = kind.collection_mut(call.keys, key, elements.clone())?;
    call.reply.array(arg_range.len());
    for element in elements {
        let collection = collection.as_mut();
        let found =
            collection.and_then(|collection| Some((collection.expire_at(element)?, collection)));
        let Some((old, collection)) = found else {
            call.reply.integer(-2);
            continue;
        };
        if condition.is_some_and(|condition| !condition.allows(old, at)) {
            call.reply.integer(0);
            continue;
        }
        changed.push(element);
        if has_passed {
            collection.remove(element);
            call.reply.integer(2);
        } else {
            collection.set_expire_at(element, Some(at), call.thresholds, call.rng);
            call.reply.integer(1);
        }
    }
    match has_passed {
        true => record_delete(call, kind, &changed),
        false => record_expire(call, kind, at, &changed),
    }
    Ok(())
}

/// Removes TTLs. Replies per element with -2 (missing), -1 (no TTL) or 1 (removed).
pub(crate) fn persist(call: &mut Call<'_>, kind: ElementKind) -> CommandResult {
    let (args, key) = (call.args, call.args.at(1));
    kind.check_type(call.keys, key)?;
    let first = kind.parse_list(args)?;
    let mut collection = kind.collection_mut(call.keys, key, args.from(first))?;
    let mut changed = Vec::new();
    call.reply.array(args.len() - first);
    for element in args.from(first) {
        let collection = collection.as_mut();
        let found =
            collection.and_then(|collection| Some((collection.expire_at(element)?, collection)));
        call.reply.integer(match found {
            None => -2,
            Some((None, _)) => -1,
            Some((Some(_), collection)) => {
                collection.set_expire_at(element, None, call.thresholds, call.rng);
                changed.push(element);
                1
            }
        });
    }
    record_persist(call, kind, &changed);
    Ok(())
}

/// Records and propagates the new expiry time of `elements` in the key at argument 1.
pub(crate) fn record_expire(call: &mut Call<'_>, kind: ElementKind, at: i64, elements: &[&[u8]]) {
    let (names, mut digits) = (kind.names(), itoa::Buffer::new());
    let command = [
        names.journal_expire,
        call.args.at(1),
        digits.format(at).as_bytes(),
    ];
    record_change(call, kind, names.expire, elements, &command);
}

/// Records and propagates the removal of the TTLs of `elements`.
pub(crate) fn record_persist(call: &mut Call<'_>, kind: ElementKind, elements: &[&[u8]]) {
    let names = kind.names();
    let command = [names.journal_persist, call.args.at(1)];
    record_change(call, kind, names.persist, elements, &command);
}

/// Records and propagates the deletion of `elements` that were given an expiry time in the past.
pub(crate) fn record_delete(call: &mut Call<'_>, kind: ElementKind, elements: &[&[u8]]) {
    if !elements.is_empty() {
        record_removed(call, kind, elements.len(), elements);
        let command = [kind.names().journal_delete, call.args.at(1)];
        call.changes.journal(&[&command, elements].concat());
    }
}

fn record_change(
    call: &mut Call<'_>,
    kind: ElementKind,
    event: &'static str,
    elements: &[&[u8]],
    command: &[&[u8]],
) {
    if elements.is_empty() {
        return;
    }
    let (key, mut digits) = (call.args.at(1), itoa::Buffer::new());
    call.keys.update_field_expiry(key);
    call.changes
        .modified_by(elements.len(), call.db, key, kind.names().class, event);
    if kind == ElementKind::Fields {
        call.changes.set_subkeys(elements.iter().copied());
    }
    if call.changes.is_journalled() {
        let count = digits.format(elements.len()).as_bytes();
        let command = [command, &[kind.keyword().as_bytes(), count], elements].concat();
        call.changes.journal(&command);
    }
}
