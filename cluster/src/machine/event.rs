//! The inputs and outputs of the cluster state machine.

use std::net::IpAddr;

use super::Proposal;
use crate::frame::Frame;
use crate::id::{ClusterId, NodeId};
use crate::location::Location;
use crate::provenance::Lineage;
use crate::record::Write;
use crate::refusal::Refusal;
use crate::topology::ClientAddress;
use crate::topology::{Address, Applied};
use crate::version::ClusterVersion;
use crate::view::Verdict;

/// An input to the state machine.
#[derive(Debug, Clone)]
pub enum Event {
    /// [`TICK_MS`](super::TICK_MS) have passed.
    Tick,
    /// A frame has arrived from another node.
    Received {
        frame: Frame,
        source_ip: Option<IpAddr>,
    },
    /// The [`Effect::Persist`] with this number is durable.
    Persisted {
        number: u64,
    },
    /// A client proposes a change; [`Effect::Reply`] follows.
    Propose {
        client: u64,
        proposal: Proposal,
    },
    /// CLUSTER MEET; [`Effect::Reply`] follows.
    Meet {
        client: u64,
        ip: IpAddr,
        bus_port: u16,
    },
    /// CLUSTER RESET; [`Effect::Reply`] follows.
    Reset {
        client: u64,
        is_hard: bool,
    },
    /// CLUSTER FAILOVER FORCE or TAKEOVER; [`Effect::Reply`] follows. `is_in_sync` is true if this node has every
    /// acknowledged write.
    Force {
        client: u64,
        is_takeover: bool,
        is_in_sync: bool,
    },
    /// The process of this node's primary has exited, and its replication stream has been applied to the end.
    PrimaryDrained(NodeId),
    /// See [`failover::Effect::Retained`](crate::failover::Effect::Retained).
    Retained(NodeId, u64),
    /// The failure detector has a new verdict on `node`.
    Reachability {
        node: NodeId,
        verdict: Verdict,
    },
    /// See [`failover::Effect::Allowance`](crate::failover::Effect::Allowance).
    Allowance(u64),
    /// This voter reaches members that this node cannot, and should be the Raft leader instead.
    TransferLeadership(NodeId),
    /// See [`failover::Effect::KeepLeadership`](crate::failover::Effect::KeepLeadership).
    KeepLeadership,
    /// A cluster bus link to `node` is up.
    LinkUp {
        node: NodeId,
        source_ip: IpAddr,
    },
    /// The last cluster bus link to `node` has closed.
    LinkLost {
        node: NodeId,
    },
    /// The process of `node` is known to have exited. If it was the Raft leader, an election need not wait for the
    /// timeout.
    ProcessExited {
        node: NodeId,
    },
    /// This node's configured address has changed. Without an IP, the one that peers observe is used.
    AddressChanged(Address),
    ClientAddressChanged(ClientAddress),
    /// This node has reached itself at [`Machine::unconfirmed_address`](super::Machine::unconfirmed_address).
    AddressConfirmed,
    /// A connection to this bus address has reached this node itself.
    ReachedSelf {
        ip: IpAddr,
        bus_port: u16,
    },
    /// Whether this node has keys, which affects which side of a MEET joins the other.
    HoldsKeys(bool),
    /// Carry out a layout of one node, if this node is still alone.
    ClaimAllSlots,
    /// Join the replication group (a single-shard deployment) of `via`, whose replication history contains all local
    /// data.
    Join {
        via: NodeId,
        cluster: ClusterId,
        address: Address,
        source_ip: Option<IpAddr>,
    },
    /// The region and zone of a node, possibly of this one.
    Location {
        node: NodeId,
        location: Location,
    },
    /// The highest version of log entries and bus messages that `node` supports, valid until its link is lost.
    Version {
        node: NodeId,
        version: ClusterVersion,
    },
    /// This node has the data of this primary, after a sync or as that primary. Persist which one.
    Synced(Lineage),
}

/// An output of the state machine. The caller must execute effects in order.
#[derive(Debug, Clone)]
pub enum Effect {
    /// Write these records atomically and durably, then deliver [`Event::Persisted`]. At most one write is in flight.
    Persist {
        number: u64,
        writes: Vec<Write>,
        /// If true, atomicity is not required: a crash may keep only some of the writes.
        are_independent: bool,
    },
    /// Send a frame to a node. If `address` is `None`, use the link that the node opened.
    Send {
        to: NodeId,
        address: Option<Address>,
        frame: Frame,
    },
    /// Send a frame to an address whose node ID is unknown.
    Dial {
        ip: IpAddr,
        bus_port: u16,
        frame: Frame,
    },
    /// [`Machine::topology`](super::Machine::topology), [`Machine::identity`](super::Machine::identity), [`Machine::is_current`](super::Machine::is_current) or the Raft leader has changed.
    Changed,
    /// Return the result of a request to its client.
    Reply {
        client: u64,
        outcome: Result<Applied, Refusal>,
    },
    /// The node must exit immediately and must not be restarted with these records.
    Halt { reason: String },
}
