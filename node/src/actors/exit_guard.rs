//! How a parent learns that a child is gone: actix neither restarts nor reports a panic.

use actix::{Message, Recipient};

/// Which child.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Child {
    /// The parameters.
    Config,
    /// The listening sockets.
    Listener,
    /// Who answers HTTP.
    Http,
    /// The subscriptions.
    PubSub,
    /// The keyspace.
    Shard,
    /// The files.
    Persistence,
    /// The state of the cluster.
    Vault,
    /// The links to other nodes of the cluster.
    Bus,
    /// Who is there.
    FailureDetector,
    /// The link with this number.
    BusLink(u64),
    /// The handshakes of TLS.
    Handshakes,
    /// The gate of a worker.
    Gate,
    /// The port for clients of Sentinel.
    Sentinel,
    /// The links to replicas and to the primary.
    Replication,
    /// The link to the primary.
    PrimaryLink,
    /// The link to the replica with this id.
    ReplicaLink(u64),
    /// The connection with this id.
    Connection(u64),
}

/// How it ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// It was told to, or had nothing left to do.
    Stopped,
    /// A bug.
    Panicked,
}

/// A child is gone. Sent by its [`ExitGuard`], once per life.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct ChildExited {
    /// Who.
    pub child: Child,
    /// How.
    pub exit: Exit,
}

/// Held by a child; tells the parent when it is dropped, also by a panic.
#[derive(Debug)]
pub struct ExitGuard {
    child: Child,
    parent: Recipient<ChildExited>,
}

impl ExitGuard {
    /// A line from `child` to `parent`.
    pub fn new(child: Child, parent: Recipient<ChildExited>) -> Self {
        ExitGuard { child, parent }
    }

    /// Who is told.
    pub fn parent(&self) -> &Recipient<ChildExited> {
        &self.parent
    }
}

impl Drop for ExitGuard {
    fn drop(&mut self) {
        let exit = if std::thread::panicking() {
            Exit::Panicked
        } else {
            Exit::Stopped
        };
        self.parent.do_send(ChildExited {
            child: self.child,
            exit,
        });
    }
}

impl Child {
    /// Returns the name of the actor in the log.
    pub fn name(self) -> &'static str {
        match self {
            Child::Config => "config",
            Child::Connection(_) => "connection",
            Child::Listener => "listener",
            Child::Http => "http",
            Child::PubSub => "pub/sub",
            Child::Shard => "shard",
            Child::Persistence => "persistence",
            Child::Vault => "metadata store",
            Child::Bus => "bus",
            Child::FailureDetector => "failure detector",
            Child::BusLink(_) => "bus link",
            Child::Handshakes => "handshakes",
            Child::Gate => "reply gate",
            Child::Sentinel => "sentinel",
            Child::Replication => "replication",
            Child::PrimaryLink => "primary link",
            Child::ReplicaLink(_) => "replica link",
        }
    }
}
