//! What this node tells the other site about itself.

use std::sync::Arc;

use almandine_cluster::machine::Proposal;
use almandine_cluster::site::{Position, Report, SiteStatus};
use almandine_cluster::topology::Change;
use almandine_cluster::view::Verdict;

use super::Node;
use super::effects::{ClusterRequest, Effect, NO_TICKET, PersistenceRequest};
use crate::cluster::ClusterView;
use crate::cluster::change::ClusterChange;

impl Node {
    /// Proposes a change of the topology. The caller watches the view for the result.
    pub fn propose(&self, change: Change) {
        self.effects.emit(Effect::ChangeCluster(ClusterRequest {
            ticket: NO_TICKET,
            change: ClusterChange::Proposals(vec![Proposal::Change(change)]),
        }));
    }

    /// Returns the offset that this primary has fsynced, and that its possible successors have.
    pub fn stored_offset(&self, view: &ClusterView) -> u64 {
        let (Some(cluster), Some(id), Some(shard)) =
            (&self.cluster, view.shard_id(), view.own_shard())
        else {
            return 0;
        };
        let detector = cluster.detector.get();
        let confirmed = self.replication.confirmed();
        let successors = view
            .topology
            .replicas(id)
            .map(|(node, _)| node)
            .filter(|node| match view.in_sync_count {
                Some(_) => shard.in_sync.contains(node),
                None => detector
                    .peers
                    .get(node)
                    .is_none_or(|peer| peer.verdict == Verdict::Reachable),
            });
        successors
            .map(|node| confirmed.get(&node).copied().unwrap_or(0))
            .chain(self.journal.synced_offset())
            .fold(self.journal.offset(), u64::min)
    }

    /// Lets [`Node::stored_offset`] advance without waiting for `appendfsync`.
    pub fn request_fsync(&self) {
        if self
            .journal
            .synced_offset()
            .is_some_and(|synced| synced < self.journal.offset())
        {
            self.effects
                .emit(Effect::Persistence(PersistenceRequest::Fsync));
        }
    }

    pub fn site_status(&self) -> Option<Arc<SiteStatus>> {
        Some(self.cluster.as_ref()?.site.get().clone())
    }

    /// Returns an upper bound on the standby's lag in this shard, if one is known.
    pub fn site_lag_ms(&self) -> Option<u64> {
        let caught_up_ms = self.site_status()?.caught_up_ms?;
        Some(self.uptime_ms().saturating_sub(caught_up_ms))
    }

    pub fn site_report(&self, view: &ClusterView) -> Report {
        let topology = &view.topology;
        let mut report = Report::of(topology, view.endpoint_type, self.mode().is_cluster());
        let has_quorum = self
            .cluster
            .as_ref()
            .is_some_and(|cluster| cluster.detector.get().has_quorum);
        let is_acting = self.is_acting_primary(view);
        report.is_current = is_acting || (view.is_current && has_quorum);
        report.wants_settings =
            topology.standby().is_some() && view.voters.leader == Some(view.myself);
        report.position = view.shard_id().filter(|_| is_acting).map(|shard| {
            let offset = match topology.standby() {
                Some(_) => self.stored_offset(view),
                None => self.journal.offset(),
            };
            Position {
                shard,
                history: self.journal.history().encode(offset),
                slots: topology.complete_slots(shard),
                lag_ms: self.site_lag_ms(),
            }
        });
        report
    }
}
