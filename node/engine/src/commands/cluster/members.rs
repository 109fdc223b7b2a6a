//! CLUSTER subcommands for membership, roles and epochs.

use std::net::IpAddr;

use almandine_catalog::CommandError;
use almandine_catalog::index::wrong_subcommand_syntax;
use almandine_catalog::params::{BUS_OFFSET, is_host_name};
use almandine_cluster::machine::Proposal;
use almandine_cluster::topology::Change;
use almandine_protocol::number;

use super::{
    DISABLED, parse_node_id, propose, refusal_error, require_cluster_mode, require_raft_member,
    topology, unknown_node,
};
use crate::cluster::change::{ClusterChange, Force};
use crate::commands::{CommandResult, NodeCall};

/// Requests a join. It needs both nodes' agreement, so later commands in the same transaction do not see the other
/// node.
pub(super) fn meet(call: &mut NodeCall<'_>) -> CommandResult {
    require_raft_member(call)?;
    let args = call.args;
    if args.len() > 5 {
        return Err(wrong_subcommand_syntax(args));
    }
    let port = number::parse_i64(args.at(3)).ok_or_else(|| {
        CommandError::quoting("ERR Invalid base port specified: ", args.at(3), "")
    })?;
    let bus_port =
        match args.get(4) {
            None => port.checked_add(BUS_OFFSET.into()),
            Some(text) => Some(number::parse_i64(text).ok_or_else(|| {
                CommandError::quoting("ERR Invalid bus port specified: ", text, "")
            })?),
        };
    let host = std::str::from_utf8(args.at(2)).ok();
    let host = host.filter(|text| text.parse::<IpAddr>().is_ok() || is_host_name(text));
    let valid = |port: i64| u16::try_from(port).ok().filter(|&port| port > 0);
    let (Some(host), Some(port), Some(bus_port)) = (host, valid(port), bus_port.and_then(valid))
    else {
        let address = [args.at(2), b":", args.at(3)].concat();
        return Err(CommandError::quoting(
            "ERR Invalid node address specified: ",
            &address,
            "",
        ));
    };
    call.cluster.request(match host.parse() {
        Ok(ip) => ClusterChange::Meet { ip, bus_port },
        Err(_) => ClusterChange::MeetHost {
            host: host.to_owned(),
            port,
            bus_port,
        },
    });
    call.reply.ok();
    Ok(())
}

pub(super) fn forget(call: &mut NodeCall<'_>) -> CommandResult {
    let by = require_raft_member(call)?;
    let node = parse_node_id(call.args, 2).ok_or_else(|| unknown_node(call.args, 2))?;
    let topology = call.cluster.topology();
    let resizing = topology.and_then(|it| it.resizing_for_removal(node));
    call.cluster.forget(by, node).map_err(refusal_error)?;
    if let Some(change) = resizing {
        call.cluster.propose(change).map_err(refusal_error)?;
    }
    call.reply.ok();
    Ok(())
}

pub(super) fn replicate(call: &mut NodeCall<'_>) -> CommandResult {
    let node = require_cluster_mode(call)?;
    let primary = parse_node_id(call.args, 2).ok_or_else(|| unknown_node(call.args, 2))?;
    let topology = topology(call)?;
    let is_other_primary = node != primary && topology.is_primary(primary);
    if is_other_primary && topology.owns_keys(node) && call.dbs.visible_len() > 0 {
        return Err(CommandError::new(
            "ERR To set a master the node must be empty and without assigned slots.",
        ));
    }
    let change = Change::Replicate { node, primary };
    let is_empty = !topology.owns_keys(node) || call.dbs.visible_len() == 0;
    if topology.member(primary).is_none() && is_empty && !call.in_exec {
        // MEET returns before every node has applied it, so the Raft log decides. A node that is still joining
        // holds its proposals until it is a member.
        call.cluster
            .request(ClusterChange::Proposals(vec![Proposal::Change(change)]));
        call.reply.ok();
        return Ok(());
    }
    propose(call, change)
}

/// Resets the node. Rejected in a transaction, which could not continue after the node has left its cluster.
pub(super) fn reset(call: &mut NodeCall<'_>) -> CommandResult {
    let node = require_raft_member(call)?;
    let args = call.args;
    let is_hard = match args.len() {
        2 => false,
        3 if args.is(2, "hard") => true,
        3 if args.is(2, "soft") => false,
        3 => return Err(CommandError::SYNTAX),
        _ => return Err(wrong_subcommand_syntax(args)),
    };
    if call.in_exec {
        let text = "ERR CLUSTER RESET is not allowed in transactions";
        return Err(CommandError::new(text));
    }
    let topology = call.cluster.topology().ok_or(DISABLED)?;
    // Outside cluster mode, the node is in a replication group: one primary and its replicas.
    if !call.cluster.is_cluster() && topology.is_primary(node) && topology.members().len() > 1 {
        return Err(CommandError::new(
            "ERR The primary of a group cannot be reset: run FAILOVER first, or reset its replicas",
        ));
    }
    // False on a replica, whose keys are only a copy and may be flushed.
    let owns_keys = topology.owns_keys(node);
    if owns_keys && call.dbs.iter().any(|db| db.tables.visible_len() > 0) {
        return Err(CommandError::new(
            "ERR CLUSTER RESET can't be called with master nodes containing keys",
        ));
    }
    call.cluster.request(ClusterChange::Reset {
        is_hard,
        flush_keys: !owns_keys,
    });
    call.reply.ok();
    Ok(())
}

/// Replies only after completion: `+OK` means that this node is now the primary.
pub(super) fn failover(call: &mut NodeCall<'_>) -> CommandResult {
    let node = require_raft_member(call)?;
    let args = call.args;
    let force = match args.len() {
        2 => Force::None,
        3 if args.is(2, "force") => Force::Force,
        3 if args.is(2, "takeover") => Force::Takeover,
        3 if args.is(2, "abort") => {
            // Both the primary and the replica may abort a manual failover.
            call.cluster.request(ClusterChange::AbortFailover);
            call.reply.ok();
            return Ok(());
        }
        3 => return Err(CommandError::SYNTAX),
        _ => return Err(wrong_subcommand_syntax(args)),
    };
    // TAKEOVER lets a primary that has lost quorum continue alone.
    let is_primary = call
        .cluster
        .topology()
        .is_some_and(|topology| topology.is_primary(node));
    let resumes_alone = force == Force::Force && call.services.is_stranded();
    if is_primary && force != Force::Takeover && !resumes_alone {
        let text = "ERR You should send CLUSTER FAILOVER to a replica";
        return Err(CommandError::new(text));
    }
    call.session.client.profile().wants_promotion = true;
    call.cluster.request(ClusterChange::Failover(force));
    call.reply.ok();
    Ok(())
}

pub(super) fn set_config_epoch(call: &mut NodeCall<'_>) -> CommandResult {
    let node = require_cluster_mode(call)?;
    let epoch = call.args.integer(2)?;
    let Ok(epoch) = u64::try_from(epoch) else {
        return Err(CommandError::text(format!(
            "ERR Invalid config epoch specified: {epoch}"
        )));
    };
    propose(call, Change::SetConfigEpoch { node, epoch })
}

pub(super) fn bumpepoch(call: &mut NodeCall<'_>) -> CommandResult {
    let node = require_cluster_mode(call)?;
    propose(call, Change::BumpEpoch { node })
}

pub(super) fn saveconfig(call: &mut NodeCall<'_>) -> CommandResult {
    require_raft_member(call)?;
    call.cluster.request(ClusterChange::Save);
    call.reply.ok();
    Ok(())
}
