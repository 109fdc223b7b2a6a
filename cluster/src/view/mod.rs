//! The cluster as one node presents it to clients: routing, and the replies to CLUSTER NODES, SLOTS, SHARDS, INFO and
//! related commands.
//!
//! All are pure functions of the topology, the local node and its peer states. Witnesses (members without data) are
//! hidden, since clients cannot use them.

mod info;
mod links;
mod nodes;
mod reasons;
mod reply_value;
mod routing;
mod shards;
mod slot_stats;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

pub use info::{Coverage, QuorumSide, State, Traffic};
pub use links::{Direction, Link};
pub use reasons::HomeWait;
pub use reasons::OVERDUE_PRIMARY;
pub use reply_value::ReplyValue;
pub use routing::{Call, Down, Presence, Redirection, Routing, SlotOwner, Target, WhenDown};
pub use slot_stats::{Metric, SlotUsage, SortOrder};

use crate::id::{NodeId, ShardId};
use crate::topology::{Address, Kind, Member, Topology};

/// The failure detector's assessment of a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Verdict {
    #[default]
    Reachable,
    /// This node cannot reach the peer: `fail?`.
    Suspected,
    /// A quorum agrees that the peer is down: `fail`.
    Failed,
}

/// The state of a node as this one or a voter has observed it. It is not stored in the Raft log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Peer {
    /// Unix time in milliseconds of the outstanding ping, or 0 if there is none.
    pub ping_sent_ms: u64,
    pub pong_received_ms: u64,
    pub is_connected: bool,
    pub verdict: Verdict,
    /// The replication offset. Also used for the local node.
    pub offset: u64,
    /// Whether the node is a replica whose replication link is up.
    pub is_linked: bool,
    /// Whether the node is loading, or has no complete dataset of its shard.
    pub lacks_data: bool,
    /// `replica-priority`; 0 prevents promotion.
    pub priority: u32,
    /// Whether the node has reported that its configuration forbids automatic promotion: `nofailover`.
    pub declines_promotion: bool,
    /// Measured only in a deployment with regions, and only for the peers that this node pings.
    pub round_trip_ms: Option<u64>,
}

impl Peer {
    /// The offset of a replica stays 0 until its primary first writes or pings, which can take ten seconds.
    fn has_synced(self) -> bool {
        !self.lacks_data && (self.offset != 0 || self.is_linked)
    }
}

/// The kind of endpoint reported to clients: `cluster-preferred-endpoint-type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EndpointType {
    Ip,
    Hostname,
    /// `cluster-announce-ip` is a host name: nodes that announce one are named by it, the rest by IP address.
    Announced,
    /// Clients reuse the host that they connected to, with another port.
    Unknown,
}

impl EndpointType {
    /// Returns the host to report. Empty means the host that the client is connected to.
    fn endpoint(self, address: &Address) -> String {
        match self {
            EndpointType::Ip => ip(address),
            EndpointType::Hostname if address.hostname.is_empty() => "?".to_owned(),
            EndpointType::Announced if address.hostname.is_empty() => ip(address),
            EndpointType::Hostname | EndpointType::Announced => address.hostname.clone(),
            EndpointType::Unknown => String::new(),
        }
    }
}

/// Formats the IP address. Empty while it is unknown, as in Redis.
fn ip(address: &Address) -> String {
    address.ip.map_or_else(String::new, |ip| ip.to_string())
}

/// The inputs of cluster replies and routing, assembled on demand.
#[derive(Debug, Clone, Copy)]
pub struct View<'a> {
    pub topology: &'a Topology,
    pub myself: NodeId,
    /// Peer states. Nodes that have never been contacted may be missing.
    pub peers: &'a BTreeMap<NodeId, Peer>,
    /// The `availability-zone` of each node that has announced it. Empty means unspecified.
    pub zones: &'a BTreeMap<NodeId, String>,
    pub endpoint_type: EndpointType,
    /// Whether to report TLS ports.
    pub over_tls: bool,
}

impl<'a> View<'a> {
    /// CLUSTER MYSHARDID; a witness has none.
    pub fn my_shard(&self) -> Option<ShardId> {
        let me = self.topology.member(self.myself)?;
        (me.kind == Kind::Data).then_some(me.shard)
    }

    fn peer(&self, node: NodeId) -> Peer {
        self.peers.get(&node).copied().unwrap_or_default()
    }

    /// Returns the verdict on a node. The local node is always reachable.
    fn verdict(&self, node: NodeId) -> Verdict {
        match node == self.myself {
            true => Verdict::Reachable,
            false => self.peer(node).verdict,
        }
    }

    /// Returns all members except witnesses.
    fn data_members(&self) -> impl Iterator<Item = (NodeId, &'a Member)> {
        let members = self.topology.members().iter();
        let data = members.filter(|(_, member)| member.kind == Kind::Data);
        data.map(|(&node, member)| (node, member))
    }

    /// A shard's members, its primary first.
    fn members(&self, shard: ShardId) -> impl Iterator<Item = (NodeId, &'a Member)> {
        let topology = self.topology;
        let primary = topology.shards().get(&shard).map(|shard| shard.primary);
        let primary = primary.and_then(|node| Some((node, topology.member(node)?)));
        primary.into_iter().chain(topology.replicas(shard))
    }
}
