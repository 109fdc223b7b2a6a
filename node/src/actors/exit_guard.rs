//! Notifies a parent actor when a child exits. Actix neither reports a panic nor restarts the actor.

use actix::{Message, Recipient};

/// Identifies a supervised actor. `Shard` owns the keyspace of one command thread, and `ReplyGate` holds replies until
/// writes are durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Child {
    Config,
    Listener,
    Endpoint,
    Owner,
    Http,
    Rehearsal,
    Site,
    IncidentFile,
    PubSub,
    Migration,
    Search,
    Shard,
    Persistence,
    Tier,
    MetaStore,
    Bus,
    FailureDetector,
    /// A cluster bus link, by link ID.
    BusLink(u64),
    Handshakes,
    Token,
    ReplyGate,
    Sentinel,
    Replication,
    PrimaryLink,
    /// A replica link, by client ID.
    ReplicaLink(u64),
    /// A client connection, by client ID.
    Connection(u64),
}

/// The cause of an actor's exit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// The actor was stopped or finished its work.
    Stopped,
    /// The actor was dropped during a panic.
    Panicked,
}

/// A child has exited. Sent once by its [`ExitGuard`].
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct ChildExited {
    pub child: Child,
    pub exit: Exit,
}

/// Held by a child actor. Notifies the parent when dropped, including during a panic.
#[derive(Debug)]
pub struct ExitGuard {
    child: Child,
    parent: Recipient<ChildExited>,
}

impl ExitGuard {
    pub fn new(child: Child, parent: Recipient<ChildExited>) -> Self {
        ExitGuard { child, parent }
    }

    /// Returns the actor to notify.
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
            Child::Endpoint => "endpoint",
            Child::Owner => "owner",
            Child::Http => "http",
            Child::Token => "token",
            Child::Rehearsal => "rehearsal",
            Child::Site => "site",
            Child::IncidentFile => "history",
            Child::Migration => "migration",
            Child::Search => "search",
            Child::PubSub => "pub/sub",
            Child::Shard => "shard",
            Child::Persistence => "persistence",
            Child::MetaStore => "metadata store",
            Child::Tier => "tier",
            Child::Bus => "bus",
            Child::FailureDetector => "failure detector",
            Child::BusLink(_) => "bus link",
            Child::Handshakes => "handshakes",
            Child::ReplyGate => "reply gate",
            Child::Sentinel => "sentinel",
            Child::Replication => "replication",
            Child::PrimaryLink => "primary link",
            Child::ReplicaLink(_) => "replica link",
        }
    }
}
