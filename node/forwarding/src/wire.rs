//! The messages on a link from an entry node to an owner, in MessagePack. Frequent variants have short tags.
//!
//! An *attachment* is one session's stay on one owner. It has at most one batch in flight, and its events arrive in order.

use std::io;

use almandine_cluster::id::ShardId;
use almandine_cluster::replication_ids::Id;
use almandine_cluster::slot::{Slot, SlotSet};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
pub use serde_bytes::ByteBuf;

use crate::state::{Changes, Restore, SubscriptionChange};

/// Chosen by the entry node, and never reused on a link.
pub type AttachmentId = u64;

/// Requests a [`Response::Revision`]. No attachment has the ID 0.
pub const REVISION_QUERY: Request = Request::Interrupt(0);
/// The revision of these messages.
pub const REVISION: u8 = 3;

/// From the entry node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// The first message.
    Hello(Hello),
    /// Requests a [`Response::Status`].
    Probe,
    Attach(AttachmentId, Box<Attach>),
    #[serde(rename = "B")]
    Batch(AttachmentId, Batch),
    /// Closes the session if its batch is blocked, or waits for a pause to end.
    Interrupt(AttachmentId),
    Detach(AttachmentId),
}

/// From the owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// `None` unless the node acts as a primary.
    Status(Option<Status>),
    #[serde(rename = "E")]
    Event(AttachmentId, Event),
    /// The owner's revision. It precedes the first status, and follows all earlier answers.
    Revision(u8),
    /// The same [`Event::Push`] for several attachments.
    #[serde(rename = "M")]
    Multicast(
        Vec<AttachmentId>,
        u64,
        #[serde(with = "shared_bytes")] Bytes,
    ),
}

/// Identifies a link. The owner closes the earlier links of the same origin, so that a delayed batch cannot run after
/// its retry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    pub worker: usize,
    /// Random for each worker thread of each process.
    pub origin: u64,
    pub generation: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    pub shard: ShardId,
    pub epoch: u64,
    /// Every batch of this link that has written before this journal offset has been answered.
    pub answered: u64,
}

/// Identifies a session on all nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SessionKey {
    pub origin: u64,
    /// The reply to CLIENT ID.
    pub client: u64,
}

/// A connection to an entry node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub key: SessionKey,
    pub peer: String,
    pub local: String,
    pub fd: i32,
    pub created_ms: i64,
    /// With TLS, the user names in the client's certificate.
    pub tls: Option<Vec<String>>,
}

/// A point in a replication stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub history: Id,
    pub offset: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attach {
    pub identity: Identity,
    /// The end of the session's last write in this shard, for WAIT.
    pub written: Option<Position>,
    /// The session has received this shard's earlier messages.
    pub heard: Option<Position>,
    /// None of those messages is after this offset, although the stream went on until `heard`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quiet_from: Option<u64>,
}

/// Requests in RESP. The owner may answer only the first ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// Increases with every batch of the session, except for a retry.
    pub sequence: u64,
    /// The batch runs only at this epoch of the shard, so that it cannot wait out a failover and its reverse.
    pub epoch: u64,
    pub mode: Mode,
    #[serde(with = "shared_bytes")]
    pub requests: Bytes,
    pub extras: Option<Box<Extras>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    /// The client's requests as it sent them.
    #[serde(rename = "S")]
    Serial,
    /// Other shards run parts at the same time. The session does not change, and the answer has `ends`.
    #[serde(rename = "P")]
    Parts,
    /// Like `Parts`, for a request to all shards. The shard's slots must have this [`digest`].
    Whole(u64),
    /// Answers the request only if its user may not run it.
    Check,
}

/// The rarely needed fields of a batch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extras {
    pub restore: Option<Restore>,
    /// Set on a retry: the batch may have run already, but not before this journal offset.
    pub doubt: Option<u64>,
    /// The requests may have run already, so those that write must fail.
    pub is_uncertain: bool,
    pub is_asking: bool,
    pub resume: Option<Resume>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub supplement: Option<Supplement>,
}

/// Further rarely needed fields of a batch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Supplement {
    pub login: Login,
    /// Scripts that the client has sent to another owner, and now calls by their digests.
    pub scripts: Vec<ByteBuf>,
    /// The digests of scripts that a transaction calls, and that only another owner has had. Without one of them the
    /// session ends, because half of the transaction would run.
    pub required_scripts: Vec<ByteBuf>,
    /// A script among the requests has stalled another owner, so none of them may run.
    pub refuses_scripts: bool,
    /// Applied to the subscriptions that the owner has.
    pub subscriptions: Vec<SubscriptionChange>,
}

/// What earlier owners have said of a session's credentials. Only the first batch of an attachment reports it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Login {
    #[default]
    Unknown,
    /// They were accepted, but the session has since been out of the reach of CLIENT KILL.
    Lapsed,
    /// They were accepted, and the session has stayed attached, apart from failovers.
    Held,
}

/// How a blocked command continues on another owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resume {
    pub waited_ms: u64,
    pub streams: StreamIds,
}

/// The entries after which XREAD reads, with `$` and `+` resolved.
pub type StreamIds = Vec<(u64, u64)>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Event {
    /// Names the replication stream that the following offsets refer to.
    Attached(Id),
    #[serde(rename = "A")]
    Answer(Answer),
    /// Messages or invalidations, up to a journal offset.
    #[serde(rename = "P")]
    Push(u64, #[serde(with = "shared_bytes")] Bytes),
    /// The batch's first request waits for keys or replicas.
    Blocked(StreamIds),
    /// The attachment has ended. A batch in flight may have run.
    Dropped,
    /// The client must be disconnected.
    Closed,
    /// A script of the batch has run for longer than `busy-reply-threshold`.
    Busy,
    /// Like `Dropped`, but the owner is still the primary.
    Unconfirmed(Obstacle),
}

/// Why a primary cannot confirm its writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Obstacle {
    Replicas,
    FullDisk,
}

impl Request {
    /// Returns the bytes of its requests, which are most of a large message.
    pub fn memory(&self) -> usize {
        match self {
            Request::Batch(_, batch) => batch.requests.len(),
            _ => 0,
        }
    }
}

impl Response {
    /// Returns the bytes of its replies or messages.
    pub fn memory(&self) -> usize {
        match self {
            Response::Event(_, event) => event.memory(),
            Response::Multicast(_, _, bytes) => bytes.len(),
            Response::Status(_) | Response::Revision(_) => 0,
        }
    }
}

impl Event {
    /// Returns the bytes of its replies or messages.
    pub fn memory(&self) -> usize {
        match self {
            Event::Answer(answer) => answer.outcome.replies.capacity(),
            Event::Push(_, bytes) => bytes.len(),
            _ => 0,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    pub outcome: Outcome,
    pub end: End,
    /// The journal offset after the batch.
    pub offset: u64,
    /// Whether a later WAIT refers to `offset`.
    pub has_written: bool,
    pub access: Access,
}

/// What the first `count` requests of a batch have produced.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    pub count: usize,
    #[serde(with = "serde_bytes")]
    pub replies: Vec<u8>,
    /// Where the output of each request ends. Empty with [`Mode::Serial`].
    pub ends: Vec<usize>,
    pub changes: Option<Box<Changes>>,
}

/// What the entry node does about the rest of a batch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum End {
    /// It sends the rest, which has not run.
    #[serde(rename = "C")]
    Continue,
    /// Like `Continue`, but the outcome comes from a receipt, so the owner's session lacks its changes.
    Replayed,
    /// The next request was refused with this error, which may pass.
    Declined(String),
    Moved(Slot),
    Ask(Slot, ShardId),
    /// The owner has neither run the batch nor looked for its receipt.
    Unavailable,
    /// The owner cannot tell whether the batch has run.
    Unknown,
    /// It disconnects the client.
    Close,
    /// Like `Continue`, but these parts of the outcome have not run either. Only the adapter for Redis and Valkey reports it.
    Skipped(Vec<usize>),
    /// The owner cannot give the session its state, and the rest has not run. The entry node disconnects the
    /// client once it has the replies to what has run elsewhere.
    Refused,
}

/// The checks that the session's requests need.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Access {
    #[serde(rename = "F")]
    Full,
    #[serde(rename = "L")]
    Limited,
    None,
}

/// Summarizes a shard's slots with FNV-1a over the bounds of their ranges.
pub fn digest(slots: &SlotSet) -> u64 {
    let bounds = slots
        .ranges()
        .into_iter()
        .flat_map(|range| [*range.start(), *range.end()]);
    bounds.fold(0xcbf2_9ce4_8422_2325, |hash, bound| {
        (hash ^ u64::from(bound)).wrapping_mul(0x100_0000_01b3)
    })
}

pub fn encode(message: &impl Serialize, out: &mut Vec<u8>) {
    rmp_serde::encode::write(out, message).expect("encoding these types to memory cannot fail");
}

/// Decodes consecutive messages.
///
/// # Errors
/// Fails unless `bytes` consists of whole messages.
pub fn decode_all<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<Vec<T>> {
    let mut decoder = rmp_serde::Deserializer::new(bytes);
    let mut messages = Vec::new();
    while !decoder.get_ref().is_empty() {
        let message = T::deserialize(&mut decoder);
        messages.push(message.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?);
    }
    Ok(messages)
}

mod shared_bytes {
    use bytes::Bytes;
    use serde::{Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(bytes: &Bytes, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(bytes)
    }

    pub(super) fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<Bytes, D::Error> {
        serde_bytes::deserialize::<Vec<u8>, D>(from).map(Bytes::from)
    }
}
