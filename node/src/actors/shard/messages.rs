//! Messages to and from `ShardActor`, which owns the keyspace of this node (not a cluster shard).

use std::sync::Arc;

use actix::{Message, Recipient};
use almandine_cluster::bootstrap::BackupSlots;
use almandine_cluster::failover::SeqNo;
use almandine_cluster::id::{ClusterId, ShardId};
use almandine_cluster::refusal::Refusal;
use almandine_cluster::topology::Applied;
use almandine_engine::clients::session::Session;
use almandine_engine::execution::cluster::migrate_command::MigrationResult;
use almandine_engine::execution::cluster::role_notice::RoleNotice;
use almandine_engine::execution::replication::replica_stream::FullResync;
use almandine_engine::execution::snapshot::Purpose;
use almandine_engine::execution::{Progress, Stop, loader};
use almandine_engine::node::role::RoleMessage;
use almandine_engine::report::diagnosis::Diagnosis;
use almandine_engine::report::{CommandThreadReport, Detail};
use almandine_journal::journal::{History, Id, WriteBarrier};
use almandine_journal::replication::Incompatibility;
pub use almandine_link::attempt::Preserved;
use almandine_protocol::Batch;
use almandine_storage::keyspace::tier::Unreadable;

/// The batches that one worker's connections have posted during an event loop iteration.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct ExecuteBatches {
    pub batches: Vec<PostedBatch>,
    pub reply_to: Recipient<BatchesDone>,
}

/// Returns the batches of an [`ExecuteBatches`], except those that went directly to their connections.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct BatchesDone(pub Vec<PostedBatch>);

#[derive(Debug)]
pub struct PostedBatch {
    pub batch: RemoteBatch,
    pub connection: Recipient<BatchReply>,
}

/// The requests from one read of a connection, and later their replies.
#[derive(Debug)]
pub struct RemoteBatch {
    pub buffers: BatchBuffers,
    pub session: Box<Session>,
    /// A copy of the session's database, which saves the shard a cache miss.
    pub db: usize,
    /// Where and why execution stopped.
    pub progress: Progress,
    /// The journal position that must be confirmed before the replies are sent.
    pub barrier: Option<WriteBarrier>,
}

impl RemoteBatch {
    #[inline]
    pub fn new(buffers: BatchBuffers, session: Box<Session>) -> Self {
        RemoteBatch {
            buffers,
            db: session.db,
            session,
            progress: Progress {
                done: 0,
                stop: Stop::Finished,
            },
            barrier: None,
        }
    }

    pub(super) fn request_count(&self) -> usize {
        self.buffers.batch.requests.len()
    }
}

/// The buffers of a [`RemoteBatch`], which are reused.
#[derive(Debug, Default)]
pub struct BatchBuffers {
    /// The raw requests.
    pub buffer: Vec<u8>,
    /// The positions of the requests in `buffer`.
    pub batch: Batch,
    /// The encoded replies.
    pub out: Vec<u8>,
}

/// Removes a closed connection's watches, blocked commands and subscriptions. Sent by its `ConnectionActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct ClientClosed(pub u64);

/// Loads the data from disk. Sent by `NodeActor` at startup, by `PrimaryLinkActor` after a [`Rewind`], and by the
/// command thread to itself until it is done.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Load;

/// Starts serving requests, now that persistence is ready. Sent by `NodeActor`.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub struct Serve {
    /// The slots of a restored backup, whose copies from migrations must be deleted.
    pub restored: Option<BackupSlots>,
    /// Whether the files held every write that the node had acknowledged.
    pub is_complete: bool,
}

/// Treats the dataset as complete although acknowledged writes may be missing from it. Sent by `ConfigActor` on a
/// primary when none of its replicas has a more recent one.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct AcceptData;

/// Treats the dataset as incomplete, because it comes from a restored disk. Sent by `ConfigActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct DistrustData;

/// Queries whether the node has any keys or functions. Sent by `PrimaryLinkActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "bool")]
pub struct HasData;

/// Releases the requests that were waiting for the node's initial role. Sent once by `ConfigActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct EndStartup;

/// Requests the command thread's metrics. Sent by `HttpActor`, at most once a second.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "Arc<CommandThreadReport>")]
pub struct Report(pub Detail);

/// Requests the causes of slowness. Sent by `HttpActor` while a console shows them, at most once a second.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "Arc<Diagnosis>")]
pub struct Diagnose;

/// Replies once all earlier messages have been handled, and their changes counted. Sent by `NodeActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Drain;

/// Replies to a client that is blocked on another actor's operation. Sent by `PersistenceActor` and `NodeActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct UnblockClient {
    pub client: u64,
    /// A simple string or an error.
    pub reply: &'static [u8],
}

/// The memory of a client's FLUSHALL SYNC has been freed. Sent by the
/// [`Lazyfree`](almandine_engine::node::lazyfree::Lazyfree) thread.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Flushed {
    pub client: u64,
}

/// Reloads the dataset from the AOF for a client's DEBUG LOADAOF. Sent by `PersistenceActor` after it has written the
/// pending journal.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct ReloadAof {
    pub client: u64,
}

/// Requests a point-in-time snapshot. Snapshots run one at a time; `to` receives [`SnapshotPiece::Started`] when this
/// one starts.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub struct TakeSnapshot {
    /// A unique ID from [`Node::next_snapshot_id`](almandine_engine::node::Node::next_snapshot_id), included in every part.
    pub id: u64,
    pub purpose: Purpose,
    /// The receiver. The snapshot is discarded if it stops.
    pub to: Recipient<SnapshotPart>,
}

/// A part of a snapshot. Sent in order by `ShardActor`; the receiver acknowledges bytes with [`SnapshotAck`].
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct SnapshotPart {
    pub id: u64,
    pub piece: SnapshotPiece,
}

/// The content of a [`SnapshotPart`].
#[derive(Debug)]
pub enum SnapshotPiece {
    /// The snapshot has started and reflects the dataset at this moment.
    Started {
        /// The journal offset of the snapshot. Later writes are not included, and start with a SELECT.
        offset: u64,
        /// The number of keys.
        keys: u64,
        /// The number of keyspace changes since the node started.
        change_count: u64,
    },
    /// The next bytes of the file.
    Bytes(Vec<u8>),
    /// Other work needs the receiver to consume its pending bytes. Repeated on every tick, and sent only to links.
    Urgent(Urgency),
    /// The snapshot is complete.
    Ended,
    /// No snapshot can be taken because the dataset is not loaded.
    Refused,
    /// The snapshot has met a damaged value, and is incomplete.
    Failed(Unreadable),
}

/// How badly the node needs a stalled snapshot to continue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Urgency {
    /// Writers may soon have to wait, or a snapshot is queued that can be postponed.
    Wanted,
    /// Writers wait, or a snapshot that the node cannot do without.
    Needed,
    /// They have waited for about a second.
    Critical,
}

/// The receiver of a snapshot has consumed `bytes`, so the command thread may send more.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct SnapshotAck {
    pub id: u64,
    pub bytes: usize,
}

/// Cancels a snapshot. Parts already in flight still arrive. Sent by the receiver.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct AbortSnapshot {
    pub id: u64,
}

/// Runs the next slice of the snapshot. Sent by the command thread to itself after yielding.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct ContinueSnapshot;

/// The transfer of a MIGRATE command, identified by `ticket`, has finished. Sent by `ReplicationActor`.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Migrated {
    pub ticket: u64,
    pub result: MigrationResult,
}

/// The reason that the command thread rejects a request from the link to the primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReplicaError {
    /// The node's role has changed since the link was created.
    RoleChanged,
    /// A replicated command could not be applied.
    Refused(Incompatibility),
    /// The node has data that has not been compared with the primary's history.
    Unpreserved,
}

/// Starts a partial resync at the journal's offset. Sent by `PrimaryLinkActor`.
#[derive(Debug, Message)]
#[rtype(result = "Result<(), ReplicaError>")]
pub struct ContinueStream {
    /// The node's count of role changes when the link was created.
    pub role_epoch: u64,
    /// The primary's replication ID, which may be new.
    pub id: Option<Id>,
    /// The primary's past replication IDs and their offsets, if it is a member of this node's cluster or group.
    pub history: Option<History>,
}

/// Undoes the end of the replication stream, after `offset`, which the primary never received. Sent by
/// `PrimaryLinkActor` while persistence is suspended.
#[derive(Debug, Message)]
#[rtype(result = "Result<(), ReplicaError>")]
pub struct Rewind {
    /// The node's count of role changes when the link was created.
    pub role_epoch: u64,
    /// Proof that the rest of the stream has been saved in the `quarantine/` directory.
    pub preserved: Preserved,
    /// The last offset in common with the primary's history.
    pub offset: u64,
    /// The contents of the stream after `offset`.
    pub undone: Undone,
}

/// The contents of the end of the stream that a [`Rewind`] removes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Undone {
    /// Only heartbeats: the keys stay.
    Heartbeats,
    /// Writes: the keys are dropped, and [`Load`] reads them from the truncated AOF.
    Writes,
}

/// Discards the dataset before a snapshot is loaded, and replies whether it did. Sent by `PrimaryLinkActor`, which
/// follows with [`InstallDataset`] or [`CancelFullResync`].
#[derive(Debug, Message)]
#[rtype(result = "Result<bool, ReplicaError>")]
pub struct DiscardDataset {
    /// The node's count of role changes when the link was created.
    pub role_epoch: u64,
    /// Required in a cluster or group.
    pub preserved: Option<Preserved>,
    pub mode: DiscardMode,
}

/// The condition for [`DiscardDataset`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiscardMode {
    /// Discard any existing keys.
    Always,
    /// Proceed only if there are no keys.
    IfEmpty,
    /// Like `Always`, and the role stays until `InstallDataset` or `CancelFullResync`, unless the node leaves this shard.
    KeepingRole((ClusterId, ShardId)),
}

/// Replaces the dataset with the primary's snapshot. Sent by `PrimaryLinkActor`.
#[derive(Debug, Message)]
#[rtype(result = "Result<(), ReplicaError>")]
pub struct InstallDataset {
    /// The node's count of role changes when the link was created.
    pub role_epoch: u64,
    /// Required in a cluster or group.
    pub preserved: Option<Preserved>,
    pub dataset: Box<FullResync>,
}

/// The full resync has failed after the dataset was discarded. Sent by `PrimaryLinkActor`.
#[derive(Debug, Message)]
#[rtype(result = "Result<(), ReplicaError>")]
pub struct CancelFullResync {
    /// The node's count of role changes when the link was created.
    pub role_epoch: u64,
}

/// Checks whether a pending FAILOVER can proceed. Sent periodically by `ReplicationActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct AdvanceFailover;

/// The target of a FAILOVER has replied. Sent by `PrimaryLinkActor`.
#[derive(Debug, Message)]
#[rtype(result = "Result<(), ReplicaError>")]
pub struct EndFailover {
    /// The node's count of role changes when the link was created.
    pub role_epoch: u64,
    /// Whether the target is now the primary.
    pub is_promoted: bool,
}

/// A replica or the AOF has reached an offset that clients may be waiting for. Sent by `ReplicaLinkActor` and
/// `PersistenceActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Acknowledged;

/// The result of a cluster change. Sent by `ConfigActor`, once for each
/// [`ChangeCluster`](crate::actors::config::messages::ChangeCluster).
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub struct ClusterReply {
    pub ticket: u64,
    /// The result of the request's last proposal.
    pub outcome: Result<Applied, Refusal>,
}

/// Applies the role that the Raft log assigns to this node. Sent by `ConfigActor`.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub struct ChangeRole(pub RoleMessage);

/// Pauses writes until `until_ms`. Sent by `FailureDetectorActor` through `ConfigActor`; `reply_to` is notified once no
/// write is in progress.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub struct PauseWrites {
    /// Identifies the pause in the reply.
    pub attempt: SeqNo,
    /// See [`steady_ms`](almandine_resources::moment::steady_ms).
    pub until_ms: i64,
    pub reply_to: Recipient<WritesPaused>,
}

/// Ends a [`PauseWrites`]. Sent by `FailureDetectorActor` through `ConfigActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct ResumeWrites;

/// Notifies clients of a role change. Sent by `ConfigActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct NotifyClients(pub RoleNotice);

/// Marks the point in the journal at which the AOF rotates to a new incremental file. Sent by `PersistenceActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct RotateAof;

/// Returns a posted batch to its `ConnectionActor`.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct BatchReply(pub RemoteBatch);

/// The reply to [`PauseWrites`]: no write is in progress.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct WritesPaused {
    /// The `attempt` of the request.
    pub attempt: SeqNo,
    /// The journal offset at which writes are paused.
    pub offset: u64,
}

/// The data has been loaded from disk. Sent to `NodeActor`, which replies with [`Serve`] once persistence is ready.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Recovered(pub loader::Recovered);
