//! Messages to and from `PersistenceActor`.

use std::io;
use std::path::PathBuf;

use actix::{Message, Recipient};
use almandine_engine::node::effects::{EmptySnapshot, PersistenceRequest};
use almandine_storage::formats::aof::{LogError, StartPosition};

use crate::actors::shard::messages::Undone;

/// The journal has writes that are not in the AOF. Sent by the thread that appended the first of them.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct WritePending;

/// A persistence operation. Sent by command handlers, which have validated it, and by `ConfigActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Execute(pub PersistenceRequest);

/// FLUSHALL has run with save points set: replace the snapshot file. Sent by the command thread.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct SaveFlushed(pub EmptySnapshot);

/// The snapshot of [`SaveFlushed`] is on disk, or writing it has failed. Sent by the actor that writes it.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct EmptySnapshotWritten {
    /// Dropping it releases the client that ran FLUSHALL.
    pub snapshot: EmptySnapshot,
    /// The result of the write.
    pub outcome: io::Result<()>,
}

/// Cancels any running snapshot and saves a final one for the shutdown. Sent by `NodeActor`.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct FinalSave(pub Recipient<FinalSaveDone>);

/// The reply to [`FinalSave`]: whether the snapshot is on disk. A failure has been logged.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct FinalSaveDone(pub bool);

/// Writes and fsyncs the rest of the journal after appends have stopped. Sent by `NodeActor`, which waits for the
/// reply.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Finish;

/// A snapshot has been written or has failed. Sent by `SnapshotFileActor`.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct SnapshotWritten {
    pub id: u64,
    /// The file size in bytes.
    pub outcome: io::Result<u64>,
    /// The keyspace change count at the start of the snapshot.
    pub changes: u64,
}

/// The result of an fsync up to `offset`. Sent by `SyncActor`.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Synced {
    /// The written offset when the fsync started.
    pub offset: u64,
    /// Identifies the set of files that was fsynced.
    pub file_epoch: u64,
    pub outcome: Result<(), LogError>,
}

/// Stops writing because the files are about to be replaced. Sent by `PrimaryLinkActor`, which follows with [`Replace`]
/// or [`Resume`].
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Suspend;

/// Resumes writing. Sent by `PrimaryLinkActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Resume;

/// Asks whether a restart could still load the dataset that a full resync has replaced. Sent by `ReplicationActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "bool")]
pub struct HasOutdatedFiles;

/// Replaces the AOF after a full resync. The fsynced snapshot at `base` becomes its base, followed by the journal. Sent
/// by `PrimaryLinkActor`.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub struct Replace {
    /// The snapshot file, which is renamed.
    pub base: PathBuf,
    /// The journal position that follows the snapshot.
    pub start: StartPosition,
}

/// Like [`Suspend`], but only if the files can be truncated to `offset`; replies whether they can. Sent by
/// `PrimaryLinkActor`, which follows with [`Truncate`] or [`Resume`].
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "bool")]
pub struct SuspendForRewind {
    /// The last offset in common with the primary's history.
    pub offset: u64,
    /// Whether the stream after `offset`, which is to be removed, holds writes or only heartbeats.
    pub undone: Undone,
}

/// Truncates the AOF at `offset`, to which the journal was rewound, and resumes writing. Sent by `PrimaryLinkActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Truncate {
    /// The last offset in common with the primary's history.
    pub offset: u64,
}

/// Lets a replica whose volume is full delete its AOF and write a new one from memory. Sent by its link to the primary.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct DiscardAof {
    /// The node's count of role changes when the link was created.
    pub role_epoch: u64,
    /// The primary has every acknowledged write up to this offset on disk.
    pub stored_on_primary: u64,
}
