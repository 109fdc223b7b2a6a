//! The node's replication role as of the start of a batch, and the limits on writes that follow from it.

use almandine_catalog::params::Params;

use crate::replication::{Replication, RoleStatus};

/// A copy of the shared replication state, so that checking a request reads no atomics.
#[derive(Debug, Default)]
pub(super) struct RoleState {
    status: RoleStatus,
    lacks_replicas: bool,
    limits_writes: bool,
}

impl RoleState {
    #[inline]
    pub(super) fn read(replication: &Replication, params: &Params, now_ms: i64) -> RoleState {
        let status = replication.role_status();
        let required = params.min_replicas_to_write as usize;
        let lacks_replicas = required > 0
            && params.min_replicas_max_lag > 0
            && !status.is_replica
            && replication.good_replicas() < required
// The cached count may predate a replica, so count again before refusing writes.
&& replication.count_good(params.min_replicas_max_lag, now_ms) < required;
        RoleState {
            status,
            lacks_replicas,
            limits_writes: status.is_replica || lacks_replicas,
        }
    }

    /// Adds the limits of a cluster or group member: it needs the lease, and `min-insync` nodes that have every
    /// acknowledged write.
    #[inline]
    pub(super) fn restrict(&mut self, is_below_min_insync: bool, lacks_lease: bool) {
        self.lacks_replicas |= is_below_min_insync && !self.is_replica();
        self.limits_writes |= self.lacks_replicas || lacks_lease;
    }

    #[inline]
    pub(super) fn is_replica(&self) -> bool {
        self.status.is_replica
    }

    /// Whether this is a replica whose link to the primary is down.
    #[inline]
    pub(super) fn is_link_down(&self) -> bool {
        self.status.is_link_down
    }

    /// Whether this primary has too few replicas to accept writes.
    #[inline]
    pub(super) fn lacks_replicas(&self) -> bool {
        self.lacks_replicas
    }

    /// Whether writes need the slower checks, which may refuse them.
    #[inline]
    pub(super) fn limits_writes(&self) -> bool {
        self.limits_writes
    }
}
