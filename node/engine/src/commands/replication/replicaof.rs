//! REPLICAOF: starts or stops replicating from another server.

use almandine_catalog::CommandError;
use almandine_cluster::topology::ExternalPrimary;
use almandine_protocol::number;

use super::group;
use crate::commands::{CommandResult, NodeCall};
use crate::node::role::RoleMessage;

pub(super) fn replicaof(call: &mut NodeCall<'_>) -> CommandResult {
    if call.services.mode().is_cluster() {
        return Err(CommandError::new(
            "ERR REPLICAOF not allowed in cluster mode.",
        ));
    }
    if call.services.replication().is_failing_over() {
        return Err(CommandError::new(
            "ERR REPLICAOF not allowed while failing over.",
        ));
    }
    let is_in_group = call.services.mode().is_in_group();
    if call.args.is(1, "no") && call.args.is(2, "one") {
        if is_in_group {
            return group::replicaof(call, None);
        }
        call.role_change().apply(&RoleMessage::BecomePrimary);
        call.reply.ok();
        return Ok(());
    }
    let port = number::parse_i64(call.args.at(2)).and_then(|port| u16::try_from(port).ok());
    let port = port.ok_or(CommandError::new("ERR Invalid master port"))?;
    let host = String::from_utf8_lossy(call.args.at(1)).into_owned();
    // If the link has failed, repeating the command triggers an immediate retry.
    let is_same_primary = call
        .services
        .replication()
        .upstream()
        .as_ref()
        .is_some_and(|upstream| upstream.is_at(&host, port) && upstream.failure.is_none());
    // Skip Redis's "Already connected" reply if the primary belongs to this node's replication group (Raft failover
    // without cluster mode): the StackExchange.Redis client accepts only a plain OK when it repoints replicas.
    if is_same_primary
        && call
            .cluster
            .cluster_view()
            .is_none_or(|view| view.replicates_external())
    {
        call.reply
            .simple("OK Already connected to specified master");
        return Ok(());
    }
    if is_in_group {
        return group::replicaof(call, Some(ExternalPrimary { host, port }));
    }
    let replication = call.services.replication();
    // A retry does not permit discarding what the node has received from this primary.
    if !replication
        .upstream()
        .is_some_and(|upstream| upstream.is_at(&host, port))
    {
        replication.give_consent(&host, port);
    }
    call.role_change()
        .apply(&RoleMessage::FollowPrimary { host, port });
    call.reply.ok();
    Ok(())
}

/// ACL rules and `rename-command` lines written for Redis do not name this alias, so it must not get around them.
pub(super) fn secondaryof(call: &mut NodeCall<'_>) -> CommandResult {
    let words = [b"REPLICAOF", call.args.at(1), call.args.at(2)];
    if !call.session.login.user().may_call(&words) {
        return Err(CommandError::new(
            "NOPERM SECONDARYOF needs the permission to run REPLICAOF",
        ));
    }
    replicaof(call)
}
