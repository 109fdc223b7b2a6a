//! The part of the topology beyond members, roles and slot owners: atomic slot migrations, the target set with CLUSTER
//! LAYOUT (the *goal*), cluster-wide settings and the like.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{ClientAddress, Databases, Goal, MemberKey, Migrations, Settings, Site, Topology};
use crate::id::NodeId;
use crate::version::ClusterVersion;

/// The bounds of the lease limit: the shortest and the longest lease of `failover`. Every node must apply a log entry
/// in the same way, so they are part of the log's format.
const LEASE_LIMIT_MIN_MS: u64 = 500;
const LEASE_LIMIT_MAX_MS: u64 = 2000;

/// Has its default value until the cluster version is raised.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Managed {
    pub(super) version: ClusterVersion,
    pub(super) migrations: Migrations,
    pub(super) goal: Option<Goal>,
    /// Counts the changes of `goal`.
    pub(super) goal_revision: u64,
    /// Shared between clones, because every change of the topology is published as a clone.
    pub(super) settings: Arc<Settings>,
    pub(super) client_addresses: BTreeMap<NodeId, ClientAddress>,
    pub(super) site: Option<Box<Site>>,
    pub(super) databases: Databases,
    pub(super) lease_limit_ms: Option<u64>,
    pub(super) member_keys: BTreeMap<NodeId, MemberKey>,
    pub(super) defines_search_indexes: bool,
}

impl Managed {
    pub(super) fn raise_slot_revision(&mut self, by: u64) {
        if let Some(site) = &mut self.site {
            site.slot_revision = site.slot_revision.saturating_add(by);
        }
    }
}

impl Topology {
    /// Returns the version that every member must support.
    pub fn version(&self) -> ClusterVersion {
        self.managed.version
    }

    /// Records that the log has an entry of `version`.
    pub(crate) fn raise_version(&mut self, version: ClusterVersion) {
        debug_assert!(version.has_log_entries(), "version {version}");
        self.managed.version = self.managed.version.max(version);
        self.managed.defines_search_indexes |= version.may_define_search_indexes();
    }

    /// Whether the settings define the search indexes, rather than the files of each node. They do from the first index
    /// on, at the latest.
    pub fn defines_search_indexes(&self) -> bool {
        self.managed.defines_search_indexes
    }

    /// Whether there is more than members, roles and slot owners, such as a setting or an atomic slot migration. Members
    /// register their keys unasked, so those do not count.
    pub fn is_managed(&self) -> bool {
        let unmanaged = Managed {
            version: self.managed.version,
            member_keys: self.managed.member_keys.clone(),
            ..Managed::default()
        };
        self.managed != unmanaged
    }

    /// Returns the length of the longest lease that a voter may grant, if a deployment with regions has recorded one.
    pub fn lease_limit_ms(&self) -> Option<u64> {
        self.managed.lease_limit_ms
    }

    /// The limit never falls, because a node that waits for it cannot know which earlier limit a lease was granted under.
    pub(super) fn raise_lease_limit(&mut self, limit_ms: u64) {
        let limit_ms = limit_ms.clamp(LEASE_LIMIT_MIN_MS, LEASE_LIMIT_MAX_MS);
        self.managed.lease_limit_ms = self.managed.lease_limit_ms.max(Some(limit_ms));
    }

    /// Stops moving and deleting keys until an operator has checked the cluster. Called when CLUSTER FAILOVER TAKEOVER
    /// without a quorum may have discarded committed entries.
    pub(crate) fn suspend_resharding(&mut self) {
        self.managed.migrations.abandon();
        // A standby may have seen the revisions of the discarded entries.
        self.managed.raise_slot_revision(1 << 32);
        if let Some(goal) = &mut self.managed.goal {
            goal.is_paused = true;
            self.managed.goal_revision += 1;
        }
        self.managed.migrations.reconcile(&self.shards);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::Change;
    use crate::topology::tests::golden_node;

    #[test]
    fn the_bounds_of_the_lease_limit_are_those_of_a_lease() {
        assert_eq!(LEASE_LIMIT_MIN_MS, crate::failover::LEASE_MS);
        assert_eq!(LEASE_LIMIT_MAX_MS, crate::failover::LEASE_MAX_MS);
    }

    #[test]
    fn the_lease_limit_only_grows_and_keeps_its_bytes_of_cluster_version_18() {
        let mut topology = golden_node();
        let changes = [1500, 1000].map(|limit_ms| Change::RaiseLeaseLimit { limit_ms });
        for change in &changes {
            topology.apply(change).unwrap();
            topology.raise_version(change.version());
        }
        assert_eq!(topology.lease_limit_ms(), Some(1500));
        let stored = (changes, topology);
        let golden = include_bytes!("../../../tests/data/golden/lease-limit-18.msgpack");
        assert_eq!(rmp_serde::to_vec(&stored).unwrap(), golden);
        assert_eq!(rmp_serde::from_slice(golden).ok(), Some(stored));
    }
}
