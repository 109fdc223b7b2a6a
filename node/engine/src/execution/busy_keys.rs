//! Delays writes to keys that a snapshot has not saved yet or that MIGRATE is transferring.

use almandine_catalog::databases::DatabaseSpec;
use almandine_catalog::{Args, Flags, keys};

use super::Core;
use crate::clients::session::Session;
use crate::commands::{Command, table};

/// Whether a snapshot or a MIGRATE is in progress.
#[inline]
pub(super) fn may_have_busy_keys(core: &Core) -> bool {
    core.is_saving() || !core.registries.migrating_keys.is_empty()
}

/// Whether a request must wait because a key that it writes is migrating or not yet saved. An unsaved key delays it
/// if the value is large or the snapshot's buffer is full.
#[cold]
pub(super) fn must_wait_for_keys(
    core: &mut Core,
    command: &Command,
    args: Args<'_>,
    session: &Session,
) -> bool {
    let transaction = session.transaction.as_ref();
    let Some(transaction) = transaction.filter(|_| command.runs_transaction()) else {
        return writes_busy_key(core, command, args, session.db);
    };
    let (mut db, mut is_busy) = (session.db, false);
    for queued in &transaction.queued {
        let (command, args) = (table::entry(queued.id), queued.request.args());
        if command.databases == DatabaseSpec::Selects {
            let index = args.integer(1).ok().and_then(|n| usize::try_from(n).ok());
            db = index
                .filter(|n| *n < core.keyspace.dbs.count())
                .unwrap_or(db);
        }
        is_busy |= writes_busy_key(core, command, args, db);
    }
    is_busy
}

fn writes_busy_key(core: &mut Core, command: &Command, args: Args<'_>, db: usize) -> bool {
    if !command.flags.contains(Flags::WRITE) {
        return false;
    }
    // FLUSHALL and SWAPDB change every key.
    let mut is_busy = command.keys.is_empty() && !core.registries.migrating_keys.is_empty();
    let (keyspace, migrations) = (&mut core.keyspace.dbs[db], &core.registries.migrating_keys);
    // If the keys cannot be extracted, the handler rejects the request.
    let _ = keys::for_each(command, args, |key| {
        let Some(key) = args.get(key.at) else { return };
        is_busy |= keyspace.write_must_wait_for_snapshot(key) || migrations.is_migrating(db, key);
    });
    is_busy
}
