//! Compares the users, function libraries and parameters of this node with those of its peers.

use std::collections::BTreeMap;
use std::sync::Arc;

use almandine_acl::Definitions;
use almandine_cluster::id::NodeId;
use almandine_cluster::topology::{SettingKey, SettingsDigest};

use super::Cluster;

/// Published by the command thread.
#[derive(Debug, Clone, Default)]
pub struct SettingsStatus {
    /// Hashes of this node's users, libraries and parameters; `None` until it has loaded its data.
    pub own: Option<SettingsDigest>,
    /// The cluster-wide settings that this node has failed to apply, with the reasons.
    pub unapplied: BTreeMap<SettingKey, String>,
    /// The users and roles of the configuration at startup, until their edits are cluster-wide.
    pub configured_users: Option<Arc<Definitions>>,
}

impl Cluster {
    /// Whether the last digests show that `node` has exactly this node's users.
    pub fn has_same_users(&self, node: NodeId) -> bool {
        let other = self.config.get().digests.get(&node).copied();
        let digests = self.settings.get().own.zip(other);
        digests.is_some_and(|(own, other)| own.users == other.users)
    }

    /// Names the ways in which `node` differs from this node, or returns `None` if a digest is missing.
    pub fn differences(&self, myself: NodeId, node: NodeId) -> Option<Vec<&'static str>> {
        let own = self.settings.get().own?;
        let other = if node == myself {
            own
        } else {
            *self.config.get().digests.get(&node)?
        };
        let differ = |a: Option<u64>, b: Option<u64>| a.zip(b).is_some_and(|(a, b)| a != b);
        let checks = [
            ("users", own.users != other.users),
            ("libraries", differ(own.libraries, other.libraries)),
            ("parameters", differ(own.parameters, other.parameters)),
            ("unapplied", other.has_unapplied),
        ];
        let differing = checks.into_iter().filter(|(_, differs)| *differs);
        Some(differing.map(|(name, _)| name).collect())
    }
}
