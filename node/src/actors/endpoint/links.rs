//! One worker's links to the owners. All its clients share them.

use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use actix::Addr;
use almandine_cluster::id::NodeId;
use almandine_cluster::topology::ExternalPrimary;
use almandine_cluster::version::UPGRADE_STEP;
use almandine_cluster::view::Verdict;
use almandine_engine::cluster::ClusterView;
use almandine_engine::node::Node;
use almandine_forwarding::wire::{Hello, REVISION, REVISION_QUERY, Request, Response, Status};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

use super::router::SharedRouter;
use super::targets::Peer;
use crate::actors::bus::channel::{Bus, Service};
use crate::actors::bus::messages::DialOnce;
use crate::actors::handshake::Handshakes;
use crate::actors::owner::transport::{self, Delivery, LinkEnd, Silence};
use crate::actors::owner::{Connect, OwnerActor, is_site_unreachable, is_suspected};
use crate::actors::site_link::{self, Client, DIAL_TIMEOUT};
use crate::actors::task::{self, AbortOnDrop};

/// The delay before the next attempt to connect grows by this much, up to [`FAILURES_MAX`] times.
const REDIAL_STEP: Duration = Duration::from_millis(10);
const FAILURES_MAX: u32 = 30;
/// For this long after the next attempt was due, a failure shows that the peer is down.
const FAILURE_LIFETIME: Duration = Duration::from_secs(1);
/// An owner sends something four times in this interval, unless a command keeps it busy.
const QUIET_MAX: Duration = Duration::from_secs(1);

/// Moves the messages of a link to another process.
type Carrier = Pin<Box<dyn Future<Output = io::Result<()>>>>;

pub(super) struct Links {
    node: Arc<Node>,
    own: Addr<OwnerActor>,
    pub(super) bus: Option<Bus>,
    pub(super) handshakes: Handshakes,
    hello: Hello,
    open: BTreeMap<Peer, Link>,
    /// The number of consecutive failures, and the time of the next attempt.
    failures: BTreeMap<Peer, (u32, Instant)>,
}

struct Link {
    unsent: Vec<Request>,
    has_unsent: Rc<Notify>,
    status: Option<Status>,
    /// From the last status of a primary.
    answered: u64,
    awaits_status: bool,
    has_reported: bool,
    /// Whether the owner has reported a revision that decodes our messages. A node of another site may be too old.
    is_usable: bool,
    /// The unanswered queries for the revision.
    queries: usize,
    /// `None` within this process.
    silence: Option<Rc<Silence>>,
    _task: AbortOnDrop,
}

impl Links {
    pub(super) fn new(
        node: Arc<Node>,
        own: Addr<OwnerActor>,
        handshakes: Handshakes,
        worker: usize,
        origin: u64,
    ) -> Links {
        let hello = Hello {
            worker,
            origin,
            generation: 0,
        };
        Links {
            node,
            own,
            bus: None,
            handshakes,
            hello,
            open: BTreeMap::new(),
            failures: BTreeMap::new(),
        }
    }

    pub(super) fn status(&self, peer: &Peer) -> Option<Status> {
        self.open.get(peer).filter(|link| link.is_usable)?.status
    }

    pub(super) fn set_revision(&mut self, peer: &Peer, revision: u8) {
        if let Some(link) = self.open.get_mut(peer) {
            link.queries = link.queries.saturating_sub(1);
            link.is_usable = revision >= REVISION;
            if !link.is_usable {
                warn!("Cannot forward requests to the other site: {UPGRADE_STEP}");
            }
        }
    }

    /// Asks a former primary for a response that follows all its answers so far. A status may be on its way already,
    /// but an owner sends its revision only on request.
    pub(super) fn await_former_primary(&mut self, peer: &Peer) {
        self.probe(peer);
        if let Some(link) = self.open.get_mut(peer) {
            link.queries += 1;
            self.send(peer, REVISION_QUERY);
        }
    }

    /// Unlike [`is_suspected`], this is false while the failure detector has yet to hear of the peer.
    fn is_suspected(&self, peer: &Peer) -> bool {
        let (Peer::Member(id), Some(cluster)) = (peer, &self.node.cluster) else {
            return false;
        };
        let detector = cluster.detector.get();
        (detector.peers.get(id)).is_some_and(|it| it.verdict != Verdict::Reachable)
    }

    /// Whether the peer is known not to act as a primary, or cannot be reached.
    pub(super) fn is_down(&self, peer: &Peer) -> bool {
        let has_failed = |(_, next): &(u32, Instant)| next.elapsed() < FAILURE_LIFETIME;
        match self.open.get(peer).filter(|link| link.has_reported) {
            Some(link) if link.silence.is_none() => link.status.is_none(),
            Some(link) => link.status.is_none() || self.is_suspected(peer),
            None => self.failures.get(peer).is_some_and(has_failed) || self.is_suspected(peer),
        }
    }

    /// Whether a former primary is alive, and has yet to respond to [`Links::await_former_primary`].
    pub(super) fn is_handing_over(&self, peer: &Peer) -> bool {
        self.open.get(peer).is_some_and(|link| {
            (link.awaits_status || link.queries > 0)
                && link
                    .silence
                    .as_ref()
                    .is_some_and(|it| it.get() <= QUIET_MAX)
                && !self.is_suspected(peer)
        })
    }

    /// Whether a former primary may have failed before it could pass on its last messages.
    pub(super) fn is_lost(&self, peer: &Peer) -> bool {
        match peer {
            Peer::Member(_) => self.is_suspected(peer) || self.failures.contains_key(peer),
            Peer::Remote(_) => true,
            Peer::Foreign(_) => false,
        }
    }

    pub(super) fn answered(&self, peer: &Peer) -> u64 {
        self.open.get(peer).map_or(0, |link| link.answered)
    }

    pub(super) fn set_status(&mut self, peer: &Peer, status: Option<Status>) {
        self.failures.remove(peer);
        if let Some(link) = self.open.get_mut(peer) {
            link.status = status;
            link.answered = status.map_or(link.answered, |status| status.answered);
            (link.awaits_status, link.has_reported) = (false, true);
        }
    }

    /// Queues a request, which leaves after the other ready connections have run.
    pub(super) fn send(&mut self, peer: &Peer, request: Request) {
        if let Some(link) = self.open.get_mut(peer) {
            if link.unsent.is_empty() {
                link.has_unsent.notify_one();
            }
            link.unsent.push(request);
        }
    }

    /// Asks a connected peer for its status.
    pub(super) fn probe(&mut self, peer: &Peer) {
        if self
            .open
            .get_mut(peer)
            .is_some_and(|link| !std::mem::replace(&mut link.awaits_status, true))
        {
            self.send(peer, Request::Probe);
        }
    }

    /// Opens a link, unless there is one or the last attempt was too recent.
    pub(super) fn connect(&mut self, peer: &Peer, view: &ClusterView, router: &SharedRouter) {
        if self.open.contains_key(peer)
            || self
                .failures
                .get(peer)
                .is_some_and(|(_, next)| Instant::now() < *next)
        {
            return;
        }
        let (own, other) = transport::link();
        let silence = Rc::new(Silence::default());
        let remote: Option<Carrier> = match *peer {
            Peer::Member(id) if id == view.myself => {
                self.own.do_send(Connect(id, other));
                None
            }
            Peer::Member(id) => {
                let Some((bus, to)) = self.bus.clone().zip(DialOnce::member(&view.topology, id))
                else {
                    return;
                };
                let node = self.node.clone();
                Some(Box::pin(carry(node, bus, to, other, silence.clone())))
            }
            Peer::Remote(ref to) => Some(self.dial_site(to.clone(), view, other, silence.clone())),
            Peer::Foreign(_) => return,
        };
        let has_unsent = Rc::new(Notify::new());
        let silence = remote.is_some().then_some(silence);
        let _task = AbortOnDrop(task::spawn(run(
            router.clone(),
            peer.clone(),
            has_unsent.clone(),
            own,
            remote,
        )));
        self.open.insert(
            peer.clone(),
            Link {
                unsent: Vec::new(),
                has_unsent,
                status: None,
                answered: 0,
                awaits_status: true,
                has_reported: false,
                is_usable: false,
                queries: 1,
                silence,
                _task,
            },
        );
        self.hello.generation += 1;
        self.send(peer, Request::Hello(self.hello));
        self.send(peer, REVISION_QUERY);
    }

    fn dial_site(
        &self,
        to: Rc<ExternalPrimary>,
        view: &ClusterView,
        end: LinkEnd<Response, Request>,
        silence: Rc<Silence>,
    ) -> Carrier {
        let (node, handshakes) = (self.node.clone(), self.handshakes.clone());
        let (cluster, myself) = (view.topology.cluster.to_hex(), view.myself.to_hex());
        let is_first_retry = matches!(self.failures.get(&Peer::Remote(to.clone())), Some((0, _)));
        Box::pin(async move {
            let dial = async {
                let params = node.params();
                let mut client =
                    Client::open(&node, &handshakes, &to, &site_link::login(&params)).await?;
                client
                    .call(&["CLUSTER", "SITELINK", "FORWARD", &cluster, &myself].map(str::as_bytes))
                    .await?;
                io::Result::Ok(client.into_stream())
            };
            let dialled = timeout(DIAL_TIMEOUT, dial)
                .await
                .unwrap_or_else(|late| Err(late.into()));
            if is_first_retry && let Err(error) = &dialled {
                warn!(primary = %to, %error, "Cannot forward requests to the other site");
            }
            transport::carry_between_sites(dialled?, end, &silence, || is_site_unreachable(&node))
                .await
        })
    }

    pub(super) fn on_closed(&mut self, peer: &Peer) {
        self.open.remove(peer);
        let count = self
            .failures
            .get(peer)
            .map_or(0, |(count, _)| count.saturating_add(1));
        self.failures.insert(
            peer.clone(),
            (
                count,
                Instant::now() + REDIAL_STEP * count.min(FAILURES_MAX),
            ),
        );
        if let Peer::Member(peer) = *peer
            && count == FAILURES_MAX
            && !is_suspected(&self.node, peer)
        {
            warn!(primary = %self.node.label(peer), "A primary accepts no forwarded requests. Check that it has an endpoint-port");
        }
    }

    /// Closes the other links, and forgets their failures.
    pub(super) fn retain(&mut self, is_needed: impl Fn(&Peer) -> bool) {
        self.open.retain(|peer, _| is_needed(peer));
        self.failures.retain(|peer, _| is_needed(peer));
    }
}

/// Carries a link to a member. Silence may mean a slow command, or that a firewall has forgotten this one connection.
/// If a second connection hears from the owner while the first stays silent, it is the latter.
async fn carry(
    node: Arc<Node>,
    bus: Bus,
    to: DialOnce,
    end: LinkEnd<Response, Request>,
    silence: Rc<Silence>,
) -> io::Result<()> {
    let peer = NodeId::new(to.peer);
    let channel = bus.dial(Service::Endpoint, to.clone()).await?;
    let probe = async || {
        bus.dial(Service::Endpoint, to.clone())
            .await?
            .reader
            .read()
            .await
    };
    let is_forgotten = async {
        loop {
            sleep(QUIET_MAX).await;
            if silence.get() > QUIET_MAX
                && timeout(QUIET_MAX, probe()).await.is_ok_and(|it| it.is_ok())
            {
                sleep(QUIET_MAX).await;
                if silence.get() > 2 * QUIET_MAX {
                    break;
                }
            }
        }
    };
    tokio::select! {
        biased;
        result = transport::carry(channel, end, &silence, || is_suspected(&node, peer)) => result,
        () = is_forgotten => {
            warn!(primary = %node.label(peer), "A connection that forwards requests has stopped working, although a new one works. Replacing it");
            Err(io::ErrorKind::TimedOut.into())
        }
    }
}

async fn run(
    router: SharedRouter,
    peer: Peer,
    has_unsent: Rc<Notify>,
    LinkEnd {
        sender,
        mut receiver,
    }: LinkEnd<Request, Response>,
    remote: Option<Carrier>,
) {
    let sending = async {
        while let Ok(permit) = sender.reserve().await {
            has_unsent.notified().await;
            if let Some(link) = router.borrow_mut().links.open.get_mut(&peer) {
                permit.send(Delivery::new(std::mem::take(&mut link.unsent)));
            }
        }
    };
    let carrying = async {
        if let Some(remote) = remote
            && let Err(error) = remote.await
        {
            debug!(%error, "The link to a primary has closed");
        }
    };
    // Only this ends the link, so that every response that has arrived is handled.
    let receiving = async {
        while let Some(delivery) = receiver.recv().await {
            router.borrow_mut().dispatch(&peer, delivery.messages);
        }
    };
    let forever = std::future::pending::<()>;
    tokio::select! {
        biased;
        () = async { sending.await; forever().await } => {}
        () = async { carrying.await; forever().await } => {}
        () = receiving => {}
    }
    router.borrow_mut().on_link_closed(&peer);
}
