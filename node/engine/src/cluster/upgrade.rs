//! Keeps data that would stop an older replica out of a cluster or group during a rolling upgrade.

use almandine_cluster::topology::Topology;
use almandine_cluster::version::ClusterVersion;
use almandine_storage::Kind;

use super::Cluster;

/// Returns the version that shows that a member can store a type, if one does.
pub fn version_for(kind: Kind) -> Option<ClusterVersion> {
    match kind {
        Kind::TimeSeries => Some(ClusterVersion::TIME_SERIES),
        Kind::Suggestions => Some(ClusterVersion::SEARCH_OPTIONS),
        _ => None,
    }
}

impl Cluster {
    /// Returns why a feature of `version` cannot be used yet.
    pub fn upgrade_obstacle(&self, topology: &Topology, version: ClusterVersion) -> Option<String> {
        if topology.version() >= version {
            return None;
        }
        let config = self.config.get();
        let is_older = |node: &&_| {
            config
                .peer_versions
                .get(*node)
                .is_some_and(|own| *own < version)
        };
        let member = topology.label(*topology.members().keys().find(is_older)?);
        let feature = match version {
            ClusterVersion::SEARCH => "search",
            ClusterVersion::TIME_SERIES => "time series",
            _ => "this search feature",
        };
        Some(format!(
            "Node {member} runs a release without {feature}; upgrade it first"
        ))
    }
}
