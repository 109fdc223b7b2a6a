//! CLUSTER FLUSHSLOT and TRIMSLOTS, which delete all keys of slots, and FLUSHDB during a migration.

use almandine_catalog::databases::DatabaseSpec;
use almandine_catalog::{Acl, CommandError, Flags, Group};
use almandine_cluster::refusal::Refusal;
use almandine_cluster::slot::{Slot, SlotSet};
use almandine_datatypes::Origin;
use almandine_storage::Removed;

use super::parse_ranges;
use crate::cluster::errors::refusal_error;
use crate::commands::cluster::entries::entry;
use crate::commands::cluster::{require_cluster_mode, slot, topology};
use crate::commands::{Command, CommandResult, NodeCall};
use crate::registries::KeyChange;

/// Keys per propagated UNLINK.
const BATCH_KEYS: usize = 1024;
/// FLUSHDB deletes at most this many keys one by one, because all clients wait meanwhile.
const UNLINKED_KEYS_MAX: usize = 100_000;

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
        let keys = remove_slot(call, db, slot, &mut removed);
        if !keys.is_empty() && selected != db {
            call.changes.journal_select(db);
            selected = db;
        }
        count += keys.len() as u64;
        journal_removal(call, db, &keys);
    }
    if selected != call.db {
        call.changes.journal_select(call.db);
    }
    call.changes.dirty += count;
    call.reply.ok();
    Ok((removed, count))
}

fn remove_slot(call: &mut NodeCall<'_>, db: usize, slot: Slot, into: &mut Removed) -> Vec<Vec<u8>> {
    // Start at cursor 0, with no limit on the number of keys.
    call.dbs[db].remove_from_slot(slot.into(), &mut 0, usize::MAX, into)
}

/// `keys` must be in one slot, and the journal must have `db` selected.
fn journal_removal(call: &mut NodeCall<'_>, db: usize, keys: &[Vec<u8>]) {
    for batch in keys.chunks(BATCH_KEYS) {
        batch.iter().for_each(|key| call.changes.touch(db, key));
        let command: Vec<&[u8]> = [b"UNLINK".as_slice()]
            .into_iter()
            .chain(batch.iter().map(Vec::as_slice))
            .collect();
        call.changes.journal(&command);
    }
}

/// Empties the selected database in a way that the running migrations survive, and returns its keys and their number.
/// Returns `None`, without a change, if none runs or that would take too long. A plain flush then restarts them.
pub(in crate::commands) fn flush_beside_migrations(
    call: &mut NodeCall<'_>,
) -> Option<(Vec<Removed>, u64)> {
    let [incoming, outgoing] = moving_slots(call)?;
    let (db, tables) = (call.db, &call.dbs[call.db].tables);
    // The source still serves the imported keys, so they stay. A FLUSHDB in the journal would remove them from the replicas.
    let has_imported = incoming
        .iter()
        .any(|it| tables.has_hidden_keys_in(it.into()));
    // A source forwards only the writes that name keys.
    let candidates = if has_imported {
        SlotSet::full()
    } else {
        outgoing
    };
    let size = |slot: &Slot| tables.count_in_slot((*slot).into());
    let slots = Vec::from_iter(candidates.iter().filter(|it| size(it) > 0));
    let mut count = slots.iter().map(size).sum::<usize>();
    if count > UNLINKED_KEYS_MAX {
        return None;
    }
    let mut unlinked = Removed::default();
    for slot in slots {
        let keys = remove_slot(call, db, slot, &mut unlinked);
        journal_removal(call, db, &keys);
    }
    let mut removed = vec![unlinked];
    if !has_imported {
        count += call.dbs[db].len();
        removed.push(
            call.change_databases(&KeyChange::Emptied(db..db + 1), |call| {
                call.dbs[db].take_all_beside_migration()
            }),
        );
        call.changes.journal(&[b"FLUSHDB", b"ASYNC"]);
    }
    call.changes.dirty += count as u64;
    Some((removed, count as u64))
}

/// Returns the slots that this primary is importing and those that it is exporting, if there are any.
fn moving_slots(call: &NodeCall<'_>) -> Option<[SlotSet; 2]> {
    let view = call.cluster.cluster_mode_view()?;
    let [mut incoming, mut outgoing] = [SlotSet::default(), SlotSet::default()];
    for migration in view.topology.migrations().active() {
        if migration.target.primary == view.myself {
            incoming.union_with(&migration.slots);
        } else if migration.source.primary == view.myself {
            outgoing.union_with(&migration.slots);
        }
    }
    let is_moving = !incoming.is_empty() || !outgoing.is_empty();
    (is_moving && !call.origin.is_replay()).then_some([incoming, outgoing])
}
