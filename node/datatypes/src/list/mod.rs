//! List commands.

pub mod access;
pub mod ends;
pub mod search;

use almandine_catalog::events::Class;
use almandine_catalog::{Acl, Args, CommandError, Group};
use almandine_storage::types::list::End;

use crate::{Call, Command};

const FAMILY: Command = Command {
    acl: Acl::LIST,
    group: Group::List,
    ..Command::DEFAULTS
};

/// Records a push and wakes the clients blocked on the key: BLMOVEM may be waiting for an existing list to grow.
pub fn record_push(call: &mut Call<'_>, key: &[u8], end: End) {
    let event = if end == End::Left { "lpush" } else { "rpush" };
    call.changes.modified(call.db, key, Class::LIST, event);
    call.keys.waiters.signal_ready(key);
}

/// Records a pop and deletes the key if the list is now empty.
pub fn record_pop(call: &mut Call<'_>, key: &[u8], end: End) {
    let event = if end == End::Left { "lpop" } else { "rpop" };
    call.changes.modified(call.db, key, Class::LIST, event);
    delete_if_empty(call, key);
}

fn delete_if_empty(call: &mut Call<'_>, key: &[u8]) {
    if call.keys.remove_if_empty(key) {
        call.changes.notify(call.db, key, Class::GENERIC, "del");
    }
}

pub fn parse_end(args: Args<'_>, i: usize) -> Result<End, CommandError> {
    if args.is(i, "left") {
        Ok(End::Left)
    } else if args.is(i, "right") {
        Ok(End::Right)
    } else {
        Err(CommandError::SYNTAX)
    }
}
