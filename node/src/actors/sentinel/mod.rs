//! The port for clients of Redis Sentinel. Started by `NodeActor` on a thread of its own, which runs no commands on keys; owns the
//! listening sockets and the [`Port`], which its connections borrow. The port is closed, and so are its connections, while the node
//! hears no majority: clients go on to another node then.
//!
//! ```text
//!   ConfigActor ── LookAtGroup ──▶ mod.rs ──▶ Port ──▶ events ──▶ mail.rs ──▶ connection.rs ──▶ clients
//! ```

mod connection;
mod mail;
pub mod messages;

use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, AsyncContext, Context, Handler, SpawnHandle, WrapFuture};
use almandine_catalog::params::Params;
use almandine_engine::clients::Identity;
use almandine_engine::node::Node;
use almandine_engine::process::moment::now_ms;
use almandine_engine::sentinel::Port;
use almandine_storage::disk::spare;
use tokio::net::{TcpListener, TcpStream};
use tracing::{info, warn};

use self::connection::{Connection, deliver};
use self::messages::LookAtGroup;
use super::exit_guard::ExitGuard;
use super::listener::{self, close_overdue, prepare, protection};

/// How often the port is looked after: clients that are idle, a socket that could not be bound.
const TICK: Duration = Duration::from_secs(1);
/// Pause after an accept that failed (out of descriptors): accepting at once would spin.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);

/// See the module.
pub struct SentinelActor {
    data: Arc<Node>,
    port: Rc<RefCell<Port>>,
    /// Who accepts; empty = the port is closed.
    listeners: Vec<SpawnHandle>,
    /// It was said in the log that the port cannot be bound.
    has_warned: bool,
    _exit_guard: ExitGuard,
}

/// Whether the port can be bound, if the node is to have one: it is bound again when there is something to tell.
///
/// # Errors
/// Why it cannot.
pub fn check(params: &Params) -> Result<(), String> {
    match params.sentinel_port {
        0 => Ok(()),
        port => listener::bind_all(params, port).map(drop),
    }
}

impl SentinelActor {
    /// The port of `data`, closed until the group is known.
    pub fn new(data: Arc<Node>, exit_guard: ExitGuard) -> Self {
        let seed = data.seed;
        SentinelActor {
            port: Rc::new(RefCell::new(Port::new(data.clone(), seed))),
            data,
            listeners: Vec::new(),
            has_warned: false,
            _exit_guard: exit_guard,
        }
    }

    fn look(&mut self, ctx: &mut Context<Self>) {
        let is_served = self.port.borrow_mut().look();
        deliver(&self.port);
        match (is_served, self.listeners.is_empty()) {
            (true, true) => self.open(ctx),
            (false, false) => self.close(ctx),
            _ => {}
        }
    }

    fn open(&mut self, ctx: &mut Context<Self>) {
        let params = self.data.params();
        let sockets = listener::bind_all(&params, params.sentinel_port);
        let listeners = sockets.and_then(|sockets| {
            let listeners = sockets.into_iter().map(TcpListener::from_std);
            let listeners: io::Result<Vec<TcpListener>> = listeners.collect();
            listeners.map_err(|error| error.to_string())
        });
        match listeners {
            Ok(listeners) => {
                info!(port = params.sentinel_port, "The Sentinel port is open");
                self.has_warned = false;
                for listener in listeners {
                    let listener = accept(listener, self.port.clone());
                    self.listeners.push(ctx.spawn(listener.into_actor(self)));
                }
            }
            Err(reason) if !std::mem::replace(&mut self.has_warned, true) => {
                warn!(reason, "The Sentinel port cannot be opened");
            }
            Err(_) => {}
        }
    }

    fn close(&mut self, ctx: &mut Context<Self>) {
        info!("The Sentinel port is closed: this node does not hear who leads its group");
        for listener in self.listeners.drain(..) {
            ctx.cancel_future(listener);
        }
        let clients = self.port.borrow().node().clients.all();
        clients.iter().for_each(|client| client.kill());
    }
}

impl Actor for SentinelActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.look(ctx);
        ctx.run_interval(TICK, |me, ctx| {
            me.look(ctx);
            let node = me.port.borrow().node().clone();
            close_overdue(&node, now_ms());
        });
    }
}

impl Handler<LookAtGroup> for SentinelActor {
    type Result = ();

    fn handle(&mut self, _: LookAtGroup, ctx: &mut Context<Self>) {
        self.look(ctx);
    }
}

async fn accept(listener: TcpListener, port: Rc<RefCell<Port>>) {
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => admit(stream, peer, &port),
            Err(error) => {
                warn!(%error, "Accepting a client of the Sentinel port");
                tokio::time::sleep(ACCEPT_RETRY).await;
            }
        }
    }
}

fn admit(stream: TcpStream, peer: SocketAddr, port: &Rc<RefCell<Port>>) {
    let node = port.borrow().node().clone();
    let params = node.params();
    let refusal = match node.clients.count() >= params.maxclients || !spare::keep() {
        true => Some("-ERR max number of clients reached\r\n"),
        false => refusal(port, &params, peer),
    };
    if let Some(refusal) = refusal {
        node.traffic.listeners.refuse();
        // Who has just come has room for a line, or does not get one.
        let _ = stream.try_write(refusal.as_bytes());
        return;
    }
    let Ok(local) = stream.local_addr() else {
        return;
    };
    if let Err(error) = prepare(&stream, &params) {
        warn!(%error, "Error setting up a connection");
        return;
    }
    node.traffic.listeners.accept();
    let identity = Identity {
        id: node.clients.next_id(),
        peer: peer.to_string(),
        local: local.to_string(),
        fd: stream.as_raw_fd(),
        worker: 0,
    };
    let connection = Connection::new(stream, port.clone(), identity);
    actix_rt::spawn(connection.serve());
}

/// Strangers may ask where the data are only if those are behind a password.
fn refusal(port: &Rc<RefCell<Port>>, params: &Params, peer: SocketAddr) -> Option<&'static str> {
    let has_password = port.borrow().has_password();
    protection(params, has_password, Some(peer.ip()))
}
