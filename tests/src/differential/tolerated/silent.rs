//! Accepted differences that change the dataset without showing in the reply.

use super::{Identity, Step, Value, is_error_text};

/// Returns whether the datasets may differ after both servers returned `reply`.
pub(in crate::differential) fn may_diverge(peer: &Identity, step: &Step, reply: &Value) -> bool {
    // Redis and Valkey partially modify a corrupt HyperLogLog before they detect the corruption. Almandine leaves it
    // unchanged, so that its replicas do not diverge.
    let is_corrupt = is_error_text(reply, "INVALIDOBJ Corrupted HLL object detected");
    let adds_to_corrupt = is_corrupt && step.name() == "PFADD" && step.request.len() > 3;
    // They also convert it to the `raw` encoding first. From Redis 8.2 on, that difference is tolerated anyway.
    let converts_corrupt = is_corrupt && peer.family == "redis" && peer.version < (8, 2);
    adds_to_corrupt
        || converts_corrupt
        || (peer.family == "valkey" && adds_minus_zero_and_a_long_member(step))
}

/// A listpack stores the score -0 as 0, whereas a skiplist keeps the sign. Redis and Almandine convert to a skiplist
/// only when ZADD reaches the long member, so an earlier -0 loses its sign. Valkey converts first and keeps it.
fn adds_minus_zero_and_a_long_member(step: &Step) -> bool {
    let has = |predicate: fn(&Vec<u8>) -> bool| step.request.iter().any(predicate);
    step.name() == "ZADD" && has(|word| word == b"-0") && has(|word| word.len() > 64)
}
