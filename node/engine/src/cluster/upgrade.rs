//! Keeps data that would stop an older replica out of a cluster or group during a rolling upgrade.

use almandine_cluster::topology::Topology;
use almandine_cluster::version::Feature;
use almandine_storage::Kind;

use super::Cluster;

/// Returns the feature that shows that a member can store a type, if one does.
pub fn feature_for(kind: Kind) -> Option<Feature> {
    match kind {
        Kind::TimeSeries => Some(Feature::TimeSeries),
        Kind::Suggestions => Some(Feature::SearchOptions),
        _ => None,
    }
}

impl Cluster {
    /// Returns why `feature` cannot be used yet.
    pub fn upgrade_obstacle(&self, topology: &Topology, feature: Feature) -> Option<String> {
        if topology.version().supports(feature) {
            return None;
        }
        let config = self.config.get();
        let is_older = |node: &&_| {
            config
                .peer_versions
                .get(*node)
                .is_some_and(|own| !own.supports(feature))
        };
        let member = topology.label(*topology.members().keys().find(is_older)?);
        let name = match feature {
            Feature::Search => "search",
            Feature::TimeSeries => "time series",
            _ => "this search feature",
        };
        Some(format!(
            "Node {member} runs a release without {name}; upgrade it first"
        ))
    }
}
