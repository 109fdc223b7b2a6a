//! Messages to and from `BusActor`.

use std::net::{IpAddr, SocketAddr};

use actix::Message;
use almandine_cluster::duplicates::ProcessId;
use almandine_cluster::topology::Topology;
use almandine_cluster::version::ClusterVersion;
use bytes::Bytes;

use super::access::Access;
use super::codec::{ClusterId, Kind, NodeId};

/// Replaces the rules for authenticating peers. Sent by `ConfigActor`.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub struct SetAccess(pub Access);

/// Connects to a peer and reconnects whenever the link is lost. A changed address applies from the next attempt. Sent
/// by `ConfigActor`.
#[derive(Debug, Clone, PartialEq, Eq, Message)]
#[rtype(result = "()")]
pub struct KeepLink {
    /// The node expected at the address.
    pub peer: NodeId,
    /// `host:port`. A host name is resolved on every attempt.
    pub address: String,
}

/// Closes the links to a peer and stops dialling it. The peer may still connect to this node. Sent by `ConfigActor`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Message)]
#[rtype(result = "()")]
pub struct Forget {
    pub peer: NodeId,
}

/// Dials an address once and accepts any node there. Sent by `ConfigActor`, which then receives [`BusReport::Met`] or
/// [`BusReport::Unreachable`].
#[derive(Debug, Clone, PartialEq, Eq, Message)]
#[rtype(result = "()")]
pub struct Meet {
    /// `host:port`.
    pub address: String,
}

/// Dials a peer once at a possible new address, unless it has a link. Sent by `ConfigActor`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
#[rtype(result = "()")]
pub struct DialOnce {
    /// The node expected at the address.
    pub peer: NodeId,
    /// `host:port`.
    pub address: String,
}

impl DialOnce {
    /// Addresses `node`, if it is a member and its IP address is known.
    pub fn member(topology: &Topology, node: almandine_cluster::id::NodeId) -> Option<DialOnce> {
        let address = &topology.member(node)?.address;
        Some(DialOnce {
            peer: node.bytes(),
            address: SocketAddr::new(address.ip?, address.bus_port).to_string(),
        })
    }
}

/// Sends a frame to a peer. Delivery is best effort: the frame is dropped and counted if there is no link or its queue
/// is full. Sent by `ConfigActor` and `FailureDetectorActor`.
#[derive(Debug, Clone, PartialEq, Eq, Message)]
#[rtype(result = "()")]
pub struct Post {
    pub to: NodeId,
    pub kind: Kind,
    /// Opaque to the bus.
    pub body: Bytes,
}

/// An encoded message that is cheap to clone for several recipients.
#[derive(Debug, Clone)]
pub struct Payload {
    kind: Kind,
    body: Bytes,
}

impl Payload {
    pub fn new(kind: Kind, body: Vec<u8>) -> Self {
        let body = body.into();
        Payload { kind, body }
    }

    /// Addresses the message to a peer.
    pub fn to(self, to: NodeId) -> Post {
        let Payload { kind, body } = self;
        Post { to, kind, body }
    }
}

/// Changes the cluster ID that outgoing frames carry and incoming frames must match. Sent by `ConfigActor`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Message)]
#[rtype(result = "()")]
pub struct JoinCluster(pub ClusterId);

/// Changes this node's ID and re-establishes all links with it. Sent by `ConfigActor`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Message)]
#[rtype(result = "()")]
pub struct SetNodeId(pub NodeId);

/// An event from `BusActor` or one of its links. A link reads its next frame only after the previous one is handled.
#[derive(Debug, Clone, PartialEq, Eq, Message)]
#[rtype(result = "()")]
pub enum BusReport {
    /// The first link to a peer has authenticated. Precedes any frame from that peer.
    LinkUp {
        peer: NodeId,
        /// The remote address. Its port is the peer's bus port only for an outbound link.
        address: SocketAddr,
        /// Whether this node dialled the connection.
        is_outbound: bool,
        /// The local address of the connection.
        local: IpAddr,
        /// The highest cluster version that both nodes support.
        version: ClusterVersion,
        process: ProcessId,
    },
    /// [`Meet`] has reached a node, which may have had a link already.
    Met {
        peer: NodeId,
        /// The peer's cluster.
        cluster: ClusterId,
        /// The address given in [`Meet`].
        address: String,
    },
    /// A frame has arrived.
    Received {
        peer: NodeId,
        /// The sender's cluster. Differs from this node's only if `kind` allows it.
        cluster: ClusterId,
        kind: Kind,
        body: Bytes,
    },
    /// The last link to a peer has closed.
    LinkLost { peer: NodeId },
    /// The peer's process has definitely exited. Sent after [`BusReport::LinkLost`] and before any new link.
    ProcessExited { peer: NodeId },
    /// A different process with the peer's node ID was found at the peer's address in the cluster topology. The links
    /// to the previous process have been closed.
    ProcessReplaced { peer: NodeId },
    /// The process at the peer's address was refused for its cluster version. Repeats with each attempt to connect.
    Outdated { peer: NodeId },
    /// [`Meet`] has failed.
    Unreachable {
        address: String,
        /// Whether the address turned out to be this node's own.
        is_self: bool,
        /// A human-readable explanation.
        reason: String,
    },
}
