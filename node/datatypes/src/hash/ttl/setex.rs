//! HSETEX: sets hash fields together with their TTL.

use almandine_catalog::events::Class;
use almandine_storage::Hash;

use crate::field_ttl::options::{Options, TtlUpdate};
use crate::field_ttl::{ElementKind::Fields, record_removed};
use crate::{Call, CommandResult};

/// Replies 1 if all fields were set, or 0 if a condition failed and none were.
pub(super) fn hsetex(call: &mut Call<'_>) -> CommandResult {
    let (args, key) = (call.args, call.args.at(1));
    let options = Options::parse_set(call, Fields)?;
    let indexes = options.arg_range.clone().step_by(2);
    let pairs = || indexes.clone().map(move |i| (args.at(i), args.at(i + 1)));
    let db = &mut *call.keys;
    let found = db
        .elements(key, pairs().map(|(field, _)| field))
        .get_mut::<Hash>()?;
    let has = |field: &[u8]| found.as_ref().is_some_and(|hash| hash.contains(field));
    let applies = options.allow(found.is_some(), has, pairs().map(|(field, _)| field));
    call.reply.integer(i64::from(applies));
    if applies {
        set(call, options.ttl, pairs())?;
    }
    Ok(())
}

fn set<'a>(
    call: &mut Call<'a>,
    ttl: Option<TtlUpdate>,
    pairs: impl Iterator<Item = (&'a [u8], &'a [u8])> + Clone,
) -> CommandResult {
    let (key, limits) = (call.args.at(1), call.thresholds);
    let fields = pairs.clone().map(|(field, _)| field);
    let hash = call.keys.elements(key, fields).get_or_create::<Hash>()?;
    let lengths = pairs
        .clone()
        .map(|(field, value)| field.len().max(value.len()));
    let (count, longest) = lengths.fold((0, 0), |(count, max_len), len| {
        (count + 1, max_len.max(len))
    });
    hash.prepare_insert(count, longest, limits, call.rng);
    let had_ttls = hash.min_expiry().is_some();
    let has_passed = matches!(ttl, Some(TtlUpdate::ExpireAt(at)) if at <= call.now_ms);
    for (field, value) in pairs.clone() {
        match ttl {
            Some(TtlUpdate::Keep) => hash.set_keeping_ttl(field, value, limits, call.rng),
            _ => hash.set(field, value, limits, call.rng),
        };
        if let (Some(TtlUpdate::ExpireAt(at)), false) = (ttl, has_passed) {
            hash.set_expiry(field, Some(at));
        }
    }
    call.changes
        .modified_by(count, call.db, key, Class::HASH, "hset");
    call.changes
        .set_subkeys(pairs.clone().map(|(field, _)| field));
    if has_passed {
        // As in Redis, the fields are set and then deleted immediately.
        let fields: Vec<&[u8]> = pairs.map(|(field, _)| field).collect();
        let removed = fields.iter().filter(|field| hash.remove(field)).count();
        record_removed(call, Fields, removed, &fields);
        call.changes
            .journal(&[&[b"HDEL".as_slice(), key], &fields[..]].concat());
        return Ok(());
    }
    call.keys.update_field_expiry(key);
    if matches!(ttl, Some(TtlUpdate::ExpireAt(_))) {
        call.changes.notify(call.db, key, Class::HASH, "hexpire");
        call.changes
            .set_subkeys(pairs.clone().map(|(field, _)| field));
    }
    let (mut time, mut number) = (itoa::Buffer::new(), itoa::Buffer::new());
    let number = number.format(count).as_bytes();
    // Omit the conditions, which were already checked. Prefer HSET, which servers without field TTLs also understand.
    let mut command: Vec<&[u8]> = match ttl {
        Some(TtlUpdate::ExpireAt(at)) => {
            let time = time.format(at).as_bytes();
            vec![b"HSETEX", key, b"PXAT", time, b"FIELDS", number]
        }
        Some(TtlUpdate::Keep) if had_ttls => vec![b"HSETEX", key, b"KEEPTTL", b"FIELDS", number],
        _ => vec![b"HSET", key],
    };
    command.extend(pairs.flat_map(|(field, value)| [field, value]));
    call.changes.journal(&command);
    Ok(())
}
