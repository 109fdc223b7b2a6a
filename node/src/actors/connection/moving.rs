//! Moves a connection to another worker thread, where a new actor takes over its socket, session and client.
//!
//! ```text
//!   Reading ──Move, when idle──▶ Detaching ──I/O completed──▶ Moved ──last address dropped──▶ stopped
//!                                                               └──▶ on the other thread: Reading
//! ```
//!
//! Messages for the client reach the old actor until the new one has registered in [`Client`]. The old actor forwards
//! those that arrive after the move.
//!
//! [`Client`]: almandine_engine::clients::Client

use std::io;
use std::os::fd::AsRawFd;
use std::sync::Arc;

use actix::{Actor, AsyncContext, Recipient};
use almandine_engine::clients::session::Session;
use almandine_engine::node::Node;
use tracing::warn;

use super::messages::Move;
use super::socket::DetachedSocket;
use super::workers::ConnectionPermit;
use super::{ConnectionActor, Mail, Socket, State};
use crate::actors::connection::Shared;
use crate::actors::exit_guard::{Child, ChildExited, ExitGuard};
use crate::actors::shard::handle::Shards;

/// The state that is transferred to the new actor.
struct MovedState {
    node: Arc<Node>,
    shared: Arc<Shared>,
    connection: DetachedSocket,
    session: Box<Session>,
    parent: Recipient<ChildExited>,
    /// The index of the target worker.
    worker: usize,
}

impl ConnectionActor {
    /// Returns whether a pending move can start: the connection is idle and expects no messages.
    pub(super) fn may_move(&self) -> bool {
        self.moves_to.is_some()
            && self.state == State::Reading
            && self.tail.is_empty()
            && self.long.is_none()
            && self.is_all_sent()
            && self
                .session
                .as_ref()
                .is_some_and(|session| session.is_plain())
    }

    /// Returns whether no output is queued or held.
    pub(super) fn is_all_sent(&self) -> bool {
        self.outbox.is_empty() && self.held.is_empty()
    }

    /// Sends the detached socket and its unread input to the target worker.
    pub(super) fn move_away(&mut self, left: io::Result<DetachedSocket>) {
        let Some(Move { worker }) = self.moves_to.take() else {
            return;
        };
        let workers = self.shared.workers.get();
        let Some(worker) = workers.and_then(|workers| workers.get(worker).cloned()) else {
            return;
        };
        let connection = match left {
            Ok(left) => left,
            Err(error) => {
                warn!(%error, "a connection stays on its thread");
                self.state = State::Reading;
                return;
            }
        };
        let Some(session) = self.session.take() else {
            return;
        };
        let moved = MovedState {
            node: self.node.clone(),
            shared: self.shared.clone(),
            connection,
            session,
            parent: self.exit_guard.parent().clone(),
            worker: worker.number(),
        };
        self.state = State::Moved;
        self.permit = None;
        if !worker
            .permit()
            .run(move |shards, permit| moved.arrive(shards, permit))
        {
            warn!("a connection is dropped, its thread has ended");
        }
    }
}

impl MovedState {
    fn arrive(self, shards: Shards, permit: ConnectionPermit) {
        let MovedState {
            node,
            shared,
            connection,
            session,
            parent,
            worker,
        } = self;
        let client = session.client.clone();
        let DetachedSocket {
            socket,
            session: tls,
            unread,
        } = connection;
        let fd = socket.as_raw_fd();
        let socket = match Socket::adopt(socket, tls) {
            Ok(socket) => socket,
            Err(error) => {
                warn!(%error, "a connection could not be moved to its thread");
                client.settle(worker, -1, None);
                node.clients.remove(client.id);
                shards.forget(client.id);
                return;
            }
        };
        let exit_guard = ExitGuard::new(Child::Connection(client.id), parent);
        ConnectionActor::create(|ctx| {
            client.settle(worker, fd, Some(Mail::of_client(&ctx.address())));
            let mut actor =
                ConnectionActor::new(node, shared, shards, socket, session, permit, exit_guard);
            actor.tail_is_fresh = !unread.is_empty();
            actor.tail = unread;
            actor
        });
    }
}
