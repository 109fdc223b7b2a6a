//! Commands that add, remove, move and test set members.
//!
//! Members can have TTLs. They share the implementation of hash field TTLs, so the expiry methods call them fields.
//! `live_len` excludes members that have expired but are not yet removed.

use almandine_catalog::events::Class;
use almandine_storage::Set;

use crate::scan::{self, Options, ScanKind};
use crate::{Call, CommandResult, element};

pub(super) fn sadd(call: &mut Call<'_>) -> CommandResult {
    let (key, members) = (call.args.at(1), call.args.from(2));
    let set = call
        .keys
        .elements(key, members.clone())
        .get_or_create::<Set>()?;
    let (limits, rng) = (call.thresholds, &mut *call.rng);
    set.prepare_insert(call.args.at(2), members.len(), limits, rng);
    let added = members
        .filter(|member| set.add(member, limits, rng))
        .count();
    if added > 0 {
        call.changes
            .modified_by(added, call.db, key, Class::SET, "sadd");
    }
    call.reply.length(added);
    Ok(())
}

pub(super) fn srem(call: &mut Call<'_>) -> CommandResult {
    let key = call.args.at(1);
    let db = &mut *call.keys;
    let Some(set) = db.elements(key, call.args.from(2)).get_mut::<Set>()? else {
        call.reply.length(0);
        return Ok(());
    };
    let removed = call
        .args
        .from(2)
        .filter(|member| set.remove(member))
        .count();
    let is_empty = set.is_empty();
    if removed > 0 {
        call.changes
            .modified_by(removed, call.db, key, Class::SET, "srem");
    }
    if is_empty && db.remove_if_empty(key) {
        call.changes.notify(call.db, key, Class::GENERIC, "del");
    }
    call.reply.length(removed);
    Ok(())
}

pub(super) fn smove(call: &mut Call<'_>) -> CommandResult {
    let (source, destination, member) = (call.args.at(1), call.args.at(2), call.args.at(3));
    let db = &mut *call.keys;
    let Some(set) = db.elements(source, [member]).get_mut::<Set>()? else {
        call.reply.length(0);
        return Ok(());
    };
    let is_member = set.contains(member);
    db.elements(destination, [member]).get_mut::<Set>()?;
    if source == destination || !is_member {
        call.reply.length(usize::from(is_member));
        return Ok(());
    }
    let mut expire_at = None;
    if let Some(set) = db.elements(source, [member]).get_mut::<Set>()? {
        expire_at = set.expiry(member).flatten();
        set.remove(member);
    }
    call.changes.modified(call.db, source, Class::SET, "srem");
    if db.remove_if_empty(source) {
        call.changes.notify(call.db, source, Class::GENERIC, "del");
    }
    let set = db.elements(destination, [member]).get_or_create::<Set>()?;
    set.prepare_insert(member, 1, call.thresholds, call.rng);
    if set.add(member, call.thresholds, call.rng) {
        call.changes
            .modified(call.db, destination, Class::SET, "sadd");
    }
    // The member's TTL moves with it and replaces any TTL in the destination.
    if set.expiry(member).flatten() != expire_at {
        set.set_expiry(member, expire_at, call.thresholds, call.rng);
        db.update_field_expiry(destination);
        let event = expire_at.map_or("spersist", |_| "sexpire");
        call.changes.notify(call.db, destination, Class::SET, event);
    }
    call.reply.length(1);
    Ok(())
}

pub(super) fn scard(call: &mut Call<'_>) -> CommandResult {
    let set = call.keys.get_as::<Set>(call.args.at(1))?;
    call.reply.length(set.map_or(0, |set| set.len()));
    Ok(())
}

pub(super) fn sismember(call: &mut Call<'_>) -> CommandResult {
    call.keys
        .expire_named_fields(call.args.at(1), call.args.from(2).take(1));
    // Valkey 9.2: with XX, a missing key returns -1.
    let reports_missing = match call.args.len() {
        3 => false,
        4 if call.args.is(3, "xx") => true,
        _ => return Err(call.command.wrong_arity()),
    };
    let set = call.keys.get_as::<Set>(call.args.at(1))?;
    let is_member = set.is_some_and(|set| set.contains(call.args.at(2)));
    call.reply.integer(match set {
        None if reports_missing => -1,
        _ => i64::from(is_member),
    });
    Ok(())
}

pub(super) fn smismember(call: &mut Call<'_>) -> CommandResult {
    call.keys
        .expire_named_fields(call.args.at(1), call.args.from(2));
    let set = call.keys.get_as::<Set>(call.args.at(1))?;
    let members = call.args.from(2);
    call.reply.array(members.len());
    for member in members {
        let is_member = set.is_some_and(|set| set.contains(member));
        call.reply.length(usize::from(is_member));
    }
    Ok(())
}

pub(super) fn smembers(call: &mut Call<'_>) -> CommandResult {
    let Some(set) = call.keys.get_as::<Set>(call.args.at(1))? else {
        call.reply.set(0);
        return Ok(());
    };
    call.reply.set(set.live_len());
    set.iter()
        .for_each(|member| element::bulk(&mut call.reply, member));
    Ok(())
}

pub(super) fn sscan(call: &mut Call<'_>) -> CommandResult {
    let cursor = scan::cursor(call.args.at(2))?;
    let Some(set) = call.keys.get_as::<Set>(call.args.at(1))? else {
        scan::empty_page(&mut call.reply);
        return Ok(());
    };
    let options = Options::parse(call.args, 3, ScanKind::Members)?;
    let mut digits = almandine_protocol::number::Itoa::new();
    options.page(&mut call.reply, call.cursors, cursor, |cursor, page| {
        set.scan(cursor, &mut |member| page.member(member.bytes(&mut digits)))
    })
}
