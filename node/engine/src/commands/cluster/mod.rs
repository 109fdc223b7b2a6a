//! Commands that inspect and change the cluster.
//!
//! A handler proposes changes through [`ClusterState`](crate::cluster::ClusterState). Its reply is held until they are
//! committed.

mod client;
mod database;
mod entries;
mod layout;
mod lettuce;
mod members;
pub(super) mod migration;
mod quarantine;
mod scan;
mod show;
mod site;
mod slots;
#[cfg(test)]
mod tests;
mod usage;

use std::ops::RangeInclusive;

use almandine_catalog::{Args, CommandError};
use almandine_cluster::id::NodeId;
use almandine_cluster::slot::Slot;
use almandine_cluster::topology::{Change, Topology};
use almandine_protocol::number;

pub use self::entries::COMMANDS;
use super::{CommandResult, NodeCall};
use crate::cluster::errors::refusal_error;

pub(crate) const DISABLED: CommandError =
    CommandError::new("ERR This instance has cluster support disabled");
const NOT_A_SLOT: CommandError = CommandError::new("ERR Invalid or out of range slot");

/// Returns this node's ID, or an error outside cluster mode.
fn require_cluster_mode(call: &NodeCall<'_>) -> Result<NodeId, CommandError> {
    let cluster_view = call.cluster.cluster_mode_view().ok_or(DISABLED)?;
    Ok(cluster_view.myself)
}

/// Returns this node's ID, for the administrative subcommands that work in both a cluster and a replication group (a
/// primary and its replicas that fail over through Raft, without cluster mode).
fn require_raft_member(call: &NodeCall<'_>) -> Result<NodeId, CommandError> {
    Ok(call.cluster.cluster_view().ok_or(DISABLED)?.myself)
}

/// Returns the topology, including the current transaction's uncommitted changes.
fn topology<'a>(call: &'a NodeCall<'_>) -> Result<&'a Topology, CommandError> {
    require_cluster_mode(call)?;
    call.cluster.topology().ok_or(DISABLED)
}

/// Proposes a change and writes its result as the reply.
pub(super) fn propose(call: &mut NodeCall<'_>, change: Change) -> CommandResult {
    let applied = call.cluster.propose(change).map_err(refusal_error)?;
    call.reply.simple(&applied.to_string());
    Ok(())
}

/// Parses argument `i` as a node ID.
fn parse_node_id(args: Args<'_>, i: usize) -> Option<NodeId> {
    let text = std::str::from_utf8(args.at(i)).ok()?;
    // IDs are lowercase and compared case-sensitively.
    let is_lower = !text.bytes().any(|byte| byte.is_ascii_uppercase());
    text.parse().ok().filter(|_| is_lower)
}

/// Returns the "Unknown node" error for argument `i`.
fn unknown_node(args: Args<'_>, i: usize) -> CommandError {
    CommandError::quoting("ERR Unknown node ", args.at(i), "")
}

/// Parses argument `i` as a slot number.
pub(super) fn slot(args: Args<'_>, i: usize) -> Result<Slot, CommandError> {
    let number = number::parse_i64(args.at(i));
    let number = number.and_then(|number| u16::try_from(number).ok());
    number
        .and_then(|number| Slot::try_from(number).ok())
        .ok_or(NOT_A_SLOT)
}

/// Parses arguments `i` and `i + 1` as the first and the last slot of a range.
fn slot_range(args: Args<'_>, i: usize) -> Result<RangeInclusive<Slot>, CommandError> {
    let (from, to) = (slot(args, i)?, slot(args, i + 1)?);
    if from > to {
        return Err(CommandError::text(format!(
            "ERR start slot number {from} is greater than end slot number {to}"
        )));
    }
    Ok(from..=to)
}
