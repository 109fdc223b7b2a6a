//! Messages on the cluster bus.
//!
//! Every frame carries a cluster ID and a [generation](crate::record::Generation), which increases when a failover
//! forced without a quorum restarts the Raft log. A frame from another cluster or generation may get a reply, but never
//! affects the Raft log.

use std::net::{IpAddr, SocketAddr};

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use crate::adoption::AdoptedConfig;
use crate::encoding::{DecodeError, decode, encode};
use crate::failover;
use crate::id::{ClusterId, NodeId};
use crate::location::Location;
use crate::raft::state::{JoinRequest, Request, RequestSeq};
use crate::record::{Generation, Joining};
use crate::slot::SlotSet;
use crate::topology::{Address, RaftId, SettingsDigest, Topology};
use crate::version::ClusterVersion;

/// Version of the frame format.
pub const VERSION: u8 = 1;

/// A message with its sender, cluster and generation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Frame {
    pub version: u8,
    pub cluster: ClusterId,
    pub generation: Generation,
    pub from: NodeId,
    pub body: Body,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Body {
    /// The CLUSTER MEET handshake, which determines the side that joins.
    Hello(Hello),
    /// Requests admission; forwarded to the Raft leader. `target_generation` is set by a member that has learned of
    /// that newer generation of its cluster.
    Join {
        applicant: JoinRequest,
        target_generation: Option<Generation>,
    },
    /// The receiver was admitted with this Raft ID. `join_seq` identifies its request.
    Accepted {
        raft_id: RaftId,
        join_seq: u64,
    },
    /// The sender has left or joined another cluster. A cluster that admitted it by request `join_seq` or an earlier one
    /// must remove it.
    JoinWithdrawn {
        join_seq: u64,
    },
    /// The sender has had no Raft leader for a while and checks whether it is still a member.
    MembershipQuery {
        raft_id: RaftId,
    },
    /// The receiver is no longer a member.
    Removed {
        raft_id: RaftId,
    },
    /// The sender's generation is newer than the receiver's, or the receiver has not joined it yet.
    Rejoin,
    /// The receiver is not a member of the newer generation that it tried to join. `join_seq` identifies its request.
    RejoinRejected {
        join_seq: u64,
    },
    /// A proposal forwarded to the Raft leader.
    Propose(Request),
    /// A protobuf-encoded Raft message.
    Raft(Vec<u8>),
    /// Handled by [`crate::failover`].
    Failover(Box<failover::Message>),
    /// Bus addresses of connected peers that differ from those in the topology.
    Moved(Vec<(NodeId, SocketAddr)>),
    /// The sender's `nodes.conf` from the Redis cluster that is being converted to Almandine.
    Adoption(Box<AdoptedConfig>),
    /// The sender's Sentinel port, sent only if it has one.
    SentinelPort(u16),
    /// SENTINEL FAILOVER, forwarded to the group's primary.
    SentinelFailover,
    /// A step of the FAILOVER handshake in a replication group.
    Switchover {
        offer: u64,
        step: SwitchoverStep,
    },
    /// Sent between nodes of a replication group that both have keys: the receiver may join if this history contains its own.
    Dataset {
        hello: Hello,
        /// Encoded by [`History::encode`](crate::replication_ids::History::encode).
        history: String,
    },
    /// The primary of a group that has not accepted a write yet asks the receiver to leave, so that all can join another group.
    Disband,
    Merge(Merge),
    /// A digest of the sender's settings, for detecting differences.
    SettingsDigest(SettingsDigest),
    /// The Raft leader refuses the proposal `seq`, because `node` may run a release that cannot decode it.
    Unsupported {
        seq: RequestSeq,
        node: NodeId,
    },
    /// The Raft leader refuses the join request `join_seq`, because these of its slots have an owner.
    SlotsTaken {
        join_seq: u64,
        slots: SlotSet,
    },
    /// The sender does not join through the receiver, because it has keys and would lose these slots.
    SlotsKept(SlotSet),
    /// The sender's region and zone.
    Location(Location),
}

/// The messages by which one cluster moves into another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Merge {
    /// Sends the sender's topology to a node of the other cluster.
    Offer {
        topology: Box<Topology>,
        is_reply: bool,
    },
    /// Requests that the Raft leader merge its cluster into that of the given sponsor, the member to join through.
    Start(Joining),
    /// The sender has stopped proposing, and has applied the log up to this index.
    Frozen { via: Joining, applied: u64 },
    /// The sender is no longer in this cluster.
    Left(ClusterId),
}

/// The three-way handshake before a switchover (the FAILOVER command), which keeps a stalled replica from acting on a
/// withdrawn offer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SwitchoverStep {
    /// The primary offers its role.
    Offered,
    /// The replica accepts.
    Accepted,
    /// The primary confirms that the offer is still valid.
    Confirmed,
}

/// A node's introduction to a peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    pub summary: ClusterSummary,
    pub address: Address,
    /// The receiver's IP address as the sender sees it. This is how a node learns its own address.
    pub receiver_ip: Option<IpAddr>,
    /// Whether this is the reply to a `Hello`.
    pub is_reply: bool,
    /// The sender's replication group. `None` in cluster mode, and then omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
}

/// The properties of a cluster that determine which side of a MEET joins the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSummary {
    pub members: u32,
    /// Whether it has slots or keys.
    pub holds_data: bool,
    /// Decides between two single nodes that both hold data: `u64::MAX` for one with both slots and keys, and otherwise
    /// its epoch.
    pub precedence: u64,
}

impl Body {
    /// Returns the version that the receiver needs to decode this message, and the log entries or snapshot in it.
    pub fn version(&self) -> ClusterVersion {
        match self {
            Body::Propose(request) => request.proposal.version(),
            Body::Raft(message) => crate::raft::message_version(message),
            Body::Merge(Merge::Offer { topology, .. }) => topology.version(),
            _ => ClusterVersion::PREVIOUS,
        }
    }

    /// Returns the message type used in CLUSTER INFO counters.
    pub fn name(&self) -> &'static str {
        match self {
            Body::Hello(_)
            | Body::Dataset { .. }
            | Body::Disband
            | Body::Location(_)
            | Body::SettingsDigest(_)
            | Body::Merge(_) => "meet",
            Body::Join { .. } | Body::SlotsTaken { .. } | Body::SlotsKept(_) => "join",
            Body::Accepted { .. } => "accepted",
            Body::JoinWithdrawn { .. } => "elsewhere",
            Body::MembershipQuery { .. } => "lost",
            Body::Removed { .. } => "removed",
            Body::Propose(_) | Body::Unsupported { .. } => "ask",
            Body::Raft(_) => "raft",
            Body::RejoinRejected { .. } => "dismissed",
            Body::Rejoin => "call",
            Body::Failover(_) => "ping",
            Body::Moved(_) => "moved",
            Body::Adoption(_) => "legacy",
            Body::SentinelPort(_) => "sentinel",
            Body::SentinelFailover => "switch",
            Body::Switchover { .. } => "succeed",
        }
    }
}

impl Frame {
    /// Encodes the frame as MessagePack.
    pub fn to_bytes(&self) -> Vec<u8> {
        encode(self)
    }

    /// Decodes a frame and checks its version.
    pub fn from_bytes(bytes: &[u8]) -> Result<Frame, String> {
        // serde reserves up to 1 MiB per list based on its declared length, so first check that the elements exist.
        let checked = decode::<IgnoredAny>(bytes).and_then(|_| decode(bytes));
        let frame: Frame = checked.map_err(|DecodeError(reason)| reason)?;
        match frame.version {
            VERSION => Ok(frame),
            other => Err(format!("unsupported frame version {other}")),
        }
    }
}
