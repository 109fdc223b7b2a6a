//! Commands that read the TTLs of elements.

use almandine_storage::{Hash, Set, ValueRef, Zset};

use super::ElementKind;
use crate::{Call, CommandResult};

/// Replies with each TTL in seconds.
pub(crate) fn ttl(call: &mut Call<'_>, kind: ElementKind) -> CommandResult {
    let now_ms = call.now_ms;
    reply_expiry(call, kind, |at| seconds(at - now_ms))
}

/// Replies with each TTL in milliseconds.
pub(crate) fn pttl(call: &mut Call<'_>, kind: ElementKind) -> CommandResult {
    let now_ms = call.now_ms;
    reply_expiry(call, kind, |at| at - now_ms)
}

/// Replies with each expiry time in Unix seconds.
pub(crate) fn expiretime(call: &mut Call<'_>, kind: ElementKind) -> CommandResult {
    reply_expiry(call, kind, seconds)
}

/// Replies with each expiry time in Unix milliseconds.
pub(crate) fn pexpiretime(call: &mut Call<'_>, kind: ElementKind) -> CommandResult {
    reply_expiry(call, kind, |at| at)
}

/// Converts milliseconds to seconds, rounding up.
fn seconds(ms: i64) -> i64 {
    ms.saturating_add(999) / 1000
}

/// Replies with each element's converted expiry time, -2 if it is missing, or -1 if it has no TTL.
fn reply_expiry(
    call: &mut Call<'_>,
    kind: ElementKind,
    convert: impl Fn(i64) -> i64,
) -> CommandResult {
    let (db, key) = (&mut *call.keys, call.args.at(1));
    // Avoid `collection_mut`: a lookup for writing makes a running snapshot serialize the key first.
    let value = match kind {
        ElementKind::Fields => db.get_as::<Hash>(key)?.map(ValueRef::Hash),
        ElementKind::Members => db.get_as::<Set>(key)?.map(ValueRef::Set),
        ElementKind::SortedMembers => db.get_as::<Zset>(key)?.map(ValueRef::Zset),
    };
    let first = kind.parse_list(call.args)?;
    call.reply.array(call.args.len() - first);
    for element in call.args.from(first) {
        let time = match value {
            Some(ValueRef::Hash(hash)) => hash.expiry(element),
            Some(ValueRef::Set(set)) => set.expiry(element),
            Some(ValueRef::Zset(zset)) => zset.live().expiry(element),
            _ => None,
        };
        call.reply.integer(match time {
            None => -2,
            Some(None) => -1,
            Some(Some(at)) => convert(at),
        });
    }
    Ok(())
}
