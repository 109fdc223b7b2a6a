//! HGETEX: reads hash fields and updates their TTL.

use almandine_catalog::CommandError;
use almandine_storage::{Hash, StrRef};

use crate::field_ttl::ElementKind::Fields;
use crate::field_ttl::expire::{record_delete, record_expire, record_persist};
use crate::field_ttl::options::{Options, TtlUpdate};
use crate::work::Repeats;
use crate::{Call, CommandResult, element};

pub(super) fn hgetex(call: &mut Call<'_>) -> CommandResult {
    let (args, key, now_ms) = (call.args, call.args.at(1), call.now_ms);
    Fields.check_type(call.keys, key)?;
    let Options { ttl, arg_range, .. } = Options::parse_get(call)?;
    let fields = || args.from(arg_range.start).take(arg_range.len());
    let bytes_max = call.intermediate_bytes_max().unwrap_or(usize::MAX);
    if arg_range.len() > 2
        && !call.origin.is_replay()
        && let Some(hash) = call.keys.elements(key, fields()).get_mut::<Hash>()?
    {
        let (mut repeats, mut end) = (Repeats::new(0), 0);
        for field in fields() {
            end += hash.get(field).map_or(0, StrRef::len);
            repeats.record(field, end)?;
        }
        // A script gets the whole reply of a write.
        if end > bytes_max {
            return Err(CommandError::REPLY_TOO_LARGE);
        }
    }
    let db = &mut *call.keys;
    let (mut hash, mut changed) = (db.elements(key, fields()).get_mut::<Hash>()?, Vec::new());
    call.reply.array(fields().count());
    for field in fields() {
        let Some(hash) = hash.as_mut() else {
            call.reply.null();
            continue;
        };
        element::bulk_or_null(&mut call.reply, hash.get(field));
        let is_changed = match (hash.expiry(field), ttl) {
            (None, _) => false,
            (Some(_), Some(TtlUpdate::ExpireAt(at))) if at <= now_ms => hash.remove(field),
            (Some(_), Some(TtlUpdate::ExpireAt(at))) => {
                hash.set_expiry(field, Some(at));
                true
            }
            (Some(old), Some(TtlUpdate::Persist)) => {
                hash.set_expiry(field, None);
                old.is_some()
            }
            (Some(_), Some(TtlUpdate::Keep) | None) => false,
        };
        if is_changed {
            changed.push(field);
        }
    }
    match ttl {
        Some(TtlUpdate::ExpireAt(at)) if at <= now_ms => record_delete(call, Fields, &changed),
        Some(TtlUpdate::ExpireAt(at)) => record_expire(call, Fields, at, &changed),
        Some(TtlUpdate::Persist) => record_persist(call, Fields, &changed),
        Some(TtlUpdate::Keep) | None => {}
    }
    Ok(())
}
