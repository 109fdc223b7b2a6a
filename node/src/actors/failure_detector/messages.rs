//! Messages to and from `FailureDetectorActor`.

use actix::{Message, Recipient};
use almandine_cluster::dataset::{Lineage, Provenance};
use almandine_cluster::failover::{self, LogView, ShutdownOutcome};
use almandine_cluster::id::NodeId;
use almandine_cluster::refusal::Refusal;
use almandine_cluster::topology::Change;

use crate::actors::shard::messages::PauseWrites;

/// The topology, the voters, the Raft leader or this node's ID has changed. Sent by `ConfigActor`.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub struct Reconfigured {
    pub myself: NodeId,
    /// The number of times this node has been started.
    pub incarnation: u64,
    /// The origin of the node's dataset, according to the metadata store.
    pub provenance: Provenance,
    /// The node's current view of the Raft log.
    pub log_view: LogView,
}

/// A failover message from a peer in the same cluster and generation (Raft history). Sent by `ConfigActor`.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub struct PeerMessage {
    pub from: NodeId,
    pub message: Box<failover::Message>,
}

/// The first link to a peer is up, or the last one is lost. Sent by `ConfigActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct LinkChanged {
    pub node: NodeId,
    pub is_up: bool,
}

/// A peer's process is known to have exited. Sent by `ConfigActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct ProcessExited {
    pub node: NodeId,
}

/// Another process has taken over the links to a node. Sent by `ConfigActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct ProcessReplaced {
    pub node: NodeId,
}

/// The state of the dataset has changed: it has been loaded, or the link to the primary is up or down. Sent by
/// `ConfigActor` and `PrimaryLinkActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct DataChanged;

/// A client requests a handover: a planned failover to this replica that loses no writes. Sent by `ConfigActor`; the
/// reply is [`DetectorReport::HandoverDone`].
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct RequestHandover {
    /// The request ID, returned in the reply.
    pub client: u64,
    /// Whether to fall back to [`DetectorReport::ForceFailover`] if the primary is down.
    pub is_forced_if_down: bool,
}

/// A client has run CLUSTER FAILOVER FORCE or TAKEOVER. Sent by `ConfigActor`; the reply is
/// [`DetectorReport::ForceFailover`] or [`DetectorReport::HandoverDone`].
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct RequestForcedFailover {
    /// The request ID, returned in the reply.
    pub client: u64,
    /// TAKEOVER rather than FORCE.
    pub is_takeover: bool,
}

/// A client aborts the handover in progress. Sent by `ConfigActor`; the reply is [`DetectorReport::HandoverDone`].
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct AbortHandover {
    /// The request ID, returned in the reply.
    pub client: u64,
}

/// Hands the primary role to another node before a shutdown. Sent by `NodeActor` through `ConfigActor`.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub enum PrepareShutdown {
    /// Starts the handover, if this node is a primary.
    Start {
        /// Identifies the shutdown attempt in the reply.
        attempt: u64,
        /// The time limit for the handover.
        timeout_ms: u64,
        reply_to: Recipient<ShutdownReady>,
    },
    /// The shutdown was cancelled, so no reply is needed.
    Cancel,
}

/// The parameters have changed. Sent by `ConfigActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Configure;

/// The reply to [`PrepareShutdown`], with the result of the handover.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct ShutdownReady {
    /// The shutdown attempt from the request.
    pub attempt: u64,
    pub outcome: ShutdownOutcome,
}

/// An observation or request from the failure detector to `ConfigActor`.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub enum DetectorReport {
    /// A message for another node.
    SendToPeer {
        to: NodeId,
        message: failover::Message,
    },
    /// A change to propose to Raft.
    Propose(Change),
    /// A dead member to remove.
    Remove(NodeId),
    /// Peer reachability or this node's lease has changed. The new state is in
    /// [`Cluster`](almandine_engine::cluster::Cluster).
    VerdictsChanged,
    /// A [`RequestHandover`] has succeeded or failed.
    HandoverDone {
        /// The request ID.
        client: u64,
        outcome: Result<(), Refusal>,
    },
    /// A client wants this node promoted without the primary's help.
    ForceFailover {
        /// The request ID.
        client: u64,
        /// TAKEOVER rather than FORCE.
        is_takeover: bool,
        /// Whether this node has a complete dataset of its shard.
        is_in_sync: bool,
    },
    /// The record of where the node's data came from has changed and must be persisted.
    Synced(Lineage),
    /// Makes the command thread treat its dataset as complete.
    AcceptData,
    /// This primary has exited, and a forced failover need not wait for more of its stream.
    Drained(NodeId),
    /// Pauses writes on the command thread.
    PauseWrites(PauseWrites),
    /// Resumes writes on the command thread.
    ResumeWrites,
}

/// A timer tick. Sent by `ConfigActor`, so that the thread wakes once for both actors.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub enum Tick {
    Regular,
    /// The next one may come a whole ping interval later.
    LastOfRound,
}

/// A node has announced its `availability-zone`. Sent by `ConfigActor`.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub struct ZoneAnnounced(pub NodeId, pub String);
