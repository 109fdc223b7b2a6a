//! The port for Redis Sentinel clients.
//!
//! `NodeActor` starts `SentinelActor` on a dedicated thread if `sentinel-port` is set. It owns the listening sockets
//! and the [`Port`](almandine_sentinel::Port), which its connections borrow, and accepts `GroupViewChanged`. If
//! it stops, the process exits.
//!
//! While the node cannot reach a quorum, the port and its connections are closed, so that clients try another node.
//!
//! ```text
//!   ConfigActor ── GroupViewChanged ──▶ mod.rs ──▶ Port ──▶ events ──▶ inbox.rs ──▶ connection.rs ──▶ clients
//! ```

mod accept;
mod connection;
mod inbox;
pub mod messages;

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, AsyncContext, Context, Handler, SpawnHandle, WrapFuture};
use almandine_catalog::params::Params;
use almandine_engine::node::Node;
use almandine_platform::net::register_listener;
use almandine_resources::moment::now_ms;
use tokio::net::TcpListener;
use tracing::{info, warn};

use self::accept::Ports;
use self::connection::deliver;
use self::messages::GroupViewChanged;
use super::exit_guard::ExitGuard;
use super::handshake::Handshakes;
use super::listener::{self, close_overdue};

/// The interval for closing idle clients and retrying a failed bind.
const TICK: Duration = Duration::from_secs(1);

/// Serves the Sentinel port.
pub struct SentinelActor {
    /// The server that holds the keys. Each `Port` has a separate, keyless `Node` for its own clients.
    data_node: Arc<Node>,
    ports: Rc<Ports>,
    /// The sockets and their accept tasks. Empty while the port is closed. The tasks do not own the sockets, because Actix
    /// drops a cancelled task only after the next messages, one of which may bind the port again.
    listeners: Vec<(Rc<TcpListener>, SpawnHandle)>,
    /// Whether a failure to bind has been logged.
    has_warned: bool,
    _exit_guard: ExitGuard,
}

/// Checks at startup that `sentinel-port` can be bound, if it is set. It is bound again once the group is known.
///
/// # Errors
/// Fails if the port cannot be bound.
pub fn check(params: &Params) -> Result<(), String> {
    match params.sentinel_port {
        0 => Ok(()),
        port => listener::bind_all(params, port).map(drop),
    }
}

impl SentinelActor {
    /// Creates the actor for `data_node`. The port stays closed until the group is known.
    pub fn new(data_node: Arc<Node>, handshakes: Handshakes, exit_guard: ExitGuard) -> Self {
        SentinelActor {
            ports: Rc::new(Ports::new(&data_node, handshakes)),
            data_node,
            listeners: Vec::new(),
            has_warned: false,
            _exit_guard: exit_guard,
        }
    }

    fn refresh(&mut self, ctx: &mut Context<Self>) {
        let mut is_served = true;
        for port in self.ports.all() {
            is_served &= port.borrow_mut().refresh();
            deliver(port);
        }
        match (is_served, self.listeners.is_empty()) {
            (true, true) => self.open(ctx),
            (false, false) => self.close(ctx),
            _ => {}
        }
    }

    fn open(&mut self, ctx: &mut Context<Self>) {
        let params = self.data_node.params();
        let sockets = listener::bind_all(&params, params.sentinel_port);
        let listeners = sockets.and_then(|sockets| {
            let listeners = sockets.into_iter().map(register_listener);
            let listeners: io::Result<Vec<TcpListener>> = listeners.collect();
            listeners.map_err(|error| error.to_string())
        });
        match listeners {
            Ok(listeners) => {
                info!(port = params.sentinel_port, "The Sentinel port is open");
                self.has_warned = false;
                for listener in listeners.into_iter().map(Rc::new) {
                    let accepting = self.ports.clone().accept(Rc::downgrade(&listener));
                    let task = ctx.spawn(accepting.into_actor(self));
                    self.listeners.push((listener, task));
                }
            }
            Err(reason) if !std::mem::replace(&mut self.has_warned, true) => {
                warn!(reason, "Cannot open the Sentinel port");
            }
            Err(_) => {}
        }
    }

    fn close(&mut self, ctx: &mut Context<Self>) {
        info!("The Sentinel port is closed: this node cannot determine the group's primary");
        for (_, task) in self.listeners.drain(..) {
            ctx.cancel_future(task);
        }
        for port in self.ports.all() {
            let clients = port.borrow().node().clients.all();
            clients.iter().for_each(|client| client.kill());
        }
    }
}

impl Actor for SentinelActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.refresh(ctx);
        ctx.run_interval(TICK, |me, ctx| {
            me.refresh(ctx);
            for port in me.ports.all() {
                let node = port.borrow().node().clone();
                close_overdue(&node, now_ms());
            }
        });
    }
}

impl Handler<GroupViewChanged> for SentinelActor {
    type Result = ();

    fn handle(&mut self, _: GroupViewChanged, ctx: &mut Context<Self>) {
        self.refresh(ctx);
    }
}
