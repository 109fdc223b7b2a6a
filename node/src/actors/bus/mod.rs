//! The cluster bus: authenticated links between nodes. Frame bodies are opaque to it.
//!
//! `ConfigActor` starts `BusActor` and receives its `BusReport`s. The actor owns the listening sockets and a
//! `BusLinkActor` for each connection, and accepts the messages in `messages.rs` and `channel.rs`. If it stops, the
//! process exits.
//!
//! ```text
//!   mod.rs   peers, links and redialling
//!     ├── link.rs           one actor for each connection
//!     │     ├── connection.rs   connection setup and frame I/O
//!     │     ├── greeting.rs     peer identity and session keys
//!     │     ├── authentication.rs   proofs of a common secret
//!     │     └── codec.rs        frame format
//!     ├── access.rs         access control
//!     ├── admission.rs      rejects duplicate node IDs
//!     ├── auth_failures.rs  logs failed authentication
//!     ├── channel.rs        connections for pub/sub, slot migration, search and the console
//!     ├── requests/         concurrent requests over a channel
//!     ├── settings.rs       identity, timeouts and limits
//!     └── watch.rs          distinguishes a process exit from a lost link
//! ```
//!
//! Links are bidirectional, so a peer is dialled only if there is no link in either direction. Two nodes that dial each
//! other at the same time get two links, and each sends on its older one. Addresses can change: if a different member
//! is found at a peer's address, the connection becomes a link to that member. Idle links carry keepalives and silent
//! links are closed, so that an unreachable peer does not look like an idle one.

pub mod access;
mod admission;
mod auth_failures;
mod authentication;
pub mod channel;
pub mod codec;
mod connection;
mod greeting;
mod link;
pub mod messages;
pub mod requests;
mod settings;
#[cfg(test)]
mod tests;
mod watch;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{SocketAddr, TcpListener as StdListener};
use std::sync::Arc;
use std::time::{Duration, Instant};

use actix::{
    Actor, Addr, AsyncContext, Context, Handler, Message, Recipient, SpawnHandle, WrapFuture,
};
use almandine_cluster::duplicates::ProcessId;
use almandine_engine::cluster::bus_counters::{BusCounters, DropReason};
use almandine_platform::net::register_listener;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tracing::{debug, error, warn};

use self::access::{Access, PeerAuth};
use self::admission::DuplicateGuard;
use self::auth_failures::AuthFailureLog;
use self::codec::{ClusterId, Frame, Kind, LinkError, NodeId};
use self::link::{Authenticated, BusLinkActor, Close, LinkClosed, Origin, SendFrame};
use self::messages::{BusReport, DialOnce, Forget, JoinCluster, KeepLink, Meet, Post, SetNodeId};
pub use self::settings::BusSettings;
use self::watch::Watch;
use super::backoff::Backoff;
use super::exit_guard::{Child, ChildExited, Exit, ExitGuard};

/// Mailbox capacity. Applies to `send` but not to `do_send`.
const MAILBOX: usize = 4096;
/// Maximum number of accepted connections that have not authenticated yet.
const UNAUTHENTICATED_MAX: usize = 128;
/// Delay after a failed accept (out of file descriptors), to avoid a busy loop.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);
/// After this many consecutive attempts without a greeting (the first handshake message), the address is assumed to
/// belong to another service. That service may log every attempt, so retries slow down.
const GREETING_FAILURES_MAX: u32 = 10;
const SLOW_RETRY: Duration = Duration::from_secs(5);

/// State shared by all links.
#[derive(Debug)]
struct Shared {
    settings: BusSettings,
    /// The addresses that the bus listens on.
    listen_addrs: Vec<SocketAddr>,
    node: Mutex<NodeId>,
    cluster: Mutex<ClusterId>,
    access: Mutex<Arc<Access>>,
    counters: Arc<BusCounters>,
}

impl Shared {
    fn node(&self) -> NodeId {
        *self.node.lock()
    }

    fn cluster(&self) -> ClusterId {
        *self.cluster.lock()
    }

    fn access(&self) -> Arc<Access> {
        self.access.lock().clone()
    }

    fn frame(&self, kind: Kind, body: Bytes) -> Frame {
        Frame {
            kind,
            cluster: self.cluster(),
            body,
        }
    }
}

/// An address to dial.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Target {
    address: String,
    /// The expected peer, or `None` to accept any node.
    peer: Option<NodeId>,
}

impl Target {
    fn host_and_port(&self) -> io::Result<(&str, u16)> {
        let host_and_port = self.address.rsplit_once(':');
        let host_and_port = host_and_port.and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let (host, port) = host_and_port.ok_or(io::ErrorKind::InvalidInput)?;
        Ok((host.trim_matches(['[', ']']), port))
    }
}

/// Maintains the links to the other nodes.
pub struct BusActor {
    shared: Arc<Shared>,
    sockets: Vec<StdListener>,
    owner: Recipient<BusReport>,
    /// When the protected mode warning was last logged.
    protected_warned_at: Option<Instant>,
    wanted: BTreeMap<NodeId, WantedLink>,
    links: BTreeMap<u64, Link>,
    /// Peers whose process has exited. The exit is reported once their last link is closed.
    exited: BTreeSet<NodeId>,
    duplicate_guard: DuplicateGuard,
    auth_failures: AuthFailureLog,
    /// The actors that take inbound channels.
    services: BTreeMap<channel::Service, Recipient<channel::Incoming>>,
    next_link: u64,
    _exit_guard: ExitGuard,
}

/// A peer that is redialled whenever it has no link.
#[derive(Default)]
struct WantedLink {
    address: String,
    backoff: Backoff,
    /// Consecutive attempts that received no valid greeting.
    greeting_failures: u32,
    /// The timer for the next attempt.
    retry: Option<SpawnHandle>,
}

struct Link {
    actor: Addr<BusLinkActor>,
    remote: Option<SocketAddr>,
    /// The dialled target, for an outbound link.
    target: Option<Target>,
    /// The peer and the time it authenticated.
    up: Option<(NodeId, Instant)>,
    /// The peer's process, once it has authenticated.
    process: Option<ProcessId>,
    /// The credentials that the peer presented.
    auth: PeerAuth,
    /// Set if the connection carries no frames and only detects a process exit.
    watch: Option<Watch>,
}

/// An inbound connection. The accept task waits until this is handled before it accepts the next one.
#[derive(Debug, Message)]
#[rtype(result = "()")]
struct Accepted(TcpStream);

impl BusActor {
    /// Creates a bus that accepts on `sockets` once started and reports to `owner`.
    pub fn new(
        settings: BusSettings,
        sockets: Vec<StdListener>,
        counters: Arc<BusCounters>,
        owner: Recipient<BusReport>,
        exit_guard: ExitGuard,
    ) -> Self {
        let (node, cluster) = (Mutex::new(settings.node), Mutex::new(settings.cluster));
        let access = Mutex::new(Arc::new(settings.access.clone()));
        let listen_addrs = sockets.iter().filter_map(|socket| socket.local_addr().ok());
        BusActor {
            shared: Arc::new(Shared {
                settings,
                listen_addrs: listen_addrs.collect(),
                node,
                cluster,
                access,
                counters,
            }),
            sockets,
            owner,
            protected_warned_at: None,
            wanted: BTreeMap::new(),
            links: BTreeMap::new(),
            exited: BTreeSet::new(),
            duplicate_guard: DuplicateGuard::default(),
            auth_failures: AuthFailureLog::default(),
            services: BTreeMap::new(),
            next_link: 0,
            _exit_guard: exit_guard,
        }
    }

    fn listen(&self, socket: StdListener, ctx: &mut Context<Self>) -> io::Result<()> {
        socket.set_nonblocking(true)?;
        // Peers treat a closed port as proof that this process has exited, so leak a descriptor to keep it open.
        std::mem::forget(socket.try_clone()?);
        let listener = register_listener(socket)?;
        let me = ctx.address();
        let accepting = async move {
            loop {
                match listener.accept().await {
                    Ok((stream, _)) => {
                        // The task is cancelled when the actor stops.
                        let _ = me.send(Accepted(stream)).await;
                    }
                    Err(error) => {
                        warn!(%error, "Cannot accept a cluster bus connection");
                        tokio::time::sleep(ACCEPT_RETRY).await;
                    }
                }
            }
        };
        ctx.spawn(accepting.into_actor(self));
        Ok(())
    }

    fn open(&mut self, origin: Origin, ctx: &mut Context<Self>) {
        let link_id = self.next_link;
        self.next_link += 1;
        let remote = match &origin {
            Origin::Dial(target) | Origin::Channel(target, _) => target.address.parse().ok(),
            Origin::Watch { process, .. } => Some(process.addr),
            Origin::Accepted(stream) => stream.peer_addr().ok(),
        };
        let (target, watch) = match &origin {
            Origin::Dial(target) | Origin::Channel(target, _) => (Some(target.clone()), None),
            &Origin::Watch { peer, process } => {
                let (process, setup) = (Some(process), Duration::ZERO);
                (
                    None,
                    Some(Watch {
                        peer,
                        process,
                        setup,
                    }),
                )
            }
            Origin::Accepted(_) => (None, None),
        };
        let exit_guard = ExitGuard::new(Child::BusLink(link_id), ctx.address().recipient());
        let link = BusLinkActor::new(
            link_id,
            origin,
            self.shared.clone(),
            ctx.address(),
            self.owner.clone(),
            exit_guard,
        );
        let link = Link {
            actor: link.start(),
            remote,
            target,
            up: None,
            process: None,
            auth: PeerAuth::default(),
            watch,
        };
        self.links.insert(link_id, link);
    }

    fn links_to(&self, peer: NodeId) -> impl Iterator<Item = &Link> {
        let is_to = move |link: &&Link| link.up.is_some_and(|(linked, _)| linked == peer);
        self.links.values().filter(is_to)
    }

    fn is_dialling(&self, peer: NodeId) -> bool {
        let mut dialled = self.links.values().filter(|link| link.up.is_none());
        dialled.any(|link| {
            let target = link.target.as_ref();
            target.is_some_and(|target| target.peer == Some(peer))
        })
    }

    /// Dials a wanted peer after `delay`, unless a link exists or an attempt is in progress or scheduled.
    fn ensure_link(&mut self, peer: NodeId, delay: Duration, ctx: &mut Context<Self>) {
        let has_link = self.links_to(peer).next().is_some() || self.is_dialling(peer);
        let Some(wanted) = self.wanted.get_mut(&peer) else {
            return;
        };
        if has_link || wanted.retry.is_some() {
            return;
        }
        if delay > Duration::ZERO {
            let retry = ctx.run_later(delay, move |me, ctx| {
                if let Some(wanted) = me.wanted.get_mut(&peer) {
                    wanted.retry = None;
                    me.ensure_link(peer, Duration::ZERO, ctx);
                }
            });
            wanted.retry = Some(retry);
            return;
        }
        let target = Target {
            address: wanted.address.clone(),
            peer: Some(peer),
        };
        self.open(Origin::Dial(target), ctx);
    }

    fn on_link_closed(&mut self, link_id: u64, reason: &LinkError, ctx: &mut Context<Self>) {
        let Some(link) = self.links.remove(&link_id) else {
            return;
        };
        debug!(link = link_id, reason = %reason, "Cluster bus link closed");
        if reason.drop_reason() == Some(DropReason::Protected) {
            self.warn_protected_mode();
        }
        if let (Some(remote), None) = (link.remote, link.up) {
            self.auth_failures.record(remote, reason);
        }
        let uptime = link.up.map(|(_, since)| since.elapsed());
        if let Some(watch) = link.watch {
            self.on_watch_closed(watch, reason, ctx);
        } else if let Some((peer, _)) = link.up {
            if self.links_to(peer).next().is_none() {
                self.duplicate_guard.disconnected(peer);
                self.owner.do_send(BusReport::LinkLost { peer });
                if self.exited.remove(&peer) {
                    self.owner.do_send(BusReport::ProcessExited { peer });
                }
            }
            self.redial(peer, uptime, ctx);
        } else if let Some(Target { address, peer }) = link.target {
            if reason.drop_reason() == Some(DropReason::Duplicate) {
                self.duplicate_guard.warn_duplicate_id(&address);
            }
            match peer {
                // The attempt has waited long enough itself. A further delay would prolong a cut that has ended.
                Some(peer) if reason.drop_reason() == Some(DropReason::IdleTimeout) => {
                    self.record_greeting(peer, true);
                    self.ensure_link(peer, Duration::ZERO, ctx);
                }
                Some(peer) => {
                    if reason.drop_reason() == Some(DropReason::Outdated) {
                        self.owner.do_send(BusReport::Outdated { peer });
                    }
                    self.record_greeting(peer, reason.drop_reason() != Some(DropReason::Greeting));
                    self.redial(peer, None, ctx);
                }
                None => self.owner.do_send(BusReport::Unreachable {
                    address,
                    is_self: reason.drop_reason() == Some(DropReason::SelfConnection),
                    reason: reason.to_string(),
                }),
            }
        }
    }

    fn redial(&mut self, peer: NodeId, uptime: Option<Duration>, ctx: &mut Context<Self>) {
        let Some(wanted) = self.wanted.get_mut(&peer) else {
            return;
        };
        let delay = match wanted.greeting_failures < GREETING_FAILURES_MAX {
            true => wanted.backoff.next(uptime),
            false => SLOW_RETRY,
        };
        self.ensure_link(peer, delay, ctx);
    }

    /// Resets or increments the peer's count of consecutive greeting failures.
    fn record_greeting(&mut self, peer: NodeId, may_be_node: bool) {
        if let Some(wanted) = self.wanted.get_mut(&peer) {
            wanted.greeting_failures = if may_be_node {
                0
            } else {
                wanted.greeting_failures + 1
            };
        }
    }

    /// Handles an outbound link that has authenticated. If it reached a node other than the expected peer and that node
    /// already has a link, the new link is closed.
    fn on_dial_succeeded(&mut self, target: Target, found: Authenticated, ctx: &mut Context<Self>) {
        let Authenticated {
            link,
            peer,
            cluster,
            ..
        } = found;
        match target.peer {
            Some(expected) if expected == peer => return,
            Some(expected) => self.redial(expected, None, ctx),
            None => self.owner.do_send(BusReport::Met {
                peer,
                cluster,
                address: target.address,
            }),
        }
        if self.links_to(peer).nth(1).is_some()
            && let Some(link) = self.links.get(&link)
        {
            link.actor.do_send(Close);
        }
    }
}

impl Actor for BusActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.set_mailbox_capacity(MAILBOX);
        for socket in std::mem::take(&mut self.sockets) {
            if let Err(error) = self.listen(socket, ctx) {
                error!(%error, "Cannot listen on a cluster bus socket; peers cannot connect to that address");
            }
        }
    }
}

impl Handler<Accepted> for BusActor {
    type Result = ();

    fn handle(&mut self, Accepted(stream): Accepted, ctx: &mut Context<Self>) {
        let is_unauthenticated =
            |link: &&Link| link.up.is_none() && link.target.is_none() && link.watch.is_none();
        if self.links.values().filter(is_unauthenticated).count() >= UNAUTHENTICATED_MAX {
            self.shared
                .counters
                .record_drop(DropReason::TooManyConnections);
            return;
        }
        self.open(Origin::Accepted(stream), ctx);
    }
}

impl Handler<LinkClosed> for BusActor {
    type Result = ();

    fn handle(&mut self, LinkClosed { link, reason }: LinkClosed, ctx: &mut Context<Self>) {
        self.on_link_closed(link, &reason, ctx);
    }
}

impl Handler<ChildExited> for BusActor {
    type Result = ();

    fn handle(&mut self, ChildExited { child, exit }: ChildExited, ctx: &mut Context<Self>) {
        let Child::BusLink(link_id) = child else {
            return;
        };
        if exit == Exit::Panicked {
            error!(link = link_id, "Cluster bus link panicked; closing it");
        }
        // No-op if the link has already sent `LinkClosed`.
        self.on_link_closed(link_id, &LinkError::Closed, ctx);
    }
}

impl Handler<KeepLink> for BusActor {
    type Result = ();

    fn handle(&mut self, KeepLink { peer, address }: KeepLink, ctx: &mut Context<Self>) {
        let wanted = self.wanted.entry(peer).or_default();
        if wanted.address != address {
            wanted.address = address;
            // The backoff applied to the old address, so dial the new one immediately.
            wanted.backoff = Backoff::default();
            wanted.greeting_failures = 0;
            if let Some(retry) = wanted.retry.take() {
                ctx.cancel_future(retry);
            }
        }
        self.ensure_link(peer, Duration::ZERO, ctx);
    }
}

impl Handler<Forget> for BusActor {
    type Result = ();

    fn handle(&mut self, Forget { peer }: Forget, ctx: &mut Context<Self>) {
        if let Some(retry) = self.wanted.remove(&peer).and_then(|wanted| wanted.retry) {
            ctx.cancel_future(retry);
        }
        for link in self.links.values() {
            let dialled = link.target.as_ref().and_then(|target| target.peer);
            let watched = link.watch.map(|watch| watch.peer);
            if link.up.map(|(linked, _)| linked).or(dialled).or(watched) == Some(peer) {
                link.actor.do_send(Close);
            }
        }
    }
}

impl Handler<Meet> for BusActor {
    type Result = ();

    fn handle(&mut self, Meet { address }: Meet, ctx: &mut Context<Self>) {
        let target = Target {
            address,
            peer: None,
        };
        self.open(Origin::Dial(target), ctx);
    }
}

impl Handler<DialOnce> for BusActor {
    type Result = ();

    fn handle(&mut self, DialOnce { peer, address }: DialOnce, ctx: &mut Context<Self>) {
        let target = Target {
            address,
            peer: Some(peer),
        };
        // Several nodes may report the same address at once.
        let mut dialled = self.links.values().filter(|link| link.up.is_none());
        let in_progress = dialled.any(|link| link.target.as_ref() == Some(&target));
        if !in_progress && self.links_to(peer).next().is_none() {
            self.open(Origin::Dial(target), ctx);
        }
    }
}

impl Handler<Post> for BusActor {
    type Result = ();

    fn handle(&mut self, Post { to, kind, body }: Post, _: &mut Context<Self>) {
        if body.len() > codec::BODY_MAX {
            self.shared.counters.record_drop(DropReason::Length);
            return;
        }
        match self.links_to(to).next() {
            Some(link) => link.actor.do_send(SendFrame(self.shared.frame(kind, body))),
            None => self.shared.counters.record_drop(DropReason::NoLink),
        }
    }
}

impl Handler<SetNodeId> for BusActor {
    type Result = ();

    /// Closes all links, because peers identify a link by the node ID in its greeting.
    fn handle(&mut self, SetNodeId(node): SetNodeId, _: &mut Context<Self>) {
        *self.shared.node.lock() = node;
        for link in self.links.values() {
            link.actor.do_send(Close);
        }
    }
}

impl Handler<JoinCluster> for BusActor {
    type Result = ();

    fn handle(&mut self, JoinCluster(cluster): JoinCluster, _: &mut Context<Self>) {
        *self.shared.cluster.lock() = cluster;
    }
}
