//! What a `ShardActor` is told.

use std::ops::Range;
use std::sync::Arc;
use std::sync::mpsc::Sender;

use actix::{Message, Recipient};
use almandine_cluster::failover::Beat;
use almandine_cluster::refusal::Refusal;
use almandine_cluster::topology::Applied;
use almandine_engine::clients::session::Session;
use almandine_engine::journal::{Awaited, History, Id};
use almandine_engine::node::role::RoleMessage;
use almandine_engine::replication::Obstacle;
use almandine_engine::report::{Detail, ShardReport};
use almandine_engine::shard::following::Copy;
use almandine_engine::shard::migrations::Moved;
use almandine_engine::shard::role_notice::RoleNotice;
use almandine_engine::shard::snapshot::Purpose;
use almandine_engine::shard::{Progress, loading};
use almandine_protocol::Batch;
use almandine_storage::KeyTransfer;

/// The requests of several connections of one worker, gathered over a turn of its event loop.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct ExecuteBatches(pub Vec<RemoteBatch>);

/// One read of one connection of another thread.
#[derive(Debug)]
pub struct RemoteBatch {
    /// The bytes.
    pub buffer: Vec<u8>,
    /// Where the requests stand in them.
    pub batch: Batch,
    /// The number of the first one to run.
    pub first: usize,
    /// The connection's state, lent until the answer.
    pub session: Box<Session>,
    /// Room for the replies.
    pub out: Vec<u8>,
    /// Where the answer goes.
    pub answer_to: Recipient<Answered>,
}

/// The answer to a [`RemoteBatch`]: everything lent comes back.
#[derive(Debug)]
pub struct BatchDone {
    /// The bytes of the requests.
    pub buffer: Vec<u8>,
    /// The requests.
    pub batch: Batch,
    /// As it was sent.
    pub first: usize,
    /// The connection's state.
    pub session: Box<Session>,
    /// The replies.
    pub out: Vec<u8>,
    /// How far the batch came.
    pub progress: Progress,
    /// What the replies wait for.
    pub awaits: Option<Awaited>,
}

/// Run the requests for keys of these slots from now on. Sent by the first shard to the others when it spreads the slots.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct AssignSlots {
    /// The slots.
    pub slots: Range<u16>,
    /// Their keys.
    pub portion: KeyTransfer,
}

/// Give all keys back, and run nothing more. Sent by the first shard to the others when it gathers the slots; it does
/// nothing before all have done so.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct ReturnSlots {
    /// Where the keys go; a shard that had none says so.
    pub to: Sender<Option<KeyTransfer>>,
}

/// A connection is over: it watches, waits for and listens to nothing any more. Sent by its `ConnectionActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Forget(pub u64);

/// Load what is on the disk. Sent by `NodeActor` at startup, by the link to the primary after a [`Rewind`], and by the shard to itself until it is done.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Load;

/// The files are open for what comes: run requests from now on. Sent by `NodeActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Serve {
    /// Whether the files held every write that the node had acknowledged.
    pub is_complete: bool,
}

/// Treat the data as complete. Sent by `ConfigActor` to a primary whose data is the best that the shard has.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct AcceptData;

/// Asks whether the node has a key or a function. Sent by the link to the primary.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "bool")]
pub struct HasData;

/// Proof that the node's data, up to this offset, is in the primary's history or in quarantine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Preserved {
    /// The replication offset at the time of the check.
    pub offset: u64,
}

/// The node has the role that it starts with: requests that have waited for it run. Sent by `ConfigActor`, once.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct EndStartup;

/// Tell what only this thread knows. Sent by `HttpActor`, at most once a second.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "Arc<ShardReport>")]
pub struct Report(pub Detail);

/// Answered when everything that was sent before has been run. Sent by `NodeActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Settle;

/// What a client waits for has happened elsewhere: this is the answer. Sent by `PersistenceActor` and `NodeActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct AnswerWaiter {
    /// The client.
    pub client: u64,
    /// A simple string or an error.
    pub answer: &'static [u8],
}

/// What the client has removed by FLUSHALL SYNC is free. Sent by the thread of [`Lazyfree`](almandine_engine::node::lazyfree::Lazyfree).
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Flushed {
    /// Its number.
    pub client: u64,
}

/// Read the append-only file again in place of all keys; this client waits for it. Sent by `PersistenceActor` when it has
/// written what it knew of.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct ReloadLog {
    /// Its number.
    pub client: u64,
}

/// Take a snapshot of all keys as they are now. Sent by whoever wants one; snapshots are taken one after the other, and each
/// begins when the one before has ended. `to` is told [`SnapshotPiece::Begun`] then.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub struct TakeSnapshot {
    /// Comes back with every part; the sender sees to it that no two are equal, see [`Node::next_snapshot`](almandine_engine::node::Node::next_snapshot).
    pub id: u64,
    /// What it is for.
    pub purpose: Purpose,
    /// Who gets it. If nobody is there any more the snapshot ends.
    pub to: Recipient<SnapshotPart>,
}

/// A part of a snapshot. Sent by `ShardActor`, in order; the receiver answers bytes with [`SnapshotTaken`].
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct SnapshotPart {
    /// Of which snapshot.
    pub id: u64,
    /// The part.
    pub piece: SnapshotPiece,
}

/// See [`SnapshotPart`].
#[derive(Debug)]
pub enum SnapshotPiece {
    /// The moment has come that the snapshot shows.
    Begun {
        /// The offset of the journal at that moment: the effects after it are not in the snapshot, and begin with their
        /// database.
        offset: u64,
        /// How many keys there are.
        keys: u64,
        /// How many keys were changed since the start.
        changes: u64,
    },
    /// Bytes of the file.
    Bytes(Vec<u8>),
    /// Writers will wait unless the receiver takes its bytes now. Sent only for replicas.
    Urgent,
    /// The file is whole.
    Ended,
    /// There will be none: the keys are not loaded yet.
    Refused,
}

/// So many bytes of a snapshot have left their receiver: more may come. Sent by the receiver.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct SnapshotTaken {
    /// Of which snapshot.
    pub id: u64,
    /// Bytes.
    pub bytes: usize,
}

/// Nobody wants this snapshot any more: no part of it comes after those that are under way. Sent by the receiver.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct AbortSnapshot {
    /// Which.
    pub id: u64,
}

/// Go on with the snapshot. Sent by the shard to itself, after others have had their turn.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct Walk;

/// A migration is over. Sent by `ReplicationActor`.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Migrated {
    /// Which.
    pub ticket: u64,
    /// What has come of it.
    pub moved: Moved,
}

/// Why the shard does not do what a link to a primary wants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FollowError {
    /// The node has another role by now.
    Outdated,
    /// A request was refused.
    Refused(Obstacle),
    /// The node has data that has not been compared with the primary's history.
    Unpreserved,
}

/// The primary goes on where the journal stands, perhaps under another id. Sent by the link to the primary.
#[derive(Debug, Message)]
#[rtype(result = "Result<(), FollowError>")]
pub struct ContinueStream {
    /// How often the role had changed when the link began.
    pub changes: u64,
    /// The id.
    pub id: Option<Id>,
    /// The primary's history, if it is a member.
    pub history: Option<History>,
}

/// Take the stream back to `offset`. Sent by the link to the primary while persistence is suspended.
#[derive(Debug, Message)]
#[rtype(result = "Result<(), FollowError>")]
pub struct Rewind {
    /// How often the role had changed when the link began.
    pub changes: u64,
    /// Proof that the rest of the stream is in quarantine.
    pub preserved: Preserved,
    /// The last offset that the primary shares.
    pub offset: u64,
    /// What the stream holds after it.
    pub undone: Undone,
}

/// What a [`Rewind`] takes back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Undone {
    /// Only heartbeats: the keys stay.
    Heartbeats,
    /// Writes: the keys are dropped, and [`Load`] reads them from the truncated AOF.
    Writes,
}

/// Remove everything, a copy is about to be loaded. Answered by whether that was done. Sent by the link to the primary, which
/// sends [`Adopt`] or [`CancelCopy`] next.
#[derive(Debug, Message)]
#[rtype(result = "Result<bool, FollowError>")]
pub struct MakeRoom {
    /// How often the role had changed when the link began.
    pub changes: u64,
    /// Required in a cluster or group.
    pub preserved: Option<Preserved>,
    /// Whether data may go.
    pub room: Room,
}

/// See [`MakeRoom::room`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Room {
    /// They may.
    Always,
    /// Nothing is done if there are any.
    IfEmpty,
}

/// Here is the copy. Sent by the link to the primary.
#[derive(Debug, Message)]
#[rtype(result = "Result<(), FollowError>")]
pub struct Adopt {
    /// How often the role had changed when the link began.
    pub changes: u64,
    /// Required in a cluster or group.
    pub preserved: Option<Preserved>,
    /// All data.
    pub copy: Box<Copy>,
}

/// There will be no copy. Sent by the link to the primary.
#[derive(Debug, Message)]
#[rtype(result = "Result<(), FollowError>")]
pub struct CancelCopy {
    /// How often the role had changed when the link began.
    pub changes: u64,
}

/// A failover waits: see whether its time has come. Sent by `ReplicationActor`, again and again.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct AdvanceFailover;

/// The replica that was asked to lead has answered. Sent by the link to it.
#[derive(Debug, Message)]
#[rtype(result = "Result<(), FollowError>")]
pub struct EndFailover {
    /// How often the role had changed when the link began.
    pub changes: u64,
    /// Whether it does.
    pub leads: bool,
}

/// Replicas have acknowledged something for which clients may wait. Sent by their links.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Acknowledged;

/// What a command wanted of the cluster is done, or refused. Sent by `ConfigActor`, once for each
/// [`ChangeCluster`](crate::actors::config::messages::ChangeCluster).
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub struct Decided {
    /// Of which request.
    pub ticket: u64,
    /// What came of it; of several orders the last.
    pub outcome: Result<Applied, Refusal>,
}

/// Applies the role that the Raft log assigns to this node. Sent by `ConfigActor`.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub struct ChangeRole(pub RoleMessage);

/// Begin no write until then. Sent by `FailureDetectorActor` through `ConfigActor`; answered to `tell` when none is under way
/// any more.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub struct PauseWrites {
    /// Comes back with the answer.
    pub round: Beat,
    /// Unix time in milliseconds.
    pub until_ms: i64,
    /// Who waits for it.
    pub tell: Recipient<WritesPaused>,
}

/// Writes go on. Sent by `FailureDetectorActor` through `ConfigActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct ResumeWrites;

/// Clients are to learn of a change of roles. Sent by `ConfigActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct NotifyClients(pub RoleNotice);

/// Let the append-only file go on in a new increment. Sent by `PersistenceActor`, whom the journal tells when it has come there.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct CutLog;

/// A batch that ran on another thread is back. Sent to the `ConnectionActor`.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Answered(pub BatchDone);

/// No write is under way any more: the stream ends here for now. Sent to whoever asked for the pause.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct WritesPaused {
    /// As in [`PauseWrites`].
    pub round: Beat,
    /// See above.
    pub offset: u64,
}

/// The keyspace holds what was on the disk. Sent to the `NodeActor`. Answered by `Serve` once the files are open.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Recovered(pub loading::Recovered);
