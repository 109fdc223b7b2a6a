//! The inputs and outputs of the failover state machine.

use std::collections::BTreeSet;

use super::{
    Authority, DataState, FailoverRecord, Impairment, LogView, Message, Position,
    ReplicationProgress, SeqNo, Settings, ShutdownOutcome, Step,
};
use crate::id::{NodeId, ShardId};
use crate::location::Location;
use crate::provenance::{Lineage, LoadedSnapshot};
use crate::refusal::Refusal;
use crate::topology::Change;
use crate::view::Verdict;

/// An input of [`Failover`](super::Failover).
#[derive(Debug, Clone)]
pub enum Event {
    /// A timer tick, expected every 25 ms.
    Tick,
    /// A tick of an idle node, whose next one may come [`PING_MS`](super::PING_MS) later.
    LastTickOfCycle,
    /// The topology, the voters, the leader or another part of the view has changed.
    LogChanged(LogView),
    /// A [`crate::frame::Body::Failover`] frame from the same cluster and generation has arrived. A generation is a
    /// Raft history; forcing a failover without a quorum starts a new one.
    Received {
        from: NodeId,
        message: Message,
    },
    /// A bus link to the node was established.
    LinkUp {
        node: NodeId,
    },
    /// The last bus link to the node has closed.
    LinkLost {
        node: NodeId,
    },
    /// The node's process has exited: a port that it holds for its lifetime is closed. No more messages from it will
    /// arrive.
    ProcessExited {
        node: NodeId,
    },
    /// Another process has taken over the links to this node; what the previous one reported is void.
    ProcessReplaced {
        node: NodeId,
    },
    /// The node runs at its address, but the bus has refused it for its cluster version.
    Outdated {
        node: NodeId,
    },
    /// The state of the local dataset. Sent once the files are loaded, and on every change.
    DataChanged(DataState),
    /// The node has dropped its keys to load a file. It counts as loading until the next [`Event::DataChanged`].
    Reloading,
    /// What is known about the snapshot from which the node has restarted.
    SnapshotChanged(LoadedSnapshot),
    /// A primary's replication progress. Sampled on every tick, after all earlier effects have been applied.
    ReplicationProgress(ReplicationProgress),
    /// The node's health indicators, sampled on every tick.
    Observed(HealthSample),
    Configure(Settings),
    /// An operator has set `ack-mode`, possibly to the value that it had. Follows [`Event::Configure`].
    AckModeSet,
    /// The region and zone of a node, possibly of this one.
    Location(NodeId, Location),
    /// This node's `cluster-home-region`, which may be empty. A cluster-wide value overrides it.
    HomeRegion(String),
    /// CLUSTER FAILOVER; results in [`Effect::Reply`].
    RequestSwitchover {
        client: u64,
    },
    /// Like [`Event::RequestSwitchover`], but results in [`Effect::Force`] if the primary is down or fails before it
    /// hands over.
    RequestSwitchoverOrForce {
        client: u64,
    },
    /// CLUSTER FAILOVER FORCE or TAKEOVER; results in [`Effect::Force`] or [`Effect::Reply`].
    Forced {
        client: u64,
        is_takeover: bool,
    },
    /// CLUSTER FAILOVER ABORT; results in [`Effect::Reply`].
    Abort {
        client: u64,
    },
    /// The node is shutting down and should hand over to a replica within the timeout; results in
    /// [`Effect::ShutdownReady`].
    PrepareShutdown {
        timeout_ms: u64,
    },
    /// The node is about to exit, and its files hold all writes up to this offset; results in [`Effect::ShutdownReady`].
    AnnounceStop {
        offset: u64,
    },
    /// The shutdown was cancelled. There is no reply.
    CancelShutdown,
    /// [`Effect::PauseWrites`] has taken effect: no write is running, and the replication stream ends at `position`.
    Paused {
        attempt: SeqNo,
        position: Position,
    },
}

/// The health of the node's command threads, disk and replication, sampled on every tick.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HealthSample {
    /// An impairment that the node can detect locally.
    pub impairment: Option<Impairment>,
    /// Whether a replica is syncing or has recently acknowledged the stream.
    pub has_replica_contact: bool,
    /// A counter that changes with every write.
    pub writes: u64,
    /// Whether the node has keys that clients can list.
    pub holds_keys: bool,
    /// Whether the node persists only by snapshots and has yet to save keys that it received from another node.
    pub lacks_snapshot: bool,
    pub has_aof: bool,
    /// Whether the node fsyncs each write before it replies or confirms.
    pub syncs_writes: bool,
    /// Whether it did so up to the end of its previous process, so that its files had every write that it has confirmed.
    pub has_synced_aof: bool,
    /// Whether it has acknowledged writes, in this process or an earlier one, that an in-sync replica may still lack.
    pub has_continued_alone: bool,
    /// Whether the node has neither an AOF nor save points.
    pub is_diskless: bool,
    /// Whether the node's previous process stopped cleanly, with all of its data in its files.
    pub follows_clean_stop: bool,
    /// Whether the node is a replica with a defect that would lose data or fail requests after its promotion.
    pub is_harmful: bool,
    /// Whether the node is a primary whose shard at the standby could not take over.
    pub has_unfit_standby: bool,
}

/// An output of [`Failover`](super::Failover); effects are applied in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    Send {
        to: NodeId,
        message: Message,
    },
    /// The failure verdicts of these nodes have changed.
    Verdicts(Vec<(NodeId, Verdict)>),
    /// This node's authority to serve as primary has changed. Must take effect before later effects.
    Authority(Authority),
    /// Never acknowledge the writes that are pending now; their outcome is unknown.
    AbandonPendingWrites,
    /// From now on, acknowledge a write only when all of these replicas have it.
    AwaitReplicas(BTreeSet<NodeId>),
    /// These members of the in-sync set (the replicas that must confirm each write) lag and do not count toward
    /// `min-insync`.
    Lagging(BTreeSet<NodeId>),
    /// Whether this primary accepts writes alone, although `min-insync auto` would ask for a second copy.
    MinInSyncWaived(bool),
    /// Propose this change to the Raft log.
    Propose(Change),
    /// Propose the removal of this dead member.
    Remove(NodeId),
    /// Start no writes before the monotonic time `until_ms`, and send [`Event::Paused`] when the running ones have
    /// finished.
    PauseWrites {
        attempt: SeqNo,
        until_ms: u64,
    },
    /// Resume writes, if this node is still a primary.
    ResumeWrites,
    /// Log the progress of a failover.
    Step(Step),
    /// Record the latest known failover of a shard.
    FailoverCompleted {
        shard: ShardId,
        last_failover: FailoverRecord,
    },
    /// The result of [`Event::PrepareShutdown`] or [`Event::AnnounceStop`].
    ShutdownReady(ShutdownOutcome),
    /// Pass a forced failover on to the cluster's `Machine`.
    Force {
        client: u64,
        is_takeover: bool,
        /// Whether this node has a complete dataset of its shard.
        is_in_sync: bool,
    },
    /// Follows [`Effect::Force`] if this primary's process has exited and its stream has been applied to the end.
    PrimaryDrained(NodeId),
    /// The other node of a durable pair promises to acknowledge no write alone if it is promoted at this revision of
    /// the shard. The promise must be persisted.
    Retained(NodeId, u64),
    /// This primary's incomplete data is the best that exists, or an operator has chosen it: mark it as complete.
    AcceptData,
    /// The origin of the node's data has changed and must be persisted.
    Synced(Lineage),
    /// Follows [`Effect::Verdicts`] for each peer whose verdict has changed, or that is no longer a member.
    Reachability {
        node: NodeId,
        verdict: Verdict,
    },
    /// Timeouts must now add this many milliseconds for the round trip to the most distant peer.
    Allowance(u64),
    /// Make this voter the Raft leader, because it reaches members that this node cannot.
    TransferLeadership(NodeId),
    /// This voter reaches both sides of a cut, so for a while it must not give up Raft leadership just to move a vote.
    KeepLeadership,
    /// A voter has passed on the `availability-zone` of these members.
    Zones(Vec<(NodeId, String)>),
    /// Reply to a client's CLUSTER FAILOVER.
    Reply {
        client: u64,
        outcome: Result<(), Refusal>,
    },
}
