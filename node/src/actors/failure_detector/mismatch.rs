//! Reports differing key counts to the failover state machine.

use std::collections::BTreeSet;
use std::sync::Arc;

use almandine_cluster::dataset::Contents;
use almandine_cluster::id::NodeId;
use almandine_engine::cluster::Cluster;
use almandine_journal::replication::{KeyCountStatus, Replica, Replication};

/// Returns the state of the node's data, or `None` while it is loading.
pub(super) fn contents(cluster: &Cluster, replication: &Replication) -> Option<Contents> {
    let contents = cluster.contents(replication)?;
    let differs = contents != Contents::Flushed && replication.verification.key_counts_differ();
    Some(if differs {
        Contents::Differing
    } else {
        contents
    })
}

/// Returns the replicas that report other key counts than this primary's.
pub(super) fn differing(links: &[Arc<Replica>]) -> BTreeSet<NodeId> {
    let differs = |link: &&Arc<Replica>| link.key_count_status() == KeyCountStatus::Differing;
    links
        .iter()
        .filter(differs)
        .filter_map(|link| link.node)
        .collect()
}
