//! Connects the clients of one worker with the current primaries.

mod routes;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, Instant};

use actix::Addr;
use almandine_catalog::ENDPOINT_CLIENT_BIT;
use almandine_cluster::id::ShardId;
use almandine_cluster::site::PeerShard;
use almandine_cluster::topology::SiteCause;
use almandine_endpoint::foreign::{Password, Retirement};
use almandine_endpoint::{SHARED_BYTES_MIN, ScriptPool};
use almandine_engine::cluster::ClusterView;
use almandine_engine::commands::table;
use almandine_engine::node::Node;
use almandine_engine::node::effects::Effect;
use almandine_forwarding::policy::Policies;
use almandine_forwarding::wire::{AttachmentId, End, Event, Request, Response, SessionKey};
use almandine_resources::buffers::{Account, MemoryCharge};
use bytes::Bytes;
use sha2::{Digest, Sha256};
use tokio::sync::Notify;

pub(super) use self::routes::ConnectionRoutes;
use super::Drain;
use super::foreign::Upstream;
use super::links::Links;
use super::targets::{Peer, Target, Targets};
use crate::actors::handshake::Handshakes;
use crate::actors::owner::OwnerActor;
use crate::actors::owner::transport::InTransit;

/// The view is polled at this interval when clients have just begun to wait, and less often later.
const POLL_MIN: Duration = Duration::from_millis(1);
const POLL_MAX: Duration = Duration::from_millis(50);
/// How long a former primary has to say which batches it has not run. One that is alive gets as long as its answers take.
const GRACE: Duration = Duration::from_millis(50);
const REMOTE_GRACE: Duration = Duration::from_millis(250);
/// A foreign primary gets longer, because no receipt can replace its answer.
const FOREIGN_GRACE: Duration = Duration::from_secs(1);
/// The least time between two requests for a poll of the other site.
const SITE_POLL_MIN: Duration = Duration::from_millis(50);

pub(super) type SharedRouter = Rc<RefCell<Router>>;

/// The events for one connection, each with the `answered` offset of its link at that time.
pub(super) struct Inbox {
    pub(super) key: SessionKey,
    pub(super) events: RefCell<VecDeque<(AttachmentId, Event, u64)>>,
    /// For the answers among them.
    pub(super) charge: RefCell<InTransit>,
    pub(super) waker: RefCell<Waker>,
    pub(super) password: Password,
}

impl Inbox {
    pub(super) fn push(&self, id: AttachmentId, event: Event, answered: u64) {
        if let Event::Answer(_) = event {
            self.charge.borrow_mut().add(event.memory());
        }
        self.events.borrow_mut().push_back((id, event, answered));
        self.wake();
    }

    fn wake(&self) {
        self.waker.borrow().wake_by_ref();
    }
}

struct Attachment {
    shard: ShardId,
    peer: Peer,
    inbox: Rc<Inbox>,
    /// Set if the peer is foreign.
    upstream: Option<Upstream>,
    /// When to end it, if its peer is a former primary.
    ends_at: Option<Instant>,
    has_batch: bool,
}

/// A message that counts once as client memory, however many connections hold it.
struct SharedMessage {
    bytes: Bytes,
    _charge: MemoryCharge,
}

impl AsRef<[u8]> for SharedMessage {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

fn share(bytes: Bytes) -> Bytes {
    if bytes.len() < SHARED_BYTES_MIN {
        return bytes;
    }
    let _charge = MemoryCharge::new(Account::Clients, bytes.len());
    Bytes::from_owner(SharedMessage { bytes, _charge })
}

pub(super) struct Router {
    pub(super) node: Arc<Node>,
    pub(super) policies: Rc<Policies>,
    pub(super) scripts: ScriptPool,
    pub(super) links: Links,
    view: Arc<ClusterView>,
    /// The other inputs of `targets`, which matter only while there is another site.
    peer_shards: Arc<Vec<PeerShard>>,
    has_quorum: bool,
    pub(super) targets: Targets,
    site_polled_at: Instant,
    last_key: SessionKey,
    connections: BTreeMap<u64, Rc<Inbox>>,
    attachments: BTreeMap<AttachmentId, Attachment>,
    last_attachment: AttachmentId,
    /// The connections that wait for each shard.
    waiting: BTreeMap<ShardId, BTreeSet<u64>>,
    /// Those of these shards that their connections know to be down.
    down: BTreeSet<ShardId>,
    lost_primaries: u64,
    needs_maintenance: Rc<Notify>,
    /// When to end the attachments on former primaries.
    sweep_at: Option<Instant>,
    drain: Drain,
}

impl Router {
    pub(super) fn new(
        node: Arc<Node>,
        worker: usize,
        owner: Addr<OwnerActor>,
        handshakes: Handshakes,
    ) -> Router {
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
            scripts: ScriptPool::default(),
            links: Links::new(node.clone(), owner, handshakes, worker, origin),
            node,
            peer_shards: Arc::default(),
            has_quorum: false,
            targets: Targets::default().next(&view.topology, &[], false),
            site_polled_at: Instant::now(),
            view,
            last_key: SessionKey {
                origin,
                client: client % ENDPOINT_CLIENT_BIT,
            },
            connections: BTreeMap::new(),
            attachments: BTreeMap::new(),
            last_attachment: 0,
            waiting: BTreeMap::new(),
            down: BTreeSet::new(),
            lost_primaries: 0,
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
        self.last_key.client =
            ENDPOINT_CLIENT_BIT + (self.last_key.client + 1) % ENDPOINT_CLIENT_BIT;
        let inbox = Rc::new(Inbox {
            key: self.last_key,
            events: RefCell::new(VecDeque::with_capacity(2)),
            charge: RefCell::default(),
            waker: Waker::noop().clone().into(),
            password: Password::default(),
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
                self.links.send(&attachment.peer, Request::Detach(id));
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

    pub(super) fn dispatch(&mut self, peer: &Peer, responses: impl IntoIterator<Item = Response>) {
        self.refresh_view();
        for response in responses {
            match response {
                Response::Status(status) => {
                    self.links.set_status(peer, status);
                    let shard = status
                        .and_then(|status| self.targets.lane(status.shard))
                        .filter(|&shard| self.primary(shard).is_some());
                    let waiting = shard
                        .and_then(|shard| self.waiting.remove(&shard))
                        .unwrap_or_default();
                    waiting
                        .iter()
                        .filter_map(|id| self.connections.get(id))
                        .for_each(|inbox| inbox.wake());
                }
                Response::Revision(revision) => self.links.set_revision(peer, revision),
                Response::Multicast(ids, offset, bytes) => {
                    let message = Event::Push(offset, share(bytes));
                    ids.into_iter()
                        .for_each(|id| self.deliver(peer, id, message.clone()));
                }
                Response::Event(id, Event::Push(offset, bytes)) => {
                    self.deliver(peer, id, Event::Push(offset, share(bytes)));
                }
                Response::Event(id, mut event) => {
                    if let Event::Answer(answer) = &mut event
                        && answer.end != End::Continue
                    {
                        self.on_refusal(peer, &mut answer.end);
                    }
                    self.deliver(peer, id, event);
                }
            }
        }
    }

    fn on_refusal(&mut self, peer: &Peer, end: &mut End) {
        self.poll_site();
        // An owner names a shard, but the relay needs its lane.
        if let End::Ask(slot, shard) = *end
            && !matches!(peer, Peer::Foreign(_))
        {
            *end = self
                .targets
                .lane(shard)
                .map_or(End::Moved(slot), |lane| End::Ask(slot, lane));
        }
    }

    /// Makes a standby check whether the slots or the primaries of the active site have changed.
    fn poll_site(&mut self) {
        if self.targets.is_standby && self.site_polled_at.elapsed() >= SITE_POLL_MIN {
            self.site_polled_at = Instant::now();
            self.node.effects.emit(Effect::PollSite);
        }
    }

    fn deliver(&mut self, peer: &Peer, id: AttachmentId, event: Event) {
        if let Some(Attachment {
            inbox, has_batch, ..
        }) = self
            .attachments
            .get_mut(&id)
            .filter(|attachment| attachment.peer == *peer)
        {
            let is_dropped = match &event {
                Event::Answer(answer) => matches!(answer.end, End::Close | End::Refused),
                event => matches!(event, Event::Dropped | Event::Unconfirmed(_)),
            };
            *has_batch &= !matches!(event, Event::Answer(_));
            inbox.push(id, event, self.links.answered(peer));
            if is_dropped {
                self.attachments.remove(&id);
            }
        }
    }

    pub(super) fn on_link_closed(&mut self, peer: &Peer) {
        self.drop_attachments(|attachment| attachment.peer == *peer);
        self.links.on_closed(peer);
    }

    fn drop_attachments(&mut self, is_lost: impl Fn(&Attachment) -> bool) {
        let lost = self
            .attachments
            .iter()
            .filter(|(_, attachment)| is_lost(attachment));
        for (id, peer) in
            Vec::from_iter(lost.map(|(&id, attachment)| (id, attachment.peer.clone())))
        {
            self.links.send(&peer, Request::Detach(id));
            self.deliver(&peer, id, Event::Dropped);
        }
    }

    /// Returns the shard's primary and epoch, if that node agrees.
    fn primary(&self, lane: ShardId) -> Option<(&Peer, u64)> {
        let target = self.targets.by_lane.get(&lane)?;
        if let Peer::Foreign(_) = target.peer {
            return (!self.targets.is_held).then_some((&target.peer, 0));
        }
        let status = self.links.status(&target.peer)?;
        (status.shard == target.shard && target.epoch.is_none_or(|epoch| epoch == status.epoch))
            .then_some((&target.peer, status.epoch))
    }

    fn is_down(&self, lane: ShardId) -> bool {
        self.targets
            .by_lane
            .get(&lane)
            .is_none_or(|target| match target.peer {
                Peer::Foreign(_) => self.targets.is_held,
                _ => self.links.is_down(&target.peer),
            })
    }

    /// A stale view would send reads to a foreign source, which does not refuse them, and writes to a former primary,
    /// where they may end in doubt.
    pub(super) fn refresh_before_sending(&mut self) {
        let cluster = self.node.cluster.as_ref();
        if self.targets.is_standby || cluster.is_some_and(|it| it.has_changed(&self.view)) {
            self.refresh_view();
        }
    }

    fn refresh_view(&mut self) {
        let Some(cluster) = &self.node.cluster else {
            return;
        };
        let mut has_changed = cluster.has_changed(&self.view);
        if has_changed {
            self.view = cluster.cluster_view();
        }
        if self.view.topology.site().is_some() {
            let (status, has_quorum) = (cluster.site.get(), cluster.detector.get().has_quorum);
            if !Arc::ptr_eq(&status.shards, &self.peer_shards) || has_quorum != self.has_quorum {
                (self.peer_shards, self.has_quorum) = (status.shards.clone(), has_quorum);
                has_changed = true;
            }
        }
        let next = has_changed.then(|| {
            self.targets
                .next(&self.view.topology, &self.peer_shards, self.has_quorum)
        });
        let Some(next) = next.filter(|next| *next != self.targets) else {
            return;
        };
        let is_lost = |(&lane, target): (&ShardId, &Target)| {
            next.has_replaced(lane, &target.peer) && self.links.is_lost(&target.peer)
        };
        self.lost_primaries += u64::from(self.targets.by_lane.iter().any(is_lost));
        self.targets = next;
        self.retire_attachments();
        self.sweep_at = Some(Instant::now());
        self.needs_maintenance.notify_one();
        self.waiting.clear();
        self.connections.values().for_each(|inbox| inbox.wake());
    }

    /// Starts the grace period of the attachments on former primaries.
    fn retire_attachments(&mut self) {
        // After a switch the source is known to be alive.
        let cause = self.view.topology.last_site().map(|site| site.cause);
        let is_switch = cause == Some(SiteCause::Switch);
        let foreign_grace = match is_switch {
            true => Duration::from_millis(self.node.params().endpoint_timeout),
            false => FOREIGN_GRACE,
        };
        let home = self.targets.layout.first().map(|(lane, _)| *lane);
        let mut former = BTreeSet::new();
        for attachment in self.attachments.values_mut() {
            if !self
                .targets
                .has_replaced(attachment.shard, &attachment.peer)
            {
                attachment.ends_at = None;
            } else if let Some(upstream) = &mut attachment.upstream {
                let retirement = match is_switch && home == Some(attachment.shard) {
                    true => Retirement::SiteSwitch,
                    false => Retirement::Abrupt,
                };
                upstream.retire(foreign_grace, retirement);
            } else {
                let grace = match attachment.peer {
                    Peer::Member(_) => GRACE,
                    _ => REMOTE_GRACE,
                };
                former.insert(attachment.peer.clone());
                attachment.ends_at.get_or_insert(Instant::now() + grace);
            }
        }
        former
            .iter()
            .for_each(|peer| self.links.await_former_primary(peer));
    }

    fn sweep(&mut self) {
        let now = Instant::now();
        for attachment in self.attachments.values_mut() {
            // A large reply has no receipt.
            if let Some(at) = attachment.ends_at.as_mut().filter(|at| now >= **at)
                && attachment.has_batch
                && self.links.is_handing_over(&attachment.peer)
            {
                *at = now + GRACE;
            }
        }
        self.drop_attachments(|attachment| attachment.ends_at.is_some_and(|at| now >= at));
        self.sweep_at = self
            .attachments
            .values()
            .filter_map(|attachment| attachment.ends_at)
            .min();
        let attached = self.attachments.values().map(|attachment| &attachment.peer);
        let primaries = self.targets.by_lane.values().map(|target| &target.peer);
        let needed = BTreeSet::from_iter(attached.chain(primaries).chain(&self.targets.successors));
        self.links.retain(|peer| needed.contains(peer));
    }

    fn tick(&mut self, shared: &SharedRouter) {
        self.refresh_view();
        if self.sweep_at.is_some_and(|at| Instant::now() >= at) {
            self.sweep();
        }
        if !self.waiting.is_empty() {
            self.poll_site();
        }
        for target in self
            .waiting
            .keys()
            .filter_map(|lane| self.targets.by_lane.get(lane))
        {
            self.links.connect(&target.peer, &self.view, shared);
            self.links.probe(&target.peer);
        }
        let down = BTreeSet::from_iter(self.waiting.keys().copied().filter(|&it| self.is_down(it)));
        let concerned = down.difference(&self.down).flat_map(|it| &self.waiting[it]);
        concerned
            .filter_map(|id| self.connections.get(id))
            .for_each(|inbox| inbox.wake());
        self.down = down;
        // Connecting takes several round trips, which should not add to the pause of a switch.
        for peer in &self.targets.successors {
            self.links.connect(peer, &self.view, shared);
        }
    }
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
