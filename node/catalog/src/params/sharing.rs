//! Selects the parameters that can be cluster-wide: set once through the Raft log and applied by every node.

use crate::params::{Change, Param};

/// Prefixes of the parameters that describe one node: its addresses, its placement and its files.
const NODE_SPECIFIC: &[&str] = &[
    // `appendonly` decides whether a node loads the AOF or the RDB file at startup. A node that was down during the
    // change would not have written the file that it must load.
    "appendonly",
    "availability-zone",
    "bind",
    "cluster-announce-",
    "cluster-replica-no-failover",
    "cluster-replica-priority",
    "cluster-seeds",
    "http-hosts",
    "port",
    // `protected-mode` can make nodes reject each other on the cluster bus, so Raft could not commit a revert.
    "protected-mode",
    "region",
    "replica-announce",
    "replica-priority",
    "tls-",
];

impl Param {
    /// Returns the reason that the parameter cannot be cluster-wide, or `None` if it can.
    pub fn reason_not_cluster_wide(&self) -> Option<&'static str> {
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
