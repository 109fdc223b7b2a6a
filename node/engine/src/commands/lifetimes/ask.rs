//! Commands that read the TTLs of hash fields and set members.

use super::Parts;
use crate::commands::{Call, Outcome};

/// Replies with each TTL in seconds.
pub(in crate::commands) fn seconds_left(call: &mut Call<'_>, parts: Parts) -> Outcome {
    let now_ms = call.now_ms;
    answer(call, parts, |at| seconds(at - now_ms))
}

/// Replies with each TTL in milliseconds.
pub(in crate::commands) fn millis_left(call: &mut Call<'_>, parts: Parts) -> Outcome {
    let now_ms = call.now_ms;
    answer(call, parts, |at| at - now_ms)
}

/// Replies with each expiry time in Unix seconds.
pub(in crate::commands) fn until_second(call: &mut Call<'_>, parts: Parts) -> Outcome {
    answer(call, parts, seconds)
}

/// Replies with each expiry time in Unix milliseconds.
pub(in crate::commands) fn until_milli(call: &mut Call<'_>, parts: Parts) -> Outcome {
    answer(call, parts, |at| at)
}

/// Converts milliseconds to seconds, rounding up.
fn seconds(ms: i64) -> i64 {
    ms.saturating_add(999) / 1000
}

/// Replies with each element's converted expiry time, -2 if it is missing, or -1 if it has no TTL.
fn answer(call: &mut Call<'_>, parts: Parts, of: impl Fn(i64) -> i64) -> Outcome {
    let (db, key) = (&mut call.dbs[call.db], call.args.at(1));
    // Use a read lookup, so that a running snapshot need not save the key first.
    let (hash, set) = match parts {
        Parts::Fields => (db.hash(key)?, None),
        Parts::Members => (None, db.set(key)?),
    };
    let first = parts.listed(call.args)?;
    call.reply.array(call.args.len() - first);
    for part in call.args.from(first) {
        let time = match (hash, set) {
            (Some(hash), _) => hash.time(part),
            (None, set) => set.and_then(|set| set.time(part)),
        };
        call.reply.integer(match time {
            None => -2,
            Some(None) => -1,
            Some(Some(at)) => of(at),
        });
    }
    Ok(())
}
