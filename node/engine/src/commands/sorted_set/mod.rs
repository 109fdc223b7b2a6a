//! Sorted set commands.
//!
//! ```text
//!   add.rs        ZADD, ZINCRBY
//!   members.rs    ZREM, lookups by member, ZSCAN
//!   pop.rs        blocking and non-blocking pops
//!   random.rs     ZRANDMEMBER
//!   moves.rs      moving members to another sorted set
//!   range.rs      reading and storing ranges
//!   range_ops.rs  counting and removing ranges
//!   bounds.rs     rank, score and lexicographic bounds
//!   combine.rs    union, intersection, difference
//!   inputs.rs     operands of those operations
//! ```

pub(super) mod add;
mod bounds;
pub(super) mod combine;
mod inputs;
pub(super) mod members;
pub(super) mod moves;
pub(super) mod pop;
pub(super) mod random;
pub(super) mod range;
pub(super) mod range_ops;

use almandine_catalog::events::Class;

use super::Call;

/// Records a removal and deletes the key if the sorted set is now empty.
fn record_removal(call: &mut Call<'_>, key: &[u8], event: &'static str) {
    call.changes.modified(call.db, key, Class::ZSET, event);
    if call.keys.remove_if_empty(key) {
        call.changes.notify(call.db, key, Class::GENERIC, "del");
    }
}
