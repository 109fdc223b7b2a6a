//! Tells a client which node a durable shard waits for. That wait has no timeout, so an operator must learn of it.

use std::collections::BTreeSet;

use almandine_catalog::{Cause, CommandError};
use almandine_cluster::id::NodeId;
use almandine_cluster::topology::AckMode;
use almandine_cluster::view::Verdict;

use super::admission::Refusal;
use crate::cluster::{ClusterView, DetectorStatus, announced};
use crate::execution::Core;

/// Keeps the error short after the loss of a whole zone.
const NAMES_MAX: usize = 3;

/// Appends the addresses of the missing nodes to an error that their absence explains. Its start stays that of Redis.
#[cold]
pub(super) fn name_missing_nodes(refusal: Refusal, core: &Core) -> Refusal {
    let (Refusal::Error(error), Some(cluster)) = (&refusal, &core.node.cluster) else {
        return refusal;
    };
    let (Some(cause), Some(view)) = (error.cause(), core.cluster.cluster_view()) else {
        return refusal;
    };
    let missing = missing_nodes(cause, view, &cluster.detector.get());
    let members = missing.iter().filter_map(|&it| view.topology.member(it));
    let names = members.map(|it| announced::display(&it.address));
    let names = Vec::from_iter(names.take(NAMES_MAX)).join(", ");
    if names.is_empty() {
        return refusal;
    }
    let text = String::from_utf8_lossy(error.text_bytes());
    let text = format!("{}. Waiting for {names}.", text.trim_end_matches('.'));
    Refusal::Error(CommandError::text(text).because(cause))
}

fn missing_nodes(cause: Cause, view: &ClusterView, detector: &DetectorStatus) -> BTreeSet<NodeId> {
    use Cause::{ClusterDown, MasterDown, NoReplicas, ReadOnly};
    if !matches!(cause, ClusterDown | MasterDown | NoReplicas | ReadOnly) {
        return BTreeSet::new();
    }
    let mut needed = BTreeSet::new();
    for (&id, shard) in view.topology.shards() {
        let is_concerned = cause == ClusterDown || view.shard_id() == Some(id);
        if !is_concerned || shard.ack_mode == AckMode::Async || shard.slots.is_empty() {
            continue;
        }
        needed.insert(shard.primary);
        if shard.primary == view.myself {
            needed.extend(view.topology.replicas(id).map(|(replica, _)| replica));
            needed.extend(view.voters.voters.iter().filter(|_| !detector.has_quorum));
        }
    }
    needed.retain(|node| {
        // A primary that is loading, or has damaged files, is missing too.
        (detector.peers.get(node)).is_some_and(|peer| {
            peer.verdict != Verdict::Reachable
                || (peer.lacks_data && view.topology.is_primary(*node))
        })
    });
    needed
}
