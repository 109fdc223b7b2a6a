//! Delays writes to keys that a snapshot has not saved yet or that MIGRATE is transferring.

use almandine_catalog::databases::DatabaseSpec;
use almandine_catalog::{Args, Flags, Group, ValueUse, keys};

use crate::clients::session::Session;
use crate::commands::{Command, table};
use crate::execution::Core;

/// Whether a snapshot or a MIGRATE is in progress.
#[inline]
pub(super) fn may_have_busy_keys(core: &Core) -> bool {
    core.is_saving() || !core.registries.migrating_keys.is_empty()
}

/// Whether a request must wait because a key that it writes is migrating or not yet saved. An unsaved key delays it
/// if the value is large or the snapshot's buffer is full.
#[cold]
pub(in crate::execution) fn must_wait_for_keys(
    core: &mut Core,
    command: &Command,
    args: Args<'_>,
    session: &Session,
) -> bool {
    any_request(core, command, args, session, writes_busy_key)
}

/// Whether the request uses a sorted set with so many expired members that removing them would stall all clients.
#[cold]
pub(super) fn must_wait_for_expiry(
    core: &mut Core,
    command: &Command,
    args: Args<'_>,
    session: &Session,
) -> bool {
    let must_wait = any_request(core, command, args, session, |core, command, args, db| {
        let mut must_wait = false;
        if matches!(command.value_use, ValueUse::Reads | ValueUse::Converts) {
            // If the keys cannot be extracted, the handler rejects the request.
            let _ = keys::for_each(command, args, |key| {
                must_wait = must_wait
                    || args
                        .get(key.at)
                        .is_some_and(|key| core.keyspace.dbs[db].must_wait_for_expiry(key));
            });
        }
        must_wait
    });
    if must_wait {
        core.record_expired();
        core.notify_changes();
    }
    must_wait
}

/// Whether the request may add to the documents that wait to be indexed.
#[cold]
pub(super) fn writes_indexed_key(
    core: &mut Core,
    command: &Command,
    args: Args<'_>,
    session: &Session,
) -> bool {
    any_request(core, command, args, session, |core, command, args, db| {
        let prefixes = core.registries.search.indexes.prefixes();
        let mut is_indexed = false;
        if db == 0
            && command.flags.contains(Flags::DENYOOM)
            && matches!(command.group, Group::Hash | Group::Module)
        {
            let _ = keys::for_each(command, args, |key| {
                is_indexed |= args
                    .get(key.at)
                    .is_some_and(|key| prefixes.matching(key).next().is_some());
            });
        }
        is_indexed
    })
}

/// Applies `check` to a request, or to each request of its transaction.
fn any_request(
    core: &mut Core,
    command: &Command,
    args: Args<'_>,
    session: &Session,
    check: fn(&mut Core, &Command, Args<'_>, usize) -> bool,
) -> bool {
    let transaction = session.transaction.as_ref();
    let Some(transaction) = transaction.filter(|_| command.runs_transaction()) else {
        return check(core, command, args, session.db);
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
        is_busy |= check(core, command, args, db);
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
