//! Connects the clients of one worker with the current primaries.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Waker;
use std::time::{Duration, Instant};

use actix::Addr;
use almandine_cluster::id::{NodeId, ShardId};
use almandine_cluster::slot::Slot;
use almandine_endpoint::{Incident, Routes};
use almandine_engine::cluster::ClusterView;
use almandine_engine::commands::table;
use almandine_engine::node::Node;
use almandine_forwarding::policy::Policies;
use almandine_forwarding::wire::{
    self, Attach, AttachmentId, Batch, Event, Request, Response, SessionKey,
};
use sha2::{Digest, Sha256};
use tokio::sync::Notify;

use super::Drain;
use super::links::Links;
use crate::actors::owner::OwnerActor;

/// The view is polled at this interval when clients have just begun to wait, and less often later.
const POLL_MIN: Duration = Duration::from_millis(1);
const POLL_MAX: Duration = Duration::from_millis(50);
/// How long a former primary has to say which batches it has not run.
const GRACE: Duration = Duration::from_millis(50);
/// Client IDs have this bit, and no higher one, so they differ from local ones and are exact as doubles.
const CLIENT_ID_BIT: u64 = 1 << 52;

pub(super) type SharedRouter = Rc<RefCell<Router>>;

/// The events for one connection, each with the `answered` offset of its link at that time.
pub(super) struct Inbox {
    pub(super) key: SessionKey,
    pub(super) events: RefCell<VecDeque<(AttachmentId, Event, u64)>>,
    pub(super) waker: RefCell<Waker>,
}

impl Inbox {
    fn wake(&self) {
        self.waker.borrow().wake_by_ref();
    }
}

struct Attachment {
    shard: ShardId,
    peer: NodeId,
    inbox: Rc<Inbox>,
}

pub(super) struct Router {
    pub(super) node: Arc<Node>,
    pub(super) policies: Rc<Policies>,
    pub(super) links: Links,
    view: Arc<ClusterView>,
    layout: Vec<(ShardId, u64)>,
    last_key: SessionKey,
    connections: BTreeMap<u64, Rc<Inbox>>,
    attachments: BTreeMap<AttachmentId, Attachment>,
    last_attachment: AttachmentId,
    /// The connections that wait for each shard.
    waiting: BTreeMap<ShardId, BTreeSet<u64>>,
    needs_maintenance: Rc<Notify>,
    /// When to end the attachments on former primaries.
    sweep_at: Option<Instant>,
    drain: Drain,
}

impl Router {
    pub(super) fn new(node: Arc<Node>, worker: usize, owner: Addr<OwnerActor>) -> Router {
        let view = node
            .cluster
            .as_ref()
            .expect("only a member has an endpoint")
            .cluster_view();
        let digest = Sha256::digest(format!(
            "{} {} {} {worker}",
            node.seed, view.myself, view.incarnation
        ));
        let [origin, client] =
            std::array::from_fn(|at| u64::from_le_bytes(digest.as_chunks().0[at]));
        Router {
            policies: Rc::new(Policies::new(table::index(), node.mode().is_cluster())),
            links: Links::new(node.clone(), owner, worker, origin),
            node,
            layout: layout(&view),
            view,
            last_key: SessionKey {
                origin,
                client: client % CLIENT_ID_BIT,
            },
            connections: BTreeMap::new(),
            attachments: BTreeMap::new(),
            last_attachment: 0,
            waiting: BTreeMap::new(),
            needs_maintenance: Rc::default(),
            sweep_at: None,
            drain: Drain::Off,
        }
    }

    pub(super) fn add_connection(&mut self) -> Rc<Inbox> {
        if self.connections.is_empty() {
            self.refresh_view();
            self.needs_maintenance.notify_one();
        }
        self.last_key.client = CLIENT_ID_BIT + (self.last_key.client + 1) % CLIENT_ID_BIT;
        let inbox = Rc::new(Inbox {
            key: self.last_key,
            events: RefCell::new(VecDeque::with_capacity(2)),
            waker: Waker::noop().clone().into(),
        });
        self.connections.insert(inbox.key.client, inbox.clone());
        inbox
    }

    pub(super) fn remove_connection(
        &mut self,
        inbox: &Inbox,
        attachments: impl Iterator<Item = AttachmentId>,
    ) {
        self.connections.remove(&inbox.key.client);
        self.waiting
            .retain(|_, waiting| !waiting.remove(&inbox.key.client) || !waiting.is_empty());
        for id in attachments {
            if let Some(attachment) = self.attachments.remove(&id) {
                self.links.send(attachment.peer, Request::Detach(id));
            }
        }
    }

    pub(super) fn drain(&self) -> Drain {
        self.drain
    }

    pub(super) fn set_drain(&mut self, drain: Drain) {
        self.drain = drain;
        self.connections.values().for_each(|inbox| inbox.wake());
    }

    pub(super) fn dispatch(&mut self, peer: NodeId, responses: Vec<Response>) {
        self.refresh_view();
        for response in responses {
            match response {
                Response::Status(status) => {
                    self.links.set_status(peer, status);
                    let shard = status
                        .map(|status| status.shard)
                        .filter(|&shard| self.primary(shard).is_some());
                    let waiting = shard
                        .and_then(|shard| self.waiting.remove(&shard))
                        .unwrap_or_default();
                    waiting
                        .iter()
                        .filter_map(|id| self.connections.get(id))
                        .for_each(|inbox| inbox.wake());
                }
                Response::Event(id, event) => self.deliver(peer, id, event),
            }
        }
    }

    fn deliver(&mut self, peer: NodeId, id: AttachmentId, event: Event) {
        if let Some(Attachment { inbox, .. }) = self
            .attachments
            .get(&id)
            .filter(|attachment| attachment.peer == peer)
        {
            let is_dropped = matches!(event, Event::Dropped);
            inbox
                .events
                .borrow_mut()
                .push_back((id, event, self.links.answered(peer)));
            inbox.wake();
            if is_dropped {
                self.attachments.remove(&id);
            }
        }
    }

    pub(super) fn on_link_closed(&mut self, peer: NodeId) {
        self.drop_attachments(|attachment| attachment.peer == peer);
        self.links.on_closed(peer);
    }

    fn drop_attachments(&mut self, is_lost: impl Fn(&Attachment) -> bool) {
        let lost = self
            .attachments
            .iter()
            .filter(|(_, attachment)| is_lost(attachment));
        for (id, peer) in Vec::from_iter(lost.map(|(&id, attachment)| (id, attachment.peer))) {
            self.links.send(peer, Request::Detach(id));
            self.deliver(peer, id, Event::Dropped);
        }
    }

    /// Returns the shard's primary and epoch, if that node agrees.
    fn primary(&self, id: ShardId) -> Option<(NodeId, u64)> {
        let shard = self.view.topology.shards().get(&id)?;
        let status = self.links.status(shard.primary)?;
        ((status.shard, status.epoch) == (id, shard.epoch)).then_some((shard.primary, shard.epoch))
    }

    fn refresh_view(&mut self) {
        let Some(cluster) = self
            .node
            .cluster
            .as_ref()
            .filter(|cluster| cluster.has_changed(&self.view))
        else {
            return;
        };
        let before = std::mem::replace(&mut self.view, cluster.cluster_view());
        let shards = self.view.topology.shards();
        if before.topology.shards() == shards {
            return;
        }
        for (id, old) in before.topology.shards() {
            if shards.get(id).is_none_or(|new| new.primary != old.primary) {
                self.links.probe(old.primary);
                self.sweep_at.get_or_insert(Instant::now() + GRACE);
            }
        }
        self.layout = layout(&self.view);
        self.waiting.clear();
        self.connections.values().for_each(|inbox| inbox.wake());
    }

    /// The primary of a shard that was dissolved still answers, so its attachments stay.
    fn sweep(&mut self) {
        let topology = self.view.topology.clone();
        self.drop_attachments(|attachment| {
            topology
                .shards()
                .get(&attachment.shard)
                .is_some_and(|shard| shard.primary != attachment.peer)
        });
        let attached: BTreeSet<NodeId> = self
            .attachments
            .values()
            .map(|attachment| attachment.peer)
            .collect();
        self.links
            .retain(|peer| topology.is_primary(peer) || attached.contains(&peer));
    }

    fn tick(&mut self, shared: &SharedRouter) {
        self.refresh_view();
        if self.sweep_at.take_if(|at| Instant::now() >= *at).is_some() {
            self.sweep();
        }
        for shard in self
            .waiting
            .keys()
            .filter_map(|id| self.view.topology.shards().get(id))
        {
            self.links.connect(shard.primary, &self.view, shared);
            self.links.probe(shard.primary);
        }
    }
}

fn layout(view: &ClusterView) -> Vec<(ShardId, u64)> {
    let mut shards = Vec::from_iter(
        view.topology
            .shards()
            .iter()
            .filter(|(_, shard)| !shard.slots.is_empty()),
    );
    shards.sort_by_cached_key(|(_, shard)| shard.slots.iter().next());
    shards
        .into_iter()
        .map(|(&id, shard)| (id, wire::digest(&shard.slots)))
        .collect()
}

/// Follows the topology, and reaches the primaries that clients wait for.
pub(super) async fn maintain(router: SharedRouter) {
    let needed = router.borrow().needs_maintenance.clone();
    let mut needed_at = Instant::now();
    loop {
        router.borrow_mut().tick(&router);
        let is_urgent = !router.borrow().waiting.is_empty() || router.borrow().sweep_at.is_some();
        let is_used = !router.borrow().connections.is_empty();
        let pause = if is_urgent {
            (needed_at.elapsed() / 32).clamp(POLL_MIN, POLL_MAX)
        } else {
            POLL_MAX
        };
        tokio::select! {
            biased;
            () = needed.notified() => needed_at = Instant::now(),
            () = tokio::time::sleep(pause), if is_used => {}
        }
    }
}

/// The router as one connection uses it.
pub(super) struct ConnectionRoutes<'a>(pub(super) &'a mut Router, pub(super) &'a Rc<Inbox>);

impl ConnectionRoutes<'_> {
    /// If the attachment has ended, that event is already in the inbox.
    fn post(&mut self, id: AttachmentId, request: Request) {
        if let Some(attachment) = self.0.attachments.get(&id) {
            self.0.links.send(attachment.peer, request);
        }
    }
}

impl Routes for ConnectionRoutes<'_> {
    fn owner(&self, slot: Slot) -> Option<ShardId> {
        self.0.view.routing.owner(slot).map(|owner| owner.shard)
    }

    fn layout(&self) -> &[(ShardId, u64)] {
        &self.0.layout
    }

    fn ready(&mut self, shard: ShardId, attachment: Option<AttachmentId>) -> Option<u64> {
        let ConnectionRoutes(router, inbox) = self;
        let Some((primary, epoch)) = router.primary(shard) else {
            if !router.waiting.contains_key(&shard) {
                router.needs_maintenance.notify_one();
            }
            router
                .waiting
                .entry(shard)
                .or_default()
                .insert(inbox.key.client);
            return None;
        };
        // An attachment on a former primary is about to be dropped.
        attachment
            .is_none_or(|id| {
                router
                    .attachments
                    .get(&id)
                    .is_some_and(|known| known.peer == primary)
            })
            .then_some(epoch)
    }

    fn attach(&mut self, shard: ShardId, attach: Attach) -> AttachmentId {
        let (peer, _) = self.0.primary(shard).expect("the shard is ready");
        self.0.last_attachment += 1;
        let id = self.0.last_attachment;
        self.0.attachments.insert(
            id,
            Attachment {
                shard,
                peer,
                inbox: self.1.clone(),
            },
        );
        self.post(id, Request::Attach(id, Box::new(attach)));
        id
    }

    fn send(&mut self, attachment: AttachmentId, batch: Batch) {
        self.post(attachment, Request::Batch(attachment, batch));
    }

    fn interrupt(&mut self, attachment: AttachmentId) {
        self.post(attachment, Request::Interrupt(attachment));
    }

    fn count(&mut self, incident: Incident) {
        let counters = &self.0.node.endpoint;
        let counter = match incident {
            Incident::Retried => &counters.retried,
            Incident::Replayed => &counters.replayed,
            Incident::Uncertain => &counters.uncertain,
            Incident::TimedOut => &counters.timed_out,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }
}
