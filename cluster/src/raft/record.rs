//! The state machine's records in the metadata store. A batch is written atomically unless a crash may safely keep only
//! some of its writes, which are then called *independent*.
//!
//! ```text
//!   d, r, p       the local state (migrations.rs)
//!   x             not the state machine's: the node's record of having written nodes.conf
//!   i             the node's identity, cluster and generation
//!   h             Raft hard state: term, vote and commit index (protobuf)
//!   s             snapshot: the state and membership at one index, and the compaction point
//!   e<index>      one log entry (protobuf); the index is eight bytes, big-endian
//! ```

use std::collections::BTreeMap;

use protobuf::Message as _;
use raft::eraftpb::{ConfState, Entry, HardState};
use serde::{Deserialize, Serialize};

pub(crate) use super::migrations::{local_state_writes, read_local_state};
use super::state::State;
use super::{Log, LogChanges};
use crate::encoding::{decode, encode};
use crate::id::{ClusterId, NodeId, ShardId};
use crate::planted::Bug;
use crate::provenance::Provenance;
use crate::topology::{Address, Kind, RaftId, decode_snapshot, encode_snapshot};

/// A key and its new value. `None` deletes the key.
pub type Write = (Vec<u8>, Option<Vec<u8>>);

/// All keys with their values.
pub type Records = BTreeMap<Vec<u8>, Vec<u8>>;

const IDENTITY: &[u8] = b"i";
const HARD_STATE: &[u8] = b"h";
const SNAPSHOT: &[u8] = b"s";
const ENTRY: u8 = b'e';

/// Identifies one Raft history of a cluster. A failover forced without a quorum starts a new generation, and the higher
/// one wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Generation {
    pub counter: u64,
    pub creator: NodeId,
}

/// A pending join. It is retried until it succeeds, because the other cluster may already have admitted the node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Joining {
    /// The node that the request is sent to.
    pub via: NodeId,
    pub address: Address,
}

/// A node's persistent identity and join state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub node: NodeId,
    pub kind: Kind,
    /// The ID for a shard that this node creates.
    pub shard: ShardId,
    pub cluster: ClusterId,
    pub generation: Generation,
    pub raft_id: RaftId,
    /// Number of joins that the node has requested.
    pub join_seq: u64,
    pub joining: Option<Joining>,
    /// The node that admitted this one, and its only known peer until it receives the log.
    pub sponsor: Option<Joining>,
    /// The highest known generation of the cluster, if newer than `generation`. The node then abandons its own and
    /// tries to join that one.
    pub newer_generation: Option<Generation>,
    /// How many times the node has been started.
    pub incarnation: u64,
    /// The replication group's name. `None` in cluster mode.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
}

/// Facts about this node that are not in the Raft log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct LocalState {
    pub(crate) provenance: Provenance,
    pub(crate) takeover: Option<Takeover>,
    pub(crate) retained: Option<Retained>,
}

/// The promise that the other node of a durable pair has made before a switchover: at the revision that its promotion
/// creates, it acknowledges no write without this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Retained {
    pub(crate) cluster: ClusterId,
    pub(crate) generation: Generation,
    pub(crate) successor: NodeId,
    /// The shard's revision before the promotion.
    pub(crate) revision: u64,
}

/// A TAKEOVER by this node, described by the shard's state before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Takeover {
    pub(crate) cluster: ClusterId,
    pub(crate) shard: ShardId,
    pub(crate) demoted: NodeId,
    pub(crate) epoch: u64,
}

#[derive(Serialize, Deserialize)]
struct StoredSnapshot {
    applied: u64,
    last_compacted: (u64, u64),
    voters: Vec<RaftId>,
    learners: Vec<RaftId>,
    state: State,
}

/// The stored records are invalid. The node must not participate under its old Raft ID.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Damaged(pub String);

impl std::fmt::Display for Damaged {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the cluster's state is damaged: {}", self.0)
    }
}

impl std::error::Error for Damaged {}

fn key(index: u64) -> Vec<u8> {
    let mut key = vec![ENTRY];
    key.extend_from_slice(&index.to_be_bytes());
    key
}

fn protobuf(message: &impl protobuf::Message) -> Vec<u8> {
    message
        .write_to_bytes()
        .expect("encoding to memory cannot fail")
}

pub(crate) fn identity_write(identity: &Identity) -> Write {
    (IDENTITY.to_vec(), Some(encode(identity)))
}

/// Encodes a snapshot of the applied state.
pub(crate) fn snapshot_write(log: &Log) -> Write {
    let snapshot = StoredSnapshot {
        applied: log.applied(),
        last_compacted: log.last_compacted(),
        voters: log.conf().voters.clone(),
        learners: log.conf().learners.clone(),
        state: log.state().clone(),
    };
    let bytes = encode_snapshot(&snapshot, &snapshot.state.topology);
    (SNAPSHOT.to_vec(), Some(bytes))
}

pub(crate) fn hard_state_write(hard: &HardState) -> Write {
    let mut hard = hard.clone();
    if Bug::ForgottenVote.is_planted() {
        hard.vote = 0;
    }
    (HARD_STATE.to_vec(), Some(protobuf(&hard)))
}

/// Returns the writes that persist `changes`, and updates `persisted`, the index range of the stored entries.
pub(crate) fn log_writes(
    changes: &LogChanges,
    log: &Log,
    persisted: &mut std::ops::Range<u64>,
) -> Vec<Write> {
    let mut writes = Vec::new();
    if changes.is_restored {
        writes.extend(delete_entries(persisted.clone()));
        *persisted = log.last_compacted().0 + 1..log.last_compacted().0 + 1;
        writes.push(snapshot_write(log));
    }
    if let Some(first) = changes.entries.first() {
        let end = first.index + changes.entries.len() as u64;
        writes.extend(
            changes
                .entries
                .iter()
                .map(|entry| (key(entry.index), Some(protobuf(entry)))),
        );
        writes.extend(delete_entries(end..persisted.end));
        *persisted = persisted.start.min(first.index)..end;
    }
    writes.extend(changes.hard.as_ref().map(hard_state_write));
    writes
}

/// Returns whether each write of [`log_writes`] is valid by itself: one entry appended after `persisted`, and a commit
/// index that does not cover it.
pub(crate) fn is_independent(changes: &LogChanges, persisted: &std::ops::Range<u64>) -> bool {
    let is_appended = matches!(changes.entries.as_slice(), [entry] if entry.index == persisted.end);
    let commit = changes.hard.as_ref().map_or(0, |hard| hard.commit);
    is_appended && commit < persisted.end && !changes.is_new_term && !changes.is_restored
}

pub(crate) fn delete_entries(indexes: std::ops::Range<u64>) -> impl Iterator<Item = Write> {
    indexes.map(|index| (key(index), None))
}

/// Loads the identity, the log and the index range of the stored entries.
pub(crate) fn read(records: &Records) -> Result<(Identity, Log, std::ops::Range<u64>), Damaged> {
    let find = |name: &[u8]| {
        let missing = || Damaged(format!("record '{}' is missing", name.escape_ascii()));
        records.get(name).ok_or_else(missing)
    };
    let identity: Identity = decode(find(IDENTITY)?).map_err(|error| Damaged(error.0))?;
    let snapshot = decode_snapshot::<StoredSnapshot>(find(SNAPSHOT)?, |it| &mut it.state.topology);
    let snapshot = snapshot.map_err(|error| Damaged(error.0))?;
    let hard = HardState::parse_from_bytes(find(HARD_STATE)?);
    let mut hard = hard.map_err(|error| Damaged(error.to_string()))?;
    let first = snapshot.last_compacted.0 + 1;
    let mut entries = Vec::new();
    for value in records
        .range(key(first)..=key(u64::MAX))
        .map(|(_, value)| value)
    {
        let entry = Entry::parse_from_bytes(value).map_err(|error| Damaged(error.to_string()))?;
        if entry.index != first + entries.len() as u64 {
            return Err(Damaged(format!(
                "log entry {} is out of sequence",
                entry.index
            )));
        }
        entries.push(entry);
    }
    let end = first + entries.len() as u64;
    // The stored commit index may lag, but every applied entry was committed.
    hard.commit = hard.commit.max(snapshot.applied);
    if snapshot.applied < snapshot.last_compacted.0 || hard.commit >= end {
        return Err(Damaged(format!(
            "the commit index is {}, but the log ends at {}",
            hard.commit,
            end - 1
        )));
    }
    let conf = ConfState {
        voters: snapshot.voters,
        learners: snapshot.learners,
        ..ConfState::default()
    };
    let log = Log::new(
        hard,
        snapshot.last_compacted,
        entries,
        snapshot.applied,
        conf,
        snapshot.state,
    );
    Ok((identity, log, first..end))
}
