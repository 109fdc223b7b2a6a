//! What a failover would need, and a node finds missing.

use serde::{Deserialize, Serialize};

use almandine_cluster::id::NodeId;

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
    /// This replica has no space for a snapshot, and less than its primary.
    Disk,
    Certificate,
    /// Search indexes are being rebuilt.
    Indexes,
    /// This replica's configuration would not carry its primary's data or load.
    Limits,
    /// This replica would refuse users of its primary, or cannot apply a cluster-wide setting.
    Users,
    /// Clients would notice that a parameter of this replica differs from its primary's.
    Parameters,
    /// This replica has other function libraries than its primary.
    Functions,
    /// The primary of this shard at the standby could not take the place of the one at the active site.
    Standby,
    /// This shard lacks a replica at the standby, or disk space is running out there.
    Reserves,
    /// A new connection between the sites would fail.
    Site,
    /// No replica of this primary may be promoted.
    Successor,
    /// The node has no link to the server that its group follows, or could not open one.
    Source,
    /// An address that clients are given for the node does not reach it.
    Address,
    /// The node has no keys for tokens, loses audit records, or has other users than its ACL file.
    Security,
    /// This node of a standby has clients on its endpoint, and the active site has no endpoint.
    Endpoint,
    /// This replica's clock differs from its primary's, so keys would expire early or late.
    Clock,
    /// The node has refused all recent tokens of its issuer. A client without a login can cause this, so it must never
    /// make a node unfit.
    Tokens,
    /// Reported by a later release.
    #[serde(other)]
    Unknown,
}

impl DefectKind {
    pub const KNOWN: [DefectKind; 20] = [
        DefectKind::Replication,
        DefectKind::Bus,
        DefectKind::Directory,
        DefectKind::Disk,
        DefectKind::Certificate,
        DefectKind::Indexes,
        DefectKind::Limits,
        DefectKind::Users,
        DefectKind::Parameters,
        DefectKind::Functions,
        DefectKind::Standby,
        DefectKind::Reserves,
        DefectKind::Site,
        DefectKind::Successor,
        DefectKind::Source,
        DefectKind::Address,
        DefectKind::Security,
        DefectKind::Endpoint,
        DefectKind::Clock,
        DefectKind::Tokens,
    ];

    /// Returns the name in INFO and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            DefectKind::Replication => "replication",
            DefectKind::Bus => "bus",
            DefectKind::Directory => "directory",
            DefectKind::Disk => "disk",
            DefectKind::Certificate => "certificate",
            DefectKind::Indexes => "indexes",
            DefectKind::Limits => "limits",
            DefectKind::Users => "users",
            DefectKind::Parameters => "parameters",
            DefectKind::Functions => "functions",
            DefectKind::Standby => "standby",
            DefectKind::Reserves => "reserves",
            DefectKind::Site => "site",
            DefectKind::Successor => "successor",
            DefectKind::Source => "source",
            DefectKind::Address => "address",
            DefectKind::Security => "security",
            DefectKind::Endpoint => "endpoint",
            DefectKind::Clock => "clock",
            DefectKind::Tokens => "tokens",
            DefectKind::Unknown => "unknown",
        }
    }

    pub fn remedy(self) -> &'static str {
        match self {
            DefectKind::Replication => {
                "Check the announced address, the firewall and the certificates, and compare cluster-secret or, without one, the password."
            }
            DefectKind::Bus => {
                "Check the firewall for the bus ports, and compare cluster-secret, the password and the certificates."
            }
            DefectKind::Directory => {
                "Check that the directory is mounted, give it to the node's user with chown, or free space on its volume."
            }
            DefectKind::Disk => {
                "Enlarge the volume of dir, or move other files off it. Delete nothing in appendonlydir or nodes.db."
            }
            DefectKind::Certificate => "Replace the files and send SIGHUP; see INFO tls.",
            DefectKind::Indexes => "Wait; INFO search shows the progress.",
            DefectKind::Limits => {
                "Give all nodes of a shard the same limits, tier and value-compression, for example with `almandine cli --all CONFIG SET NAME VALUE`."
            }
            DefectKind::Users => {
                "Compare ACL LIST and the token-* parameters on the two nodes, or share the users with CLUSTER SETTINGS."
            }
            DefectKind::Parameters => {
                "Give both nodes the same value; CLUSTER SETTINGS CONFIG SET changes all nodes at once, unless the parameter needs a restart."
            }
            DefectKind::Functions => {
                "Wait if the replica lags. Otherwise compare FUNCTION LIST, and repeat FUNCTION LOAD REPLACE on the primary."
            }
            DefectKind::Standby => {
                "Give all nodes of the standby what it lacks. Parameters, the default user and local users are not copied between sites."
            }
            DefectKind::Reserves => "Run `almandine status` at the standby.",
            DefectKind::Site => {
                "Check the network in both directions, and the standby-* parameters at both sites."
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
            DefectKind::Security => {
                "If the ACL file has changed, run ACL LOAD on the node. Otherwise its log has the cause."
            }
            DefectKind::Endpoint => {
                "Restart the nodes of the active site with an endpoint-port, or run `almandine standby switch`."
            }
            DefectKind::Clock => {
                "Compare TIME on the two nodes, and synchronise the clocks of their hosts."
            }
            DefectKind::Tokens => {
                "Compare a refused token with the token-* parameters, the issuer's current keys and the user's rules. The next login with a token ends this defect."
            }
            DefectKind::Unknown => "Use the newest release of this program for advice.",
        }
    }

    /// Whether a node that has this defect would serve badly as a primary.
    pub fn impairs_reporter(self) -> bool {
        use DefectKind::{Clock, Directory, Disk, Functions, Indexes, Limits, Parameters, Users};
        matches!(
            self,
            Clock | Directory | Disk | Functions | Indexes | Limits | Parameters | Users
        )
    }

    /// Whether a primary that stops should rather keep its role than hand over to a replica with this defect. Parameters
    /// differ during every rolling change of one, which must not interrupt the service.
    pub fn is_harmful(self) -> bool {
        self.impairs_reporter() && self != DefectKind::Parameters
    }

    /// Whether a standby whose primary has this defect would serve badly.
    pub fn impairs_standby(self) -> bool {
        self.impairs_reporter() || self == DefectKind::Address
    }

    /// Whether a primary that reports this defect at either site has found the standby unfit.
    pub fn rules_out_standby(self, is_at_standby: bool) -> bool {
        self == DefectKind::Standby || (is_at_standby && self.impairs_standby())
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
