//! HSETEX: sets hash fields together with their TTL.

use almandine_catalog::events::Class;

use crate::commands::lifetimes::options::{Life, Options};
use crate::commands::lifetimes::{Parts::Fields, deleted_parts};
use crate::commands::{Call, Outcome};

/// Replies 1 if all fields were set, or 0 if a condition failed and none were.
pub(super) fn hsetex(call: &mut Call<'_>) -> Outcome {
    let (args, key) = (call.args, call.args.at(1));
    let options = Options::to_set(call, Fields)?;
    let places = options.places.clone().step_by(2);
    let pairs = || places.clone().map(move |i| (args.at(i), args.at(i + 1)));
    let db = &mut call.dbs[call.db];
    db.settle_fields(key, pairs().map(|(field, _)| field));
    let found = db.hash_mut(key)?;
    let has = |field: &[u8]| found.as_ref().is_some_and(|hash| hash.contains(field));
    let is_wanted = options.allow(found.is_some(), has, pairs().map(|(field, _)| field));
    call.reply.integer(i64::from(is_wanted));
    if is_wanted {
        set(call, options.life, pairs())?;
    }
    Ok(())
}

fn set<'a>(
    call: &mut Call<'a>,
    life: Option<Life>,
    pairs: impl Iterator<Item = (&'a [u8], &'a [u8])> + Clone,
) -> Outcome {
    let (key, limits) = (call.args.at(1), call.thresholds);
    let hash = call.dbs[call.db].hash_or_create(key)?;
    let lengths = pairs
        .clone()
        .map(|(field, value)| field.len().max(value.len()));
    let (count, longest) = lengths.fold((0, 0), |(count, most), len| (count + 1, most.max(len)));
    hash.expect(count, longest, limits, call.rng);
    let had_times = hash.nearest_time().is_some();
    let has_passed = matches!(life, Some(Life::Until(at)) if at <= call.now_ms);
    for (field, value) in pairs.clone() {
        match life {
            Some(Life::Keep) => hash.set_value(field, value, limits, call.rng),
            _ => hash.set(field, value, limits, call.rng),
        };
        if let (Some(Life::Until(at)), false) = (life, has_passed) {
            hash.set_time(field, Some(at));
        }
    }
    call.changes
        .modified_by(count, call.db, key, Class::HASH, "hset");
    call.changes.about(pairs.clone().map(|(field, _)| field));
    if has_passed {
        // As in Redis, the fields are set and then deleted immediately.
        let fields: Vec<&[u8]> = pairs.map(|(field, _)| field).collect();
        let removed = fields.iter().filter(|field| hash.remove(field)).count();
        deleted_parts(call, Fields, removed, &fields);
        call.changes
            .journal(&[&[b"HDEL".as_slice(), key], &fields[..]].concat());
        return Ok(());
    }
    call.dbs[call.db].note_times(key);
    if matches!(life, Some(Life::Until(_))) {
        call.changes.notify(call.db, key, Class::HASH, "hexpire");
        call.changes.about(pairs.clone().map(|(field, _)| field));
    }
    let (mut time, mut number) = (itoa::Buffer::new(), itoa::Buffer::new());
    let number = number.format(count).as_bytes();
    // Omit the conditions, which were already checked. Prefer HSET, which servers without field TTLs also understand.
    let mut command: Vec<&[u8]> = match life {
        Some(Life::Until(at)) => {
            let time = time.format(at).as_bytes();
            vec![b"HSETEX", key, b"PXAT", time, b"FIELDS", number]
        }
        Some(Life::Keep) if had_times => vec![b"HSETEX", key, b"KEEPTTL", b"FIELDS", number],
        _ => vec![b"HSET", key],
    };
    command.extend(pairs.flat_map(|(field, value)| [field, value]));
    call.changes.journal(&command);
    Ok(())
}
