//! The HTTP server for load balancers, Prometheus and browsers. The engine's `monitoring` module renders the content.
//!
//! `NodeActor` starts `HttpActor` on a dedicated thread if `http-port` is set or the node is in a cluster or group. It
//! owns the HTTP sockets and the console's bus connections (`peers.rs`), and accepts `Incoming`. If it stops,
//! `NodeActor` restarts it.
//!
//! ```text
//!   accept ──▶ connection.rs: one task each ── request.rs ──▶ routes.rs ──▶ response.rs
//!                 ▲                                              │
//!   connection_table.rs: enforces the connection limit           ├── reports.rs ── Report, once a second ──▶ ShardActor
//!                                                                └── diagnosis.rs ── Diagnose ──▶ ShardActor, and peers.rs
//! ```

mod connection;
mod connection_table;
mod diagnosis;
mod peers;
mod reports;
mod request;
mod response;
mod routes;

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use actix::{Actor, ActorContext, Addr, AsyncContext, Context, WrapFuture};
use almandine_catalog::params::Params;
use almandine_engine::node::Node;
use almandine_engine::report::{Detail, NodeReport};
use almandine_monitoring::chart_samples::ChartSamples;
use almandine_monitoring::console::Console;
use almandine_platform::net::register_listener;
use almandine_platform::process;
use almandine_resources::memory;
use tokio::net::TcpListener;
use tracing::{info, warn};

use self::connection_table::ConnectionTable;
use self::peers::Pollers;
use self::reports::Reports;
use self::routes::Rendered;
use super::config::ConfigActor;
use super::exit_guard::ExitGuard;
use super::listener::bind_all;
use super::shard::ShardActor;
use crate::actors::shard;

/// Delay after a failed accept (out of file descriptors), to avoid a busy loop.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);

/// The listening sockets. Empty if `http-port` is not set.
#[derive(Debug, Default)]
pub struct Sockets(Vec<std::net::TcpListener>);

/// Accepts and serves HTTP connections.
pub struct HttpActor {
    sockets: Sockets,
    config: Addr<ConfigActor>,
    /// `None` on a standalone node.
    pollers: Option<Pollers>,
    context: Rc<HttpContext>,
    _exit_guard: ExitGuard,
}

/// State shared by all HTTP connections.
struct HttpContext {
    node: Arc<Node>,
    shards: Arc<shard::Shared>,
    reports: Reports,
    diagnosis: diagnosis::Sources,
    rendered: RefCell<Option<Rendered>>,
    console: RefCell<Console>,
    connection_table: ConnectionTable,
}

impl Sockets {
    /// Binds every address of `http-bind`.
    ///
    /// # Errors
    /// Fails if an address cannot be bound.
    pub fn bind(params: &Params) -> Result<Sockets, String> {
        if params.http_port == 0 {
            return Ok(Sockets::default());
        }
        // Reuse the binding rules of the client port, with different addresses.
        let http_params = Params {
            bind: params.http_bind.clone(),
            ..params.clone()
        };
        bind_all(&http_params, params.http_port).map(Sockets)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Duplicates the sockets, so that the actor can be restarted.
    ///
    /// # Errors
    /// Fails if the process is out of file descriptors.
    pub fn try_clone(&self) -> io::Result<Sockets> {
        let sockets = self.0.iter().map(std::net::TcpListener::try_clone);
        sockets.collect::<io::Result<_>>().map(Sockets)
    }
}

impl HttpActor {
    /// Creates an actor that serves `sockets` once started.
    pub fn new(
        node: Arc<Node>,
        shards: Arc<shard::Shared>,
        shard: Addr<ShardActor>,
        config: Addr<ConfigActor>,
        sockets: Sockets,
        exit_guard: ExitGuard,
    ) -> Self {
        HttpActor {
            sockets,
            config,
            pollers: None,
            context: Rc::new(HttpContext {
                node,
                shards,
                diagnosis: diagnosis::Sources::new(shard.clone()),
                reports: Reports::new(shard),
                rendered: RefCell::default(),
                console: RefCell::default(),
                connection_table: ConnectionTable::default(),
            }),
            _exit_guard: exit_guard,
        }
    }

    /// Records events and, while the console is in use, keeps the metrics of all nodes current.
    fn refresh_console(&mut self, ctx: &mut Context<Self>) {
        let (context, now) = (self.context.clone(), Instant::now());
        let report = NodeReport::collect(&context.node);
        context
            .console
            .borrow_mut()
            .tick(now, context.phase(), &report);
        let is_in_use = context.console.borrow().is_in_use(now);
        if let Some(pollers) = &mut self.pollers {
            pollers.reconcile(&context, report.members.as_ref().filter(|_| is_in_use));
        }
        if is_in_use {
            let measure = async move {
                if let Some((report, _)) = context.reports.latest(Detail::Latencies).await {
                    context.console.borrow_mut().record_latency(now, &report);
                }
            };
            ctx.spawn(measure.into_actor(self));
        }
    }
}

impl Actor for HttpActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        process::disable_wakeup_preemption();
        self.attach_to_bus(ctx);
        if !self.sockets.is_empty() {
            ctx.run_interval(ChartSamples::INTERVAL, Self::refresh_console);
        }
        for socket in std::mem::take(&mut self.sockets).0 {
            let address = socket.local_addr().map(|address| address.to_string());
            match register_listener(socket) {
                Ok(listener) => {
                    info!(
                        address = address.unwrap_or_default(),
                        "Listening for HTTP connections"
                    );
                    let context = self.context.clone();
                    ctx.spawn(accept(context, listener).into_actor(self));
                }
                Err(error) => {
                    warn!(%error, "Cannot listen on an HTTP socket");
                    ctx.stop();
                }
            }
        }
        self.context.sample();
        ctx.run_interval(ChartSamples::INTERVAL, |me, _| me.context.sample());
    }
}

impl HttpContext {
    fn sample(&self) {
        let commands = self.node.traffic.commands.load(Ordering::Relaxed);
        let used = memory::used() as u64;
        let history = &mut self.console.borrow_mut().history;
        history.sample(Instant::now(), commands, used);
    }
}

async fn accept(context: Rc<HttpContext>, listener: TcpListener) {
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => {
                let shared = context.clone();
                context
                    .connection_table
                    .admit(|slot| connection::serve(shared, stream, peer, slot));
            }
            Err(error) => {
                warn!(%error, "Cannot accept an HTTP connection");
                tokio::time::sleep(ACCEPT_RETRY).await;
            }
        }
    }
}
