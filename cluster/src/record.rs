//! The state machine's records in the metadata store. A batch is written atomically unless its writes are independent.
//!
//! ```text
//!   d             dataset provenance and the last takeover; earlier releases ignore this key
//!   i             the node's identity, cluster and generation
//!   h             Raft hard state: term, vote and commit index (protobuf)
//!   s             snapshot: the state and membership at one index, and the compaction point
//!   e<index>      one log entry (protobuf); the index is eight bytes, big-endian
//! ```

use std::collections::BTreeMap;

use protobuf::Message as _;
use raft::eraftpb::{ConfState, Entry, HardState};
use serde::{Deserialize, Serialize};

use crate::dataset::Provenance;
use crate::id::{ClusterId, NodeId, ShardId};
use crate::raft::state::{State, decode, encode};
use crate::raft::{Log, Stored};
use crate::switches::{Rule, is_off};
use crate::topology::{Address, Kind, RaftId};

/// A key and its new value. `None` deletes the key.
pub type Write = (Vec<u8>, Option<Vec<u8>>);

/// All keys with their values.
pub type Records = BTreeMap<Vec<u8>, Vec<u8>>;

const NOTES: &[u8] = b"d";
const IDENTITY: &[u8] = b"i";
const HARD: &[u8] = b"h";
const STATE: &[u8] = b"s";
const ENTRY: u8 = b'e';

/// Identifies one Raft history of a cluster. A failover forced without a quorum starts a new generation, and the higher
/// one wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Generation {
    pub counter: u64,
    pub maker: NodeId,
}

/// A pending join. It is retried until it succeeds, because the other cluster may already have admitted the node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Joining {
    /// The node that the request is sent to.
    pub by: NodeId,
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
    pub join: u64,
    pub joining: Option<Joining>,
    /// The node that admitted this one, and its only known peer until it receives the log.
    pub sponsor: Option<Joining>,
    /// The highest known generation of the cluster, if newer than `generation`. The node then abandons its own and
    /// tries to join that one.
    pub superior: Option<Generation>,
    /// How many times the node has been started.
    pub start: u64,
    /// The replication group's name. `None` in cluster mode, and then omitted for compatibility with earlier releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
}

/// Facts about this node that are not in the Raft log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Notes {
    pub(crate) provenance: Provenance,
    pub(crate) takeover: Option<Takeover>,
}

/// A TAKEOVER by this node, described by the shard's state before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Takeover {
    pub(crate) cluster: ClusterId,
    pub(crate) shard: ShardId,
    pub(crate) deposed: NodeId,
    pub(crate) epoch: u64,
}

#[derive(Serialize, Deserialize)]
struct Image {
    applied: u64,
    floor: (u64, u64),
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
        .expect("memory does not refuse bytes")
}

pub(crate) fn of_identity(identity: &Identity) -> Write {
    (IDENTITY.to_vec(), Some(encode(identity)))
}

pub(crate) fn of_notes(notes: &Notes) -> Write {
    (NOTES.to_vec(), Some(encode(notes)))
}

pub(crate) fn read_notes(records: &Records) -> Result<Notes, Damaged> {
    let notes = records.get(NOTES).map(|bytes| decode(bytes)).transpose();
    Ok(notes.map_err(|error| Damaged(error.0))?.unwrap_or_default())
}

/// Encodes a snapshot of the applied state.
pub(crate) fn of_state(log: &Log) -> Write {
    let image = Image {
        applied: log.applied(),
        floor: log.floor(),
        voters: log.conf().voters.clone(),
        learners: log.conf().learners.clone(),
        state: log.state().clone(),
    };
    (STATE.to_vec(), Some(encode(&image)))
}

pub(crate) fn of_hard(hard: &HardState) -> Write {
    let mut hard = hard.clone();
    if is_off(Rule::VotesAreKept) {
        hard.vote = 0;
    }
    (HARD.to_vec(), Some(protobuf(&hard)))
}

/// Returns the writes that persist `changes`, and updates `persisted`, the index range of the stored entries.
pub(crate) fn of_turn(stored: &Stored, log: &Log, held: &mut std::ops::Range<u64>) -> Vec<Write> {
    let mut writes = Vec::new();
    if stored.is_restored {
        writes.extend(without_entries(held.clone()));
        *held = log.floor().0 + 1..log.floor().0 + 1;
        writes.push(of_state(log));
    }
    if let Some(first) = stored.entries.first() {
        let end = first.index + stored.entries.len() as u64;
        writes.extend(
            stored
                .entries
                .iter()
                .map(|entry| (key(entry.index), Some(protobuf(entry)))),
        );
        writes.extend(without_entries(end..held.end));
        *held = held.start.min(first.index)..end;
    }
    writes.extend(stored.hard.as_ref().map(of_hard));
    writes
}

/// Returns whether each write of [`log_writes`] is valid by itself: one entry appended after `persisted`, and a commit
/// index that does not cover it.
pub(crate) fn is_independent(stored: &Stored, held: &std::ops::Range<u64>) -> bool {
    let is_appended = matches!(stored.entries.as_slice(), [entry] if entry.index == held.end);
    let commit = stored.hard.as_ref().map_or(0, |hard| hard.commit);
    is_appended && commit < held.end && !stored.is_new_term && !stored.is_restored
}

pub(crate) fn without_entries(indexes: std::ops::Range<u64>) -> impl Iterator<Item = Write> {
    indexes.map(|index| (key(index), None))
}

/// Loads the identity, the log and the index range of the stored entries.
pub(crate) fn read(records: &Records) -> Result<(Identity, Log, std::ops::Range<u64>), Damaged> {
    let find = |name: &[u8]| {
        let missing = || Damaged(format!("record '{}' is missing", name.escape_ascii()));
        records.get(name).ok_or_else(missing)
    };
    let identity: Identity = decode(find(IDENTITY)?).map_err(|error| Damaged(error.0))?;
    let image: Image = decode(find(STATE)?).map_err(|error| Damaged(error.0))?;
    let hard = HardState::parse_from_bytes(find(HARD)?);
    let mut hard = hard.map_err(|error| Damaged(error.to_string()))?;
    let first = image.floor.0 + 1;
    let mut entries = Vec::new();
    for value in records
        .range(key(first)..=key(u64::MAX))
        .map(|(_, value)| value)
    {
        let entry = Entry::parse_from_bytes(value).map_err(|error| Damaged(error.to_string()))?;
        if entry.index != first + entries.len() as u64 {
            return Err(Damaged(format!(
                "entry {} is out of its place",
                entry.index
            )));
        }
        entries.push(entry);
    }
    let end = first + entries.len() as u64;
    // The stored commit index may lag, but every applied entry was committed.
    hard.commit = hard.commit.max(image.applied);
    if image.applied < image.floor.0 || hard.commit >= end {
        return Err(Damaged(format!(
            "entries up to {} are known as committed, and the last one is {}",
            hard.commit,
            end - 1
        )));
    }
    let conf = ConfState {
        voters: image.voters,
        learners: image.learners,
        ..ConfState::default()
    };
    let log = Log::new(hard, image.floor, entries, image.applied, conf, image.state);
    Ok((identity, log, first..end))
}
