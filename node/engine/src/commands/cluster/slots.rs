//! CLUSTER subcommands that change slot ownership.

use almandine_catalog::CommandError;
use almandine_cluster::id::NodeId;
use almandine_cluster::slot::{Slot, SlotSet};
use almandine_cluster::topology::{Change, EmptyShardPolicy, SlotOperation};

use super::{
    parse_node_id, propose, refusal_error, require_cluster_mode, slot, slot_range, topology,
    unknown_node,
};
use crate::cluster::change::{ClusterChange, ExpectedOwner};
use crate::commands::{CommandResult, NodeCall};

pub(super) fn addslots(call: &mut NodeCall<'_>) -> CommandResult {
    let requested = parse_slots(call)?;
    add(call, requested)
}

pub(super) fn addslotsrange(call: &mut NodeCall<'_>) -> CommandResult {
    let requested = parse_ranges(call)?;
    add(call, requested)
}

pub(super) fn delslots(call: &mut NodeCall<'_>) -> CommandResult {
    let requested = parse_slots(call)?;
    delete(call, requested)
}

pub(super) fn delslotsrange(call: &mut NodeCall<'_>) -> CommandResult {
    let requested = parse_ranges(call)?;
    delete(call, requested)
}

fn add(call: &mut NodeCall<'_>, requested: Vec<Slot>) -> CommandResult {
    let node = require_cluster_mode(call)?;
    let slots = topology(call)?
        .shards()
        .collect_slots(SlotOperation::Add, requested);
    let slots = slots.map_err(refusal_error)?;
    propose(call, Change::AddSlots { node, slots })
}

fn delete(call: &mut NodeCall<'_>, requested: Vec<Slot>) -> CommandResult {
    let slots = topology(call)?
        .shards()
        .collect_slots(SlotOperation::Delete, requested);
    let slots = slots.map_err(refusal_error)?;
    propose(call, Change::DelSlots { slots })
}

fn parse_slots(call: &NodeCall<'_>) -> Result<Vec<Slot>, CommandError> {
    require_cluster_mode(call)?;
    (2..call.args.len()).map(|i| slot(call.args, i)).collect()
}

/// Expands the range arguments in order. Duplicates are kept so that the caller can report them.
fn parse_ranges(call: &NodeCall<'_>) -> Result<Vec<Slot>, CommandError> {
    require_cluster_mode(call)?;
    if call.args.len() % 2 == 1 {
        return Err(call.command.wrong_arity());
    }
    let mut bounds = Vec::new();
    for i in (2..call.args.len()).step_by(2) {
        bounds.push(slot_range(call.args, i)?);
    }
    // Bound the allocation: a list with more entries than there are slots already contains a duplicate to report.
    Ok(bounds
        .into_iter()
        .flat_map(Slot::in_range)
        .take(almandine_cluster::slot::SLOTS + 1)
        .collect())
}

pub(super) fn flushslots(call: &mut NodeCall<'_>) -> CommandResult {
    let node = require_cluster_mode(call)?;
    if call.dbs.visible_len() > 0 {
        let text = "ERR DB must be empty to perform CLUSTER FLUSHSLOTS.";
        return Err(CommandError::new(text));
    }
    propose(call, Change::FlushSlots { node })
}

pub(super) fn setslot(call: &mut NodeCall<'_>) -> CommandResult {
    let node = require_cluster_mode(call)?;
    if !topology(call)?.is_primary(node) {
        return Err(CommandError::new(
            "ERR Please use SETSLOT only with masters.",
        ));
    }
    let (args, slot) = (call.args, slot(call.args, 2)?);
    match args.len() {
        5 if args.is(3, "migrating") => migrating(call, node, slot),
        5 if args.is(3, "importing") => importing(call, node, slot),
        5 if args.is(3, "node") => assign(call, node, slot),
        4 if args.is(3, "stable") => propose(call, Change::MarkStable { node, slot }),
        _ => Err(CommandError::new(
            "ERR Invalid CLUSTER SETSLOT action or number of arguments. Try CLUSTER HELP",
        )),
    }
}

fn unknown_peer(call: &NodeCall<'_>) -> CommandError {
    CommandError::quoting("ERR I don't know about node ", call.args.at(4), "")
}

/// Returns whether `node` is the primary of the shard that owns `slot`.
fn owns(call: &NodeCall<'_>, node: NodeId, slot: Slot) -> Result<bool, CommandError> {
    let owner = topology(call)?.shards().owner(slot);
    Ok(owner.is_some_and(|(_, shard)| shard.primary == node))
}

fn migrating(call: &mut NodeCall<'_>, node: NodeId, slot: Slot) -> CommandResult {
    match (parse_node_id(call.args, 4), owns(call, node, slot)?) {
        (Some(to), _) => propose(call, Change::MarkMigrating { node, slot, to }),
        (None, true) => Err(unknown_peer(call)),
        (None, false) => Err(CommandError::text(format!(
            "ERR I'm not the owner of hash slot {slot}"
        ))),
    }
}

fn importing(call: &mut NodeCall<'_>, node: NodeId, slot: Slot) -> CommandResult {
    match (parse_node_id(call.args, 4), owns(call, node, slot)?) {
        (Some(from), _) => propose(call, Change::MarkImporting { node, slot, from }),
        (None, false) => Err(unknown_peer(call)),
        (None, true) => Err(CommandError::text(format!(
            "ERR I'm already the owner of hash slot {slot}"
        ))),
    }
}

/// Handles SETSLOT NODE. The check for remaining keys is made here, because only this node knows about them.
fn assign(call: &mut NodeCall<'_>, by: NodeId, slot: Slot) -> CommandResult {
    let to = parse_node_id(call.args, 4).ok_or_else(|| unknown_node(call.args, 4))?;
    let is_primary = topology(call)?.is_primary(to);
    let has_keys = call.dbs.count_in_slot(slot.into()) > 0;
    if is_primary && to != by && has_keys && owns(call, by, slot)? {
        return Err(keys_remain(call, slot));
    }
    // As in Redis, the owner cancels the migration of an empty slot by assigning it to itself.
    let owner = topology(call)?.shards().owner(slot);
    let is_migrating =
        owner.is_some_and(|(_, it)| it.primary == by && it.migrating.contains_key(&slot));
    if is_migrating && to == by && !has_keys {
        return propose(call, Change::MarkStable { node: by, slot });
    }
    // A third node cannot know whether the keys have moved, so it only confirms what the two shards do.
    let is_third = is_primary && to != by;
    // Neither can the target, and a tool that knows only database 0 leaves the keys of the others behind. Tools send the
    // command to the source next, which checks all databases.
    let mut shards = topology(call)?.shards().values();
    let awaits_source = to == by
        && topology(call)?.databases().count() > 1
        && shards.any(|it| it.primary == by && it.importing.contains_key(&slot));
    if (is_third || awaits_source) && owner.is_some_and(|(_, it)| it.primary != by) {
        let expected = ExpectedOwner { by, slot, to };
        call.cluster.request(ClusterChange::ConfirmOwner(expected));
        call.reply.ok();
        return Ok(());
    }
    let emptied = match call.params.cluster_allow_replica_migration {
        true => EmptyShardPolicy::Replicate,
        false => EmptyShardPolicy::Keep,
    };
    let change = Change::AssignSlots {
        by,
        slots: SlotSet::from_iter([slot]),
        to,
        emptied,
    };
    propose(call, change)
}

/// Returns Redis's error, with advice if the caller has evidently overlooked a database.
fn keys_remain(call: &NodeCall<'_>, slot: Slot) -> CommandError {
    let mut text = format!(
        "ERR Can't assign hashslot {slot} to a different node while I still hold keys for this hash slot."
    );
    let mut dbs = call.dbs.iter();
    if let Some(db @ 1..) = dbs.position(|db| db.tables.count_in_slot(slot.into()) > 0) {
        text += &format!(
            " They are in database {db}; `almandine repair` moves them, and finishes the migration."
        );
    }
    CommandError::text(text)
}
