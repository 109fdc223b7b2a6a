//! Selects the parameters that can be set for a whole cluster or replication group.

use crate::params::{Change, Param};

/// Prefixes of the parameters that describe one node: its addresses, its placement and its files.
const NODE_SPECIFIC: &[&str] = &[
    // It selects the files that a node loads, which a node that missed the change would not have.
    "appendonly",
    "availability-zone",
    "bind-source-addr",
    "cluster-announce-",
    "cluster-replica-no-failover",
    "cluster-replica-priority",
    "cluster-seeds",
    "http-hosts",
    // It can close the cluster bus, after which the change could not be undone.
    "protected-mode",
    "replica-announce",
    "replica-priority",
    "tls-",
];

impl Param {
    /// Returns the reason that the parameter cannot be cluster-wide, or `None` if it can.
    pub fn sharing_obstacle(&self) -> Option<&'static str> {
        match self.change {
            Change::Startup => Some("it can be set only at startup"),
            Change::Protected => Some("it is protected"),
            Change::Live if self.is_secret => Some("it is a secret"),
            Change::Live => NODE_SPECIFIC
                .iter()
                .any(|prefix| self.name.starts_with(prefix))
                .then_some("it is specific to a node"),
        }
    }
}
