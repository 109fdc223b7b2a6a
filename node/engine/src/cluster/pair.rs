//! The states of a pair: one primary and one replica that are the only two voters.

use almandine_catalog::params::{AofDurability, Params};
use almandine_cluster::id::NodeId;
use almandine_cluster::topology::AckMode;
use almandine_cluster::view::Verdict;

use super::{Cluster, ClusterView};

impl ClusterView {
    /// Returns the other node, if this one belongs to a pair.
    fn partner(&self) -> Option<NodeId> {
        self.voters.partner(self.myself, &self.topology)
    }

    /// Whether this node, as the durable primary of a pair, would continue without its replica.
    pub fn may_be_only_copy(&self, params: &Params) -> bool {
        self.min_insync(params) == 1 && params.durability() == AofDurability::Synced
    }

    /// Whether this node is the replica of a durable pair, and FORCE cannot promote it.
    pub(crate) fn is_outside_set_of_pair(&self) -> bool {
        let is_outside = self
            .own_shard()
            .is_some_and(|it| !it.may_promote(self.myself));
        // A returning node can be linked a moment before this view lists it as a voter.
        let is_pair = self.partner().is_some() || self.topology.is_pair();
        is_outside && self.primary().is_some() && is_pair
    }
}

impl Cluster {
    /// Whether this node is the primary of a pair, and cannot serve, or cannot take the other node out of the in-sync
    /// set, until that returns or an operator forces it to continue alone.
    pub(crate) fn is_stranded(&self, uptime_ms: u64) -> bool {
        let (view, detector) = (self.cluster_view(), self.detector.get());
        let partner = view.partner().and_then(|node| detector.peers.get(&node));
        let is_durable = view
            .own_shard()
            .is_some_and(|it| it.ack_mode == AckMode::Durable);
        view.topology.is_primary(view.myself)
            && partner.is_some_and(|peer| peer.verdict != Verdict::Reachable)
            && (is_durable || !self.has_lease_and_data(uptime_ms))
    }
}
