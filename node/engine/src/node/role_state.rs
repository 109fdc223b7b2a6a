//! The node's replication role as of the start of a batch, and the limits on writes that follow from it.

use almandine_catalog::params::Params;
use almandine_journal::replication::RoleStatus;
use almandine_resources::moment::Moment;

use crate::cluster::{ClusterState, ClusterView};
use crate::node::Node;

/// A copy of the shared replication state, so that checking a request reads no atomics.
#[derive(Debug, Default)]
pub(crate) struct RoleState {
    status: RoleStatus,
    lacks_replicas: bool,
    /// Whether this member holds a lease, which it may also do as the replica of an external primary.
    has_lease: bool,
    lacks_lease: bool,
    is_fenced: bool,
    is_read_only: bool,
    rejects_writes: bool,
}

impl RoleState {
    #[inline]
    pub(crate) fn read(node: &Node, params: &Params, state: &ClusterState, now: Moment) -> Self {
        let (replication, required) = (&node.replication, params.min_replicas_to_write as usize);
        let status = replication.role_status();
        let is_primary = !status.is_replica;
        // The cached count may predate a replica, so count again before refusing writes.
        let lacks_replicas = required > 0
            && params.min_replicas_max_lag > 0
            && is_primary
            && replication.good_replicas() < required
            && replication.refresh_good(params.min_replicas_max_lag, now.steady_ms()) < required;
        let (Some(cluster), Some(view)) = (&node.cluster, state.cluster_view()) else {
            return RoleState {
                status,
                lacks_replicas,
                is_read_only: !is_primary && params.replica_read_only,
                ..RoleState::default()
            };
        };
        let has_lease = cluster.may_act_as_primary(node.uptime_ms_at(now.at));
        let lacks_lease = !(is_primary && has_lease);
        let is_too_few = |count| count < view.min_insync(params);
        RoleState {
            status,
            lacks_replicas: lacks_replicas
                || (is_primary && view.in_sync_count.is_some_and(is_too_few)),
            has_lease,
            lacks_lease,
            is_read_only: !is_primary
                && (params.replica_read_only || view.topology.standby().is_some()),
            is_fenced: lacks_lease
                && view.routing.owns_slots()
                && !(has_lease && view.mirror_state().is_some()),
            rejects_writes: lacks_lease
                && is_primary
                && !state.is_cluster()
                && !view.replicates_external(),
        }
    }

    /// Whether this member of a cluster or group may not act as primary.
    pub(crate) fn lacks_lease(&self) -> bool {
        self.lacks_lease
    }

    /// Whether this member has the primary role, but another node may have been promoted.
    #[inline]
    pub(crate) fn is_primary_without_lease(&self) -> bool {
        self.lacks_lease && !self.is_replica()
    }

    /// Whether this node is its shard's *acting primary*: it has a lease and a dataset, and has taken the role that
    /// `view` gives it. In a shard that follows an external primary or another site, that is the role of a replica.
    pub(crate) fn is_acting_primary(&self, view: &ClusterView, has_dataset: bool) -> bool {
        self.has_lease
            && has_dataset
            && view.topology.is_primary(view.myself)
            && self.is_replica() == view.replicates_external()
    }

    /// Whether the node owns slots but may not serve them, because another node may have been promoted.
    #[inline]
    pub(crate) fn is_fenced(&self) -> bool {
        self.is_fenced
    }

    /// Whether this group member has neither a lease nor a primary, as after a restart. It cannot redirect writes.
    #[inline]
    pub(crate) fn rejects_writes(&self) -> bool {
        self.rejects_writes
    }

    /// Whether this primary refuses requests until it regains its lease or learns of its successor.
    #[inline]
    pub(crate) fn awaits_lease(&self) -> bool {
        self.rejects_writes || (self.is_fenced && !self.is_replica())
    }

    #[inline]
    pub(crate) fn is_replica(&self) -> bool {
        self.status.is_replica
    }

    /// Whether this is a replica that refuses local writes. On a standby site they would look like writes to the active one.
    pub(crate) fn is_read_only(&self) -> bool {
        self.is_read_only
    }

    /// Whether this is a replica whose link to the primary is down.
    #[inline]
    pub(crate) fn is_link_down(&self) -> bool {
        self.status.is_link_down
    }

    /// Whether this primary has too few replicas to accept writes.
    #[inline]
    pub(crate) fn lacks_replicas(&self) -> bool {
        self.lacks_replicas
    }

    /// Whether writes need the slower checks, which may refuse them.
    #[inline]
    pub(crate) fn limits_writes(&self) -> bool {
        self.is_replica() || self.lacks_replicas || self.rejects_writes
    }
}

impl Node {
    /// Whether this node is the acting primary now. Within a batch, use `RoleState::is_acting_primary`.
    pub fn is_acting_primary(&self, view: &ClusterView) -> bool {
        let cluster = self.cluster.as_ref();
        let role = RoleState {
            status: self.replication.role_status(),
            has_lease: cluster.is_some_and(|it| it.may_act_as_primary(self.uptime_ms())),
            ..RoleState::default()
        };
        role.is_acting_primary(view, !self.lacks_dataset())
    }
}
