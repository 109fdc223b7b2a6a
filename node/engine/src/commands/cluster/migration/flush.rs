//! CLUSTER FLUSHSLOT and TRIMSLOTS, which delete all keys of slots.

use almandine_catalog::databases::DatabaseSpec;
use almandine_catalog::{Acl, CommandError, Flags, Group};
use almandine_cluster::refusal::Refusal;
use almandine_cluster::slot::SlotSet;
use almandine_datatypes::Origin;
use almandine_storage::Removed;

use super::parse_ranges;
use crate::cluster::errors::refusal_error;
use crate::commands::cluster::entries::entry;
use crate::commands::cluster::{require_cluster_mode, slot, topology};
use crate::commands::{Command, CommandResult, NodeCall};

/// Keys per propagated UNLINK.
const BATCH_KEYS: usize = 1024;

pub(in crate::commands::cluster) const FLUSHSLOT: Command = Command {
    acl: Acl::KEYSPACE,
    databases: DatabaseSpec::All,
    since: "9.0.0",
    summary: "Deletes all keys of a slot.",
    complexity: "O(N) with N keys",
    args: "slot:integer [flush-type=<ASYNC|SYNC>]",
    ..entry(
        "cluster|flushslot",
        -3,
        Flags::ADMIN
            .union(Flags::NO_ASYNC_LOADING)
            .union(Flags::WRITE),
        flushslot,
    )
};

pub(in crate::commands::cluster) const TRIMSLOTS: Command = Command {
    acl: Acl::DANGEROUS.union(Acl::KEYSPACE),
    databases: DatabaseSpec::All,
    group: Group::Server,
    since: "8.4.0",
    summary: "Deletes all keys of slots that this node does not serve.",
    complexity: "O(N) with N keys",
    args: "RANGES ranges=(numranges:integer slots=(start-slot:integer end-slot:integer)...)",
    ..entry("trimslots", -5, Flags::WRITE, trimslots)
};

fn flushslot(call: &mut NodeCall<'_>) -> CommandResult {
    require_cluster_mode(call)?;
    let (args, slot) = (call.args, slot(call.args, 2)?);
    let is_lazy = match args.len() {
        3 => call.params.lazyfree_lazy_user_flush,
        4 if args.is(3, "async") || args.is(3, "sync") => args.is(3, "async"),
        _ => return Err(CommandError::SYNTAX),
    };
    let (removed, count) = delete(call, &SlotSet::from_iter([slot]))?;
    if is_lazy {
        call.services.lazyfree().discard(removed, count);
    }
    Ok(())
}

fn trimslots(call: &mut NodeCall<'_>) -> CommandResult {
    require_cluster_mode(call)?;
    if !call.args.is(1, "ranges") {
        return Err(CommandError::new("ERR missing ranges argument"));
    }
    if call.args.integer(2)?.checked_mul(2) != i64::try_from(call.args.len() - 3).ok() {
        return Err(CommandError::new("ERR invalid number of ranges"));
    }
    let slots = parse_ranges(call, 3)?;
    // An AOF or a stream of Redis may contain TRIMSLOTS for a slot that this node owns at another point of it.
    let view = call
        .cluster
        .cluster_mode_view()
        .filter(|_| !matches!(call.origin, Origin::Aof | Origin::Primary));
    if let Some(slot) = view.and_then(|view| slots.iter().find(|&slot| view.routing.owns(slot))) {
        return Err(CommandError::text(format!(
            "ERR the slot {slot} is served by this node"
        )));
    }
    let (removed, count) = delete(call, &slots)?;
    call.services.lazyfree().discard(removed, count);
    Ok(())
}

/// Empties the slots and replies. Returns their keys and how many there were.
fn delete(call: &mut NodeCall<'_>, slots: &SlotSet) -> Result<(Removed, u64), CommandError> {
    let (myself, active) = (
        require_cluster_mode(call)?,
        topology(call)?.migrations().active(),
    );
    let imports = active
        .iter()
        .filter(|it| it.target.primary == myself && !call.services.persistence().is_loading());
    if let Some(slot) = imports
        .flat_map(|it| it.slots.iter())
        .find(|&slot| slots.contains(slot))
    {
        return Err(refusal_error(Refusal::SlotInMigration(slot)));
    }
    let (mut removed, mut count) = (Removed::default(), 0);
    let mut selected = call.db;
    for (db, slot) in (0..call.dbs.count()).flat_map(|db| slots.iter().map(move |slot| (db, slot)))
    {
        // Start at cursor 0, with no limit on the number of keys.
        let keys = call.dbs[db].remove_from_slot(slot.into(), &mut 0, usize::MAX, &mut removed);
        count += keys.len() as u64;
        for batch in keys.chunks(BATCH_KEYS) {
            if std::mem::replace(&mut selected, db) != db {
                call.changes.journal_select(db);
            }
            batch.iter().for_each(|key| call.changes.touch(db, key));
            let command: Vec<&[u8]> = [b"UNLINK".as_slice()]
                .into_iter()
                .chain(batch.iter().map(Vec::as_slice))
                .collect();
            call.changes.journal(&command);
        }
    }
    if selected != call.db {
        call.changes.journal_select(call.db);
    }
    call.changes.dirty += count;
    call.reply.ok();
    Ok((removed, count))
}
