//! Releases the commands that Lettuce has queued for a failed primary.
//!
//! Lettuce keeps them until they time out, by default after a minute, even once it knows the new primary. It reroutes
//! them only if the node disappears from CLUSTER NODES, so its topology refresh is not shown such a node.

use almandine_cluster::failover::Cause;
use almandine_cluster::id::NodeId;
use almandine_cluster::view::{Verdict, View};

use crate::cluster::Observations;
use crate::commands::NodeCall;

const REFRESH_CONNECTION: &[u8] = b"lettuce#ClusterTopologyRefresh";
/// Earlier versions refuse a redirect to a node that they do not know, which would break a later switchover to it.
const MAJOR_VERSION_MIN: u32 = 7;
/// Lettuce's default command timeout. Afterwards the node is listed again, so that it can serve reads when it returns.
const HIDDEN_MS: i64 = 60_000;

/// Whether the caller is the topology refresh of a suitable version.
pub(super) fn is_topology_refresh(call: &NodeCall<'_>) -> bool {
    let profile = call.session.client.profile();
    let version = String::from_utf8_lossy(&profile.lib_ver);
    let major = version.split('.').next().and_then(|it| it.parse().ok());
    profile.name == REFRESH_CONNECTION && major >= Some(MAJOR_VERSION_MIN)
}

/// Returns the recently replaced primaries that are down, except those known to have handed over first.
pub(super) fn hidden_nodes(
    view: &View<'_>,
    observations: &Observations,
    now_ms: i64,
) -> Vec<NodeId> {
    let hidden = observations
        .config
        .demotions
        .iter()
        .filter(|(shard, demotion)| {
            let node = demotion.node;
            let was_planned = observations
                .detector
                .failovers
                .last
                .get(shard)
                .is_some_and(|it| {
                    it.from == node && matches!(it.cause, Cause::Planned | Cause::Shutdown)
                });
            let is_down = view
                .peers
                .get(&node)
                .is_some_and(|it| it.verdict != Verdict::Reachable);
            is_down
                && !was_planned
                && !view.topology.is_primary(node)
                && now_ms < demotion.at_ms + HIDDEN_MS
        });
    hidden.map(|(_, demotion)| demotion.node).collect()
}
