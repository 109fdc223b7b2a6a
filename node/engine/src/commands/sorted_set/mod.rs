//! Sorted set commands.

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
pub(super) mod ttl;

use almandine_catalog::events::Class;

use super::Call;

/// Records a removal and deletes the key if the sorted set is now empty.
fn record_removal(call: &mut Call<'_>, key: &[u8], event: &'static str) {
    call.changes.modified(call.db, key, Class::ZSET, event);
    if call.keys.remove_if_empty(key) {
        call.changes.notify(call.db, key, Class::GENERIC, "del");
    } else if call.keys.keys_with_field_ttls() > 0 {
        call.keys.update_field_expiry(key);
    }
}
