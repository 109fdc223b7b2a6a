//! Messages to and from `ConnectionActor`.

use actix::Message;
use almandine_acl::Login;
use almandine_cluster::id::NodeId;
use almandine_engine::clients::{AfterDelivery, Identity, Payload, Profile};
use almandine_journal::journal::WriteBarrier;
use almandine_journal::replication::SyncRequest;
use almandine_platform::net::OwnedSocket;
use almandine_resources::buffers::{Account, MemoryCharge};
use almandine_tls::Session;

use super::workers::ConnectionPermit;

/// Output for the client: a pub/sub message or the reply to a blocked command. Sent by the command thread.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Deliver {
    /// Encoded in the connection's RESP version.
    pub bytes: Payload,
    /// The action to take after delivery.
    pub next: AfterDelivery,
    /// The replication offset that must be durable before the bytes are sent.
    pub barrier: Option<WriteBarrier>,
    /// Counts `bytes` as a client buffer while the message is in the mailbox.
    _charge: MemoryCharge,
}

impl Deliver {
    pub fn new(bytes: Payload, next: AfterDelivery, barrier: Option<WriteBarrier>) -> Self {
        Deliver {
            _charge: MemoryCharge::new(Account::Clients, size_of::<Self>() + bytes.owned_memory()),
            bytes,
            next,
            barrier,
        }
    }
}

/// Closes the connection. Sent by CLIENT KILL, and by the listener at shutdown.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Kill;

/// Moves the connection to another thread once it is idle. Sent by `ListenerActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Move {
    /// The index of the target worker.
    pub worker: usize,
}

/// Turns a client connection into a replica link. Sent to `ReplicationActor` by a `ConnectionActor`, which then stops.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Attach {
    pub socket: OwnedSocket,
    /// The TLS session, if any. It may already hold the start of `unsent`.
    pub session: Option<Box<Session>>,
    /// Replies that have not been sent yet.
    pub unsent: Vec<u8>,
    /// Bytes received after PSYNC.
    pub unread: Vec<u8>,
    /// The client's ID and addresses.
    pub identity: Identity,
    /// The client's attributes, as shown by CLIENT LIST.
    pub profile: Profile,
    /// Keeps the connection counted on its worker.
    pub permit: ConnectionPermit,
    /// The sync that the replica has requested.
    pub sync_request: SyncRequest,
}

/// Turns a client connection into a forwarding link from the other site. Sent to `OwnerActor` like [`Attach`].
#[derive(Message)]
#[rtype(result = "()")]
pub struct Forward {
    pub from: NodeId,
    pub login: Login,
    /// The Unix time at which the token of that login expires.
    pub expires_ms: Option<i64>,
    pub socket: OwnedSocket,
    pub session: Option<Box<Session>>,
    /// Replies that have not been sent yet.
    pub unsent: Vec<u8>,
    /// The first frames, if the reply has left before the socket was detached.
    pub unread: Vec<u8>,
    pub permit: ConnectionPermit,
}
