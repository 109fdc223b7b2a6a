//! The endpoint: a port on which any node serves the whole deployment.
//!
//! `NodeActor` starts an `EndpointActor` on each worker if the node has an endpoint. It owns that thread's connections to
//! the port and its links to the owners, and accepts `UseBus` and `Drain`. If it stops, the process exits.
//!
//! ```text
//!   client ◀─▶ connection.rs (a Relay) ◀─▶ router/ ◀─▶ links.rs ◀─▶ OwnerActor, on this node or another
//!                                           └─────▶ foreign.rs ◀─▶ the Redis or Valkey source of a standby
//! ```

mod connection;
mod foreign;
mod links;
mod router;
mod targets;

use std::cell::{OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use actix::{Actor, Addr, Context, Handler, Message};
use almandine_engine::clients::Identity;
use almandine_engine::node::Node;

use self::connection::Connection;
use self::router::Router;
use super::bus::channel::Bus;
use super::connection::Socket;
use super::connection::workers::ConnectionPermit;
use super::exit_guard::ExitGuard;
use super::handshake::Handshakes;
use super::owner::OwnerActor;
use super::task;

thread_local! {
    static ROUTER: OnceCell<Rc<RefCell<Router>>> = const { OnceCell::new() };
}

/// Sent once the bus runs.
#[derive(Message)]
#[rtype(result = "()")]
pub struct UseBus(pub Bus);

/// How far a stopping node has come in handing its clients over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Message)]
#[rtype(result = "()")]
pub enum Drain {
    Off,
    /// The clients that have asked for notifications are told to reconnect within this time.
    Announce {
        id: u32,
        seconds: u64,
    },
    CloseUnaware,
    CloseAll,
}

pub struct EndpointActor {
    router: Rc<RefCell<Router>>,
    _exit_guard: ExitGuard,
}

impl EndpointActor {
    /// Creates the actor on the thread of `worker`.
    pub fn new(
        node: Arc<Node>,
        worker: usize,
        owner: Addr<OwnerActor>,
        handshakes: Handshakes,
        exit_guard: ExitGuard,
    ) -> Self {
        let new = || Rc::new(RefCell::new(Router::new(node, worker, owner, handshakes)));
        EndpointActor {
            router: ROUTER.with(|router| router.get_or_init(new).clone()),
            _exit_guard: exit_guard,
        }
    }
}

impl Actor for EndpointActor {
    type Context = Context<Self>;

    fn started(&mut self, _: &mut Context<Self>) {
        task::spawn(router::maintain(self.router.clone()));
    }
}

impl Handler<UseBus> for EndpointActor {
    type Result = ();

    fn handle(&mut self, UseBus(bus): UseBus, _: &mut Context<Self>) {
        self.router.borrow_mut().links.bus = Some(bus);
    }
}

impl Handler<Drain> for EndpointActor {
    type Result = ();

    fn handle(&mut self, drain: Drain, _: &mut Context<Self>) {
        self.router.borrow_mut().set_drain(drain);
    }
}

/// Serves a client on this worker. `tls` holds the user names from its certificate.
pub fn serve(
    socket: Socket,
    identity: Identity,
    tls: Option<Vec<String>>,
    permit: ConnectionPermit,
) {
    let mut connection = Connection::new(router(), socket, identity, tls, permit);
    task::spawn_connection(async move { connection.run().await });
}

fn router() -> Rc<RefCell<Router>> {
    ROUTER
        .with(|router| router.get().cloned())
        .expect("the actor starts before the listener")
}
