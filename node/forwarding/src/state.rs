//! The state of a session. The owner reports how requests change it, and the entry node restores it on the next owner.

use std::collections::BTreeMap;
use std::sync::Arc;

use almandine_catalog::channels::Kind;
use almandine_cluster::slot::Slot;
use serde::{Deserialize, Serialize};

use crate::migrations::SentCredentials;

/// Replaces the state of the owner's session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    pub options: Options,
    pub credentials: Credentials,
    pub transaction: Option<Queue>,
    /// `None` keeps the current ones.
    pub subscriptions: Option<Vec<Subscription>>,
}

/// How a batch has changed the session. The parts that can be large are differences.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changes {
    pub options: Option<Options>,
    pub credentials: Option<Credentials>,
    pub transaction: Option<TransactionChange>,
    pub subscriptions: Vec<SubscriptionChange>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Options {
    pub db: usize,
    pub is_resp3: bool,
    pub name: Vec<u8>,
    pub lib_name: Vec<u8>,
    pub lib_ver: Vec<u8>,
    pub replies: ReplyMode,
    pub no_touch: bool,
    pub no_evict: bool,
    pub is_readonly: bool,
    pub is_monitor: bool,
    pub tracking: TrackingMode,
    pub tracker: Option<Tracker>,
    pub field_sets: Option<Box<FieldSets>>,
    pub watch: Option<Watch>,
}

/// Every owner checks these against its own users.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "SentCredentials", into = "SentCredentials")]
pub enum Credentials {
    /// The user that the client's certificate names, or else the default user.
    #[default]
    Initial,
    /// The default user, after RESET.
    Anonymous,
    Password {
        user: Vec<u8>,
        sha256: String,
    },
    Token {
        user: Vec<u8>,
        login: Arc<TokenLogin>,
    },
}

/// What a node has verified about a client's token. The token itself is not kept. It is held in an `Arc`, so that
/// the many clients without a token pay only for a pointer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenLogin {
    /// Unix time.
    pub expires_ms: i64,
    /// The ACL rule that the token satisfies. It has no space.
    pub rule: String,
    /// The claim `sub`.
    pub subject: String,
}

impl Credentials {
    /// Whether they are a token that has expired by the Unix time `now_ms`.
    pub fn have_expired(&self, now_ms: i64) -> bool {
        matches!(self, Credentials::Token { login, .. } if login.expires_ms <= now_ms)
    }
}

/// The options of CLIENT TRACKING.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tracker {
    pub redirect: Option<u64>,
    pub no_loop: bool,
    pub prefixes: Vec<Vec<u8>>,
}

/// Identifies the first WATCH before a transaction. EXEC fails on an owner that has not run that request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watch {
    pub sequence: u64,
    pub request: usize,
    pub slot: Slot,
}

/// Requests between MULTI and EXEC.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Queue {
    #[serde(with = "serde_bytes")]
    pub requests: Vec<u8>,
    pub is_aborted: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionChange {
    Started(Queue),
    Extended(Queue),
    Ended,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Subscription {
    Channel(Vec<u8>),
    Pattern(Vec<u8>),
    Shard(Vec<u8>),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SubscriptionChange {
    Added(Subscription),
    Removed(Subscription),
    Cleared,
}

/// Whether a channel or pattern is for messages that servers generate. Those stay in their shard, so an entry node
/// subscribes to it on all shards.
pub fn is_event_channel(name: &[u8]) -> bool {
    EVENT_PREFIXES.iter().any(|it| name.starts_with(it)) || name == INVALIDATIONS
}

/// The channel on which RESP2 clients get invalidations.
pub const INVALIDATIONS: &[u8] = b"__redis__:invalidate";
const EVENT_PREFIXES: [&[u8]; 2] = [b"__key", b"__subkey"];

impl Subscription {
    pub fn is_for_events(&self) -> bool {
        is_event_channel(self.parts().1)
    }

    /// Whether it can match a keyspace event. A pattern such as `*:expired` matches other messages too.
    pub fn may_match_events(&self) -> bool {
        let (kind, name) = self.parts();
        let wildcard = name.iter().position(|byte| b"*?[\\".contains(byte));
        let literal = wildcard.filter(|_| kind == Kind::Pattern);
        kind != Kind::Shard
            && EVENT_PREFIXES.iter().any(|prefix| {
                name.starts_with(prefix)
                    || literal.is_some_and(|end| prefix.starts_with(&name[..end]))
            })
    }

    pub fn new(kind: Kind, name: &[u8]) -> Subscription {
        match kind {
            Kind::Channel => Subscription::Channel(name.to_vec()),
            Kind::Pattern => Subscription::Pattern(name.to_vec()),
            Kind::Shard => Subscription::Shard(name.to_vec()),
        }
    }

    pub fn parts(&self) -> (Kind, &[u8]) {
        match self {
            Subscription::Channel(name) => (Kind::Channel, name),
            Subscription::Pattern(name) => (Kind::Pattern, name),
            Subscription::Shard(name) => (Kind::Shard, name),
        }
    }
}

/// CLIENT REPLY ON, OFF, SKIP.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplyMode {
    /// Every reply is sent.
    #[default]
    On,
    /// No reply is sent.
    Off,
    /// Skip the next command's reply. Set by SKIP, which has no reply itself.
    SkipNext,
    /// Skip the current command's reply.
    SkipThis,
}

/// A session's CLIENT TRACKING mode.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrackingMode {
    #[default]
    Off,
    /// Tracks every key that the client reads.
    Reads,
    /// Tracks only the command after CLIENT CACHING YES, which sets the flag.
    OptIn(bool),
    /// Tracks all but the command after CLIENT CACHING NO, which sets the flag.
    OptOut(bool),
    /// BCAST: tracks keys by prefix, whether or not the client has read them.
    Broadcast,
}

impl TrackingMode {
    /// Returns whether the keys read by the current command are tracked.
    pub fn tracks_reads(self) -> bool {
        match self {
            TrackingMode::Off | TrackingMode::Broadcast => false,
            TrackingMode::Reads => true,
            TrackingMode::OptIn(is_set) => is_set,
            TrackingMode::OptOut(is_set) => !is_set,
        }
    }

    /// Clears the flag set by CLIENT CACHING.
    pub fn reset_caching(&mut self) {
        match self {
            TrackingMode::OptIn(is_set) | TrackingMode::OptOut(is_set) => *is_set = false,
            _ => {}
        }
    }
}

/// Field lists from HIMPORT PREPARE, by name.
pub type FieldSets = BTreeMap<Vec<u8>, Arc<[Vec<u8>]>>;
