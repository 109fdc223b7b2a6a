//! Messages to and from `MetaStoreActor`.

use std::path::PathBuf;

use actix::Message;
use almandine_storage::formats::meta_store::Change;

/// The key under which [`Export::stamp`] is stored.
pub const EXPORT_STAMP_KEY: &[u8] = b"x";

/// Persists changes atomically. Sent by `ConfigActor`, which receives [`Persisted`]. If it fails, the process exits.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Commit {
    /// An increasing sequence number.
    pub number: u64,
    /// The keys to set or delete.
    pub changes: Vec<Change>,
    /// Whether the commit need not be atomic, so that a crash may keep only some changes.
    pub are_independent: bool,
}

/// This commit and all earlier ones are durable. Sent by `MetaStoreActor` once for each commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Message)]
#[rtype(result = "()")]
pub struct Persisted {
    pub number: u64,
}

/// Replaces the human-readable `cluster-config-file`. Sent by `ConfigActor`; best effort, with no reply.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Export {
    pub path: PathBuf,
    pub text: String,
    /// Stored once the file is durable, and deleted if a missing file cannot be written.
    pub stamp: Vec<u8>,
}
