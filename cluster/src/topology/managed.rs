//! The part of the topology that needs every member to support `Feature::Managed`: atomic slot
//! migrations, the target set with CLUSTER LAYOUT (the *goal*) and cluster-wide settings.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{ClientAddress, Databases, Goal, Migrations, Settings, Site, Topology};
use crate::id::NodeId;
use crate::version::ClusterVersion;

/// Has its default value, and is not serialized, until the cluster version is raised.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Managed {
    version: ClusterVersion,
    pub(super) migrations: Migrations,
    pub(super) goal: Option<Goal>,
    /// Counts the changes of `goal`.
    pub(super) goal_revision: u64,
    /// Shared between clones, because every change of the topology is published as a clone.
    pub(super) settings: Arc<Settings>,
    /// Empty before `Feature::ClientAddresses`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) client_addresses: BTreeMap<NodeId, ClientAddress>,
    /// Serialized after this struct, whose last field is optional.
    #[serde(skip)]
    pub(super) site: Option<Box<Site>>,
    /// Serialized after `site`.
    #[serde(skip)]
    pub(super) databases: Databases,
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
