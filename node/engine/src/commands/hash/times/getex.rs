//! HGETEX: reads hash fields and updates their TTL.

use crate::commands::lifetimes::Parts::Fields;
use crate::commands::lifetimes::expire::{deleted, expiring, lasting};
use crate::commands::lifetimes::options::{Life, Options};
use crate::commands::{Call, Outcome, element};

pub(super) fn hgetex(call: &mut Call<'_>) -> Outcome {
    let (args, key, now_ms) = (call.args, call.args.at(1), call.now_ms);
    call.dbs[call.db].hash_mut(key)?;
    let Options { life, places, .. } = Options::to_get(call)?;
    let fields = || args.from(places.start).take(places.len());
    let db = &mut call.dbs[call.db];
    db.settle_fields(key, fields());
    let (mut hash, mut changed) = (db.hash_mut(key)?, Vec::new());
    call.reply.array(fields().count());
    for field in fields() {
        let Some(hash) = hash.as_mut() else {
            call.reply.null();
            continue;
        };
        element::bulk_or_null(&mut call.reply, hash.get(field));
        let is_changed = match (hash.time(field), life) {
            (None, _) => false,
            (Some(_), Some(Life::Until(at))) if at <= now_ms => hash.remove(field),
            (Some(_), Some(Life::Until(at))) => {
                hash.set_time(field, Some(at));
                true
            }
            (Some(old), Some(Life::Persist)) => {
                hash.set_time(field, None);
                old.is_some()
            }
            (Some(_), Some(Life::Keep) | None) => false,
        };
        if is_changed {
            changed.push(field);
        }
    }
    match life {
        Some(Life::Until(at)) if at <= now_ms => deleted(call, Fields, &changed),
        Some(Life::Until(at)) => expiring(call, Fields, at, &changed),
        Some(Life::Persist) => lasting(call, Fields, &changed),
        Some(Life::Keep) | None => {}
    }
    Ok(())
}
