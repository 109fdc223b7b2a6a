//! Accepts client connections and assigns them to workers.
//!
//! `NodeActor` starts `ListenerActor` on the control thread. It owns the listening sockets, enforces `maxclients` and
//! protected mode, closes timed-out clients and rebalances the workers. It accepts `StopAccepting` and `Accept`. If it
//! stops, `NodeActor` restarts it.

mod balance;
pub mod messages;
mod overflow;
mod sockets;
mod timeouts;
mod tls;

use std::io::{self, Write};
use std::iter::repeat;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use actix::{
    Actor, ActorContext, AsyncContext, Context, Handler, Recipient, SpawnHandle, WrapFuture,
};
use almandine_acl::Login;
use almandine_audit::Via;
use almandine_catalog::params::Params;
use almandine_engine::clients::session::Session;
use almandine_engine::clients::{Client, Identity};
use almandine_engine::node::Node;
use almandine_platform::net::{self, OwnedSocket, UnixListener, register_listener, socket_id};
use almandine_resources::moment::now_ms;
use almandine_storage::formats::disk::spare::{self, is_out_of_files};
use socket2::{Socket as RawSocket, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tracing::{info, warn};

use self::balance::Balancer;
use self::messages::{Accept, StopAccepting};
use self::overflow::Grant;
pub(super) use self::overflow::{CLAIM, FULL};
pub use self::sockets::{Sockets, bind_all, bound_addresses};
pub(super) use self::timeouts::close_overdue;
use super::connection;
use super::connection::workers::{ConnectionPermit, Worker};
use super::connection::{ActorMailbox, ConnectionActor, Socket};
use super::endpoint;
use super::exit_guard::{Child, ChildExited, ExitGuard};
use super::handshake::Handshakes;
use super::stream::Stream;
use super::task;

/// Delay after a failed accept (out of file descriptors), to avoid a busy loop.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);

/// The interval between checks for timed-out clients.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// Accepts clients on the TCP, TLS and Unix sockets.
pub struct ListenerActor {
    node: Arc<Node>,
    connections: Arc<connection::Shared>,
    handshakes: Handshakes,
    sockets: Option<Sockets>,
    /// The tasks that own the sockets.
    accept_tasks: Vec<SpawnHandle>,
    workers: Vec<Worker>,
    slots: Rc<overflow::Slots>,
    parent: Recipient<ChildExited>,
    _exit_guard: ExitGuard,
}

impl ListenerActor {
    /// Creates a listener that accepts on `sockets` once started.
    pub fn new(
        node: Arc<Node>,
        connections: Arc<connection::Shared>,
        handshakes: Handshakes,
        sockets: Sockets,
        workers: Vec<Worker>,
        parent: Recipient<ChildExited>,
    ) -> Self {
        let _exit_guard = ExitGuard::new(Child::Listener, parent.clone());
        ListenerActor {
            node,
            connections,
            handshakes,
            sockets: Some(sockets),
            accept_tasks: Vec::new(),
            slots: Rc::default(),
            workers,
            parent,
            _exit_guard,
        }
    }

    fn acceptor(&self, port: Port, name: String) -> Acceptor {
        Acceptor {
            port,
            node: self.node.clone(),
            connections: self.connections.clone(),
            workers: self.workers.clone(),
            slots: self.slots.clone(),
            name,
            parent: self.parent.clone(),
        }
    }

    fn accept_on(&mut self, sockets: Sockets, ctx: &mut Context<Self>) -> io::Result<()> {
        info!(
            addresses = sockets.addresses().join(" "),
            "Listening for clients"
        );
        let both = |data, endpoint| {
            repeat(Port::Data)
                .zip(data)
                .chain(repeat(Port::Endpoint).zip(endpoint))
        };
        for (port, socket) in both(sockets.tcp, sockets.endpoint) {
            let acceptor = self.acceptor(port, socket.local_addr()?.to_string());
            let listener = register_listener(socket)?;
            let task = acceptor.accept_tcp(listener).into_actor(self);
            self.accept_tasks.push(ctx.spawn(task));
        }
        for (port, socket) in both(sockets.tls, sockets.endpoint_tls) {
            let acceptor = self.acceptor(port, socket.local_addr()?.to_string());
            let listener = register_listener(socket)?;
            let handshakes = self.handshakes.clone();
            let task = acceptor.accept_tls(listener, handshakes).into_actor(self);
            self.accept_tasks.push(ctx.spawn(task));
        }
        for socket in sockets.unix {
            let acceptor = self.acceptor(Port::Data, self.node.params().unixsocket.clone());
            let listener = UnixListener::register(socket)?;
            let task = acceptor.accept_unix(listener).into_actor(self);
            self.accept_tasks.push(ctx.spawn(task));
        }
        Ok(())
    }
}

impl ListenerActor {
    /// Periodically rebalances connections between workers, less often while there are none.
    fn rebalance(&self, mut balancer: Balancer, ctx: &mut Context<Self>) {
        let delay = if self.node.clients.count() + self.node.clients.entry_count() == 0
            || balancer.is_idle()
        {
            SWEEP_INTERVAL
        } else {
            balance::INTERVAL
        };
        ctx.run_later(delay, move |me, ctx| {
            balancer.rebalance(&me.node);
            me.connections
                .shard
                .available_threads
                .store(balancer.command_threads(), Ordering::Relaxed);
            me.rebalance(balancer, ctx);
        });
    }
}

impl Actor for ListenerActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        let sockets = self.sockets.take().unwrap_or_default();
        self.handle(Accept(Ok(sockets)), ctx);
        ctx.run_interval(SWEEP_INTERVAL, |me, _| {
            timeouts::close_overdue(&me.node, now_ms())
        });
        self.rebalance(Balancer::new(self.workers.clone()), ctx);
    }
}

impl Handler<Accept> for ListenerActor {
    type Result = ();

    fn handle(&mut self, Accept(sockets): Accept, ctx: &mut Context<Self>) {
        if let Err(error) = sockets.and_then(|sockets| self.accept_on(sockets, ctx)) {
            warn!(%error, "Cannot listen on a client socket");
            ctx.stop();
        }
    }
}

impl Handler<StopAccepting> for ListenerActor {
    type Result = ();

    fn handle(&mut self, _: StopAccepting, ctx: &mut Context<Self>) {
        // Actix drops the tasks before this actor yields, and the sender runs on the same thread.
        for task in self.accept_tasks.drain(..) {
            ctx.cancel_future(task);
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Port {
    Data,
    Endpoint,
}

/// Accepts connections on one listening socket.
#[derive(Clone)]
struct Acceptor {
    port: Port,
    node: Arc<Node>,
    connections: Arc<connection::Shared>,
    workers: Vec<Worker>,
    slots: Rc<overflow::Slots>,
    /// The socket's local address or path.
    name: String,
    parent: Recipient<ChildExited>,
}

impl Acceptor {
    async fn accept_tcp(self, listener: TcpListener) {
        loop {
            match listener.accept().await {
                Ok((stream, peer)) => self.admit_tcp(stream, peer).await,
                Err(error) => self.on_accept_error(&error).await,
            }
        }
    }

    async fn accept_unix(self, listener: UnixListener) {
        loop {
            match listener.accept().await {
                Ok(stream) => self.admit_unix(stream),
                Err(error) => self.on_accept_error(&error).await,
            }
        }
    }

    /// Handles a failed accept. When out of file descriptors, closes one that was reserved for this case so that the
    /// client can be sent an error.
    async fn on_accept_error(&self, error: &io::Error) {
        if is_out_of_files(error) && spare::release_reserved_fd() {
            return;
        }
        warn!(%error, "Accepting client connection");
        tokio::time::sleep(ACCEPT_RETRY).await;
    }

    async fn admit_tcp(&self, stream: TcpStream, peer: SocketAddr) {
        let params = self.node.params();
        let Some((stream, local)) = self.prepare_stream(stream, &params) else {
            return;
        };
        if let Some(refusal) = self.refusal(&params, Some(peer.ip())) {
            return self.refuse(stream, refusal);
        }
        if !self.is_full(&params) {
            return self.start_plain(stream.into(), peer, local, None);
        }
        let (place, me) = (overflow::take_place().await, self.clone());
        task::spawn_connection(async move {
            let (_place, mut stream) = (place, Stream::open(stream.into(), None)?);
            if let Some(grant) = me.grant_slot(&mut stream).await {
                me.start_plain(stream.detach()?.0, peer, local, Some(grant));
            }
            io::Result::Ok(())
        });
    }

    fn start_plain(
        &self,
        socket: OwnedSocket,
        peer: SocketAddr,
        local: String,
        grant: Option<Grant>,
    ) {
        if let Some(assignment) =
            self.assign_worker(peer.to_string(), local, socket_id(&socket), grant)
        {
            assignment.start(None, move || Socket::adopt(socket, None));
        }
    }

    /// Sets the socket options and returns the stream with its local address.
    fn prepare_stream(
        &self,
        stream: TcpStream,
        params: &Params,
    ) -> Option<(std::net::TcpStream, String)> {
        let local = stream
            .local_addr()
            .map_or_else(|_| self.name.clone(), |address| address.to_string());
        if let Err(error) = prepare(&stream, params) {
            warn!(%error, "Error setting up a connection");
            return None;
        }
        Some((stream.into_std().ok()?, local))
    }

    fn admit_unix(&self, stream: RawSocket) {
        let params = self.node.params();
        let full = self.is_full(&params).then_some(FULL);
        if let Some(refusal) = full.or_else(|| self.refusal(&params, None)) {
            return self.refuse(stream, refusal);
        }
        let name = format!("{}:0", self.name);
        if let Some(assignment) = self.assign_worker(name.clone(), name, socket_id(&stream), None) {
            assignment.start(None, move || Socket::adopt(stream.into(), None));
        }
    }

    /// Returns the error to send if the client must be rejected.
    fn refusal(&self, params: &Params, peer: Option<IpAddr>) -> Option<&'static str> {
        if !spare::refill_reserved_fds() {
            return Some(FULL);
        }
        let is_open = self.node.accounts.acl().allows_anonymous();
        protected_mode_error(params, !is_open, peer)
    }

    fn is_full(&self, params: &Params) -> bool {
        // Use the workers' counts, because the newest connections may not be in the client list yet.
        self.workers.iter().map(Worker::connections).sum::<usize>() >= params.maxclients
    }

    fn refuse(&self, mut stream: impl Write, reason: &str) {
        self.node.traffic.listeners.refuse();
        // The client may have disconnected already.
        let _ = stream.write_all(reason.as_bytes());
        drop(stream);
        // Reserve a file descriptor again if one was released for this connection.
        spare::refill_reserved_fds();
    }

    /// Chooses a worker for the connection.
    fn assign_worker(
        &self,
        peer: String,
        local: String,
        fd: i32,
        grant: Option<Grant>,
    ) -> Option<WorkerAssignment> {
        let limit = self.node.params().thread_busy_limit;
        let worker = balance::choose(&self.workers, limit)?;
        self.node.traffic.listeners.accept();
        Some(WorkerAssignment {
            port: self.port,
            identity: Identity {
                id: grant
                    .as_deref()
                    .copied()
                    .unwrap_or_else(|| self.node.clients.next_id()),
                peer,
                local,
                fd,
                worker: worker.index(),
            },
            node: self.node.clone(),
            connections: self.connections.clone(),
            parent: self.parent.clone(),
            permit: worker.permit(),
            grant,
        })
    }
}

/// An accepted connection's assignment to a worker.
struct WorkerAssignment {
    port: Port,
    node: Arc<Node>,
    connections: Arc<connection::Shared>,
    identity: Identity,
    parent: Recipient<ChildExited>,
    permit: ConnectionPermit,
    grant: Option<Grant>,
}

impl WorkerAssignment {
    /// Starts the connection's actor on the worker. For a TLS client, `tls` holds the user names from its certificate.
    fn start(
        self,
        tls: Option<Vec<String>>,
        open: impl FnOnce() -> io::Result<Socket> + Send + 'static,
    ) {
        let WorkerAssignment {
            port,
            node,
            connections,
            identity,
            parent,
            permit,
            grant,
        } = self;
        let is_running = permit.run(move |shard, permit| match open() {
            Ok(socket) if port == Port::Endpoint => endpoint::serve(socket, identity, tls, permit),
            Ok(socket) => {
                let exit_guard = ExitGuard::new(Child::Connection(identity.id), parent);
                ConnectionActor::create(|ctx| {
                    let mailbox = ActorMailbox::for_client(&ctx.address());
                    let client = Client::new(identity, Some(mailbox)).with_tls(tls);
                    let client = Arc::new(client);
                    node.clients.add(client.clone());
                    drop(grant);
                    let mut session = Box::new(Session::new(client, Login::new(&node.accounts)));
                    // A client certificate authenticates the user that it names.
                    if let Some(user) = session.authenticate_by_certificate(&node.accounts) {
                        node.audit
                            .add_certificate_login(&session.client, &user.name, Via::Data);
                    }
                    ConnectionActor::new(
                        node,
                        connections,
                        shard,
                        socket,
                        session,
                        permit,
                        exit_guard,
                    )
                });
            }
            Err(error) => {
                warn!(%error, "Cannot register a new connection on its worker; closing it")
            }
        });
        if !is_running {
            warn!("Dropping a connection because its worker has stopped");
        }
    }
}

/// Returns the error to send if protected mode rejects this client.
pub(super) fn protected_mode_error(
    params: &Params,
    has_password: bool,
    peer: Option<IpAddr>,
) -> Option<&'static str> {
    let is_remote = peer.is_some_and(|ip| !ip.to_canonical().is_loopback());
    (is_remote && params.protected_mode && !has_password).then_some(PROTECTED)
}

/// Sets `TCP_NODELAY` and the keepalive options.
pub(super) fn prepare(stream: &TcpStream, params: &Params) -> io::Result<()> {
    stream.set_nodelay(true)?;
    if params.tcp_keepalive > 0 {
        let idle = Duration::from_secs(params.tcp_keepalive);
        let times = TcpKeepalive::new()
            .with_time(idle)
            .with_interval((idle / 3).max(Duration::from_secs(1)));
        net::set_keepalive(stream, times, params.tcp_keepalive_probes)?;
    }
    Ok(())
}

/// The error for remote clients in protected mode.
const PROTECTED: &str = "-DENIED Almandine is running in protected mode because protected mode is enabled and no password \
    is set for the default user. In this mode connections are only accepted from the loopback interface. If you want to \
    connect from external computers, you may adopt one of the following solutions: 1) Disable protected mode by sending \
    the command 'CONFIG SET protected-mode no' from the loopback interface, when the node is not reachable from the \
    internet. 2) Set 'protected-mode no' in the configuration file and restart the node. 3) Start the node with the \
    '--protected-mode no' option. 4) Set a password with 'requirepass'.\r\n";
