//! Sorted set commands.

pub mod add;
pub mod bounds;
pub mod combine;
mod inputs;
pub mod members;
pub mod random;
pub mod range;
pub mod range_ops;
pub mod ttl;

use almandine_catalog::events::Class;
use almandine_catalog::{Acl, Group};

use crate::{Call, Command};

const FAMILY: Command = Command {
    acl: Acl::SORTEDSET,
    group: Group::SortedSet,
    ..Command::DEFAULTS
};

/// Records a removal and deletes the key if the sorted set is now empty.
pub fn record_removal(call: &mut Call<'_>, key: &[u8], event: &'static str) {
    call.changes.modified(call.db, key, Class::ZSET, event);
    if call.keys.remove_if_empty(key) {
        call.changes.notify(call.db, key, Class::GENERIC, "del");
    } else if !call.keys.field_expiry.is_empty() {
        call.keys.update_field_expiry(key);
    }
}
