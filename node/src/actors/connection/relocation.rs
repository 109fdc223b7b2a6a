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
use std::sync::Arc;

use actix::{Actor, AsyncContext, Recipient};
use almandine_engine::clients::session::Session;
use almandine_engine::node::Node;
use almandine_platform::net::socket_id;
use tracing::warn;

use super::messages::Move;
use super::socket::DetachedSocket;
use super::workers::ConnectionPermit;
use super::{ActorMailbox, ConnectionActor, Socket, State};
use crate::actors::connection::Shared;
use crate::actors::exit_guard::{Child, ChildExited, ExitGuard};
use crate::actors::shard::link::ShardLink;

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
        self.pending_move.is_some()
            && self.state == State::Reading
            && !self.is_output_lost
            && self.query_buf.is_empty()
            && self.deferred.is_empty()
            && self.large_arg.is_none()
            && self.is_all_sent()
            && self
                .session
                .as_ref()
                .is_some_and(|session| session.is_relocatable())
    }

    /// Returns whether no output is queued or held.
    pub(super) fn is_all_sent(&self) -> bool {
        self.outbox.is_empty() && self.held.is_empty()
    }

    /// Sends the detached socket and its unread input to the target worker.
    pub(super) fn relocate(&mut self, detached: io::Result<DetachedSocket>) {
        let Some(Move { worker }) = self.pending_move.take() else {
            return;
        };
        let workers = self.shared.workers.get();
        let Some(worker) = workers.and_then(|workers| workers.get(worker).cloned()) else {
            return;
        };
        let connection = match detached {
            Ok(detached) => detached,
            Err(error) => {
                warn!(%error, "Cannot detach a connection; it stays on its current thread");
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
            worker: worker.index(),
        };
        self.state = State::Moved;
        self.permit = None;
        if !worker
            .permit()
            .run(move |shard, permit| moved.start_actor(shard, permit))
        {
            warn!("Dropping a connection because its target thread has stopped");
        }
    }
}

impl MovedState {
    fn start_actor(self, shard: ShardLink, permit: ConnectionPermit) {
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
        let fd = socket_id(&socket);
        let socket = match Socket::adopt(socket, tls) {
            Ok(socket) => socket,
            Err(error) => {
                warn!(%error, "Cannot register a moved connection on its new thread; closing it");
                client.set_owner(worker, -1, None);
                node.clients.remove(client.id);
                shard.client_closed(client.id);
                return;
            }
        };
        let exit_guard = ExitGuard::new(Child::Connection(client.id), parent);
        ConnectionActor::create(|ctx| {
            client.set_owner(worker, fd, Some(ActorMailbox::for_client(&ctx.address())));
            let mut actor =
                ConnectionActor::new(node, shared, shard, socket, session, permit, exit_guard);
            actor.needs_parse = !unread.is_empty();
            actor.query_buf = unread;
            actor
        });
    }
}
