//! What a failover would need, and a node finds missing.

use serde::{Deserialize, Serialize};

use crate::id::NodeId;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Defect {
    pub kind: DefectKind,
    /// The member that cannot be reached.
    pub peer: Option<NodeId>,
    /// One line that continues from the name of the node.
    pub text: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DefectKind {
    /// A new replication link to the peer would fail.
    Replication,
    /// The peer answers no heartbeats, although a quorum reaches it.
    Bus,
    Directory,
    Certificate,
    /// Search indexes are being rebuilt.
    Indexes,
    /// This replica's configuration would not carry its primary's data or load.
    Limits,
    /// This replica would refuse users of its primary.
    Users,
    /// No replica of this primary may be promoted.
    Successor,
    /// The node has no link to the server that its group follows, or could not open one.
    Source,
    /// An address that clients are given for the node does not reach it.
    Address,
    /// Reported by a later release.
    #[serde(other)]
    Unknown,
}

impl DefectKind {
    pub const KNOWN: [DefectKind; 10] = [
        DefectKind::Replication,
        DefectKind::Bus,
        DefectKind::Directory,
        DefectKind::Certificate,
        DefectKind::Indexes,
        DefectKind::Limits,
        DefectKind::Users,
        DefectKind::Successor,
        DefectKind::Source,
        DefectKind::Address,
    ];

    /// Returns the name in INFO and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            DefectKind::Replication => "replication",
            DefectKind::Bus => "bus",
            DefectKind::Directory => "directory",
            DefectKind::Certificate => "certificate",
            DefectKind::Indexes => "indexes",
            DefectKind::Limits => "limits",
            DefectKind::Users => "users",
            DefectKind::Successor => "successor",
            DefectKind::Source => "source",
            DefectKind::Address => "address",
            DefectKind::Unknown => "unknown",
        }
    }

    pub fn from_name(name: &str) -> DefectKind {
        let found = DefectKind::KNOWN.into_iter().find(|it| it.name() == name);
        found.unwrap_or(DefectKind::Unknown)
    }

    pub fn remedy(self) -> &'static str {
        match self {
            DefectKind::Replication => {
                "Check the announced address, the firewall and the certificates. Nodes without a cluster-secret also need masterauth."
            }
            DefectKind::Bus => {
                "Check the firewall for the bus ports, and compare cluster-secret and the certificates."
            }
            DefectKind::Directory => {
                "Check that the directory is mounted, give it to the node's user with chown, or free space on its volume."
            }
            DefectKind::Certificate => "Replace the files and send SIGHUP; see INFO tls.",
            DefectKind::Indexes => "Wait; INFO search shows the progress.",
            DefectKind::Limits => {
                "Give all nodes of a shard the same limits and maxmemory-policy; CLUSTER SETTINGS can share them."
            }
            DefectKind::Users => {
                "Compare ACL LIST on the two nodes, or share the users with CLUSTER SETTINGS."
            }
            DefectKind::Successor => {
                "On one replica, set replica-priority above 0 and cluster-replica-no-failover no."
            }
            DefectKind::Source => {
                "Start the source, check masterauth, or run REPLICAOF on the group's primary with the source's current address."
            }
            DefectKind::Address => {
                "Check the cluster-announce-* parameters and the load balancer. If only clients can reach the address, set cluster-check-client-address no."
            }
            DefectKind::Unknown => "Use the newest release of this program for advice.",
        }
    }

    /// Whether a node that has this defect would serve badly as a primary.
    pub fn impairs_reporter(self) -> bool {
        use DefectKind::{Directory, Indexes, Limits, Users};
        matches!(self, Directory | Indexes | Limits | Users)
    }
}

impl Defect {
    /// Creates a defect of the node itself.
    pub fn new(kind: DefectKind, text: impl Into<String>) -> Defect {
        Defect {
            kind,
            peer: None,
            text: text.into(),
        }
    }
}
