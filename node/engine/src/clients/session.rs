//! Per-connection options and in-progress state.
//!
//! The session moves with the connection's batches of pipelined requests, so the thread that executes a request has
//! exclusive access to it.

use std::sync::Arc;

use almandine_acl::{Accounts, Login, User};
use almandine_catalog::{CommandId, OwnedRequest};
use almandine_cluster::id::NodeId;
use almandine_datatypes::cursor::Cursors;
pub use almandine_datatypes::{LargeRequest, SplicedValues};
use almandine_forwarding::state::SubscriptionChange;
pub use almandine_forwarding::state::{FieldSets, ReplyMode, TrackingMode};
use almandine_journal::replication::{ReplconfOptions, SyncRequest};
use almandine_protocol::Version;
use almandine_storage::keyspace::tier::{PartReads, Reads};
use almandine_token::Check;

use crate::clients::Client;
use crate::clients::forwarded::Forwarded;
use crate::clients::pace::Pace;
use crate::clients::restore::RestoreGuard;

/// The state of one connection that commands read and change.
#[derive(Debug, Clone)]
pub struct Session {
    /// The connection's registry entry, used by CLIENT LIST and CLIENT KILL.
    pub client: Arc<Client>,
    /// Number of the selected database.
    pub db: usize,
    /// Chosen by HELLO.
    pub version: Version,
    /// Authentication state.
    pub login: Login,
    /// CLIENT REPLY.
    pub replies: ReplyMode,
    /// CLIENT NO-TOUCH: reads do not update LRU/LFU data.
    pub no_touch: bool,
    /// How slow the recent commands were.
    pub pace: Pace,
    /// CLIENT NO-EVICT.
    pub no_evict: bool,
    /// READONLY: a replica may serve reads for its primary's slots.
    pub is_readonly: bool,
    /// CLIENT CAPA redirect: a replica may redirect the client to the primary.
    pub follows_redirects: bool,
    /// The client may assume that this node is the primary and expect linearizable reads: it has run a command while
    /// the node had no role yet, or was a primary that waits for replicas to confirm writes (`ack-mode durable`).
    pub has_seen_primary: bool,
    /// The client has published a pub/sub message to other nodes.
    pub has_published: bool,
    /// The cold values of the next requests.
    pub cold_reads: Reads,
    /// The same for the parts of lists and streams.
    pub parts: PartReads,
    /// How often the next request has waited for them.
    pub fetches: u8,
    /// ASKING: the next command may access a slot that is being imported.
    pub is_asking: bool,
    /// CLIENT TRACKING.
    pub tracking: TrackingMode,
    /// Between MULTI and EXEC.
    pub transaction: Option<Transaction>,
    /// Number of watched keys.
    pub watched: usize,
    /// Total number of subscribed channels, patterns and shard channels.
    pub subscriptions: usize,
    /// Whether CLIENT LIST currently shows the client inside MULTI.
    pub shows_multi: bool,
    /// Close the connection after sending the reply.
    pub closing: bool,
    /// Set while the first request of the batch has an argument large enough to be stored without copying.
    pub large_request: Option<LargeRequest>,
    /// Zero-copy values in the replies of the current batch.
    pub spliced: SplicedValues,
    /// The length of the output buffer beyond which the running request's reply is discarded.
    pub reply_end: usize,
    /// Replication offset after this connection's last write batch.
    pub last_write_offset: u64,
    /// Named lists of hash fields from HIMPORT PREPARE, for which HIMPORT SET then supplies only the values.
    pub field_sets: Option<Box<FieldSets>>,
    /// Set by BACKUP LOCK or BACKUP REPLAY.
    pub restore: Option<RestoreGuard>,
    /// The last challenge of CLIENT MEMBER, until it is answered.
    pub challenge: Option<u128>,
    /// The verification of the token in the next request.
    pub token_check: Option<Arc<Check>>,
    /// Options received with REPLCONF.
    pub replconf: Option<Box<ReplconfOptions>>,
    /// Set together with `closing` if the connection becomes a link.
    pub link_request: Option<Box<LinkRequest>>,
    /// Set if the client is connected to the endpoint, on this node or another.
    pub forwarded: Option<Box<Forwarded>>,
    pub cursors: Cursors,
}

/// The link that a client's connection turns into.
#[derive(Debug, Clone)]
pub enum LinkRequest {
    Replica(SyncRequest),
    /// It carries the requests of the endpoint of this node at the other site.
    Forwarding(NodeId, Login),
}

/// The requests between MULTI and EXEC.
#[derive(Debug, Clone, Default)]
pub struct Transaction {
    pub queued: Vec<Queued>,
    /// Bytes held by the queued requests.
    pub memory: usize,
    /// The database chosen by the last queued SELECT, if any.
    pub db: Option<usize>,
    /// A request could not be queued, so EXEC replies with EXECABORT.
    pub aborted: bool,
}

/// A request that waits for EXEC.
#[derive(Debug, Clone)]
pub struct Queued {
    pub id: CommandId,
    pub request: OwnedRequest,
}

impl Session {
    pub fn new(client: Arc<Client>, login: Login) -> Self {
        Session {
            client,
            db: 0,
            version: Version::Resp2,
            login,
            replies: ReplyMode::On,
            no_touch: false,
            pace: Pace::default(),
            no_evict: false,
            is_readonly: false,
            follows_redirects: false,
            has_seen_primary: false,
            has_published: false,
            cold_reads: Reads::default(),
            parts: PartReads::default(),
            fetches: 0,
            is_asking: false,
            tracking: TrackingMode::Off,
            transaction: None,
            watched: 0,
            subscriptions: 0,
            shows_multi: false,
            closing: false,
            large_request: None,
            spliced: SplicedValues::default(),
            reply_end: usize::MAX,
            last_write_offset: 0,
            field_sets: None,
            restore: None,
            challenge: None,
            token_check: None,
            replconf: None,
            link_request: None,
            forwarded: None,
            cursors: Cursors::default(),
        }
    }

    /// Authenticates as the first enabled user named by the client's TLS certificate, if any, and returns that user.
    pub fn authenticate_by_certificate(&mut self, accounts: &Accounts) -> Option<Arc<User>> {
        let user = accounts.acl().first_enabled(self.client.tls.as_deref()?)?;
        self.login.set_user(user.clone());
        self.client.profile().user.clone_from(&user.name);
        Some(user)
    }

    /// Creates a session for commands from the AOF or the replication stream.
    pub fn internal() -> Self {
        Session::new(Arc::new(Client::internal()), Login::internal())
    }

    #[inline]
    pub fn id(&self) -> u64 {
        self.client.id
    }

    /// Tells the entry node, if there is one, about a change of subscriptions.
    pub(crate) fn report_subscription(&mut self, change: impl FnOnce() -> SubscriptionChange) {
        if let Some(forwarded) = &mut self.forwarded {
            forwarded.subscription_changes.push(change());
        }
    }

    /// Records the number of watched keys and the bytes that they take.
    pub(crate) fn set_watched(&mut self, count: usize, memory: usize) {
        self.watched = count;
        let mut profile = self.client.profile();
        (profile.watched, profile.watch_memory) = (count, memory);
    }

    /// Returns whether the connection can move to another thread, which requires that the command thread holds no state
    /// for it.
    pub fn is_relocatable(&self) -> bool {
        self.transaction.is_none()
            && self.watched == 0
            && self.subscriptions == 0
            && self.tracking == TrackingMode::Off
            && self.link_request.is_none()
            && !self.closing
            && !self.client.profile().is_monitor
    }

    /// Returns whether only subscriber commands are allowed: RESP2 cannot distinguish a message from a reply.
    #[inline]
    pub fn is_subscriber(&self) -> bool {
        self.subscriptions > 0 && self.version == Version::Resp2
    }
}
