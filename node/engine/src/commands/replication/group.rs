//! REPLICAOF and FAILOVER in a replication group, where role changes take effect once they are committed through Raft.
//!
//! | Sent to | Command | Effect |
//! |---|---|---|
//! | primary | `REPLICAOF host port` | the group replicates from that external server |
//! | primary | `REPLICAOF NO ONE` | the group stops replicating from the external server |
//! | primary | `FAILOVER` | a replica, which may be outside the group, is promoted |
//! | replica | `REPLICAOF NO ONE` | that replica is promoted |

use std::net::IpAddr;

use almandine_catalog::Fault;
use almandine_cluster::id::NodeId;
use almandine_cluster::topology::{Change, ExternalPrimary, Topology};

use crate::cluster::change::{ClusterChange, Force};
use crate::cluster::errors::refused;
use crate::commands::{Call, Outcome};
use crate::node::orders::{Order, Switch};
use crate::replication::Plan;

const NO_GROUP: Fault = Fault::new("ERR This instance is of no replication group");

/// Handles REPLICAOF. `target` is `None` for NO ONE.
pub(super) fn replicaof(call: &mut Call<'_>, outside: Option<ExternalPrimary>) -> Outcome {
    let cluster_view = call.cluster.cluster_view().ok_or(NO_GROUP)?.clone();
    let (node, topology) = (cluster_view.myself, &cluster_view.topology);
    let member = outside
        .as_ref()
        .and_then(|outside| member_at(topology, outside));
    let is_handing_over = call
        .services
        .cluster()
        .is_some_and(|it| !matches!(it.heard().hand_over_state, "" | "no-failover"));
    match (topology.leads(node), outside) {
        // After a promotion, tools send this command to all other nodes, which may not have applied the promotion yet.
        _ if member.is_some() && (member == cluster_view.primary() || is_handing_over) => {
            call.reply.ok();
            Ok(())
        }
        (true, Some(_)) if member.is_some() => Err(Fault::new(
            "ERR That is a node of this replication group. To make it the primary, say FAILOVER TO host port",
        )),
        (true, outside) => {
            let change = Change::FollowOutside { node, outside };
            let applied = call.cluster.propose(change);
            applied.map_err(refused)?;
            call.reply.ok();
            Ok(())
        }
        // Promote this node, through a lossless switchover if the primary is reachable.
        (false, None) => {
            call.session.client.profile().wants_promotion = true;
            call.cluster.want(ClusterChange::FailOver(Force::IfDown));
            call.reply.ok();
            Ok(())
        }
        (false, Some(_)) => Err(Fault::new(
            "ERR The replication group decides whom this node follows: say REPLICAOF to the primary of the group",
        )),
    }
}

fn member_at(topology: &Topology, place: &ExternalPrimary) -> Option<NodeId> {
    let ip = place.host.parse::<IpAddr>().ok();
    let mut members = topology.members().iter();
    let found = members.find(|(_, member)| {
        let address = &member.address;
        let is_named = !address.hostname.is_empty() && address.hostname == place.host;
        [address.port, address.tls_port].contains(&place.port)
            && (is_named || (ip.is_some() && address.ip == ip))
    });
    found.map(|(node, _)| *node)
}

/// Returns whether a switchover within the group is in progress.
pub(super) fn is_switching(call: &Call<'_>) -> bool {
    let cluster = call.services.cluster();
    cluster.is_some_and(|cluster| cluster.has_switchover(&cluster.heard()))
}

/// Aborts the group's switchover.
pub(super) fn abort(call: &mut Call<'_>) -> Outcome {
    call.services.orders().give(Order::Switch(Switch::Abort));
    call.reply.ok();
    Ok(())
}

/// Starts a switchover to a replica in the group. Returns `false` if the target is external or no connected replica is
/// a member.
pub(super) fn begin(call: &mut Call<'_>, plan: &Plan) -> bool {
    let Some(cluster_view) = call.cluster.cluster_view() else {
        return false;
    };
    let is_meant = |host: &str, port: u16| match &plan.target {
        Some((wanted, wanted_port)) => wanted.eq_ignore_ascii_case(host) && *wanted_port == port,
        None => true,
    };
    let replicas = call.services.replication().replicas();
    let members = replicas.iter().filter_map(|replica| {
        let node = replica
            .node
            .filter(|node| cluster_view.topology.member(*node).is_some());
        node.filter(|_| is_meant(&replica.ip, replica.port))
    });
    let members: Vec<NodeId> = members.collect();
    if members.is_empty() {
        return false;
    }
    // Set the flag now, so that the very next command sees the switchover.
    if let Some(cluster) = call.services.cluster() {
        cluster.count_switchover_request();
    }
    call.services.orders().give(Order::Switch(Switch::Begin {
        to: plan.target.as_ref().and_then(|_| members.first().copied()),
        deadline_ms: plan.deadline_ms,
        is_forced: plan.is_forced,
    }))
}
