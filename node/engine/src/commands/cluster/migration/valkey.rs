//! CLUSTER MIGRATESLOTS and related subcommands, as in Valkey 9. They are sent to the source.

use std::ops::RangeInclusive;

use almandine_catalog::{Args, CommandError};
use almandine_cluster::id::NodeId;
use almandine_cluster::refusal::Refusal;
use almandine_cluster::slot::{Slot, SlotSet};
use almandine_cluster::topology::{Migration, MigrationChange, MigrationPhase};
use almandine_cluster::view::ReplyValue;
use almandine_protocol::number::parse_i64;

use super::{new_request, submit};
use crate::cluster::errors::refusal_error;
use crate::commands::cluster::entries::{MUTATION, entry};
use crate::commands::cluster::{require_cluster_mode, show, slot, topology};
use crate::commands::{Command, CommandResult, NodeCall};

pub(in crate::commands::cluster) const MIGRATESLOTS: Command = Command {
    since: "9.0.0",
    summary: "Starts atomic migrations of slots from this node.",
    complexity: "O(N) with N slots",
    args: "migration=(SLOTSRANGE range=(start-slot:integer end-slot:integer)... NODE node-id)...",
    ..entry("cluster|migrateslots", -4, MUTATION, migrateslots)
};

pub(in crate::commands::cluster) const GETSLOTMIGRATIONS: Command = Command {
    since: "9.0.0",
    summary: "Lists the active and recent slot migrations of this node's shard.",
    complexity: "O(N) with N migrations",
    ..entry("cluster|getslotmigrations", 2, MUTATION, getslotmigrations)
};

pub(in crate::commands::cluster) const CANCELSLOTMIGRATIONS: Command = Command {
    since: "9.0.0",
    summary: "Cancels the slot migrations from this node.",
    complexity: "O(N) with N migrations",
    ..entry(
        "cluster|cancelslotmigrations",
        2,
        MUTATION,
        cancelslotmigrations,
    )
};

fn migrateslots(call: &mut NodeCall<'_>) -> CommandResult {
    let (myself, args) = (require_cluster_mode(call)?, call.args);
    if !topology(call)?.is_primary(myself) {
        return Err(CommandError::new(
            "ERR Slot migration can only be used on primary nodes.",
        ));
    }
    let (mut requests, mut all, mut i) = (Vec::new(), SlotSet::default(), 2);
    while i < args.len() {
        let slots = parse_slotsrange(args, &mut i)?;
        if topology(call)?
            .shards()
            .sole_owner(&slots)
            .map_err(error)?
            .primary
            != myself
        {
            return Err(CommandError::new("ERR Slots are not served by this node."));
        }
        if !all.is_disjoint(&slots) {
            return Err(CommandError::new("ERR Slot ranges in migrations overlap"));
        }
        all.union_with(&slots);
        requests.push(new_request(call, slots, parse_node(args, &mut i)?));
    }
    call.reply.ok();
    submit(call, MigrationChange::Create(requests)).map_err(error)
}

/// Parses `SLOTSRANGE first last...` at argument `i`, and advances `i`.
fn parse_slotsrange(args: Args<'_>, i: &mut usize) -> Result<SlotSet, CommandError> {
    // valkey-cli 9.1 sends the word with a trailing NUL.
    if !args.is(*i, "slotsrange") && !args.is(*i, "slotsrange\0") {
        return Err(CommandError::SYNTAX);
    }
    *i += 1;
    let (mut slots, mut ranges) = (SlotSet::default(), Vec::<RangeInclusive<Slot>>::new());
    while args.get(*i).and_then(parse_i64).is_some() {
        let from = slot(args, *i)?;
        if *i + 1 == args.len() {
            return Err(CommandError::new("ERR No end slot for final slot range"));
        }
        let to = slot(args, *i + 1)?;
        if from > to {
            return Err(CommandError::text(format!(
                "ERR Start slot number {from} is greater than end slot number {to}."
            )));
        }
        let repeated = Slot::in_range(from..=to).find(|&slot| !slots.insert(slot));
        if let Some(previous) =
            repeated.and_then(|slot| ranges.iter().find(|range| range.contains(&slot)))
        {
            return Err(CommandError::text(format!(
                "ERR Slot range {from}-{to} overlaps with previous range {}-{}.",
                previous.start(),
                previous.end()
            )));
        }
        ranges.push(from..=to);
        *i += 2;
    }
    match ranges.is_empty() {
        true => Err(CommandError::new("ERR No slot ranges specified")),
        false => Ok(slots),
    }
}

/// Parses `NODE id` at argument `i`, and advances `i`.
fn parse_node(args: Args<'_>, i: &mut usize) -> Result<NodeId, CommandError> {
    let name = args
        .get(*i + 1)
        .filter(|_| args.is(*i, "node"))
        .ok_or(CommandError::SYNTAX)?;
    *i += 2;
    let prefix = if name.len() == 2 * size_of::<NodeId>() {
        "ERR Unknown node name: "
    } else {
        "ERR Invalid node name: "
    };
    String::from_utf8_lossy(name)
        .parse()
        .map_err(|_| CommandError::quoting(prefix, name, ""))
}

fn error(refusal: Refusal) -> CommandError {
    CommandError::text(match refusal {
        Refusal::NoOwner(slot) => format!("ERR Slot {slot} has no node served."),
        Refusal::SeveralOwners => "ERR Requested slots span multiple shards".to_owned(),
        Refusal::UnknownTarget(node) => format!("ERR Unknown node name: {node}"),
        Refusal::TargetIsMyself => "ERR Target node can not be this node.".to_owned(),
        Refusal::SlotOpen(_) => "ERR Slots are being manually migrated".to_owned(),
        Refusal::SlotInMigration(slot) => format!("ERR I am already migrating slot {slot}."),
        refusal => return refusal_error(refusal),
    })
}

fn getslotmigrations(call: &mut NodeCall<'_>) -> CommandResult {
    let topology = topology(call)?;
    let shard = topology
        .member(require_cluster_mode(call)?)
        .map(|member| member.shard);
    let own = topology
        .migrations()
        .all()
        .filter(|it| shard.is_some_and(|shard| it.involves(shard)));
    let jobs = ReplyValue::Array(
        own.map(|it| describe(it, Some(it.source.shard) == shard))
            .collect(),
    );
    show::write(&mut call.reply, &jobs);
    Ok(())
}

fn describe(job: &Migration, is_source: bool) -> ReplyValue {
    let state = match (job.phase, is_source) {
        (MigrationPhase::Pending, true) => "connecting",
        (MigrationPhase::Pending, false) => "waiting-for-ack",
        (MigrationPhase::Running { .. }, true) => "snapshotting",
        (MigrationPhase::Running { .. }, false) => "receiving-snapshot",
        (MigrationPhase::Completed { .. }, _) => "success",
        (MigrationPhase::Failed, _) => "failed",
        (MigrationPhase::Cancelled, _) => "cancelled",
    };
    ReplyValue::Map(vec![
        ("name", job.id.to_hex().into()),
        (
            "operation",
            if is_source { "EXPORT" } else { "IMPORT" }.into(),
        ),
        ("slot_ranges", job.slots.to_string().into()),
        ("target_node", job.target.primary.to_hex().into()),
        ("source_node", job.source.primary.to_hex().into()),
        ("create_time", (job.created_ms / 1000).into()),
        ("last_update_time", (job.updated_ms / 1000).into()),
        ("last_ack_time", (job.updated_ms / 1000).into()),
        ("state", state.into()),
        ("message", job.last_error.clone().unwrap_or_default().into()),
        // Always 0: a migration does not fork, and does not buffer writes until its snapshot has been sent.
        ("cow_size", ReplyValue::Integer(0)),
        ("remaining_repl_size", ReplyValue::Integer(0)),
    ])
}

fn cancelslotmigrations(call: &mut NodeCall<'_>) -> CommandResult {
    let (myself, active) = (
        require_cluster_mode(call)?,
        topology(call)?.migrations().active(),
    );
    let ids: Vec<_> = active
        .iter()
        .filter(|it| it.source.primary == myself)
        .map(|it| it.id)
        .collect();
    if ids.is_empty() {
        return Err(CommandError::new("ERR No migrations ongoing"));
    }
    call.reply.ok();
    submit(call, MigrationChange::Cancel(ids)).map_err(error)
}
