//! REPLICAOF and FAILOVER in a replication group, where role changes take effect once they are committed through Raft.
//!
//! | Sent to | Command | Effect |
//! |---|---|---|
//! | primary | `REPLICAOF host port` | the group replicates from that external server |
//! | primary | `REPLICAOF NO ONE` | the group stops replicating from the external server |
//! | primary that waits for the other node of a pair | `REPLICAOF NO ONE` | it continues alone |
//! | primary | `FAILOVER` | a replica, which may be outside the group, is promoted |
//! | replica | `REPLICAOF NO ONE` | that replica is promoted |
//!
//! A switchover is a planned failover.

use std::net::IpAddr;

use almandine_catalog::CommandError;
use almandine_cluster::failover::SwitchoverState;
use almandine_cluster::id::NodeId;
use almandine_cluster::topology::{Change, ExternalPrimary, Site, SiteRefusal, Topology};
use almandine_journal::replication::{Plan, SourceGroup};
use almandine_resources::moment::steady_ms;

use crate::cluster::Cluster;
use crate::cluster::change::{ClusterChange, Force};
use crate::cluster::errors::refusal_error;
use crate::commands::{CommandResult, NodeCall};
use crate::node::effects::{Effect, SwitchoverRequest};

const NO_GROUP: CommandError =
    CommandError::new("ERR This instance is not a member of a replication group");

/// Handles REPLICAOF. `target` is `None` for NO ONE.
pub(super) fn replicaof(call: &mut NodeCall<'_>, target: Option<ExternalPrimary>) -> CommandResult {
    let cluster_view = call.cluster.cluster_view().ok_or(NO_GROUP)?.clone();
    let (node, topology) = (cluster_view.myself, &cluster_view.topology);
    let member = target
        .as_ref()
        .and_then(|target| member_at(topology, target));
    let in_switchover = call
        .services
        .cluster()
        .is_some_and(|it| it.detector.get().switchover_state != SwitchoverState::Idle);
    match (topology.is_primary(node), target) {
        // After promoting a node, failover tools send `REPLICAOF <new primary>` to all other nodes. Accept it as a
        // no-op, even during the switchover, when this node may not know the new primary yet.
        _ if member.is_some() && (member == cluster_view.primary() || in_switchover) => {
            call.reply.ok();
            Ok(())
        }
        (true, Some(_)) if member.is_some() => Err(CommandError::new(
            "ERR The target is a member of this replication group. To make it the primary, run FAILOVER TO host port",
        )),
        (true, None) if call.services.is_stranded() && !cluster_view.replicates_external() => {
            // Start scripts send this command to a former primary without knowing whether it has been replaced.
            if !cluster_view.is_current {
                return Err(CommandError::new(
                    "ERR This node has not reached the other since it restarted. If that node is down and was not promoted, run `almandine failover` or CLUSTER FAILOVER FORCE",
                ));
            }
            call.session.client.profile().wants_promotion = true;
            call.cluster.request(ClusterChange::Failover(Force::Force));
            call.reply.ok();
            Ok(())
        }
        (true, target) => {
            let replication = call.services.replication();
            let current = cluster_view
                .own_shard()
                .and_then(|shard| shard.external_primary.as_ref());
            // Repeating the address overrides a refusal that the operator can see, but no future one.
            let is_refused = replication
                .upstream()
                .is_some_and(|upstream| upstream.is_refused);
            if let Some(target) = &target
                && (is_refused || current != Some(target))
            {
                replication.give_consent(&target.host, target.port);
            }
            if current != target.as_ref() {
                replication.set_source_group(None);
            }
            let change = Change::SetExternalPrimary {
                node,
                external_primary: target,
            };
            let applied = call.cluster.propose(change);
            applied.map_err(refusal_error)?;
            call.reply.ok();
            Ok(())
        }
        // Promote this node, through a lossless switchover if the primary is reachable.
        (false, None) => {
            let mut profile = call.session.client.profile();
            profile.wants_promotion = true;
            let name = profile.caches_roles().then(|| profile.name.clone());
            drop(profile);
            call.services
                .replication()
                .update_upstream(|upstream| upstream.switchover_client = name);
            call.services.effects().emit(Effect::RequestAcks);
            call.cluster.request(ClusterChange::Failover(Force::IfDown));
            call.reply.ok();
            Ok(())
        }
        (false, Some(_)) => Err(CommandError::new(
            "ERR The replication group manages this node's primary. Run REPLICAOF on the group's primary instead",
        )),
    }
}

/// Refuses a role change that would bypass the pairing with another site.
pub(super) fn require_no_site(call: &NodeCall<'_>) -> CommandResult {
    match call.cluster.topology().and_then(Topology::site) {
        Some(_) => Err(refusal_error(SiteRefusal::Paired.into())),
        None => Ok(()),
    }
}

/// Handles `REPLCONF members`, with which a group that follows this one learns where to look after a failover.
pub(super) fn reply_members(call: &mut NodeCall<'_>) -> CommandResult {
    let view = call.cluster.cluster_view().ok_or(NO_GROUP)?;
    let (id, shard) = view.shard_id().zip(view.own_shard()).ok_or(NO_GROUP)?;
    let replicas = view.topology.replicas(id).map(|(_, member)| member);
    let members = view
        .topology
        .member(shard.primary)
        .into_iter()
        .chain(replicas)
        .filter_map(|member| {
            let port = member.address.port_for(call.session.client.tls.is_some());
            Some(ExternalPrimary {
                host: member.address.ip?.to_string(),
                port,
            })
        });
    let group = SourceGroup {
        cluster: view.topology.cluster,
        members: members.take(Site::SEEDS_MAX).collect(),
    };
    call.reply.simple(&group.encode());
    Ok(())
}

fn member_at(topology: &Topology, endpoint: &ExternalPrimary) -> Option<NodeId> {
    let ip = endpoint.host.parse::<IpAddr>().ok();
    let mut members = topology.members().iter();
    let found = members.find(|(_, member)| {
        let address = &member.address;
        let is_named = !address.hostname.is_empty() && address.hostname == endpoint.host;
        [address.port, address.tls_port].contains(&endpoint.port)
            && (is_named || (ip.is_some() && address.ip == ip))
    });
    found.map(|(node, _)| *node)
}

/// Returns whether a switchover within the group is in progress.
pub(super) fn has_switchover(call: &NodeCall<'_>) -> bool {
    call.services.cluster().is_some_and(Cluster::has_switchover)
}

/// Aborts the group's switchover.
pub(super) fn abort(call: &mut NodeCall<'_>) -> CommandResult {
    call.services
        .effects()
        .emit(Effect::Switchover(SwitchoverRequest::Abort));
    call.reply.ok();
    Ok(())
}

/// Starts a switchover to a replica in the group. Returns `false` if the target is external or no connected replica is
/// a member.
pub(super) fn start_switchover(call: &mut NodeCall<'_>, plan: &Plan) -> bool {
    let Some(cluster_view) = call.cluster.cluster_view() else {
        return false;
    };
    let is_target = |host: &str, port: u16| match &plan.target {
        Some((target_host, target_port)) => {
            target_host.eq_ignore_ascii_case(host) && *target_port == port
        }
        None => true,
    };
    let replicas = call.services.replication().replicas();
    let members = replicas.iter().filter_map(|replica| {
        let node = replica
            .node
            .filter(|node| cluster_view.topology.member(*node).is_some());
        node.filter(|_| is_target(&replica.ip, replica.port))
    });
    let members: Vec<NodeId> = members.collect();
    if members.is_empty() {
        return false;
    }
    // A background task starts the switchover later. Record the request now, so that `has_switchover` is already true
    // for the next command.
    if let Some(cluster) = call.services.cluster() {
        cluster.count_switchover_request();
    }
    call.services
        .effects()
        .emit(Effect::Switchover(SwitchoverRequest::Start {
            to: plan.target.as_ref().and_then(|_| members.first().copied()),
            timeout_ms: (plan.deadline_ms).map(|at| (at - steady_ms()).max(0).unsigned_abs()),
            is_forced: plan.is_forced,
        }))
}
