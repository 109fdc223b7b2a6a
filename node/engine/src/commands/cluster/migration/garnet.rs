//! MIGRATE with SLOTS or SLOTSRANGE, and the commands that show its progress, as in Garnet, Microsoft's
//! Redis-compatible server. They are sent to the source node.

use almandine_catalog::CommandError;
use almandine_cluster::id::NodeId;
use almandine_cluster::slot::{Slot, SlotSet};
use almandine_cluster::topology::{Address, MigrationChange};

use super::{new_request, submit};
use crate::cluster::errors::refusal_error;
use crate::commands::cluster::entries::{ADMIN, entry};
use crate::commands::cluster::{require_cluster_mode, slot, topology};
use crate::commands::settings::rights;
use crate::commands::{Command, CommandResult, NodeCall};

pub(in crate::commands::cluster) const MTASKS: Command = Command {
    since: "8.4.0",
    summary: "Returns the number of active slot migrations from this node.",
    ..entry("cluster|mtasks", 2, ADMIN, mtasks)
};

pub(in crate::commands::cluster) const SLOTSTATE: Command = Command {
    since: "8.4.0",
    summary: "Returns a slot's owner, and whether this node is migrating or importing it.",
    args: "slot:integer",
    ..entry("cluster|slotstate", 3, ADMIN, slotstate)
};

/// Runs MIGRATE for the slots that follow the keyword at argument `keyword`.
pub(in crate::commands) fn migrate_slots(call: &mut NodeCall<'_>, keyword: usize) -> CommandResult {
    let myself = require_cluster_mode(call)?;
    if !call.args.at(3).is_empty() {
        return Err(CommandError::SYNTAX);
    }
    call.database(4)?;
    // The permission for MIGRATE does not cover topology changes.
    rights::require(call, &["cluster|migrateslots"])?;
    let (slots, target) = (parse_slots(call, keyword)?, find_target(call)?);
    let topology = topology(call)?;
    if let Some(slot) = slots.iter().find(|&slot| {
        topology
            .shards()
            .owner(slot)
            .is_none_or(|(_, it)| it.primary != myself)
    }) {
        return Err(CommandError::text(format!(
            "ERR slot {slot} not owned by current node."
        )));
    }
    let request = new_request(call, slots, target);
    call.reply.ok();
    submit(call, MigrationChange::Create(vec![request])).map_err(refusal_error)
}

fn parse_slots(call: &NodeCall<'_>, keyword: usize) -> Result<SlotSet, CommandError> {
    let args = call.args;
    let (count, width) = (
        args.len() - keyword - 1,
        if args.is(keyword, "slots") { 1 } else { 2 },
    );
    if count == 0 || !count.is_multiple_of(width) {
        return Err(CommandError::new("ERR incomplete slotrange"));
    }
    let parse = |i| -> Result<Slot, CommandError> {
        let number = args.integer(i)?;
        slot(args, i).map_err(|_| CommandError::text(format!("ERR Slot {number} out of range.")))
    };
    let mut slots = SlotSet::default();
    for i in (keyword + 1..args.len()).step_by(width) {
        let range = parse(i)?..=parse(i + width - 1)?;
        if range.is_empty() {
            return Err(CommandError::SYNTAX);
        }
        if let Some(slot) = Slot::in_range(range).find(|&slot| !slots.insert(slot)) {
            return Err(CommandError::text(format!(
                "ERR Slot {slot} specified multiple times."
            )));
        }
    }
    Ok(slots)
}

/// Returns the primary that announces the host and the port of the request.
fn find_target(call: &NodeCall<'_>) -> Result<NodeId, CommandError> {
    let (host, port, topology) = (
        String::from_utf8_lossy(call.args.at(1)),
        call.args.integer(2)?,
        topology(call)?,
    );
    let is_match = |address: &Address| {
        let is_host = address
            .ip
            .is_some_and(|ip| host.parse() == Ok(ip) || (host == "localhost" && ip.is_loopback()));
        (is_host || (!host.is_empty() && address.hostname == host))
            && port != 0
            && [address.port, address.tls_port]
                .map(i64::from)
                .contains(&port)
    };
    let members = topology
        .members()
        .iter()
        .filter(|(_, member)| is_match(&member.address));
    members
        .map(|(&node, _)| node)
        .find(|&node| topology.is_primary(node))
        .ok_or_else(|| {
            CommandError::quoting(
                "ERR Cannot initiate migration, target node (",
                format!("{host}:{port}").as_bytes(),
                ") is not a primary.",
            )
        })
}

fn mtasks(call: &mut NodeCall<'_>) -> CommandResult {
    let (myself, active) = (
        require_cluster_mode(call)?,
        topology(call)?.migrations().active(),
    );
    let count = active
        .iter()
        .filter(|it| it.source.primary == myself)
        .count();
    call.reply.length(count);
    Ok(())
}

fn slotstate(call: &mut NodeCall<'_>) -> CommandResult {
    let (myself, topology, slot) = (
        require_cluster_mode(call)?,
        topology(call)?,
        slot(call.args, 2)?,
    );
    let mut atomic = topology
        .migrations()
        .active()
        .iter()
        .filter(|it| it.slots.contains(slot));
    let is_moving = atomic.any(|it| it.has_primary(myself))
        || call
            .cluster
            .cluster_mode_view()
            .is_some_and(|view| view.routing.is_migrating_or_importing(slot));
    // Garnet's notation: `x` unassigned, `=` stable, `>` migrating, `<` importing.
    let state = match topology
        .shards()
        .owner(slot)
        .map(|(_, shard)| shard.primary)
    {
        None => format!("{slot} x "),
        Some(owner) if !is_moving => format!("{slot} = {owner}"),
        Some(owner) if owner == myself => format!("{slot} > {owner}"),
        Some(owner) => format!("{slot} < {owner}"),
    };
    call.reply.simple(&state);
    Ok(())
}
