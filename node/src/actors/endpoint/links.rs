//! One worker's links to the owners. All its clients share them.

use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use actix::Addr;
use almandine_cluster::id::NodeId;
use almandine_engine::cluster::ClusterView;
use almandine_engine::node::Node;
use almandine_forwarding::wire::{Hello, Request, Response, Status};
use tokio::sync::Notify;
use tracing::{debug, warn};

use super::router::SharedRouter;
use crate::actors::bus::channel::{Bus, Service};
use crate::actors::bus::messages::DialOnce;
use crate::actors::owner::transport::{self, LinkEnd};
use crate::actors::owner::{Connect, OwnerActor, is_suspected};
use crate::actors::task::{self, AbortOnDrop};

/// The delay before the next attempt to connect grows by this much, up to [`FAILURES_MAX`] times.
const REDIAL_STEP: Duration = Duration::from_millis(10);
const FAILURES_MAX: u32 = 30;

pub(super) struct Links {
    node: Arc<Node>,
    own: Addr<OwnerActor>,
    pub(super) bus: Option<Bus>,
    hello: Hello,
    open: BTreeMap<NodeId, Link>,
    /// The number of consecutive failures, and the time of the next attempt.
    failures: BTreeMap<NodeId, (u32, Instant)>,
}

struct Link {
    unsent: Vec<Request>,
    has_unsent: Rc<Notify>,
    status: Option<Status>,
    /// From the last status of a primary.
    answered: u64,
    awaits_status: bool,
    _task: AbortOnDrop,
}

impl Links {
    pub(super) fn new(node: Arc<Node>, own: Addr<OwnerActor>, worker: usize, origin: u64) -> Links {
        let hello = Hello {
            worker,
            origin,
            generation: 0,
        };
        Links {
            node,
            own,
            bus: None,
            hello,
            open: BTreeMap::new(),
            failures: BTreeMap::new(),
        }
    }

    pub(super) fn status(&self, peer: NodeId) -> Option<Status> {
        self.open.get(&peer)?.status
    }

    pub(super) fn answered(&self, peer: NodeId) -> u64 {
        self.open.get(&peer).map_or(0, |link| link.answered)
    }

    pub(super) fn set_status(&mut self, peer: NodeId, status: Option<Status>) {
        self.failures.remove(&peer);
        if let Some(link) = self.open.get_mut(&peer) {
            link.status = status;
            link.answered = status.map_or(link.answered, |status| status.answered);
            link.awaits_status = false;
        }
    }

    /// Queues a request, which leaves after the other ready connections have run.
    pub(super) fn send(&mut self, peer: NodeId, request: Request) {
        if let Some(link) = self.open.get_mut(&peer) {
            if link.unsent.is_empty() {
                link.has_unsent.notify_one();
            }
            link.unsent.push(request);
        }
    }

    /// Asks a connected peer for its status.
    pub(super) fn probe(&mut self, peer: NodeId) {
        if self
            .open
            .get_mut(&peer)
            .is_some_and(|link| !std::mem::replace(&mut link.awaits_status, true))
        {
            self.send(peer, Request::Probe);
        }
    }

    /// Opens a link, unless there is one or the last attempt was too recent.
    pub(super) fn connect(&mut self, peer: NodeId, view: &ClusterView, router: &SharedRouter) {
        if self.open.contains_key(&peer)
            || self
                .failures
                .get(&peer)
                .is_some_and(|(_, next)| Instant::now() < *next)
        {
            return;
        }
        let (own, other) = transport::link();
        let remote = if peer == view.myself {
            self.own.do_send(Connect(peer, other));
            None
        } else if let Some((bus, to)) = self.bus.clone().zip(DialOnce::member(&view.topology, peer))
        {
            let node = self.node.clone();
            Some(async move {
                transport::carry(bus.dial(Service::Endpoint, to).await?, other, || {
                    is_suspected(&node, peer)
                })
                .await
            })
        } else {
            return;
        };
        let has_unsent = Rc::new(Notify::new());
        let _task = AbortOnDrop(task::spawn(run(
            router.clone(),
            peer,
            has_unsent.clone(),
            own,
            remote,
        )));
        self.open.insert(
            peer,
            Link {
                unsent: Vec::new(),
                has_unsent,
                status: None,
                answered: 0,
                awaits_status: true,
                _task,
            },
        );
        self.hello.generation += 1;
        self.send(peer, Request::Hello(self.hello));
    }

    pub(super) fn on_closed(&mut self, peer: NodeId) {
        self.open.remove(&peer);
        let count = self
            .failures
            .get(&peer)
            .map_or(0, |(count, _)| count.saturating_add(1));
        self.failures.insert(
            peer,
            (
                count,
                Instant::now() + REDIAL_STEP * count.min(FAILURES_MAX),
            ),
        );
        if count == FAILURES_MAX && !is_suspected(&self.node, peer) {
            warn!(primary = %self.node.label(peer), "A primary accepts no forwarded requests. Check that it has an endpoint-port");
        }
    }

    /// Closes the other links, and forgets their failures.
    pub(super) fn retain(&mut self, is_needed: impl Fn(NodeId) -> bool) {
        self.open.retain(|&peer, _| is_needed(peer));
        self.failures.retain(|&peer, _| is_needed(peer));
    }
}

async fn run(
    router: SharedRouter,
    peer: NodeId,
    has_unsent: Rc<Notify>,
    LinkEnd {
        sender,
        mut receiver,
    }: LinkEnd<Request, Response>,
    remote: Option<impl Future<Output = io::Result<()>>>,
) {
    let sending = async {
        while let Ok(permit) = sender.reserve().await {
            has_unsent.notified().await;
            if let Some(link) = router.borrow_mut().links.open.get_mut(&peer) {
                permit.send(std::mem::take(&mut link.unsent));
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
        while let Some(responses) = receiver.recv().await {
            router.borrow_mut().dispatch(peer, responses);
        }
    };
    let forever = std::future::pending::<()>;
    tokio::select! {
        biased;
        () = async { sending.await; forever().await } => {}
        () = async { carrying.await; forever().await } => {}
        () = receiving => {}
    }
    router.borrow_mut().on_link_closed(peer);
}
