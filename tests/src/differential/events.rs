//! Normalizes the keyspace events of the Redis or Valkey server (`peer`) that Almandine is compared with.

use crate::process::Identity;
use crate::resp::Value;

/// Maps Valkey's `expired` events to `del`. Setting an expiry in the past expires a key or field in Valkey but deletes
/// it in Redis and Almandine. Nothing else expires during a run.
pub(super) fn normalize(peer: &Identity, mut message: Value) -> Value {
    if peer.family != "valkey" {
        return message;
    }
    if let Value::Array(parts) | Value::Push(parts) = &mut message {
        for part in parts {
            if let Value::Bulk(text) = part
                && let Some(before) = text.strip_suffix(b"expired")
                && (before.is_empty() || before == b"h" || before.starts_with(b"__keyevent@"))
            {
                *text = [before, b"del"].concat();
            }
        }
    }
    message
}
