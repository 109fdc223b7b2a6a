//! Feeds events to the cluster state machine and carries out its effects in order.
//!
//! ```text
//!   ticks, requests, bus frames ──▶ Machine ──▶ Persist ──▶ MetaStoreActor ── Persisted ──┐
//!                                     ▲                                                   │
//!                                     └───────────────────────────────────────────────────┘
//!                                  effects: Send, Dial ──▶ BusActor
//!                                           Changed ──▶ view, links, BecomePrimary / FollowPrimary
//!                                           Reply ──▶ ClusterReply
//! ```

mod announcements;
mod bootstrap;
mod copy;
mod moving;
mod notices;
mod part;
mod switching;
mod waiting;
mod watching;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use actix::Addr;
use almandine_cluster::bootstrap::{Bootstrap, Event as BootstrapEvent, Greeting};
use almandine_cluster::frame::{Body, Frame};
use almandine_cluster::id::{ClusterId, NodeId};
use almandine_cluster::machine::{Effect, Event, Machine, TICK_MS, Voters};
use almandine_cluster::record::Generation;
use almandine_cluster::switchover::{self, Switchover};
use almandine_cluster::topology::Topology;
use almandine_cluster::view::{Direction, Link};
use almandine_engine::clients::pause::{PauseScope, Purpose};
use almandine_engine::cluster::Cluster;
use almandine_engine::cluster::change::ClusterChange;
use almandine_engine::node::Node;
use almandine_engine::node::orders::{ClusterRequest, Order};
use almandine_engine::process::moment::now_ms;
use tracing::{debug, error, info, warn};

use self::copy::Copy;
use self::moving::Moving;
use self::notices::Notices;
use self::part::Part;
use self::switching::Deposed;
use self::waiting::Waiting;
use super::links::{Connection, Links};
use super::requests::{PendingRequests, Route};
use super::seeds::SeedFailures;
use super::{ConfigActor, cluster_view, membership};
use crate::actors::bus::BusActor;
use crate::actors::bus::access::Access;
use crate::actors::bus::codec::Kind;
use crate::actors::bus::messages::{Admit, BecomeNode, BusReport, JoinCluster, Parcel};
use crate::actors::failure_detector::FailureDetectorActor;
use crate::actors::failure_detector::messages::{
    Configure, DataChanged, Heard, Linked, ProcessEnded, ProcessReplaced, Tick,
};
use crate::actors::pubsub::messages::Published;
use crate::actors::shard::ShardActor;
use crate::actors::shard::messages::Decided;
use crate::actors::vault::VaultActor;
use crate::actors::vault::messages::Commit;

/// The duration of one [`Event::Tick`].
pub(super) const TICK: Duration = Duration::from_millis(TICK_MS);
/// The longest that writes are paused while a newly promoted primary waits for its lease.
const ACCESSION_MS: i64 = 1000;
/// Maximum number of missed ticks to replay. After a longer stall the rest are dropped, because the process could not
/// observe its peers in that time.
const CATCH_UP: u32 = 4;
/// Ticks without a Raft leader after which the node logs a warning (10 s).
const QUORUM_WARNING: u32 = 400;

/// Connects the cluster state machine to the rest of the node.
pub(super) struct ClusterDriver {
    node: Arc<Node>,
    me: Addr<ConfigActor>,
    machine: Machine,
    vault: Addr<VaultActor>,
    detector: Addr<FailureDetectorActor>,
    links: Links,
    requests: PendingRequests,
    /// Set once the shard has loaded its data.
    shard: Option<Addr<ShardActor>>,
    /// The role last sent to the shard.
    part: Option<Part>,
    /// Whether client requests are still waiting for the initial role.
    is_starting: bool,
    deciders: Option<VoterStatus>,
    /// Ticks since this node last knew a Raft leader.
    leaderless: u32,
    /// Peers that the failure detector does not consider reachable.
    silent: BTreeSet<NodeId>,
    myself: NodeId,
    cluster: ClusterId,
    /// A shareable copy of the state machine's topology.
    topology: Arc<Topology>,
    bootstrap: Bootstrap,
    /// The seeds that the node waits for, as last logged; `None` if it does not wait.
    missing_seeds: Option<String>,
    copy: Copy,
    moving: Moving,
    seed_failures: SeedFailures,
    switchover: Switchover,
    /// Set after a demotion, until the clients have been disconnected.
    deposed: Option<Deposed>,
    waiting: Waiting,
    notices: Notices,
    ticked: Instant,
}

/// The Raft leader and voters, as last logged.
#[derive(Debug, Clone, PartialEq, Eq)]
struct VoterStatus {
    generation: Generation,
    leader: Option<NodeId>,
    voters: Vec<NodeId>,
}

impl ClusterDriver {
    pub(super) fn new(
        node: Arc<Node>,
        me: Addr<ConfigActor>,
        machine: Machine,
        vault: Addr<VaultActor>,
        bus: Addr<BusActor>,
        detector: Addr<FailureDetectorActor>,
    ) -> Self {
        let copy = Copy::at(membership::copy_file(&node.params()));
        let mut bootstrap = Bootstrap::default();
        bootstrap.seeds.configure(&node.params().cluster_seeds);
        ClusterDriver {
            myself: machine.identity().node,
            cluster: machine.identity().cluster,
            topology: Arc::new(machine.topology().clone()),
            links: Links::new(bus),
            node,
            me,
            machine,
            vault,
            detector,
            requests: PendingRequests::default(),
            shard: None,
            part: None,
            is_starting: true,
            deciders: None,
            leaderless: 0,
            silent: BTreeSet::new(),
            bootstrap,
            missing_seeds: None,
            copy,
            moving: Moving::default(),
            seed_failures: SeedFailures::default(),
            switchover: Switchover::default(),
            deposed: None,
            waiting: Waiting::default(),
            notices: Notices::default(),
            ticked: Instant::now(),
        }
    }

    /// Returns the cluster state shared with other threads, which exists whenever a driver does.
    fn shared(&self) -> Option<&Cluster> {
        self.node.cluster.as_ref()
    }

    /// Starts assigning roles to a shard that has loaded its data.
    pub(super) fn meet_shard(&mut self, shard: Addr<ShardActor>) {
        self.shard = Some(shard);
        self.publish_seed_wait();
        self.warn_of_stray_keys();
        self.detector.do_send(DataChanged);
        self.tell_part();
    }

    pub(super) fn tick(&mut self) {
        self.detector.do_send(Tick);
        let due = self.ticked.elapsed().as_millis() / TICK.as_millis();
        let due = u32::try_from(due).unwrap_or(u32::MAX);
        match due > CATCH_UP {
            true => self.ticked = Instant::now(),
            false => self.ticked += TICK * due,
        }
        for _ in 0..due.min(CATCH_UP) {
            self.handle(Event::Tick);
            self.step_bootstrap(BootstrapEvent::Tick);
            self.warn_of_lost_quorum();
        }
        if due > 0 {
            // The lease and the acceptance of incomplete data come from other actors, in any order.
            if self.part == Some(Part::Undecided) {
                self.tell_part();
            }
            self.links.tidy();
            self.tick_copy(due);
            self.tick_moving(due);
            self.tick_switchover();
            self.tick_deposed(due);
            self.tick_notices();
            self.tell_awaited(due);
        }
    }

    pub(super) fn request(&mut self, request: ClusterRequest) {
        if matches!(request.change, ClusterChange::Save) {
            self.write_copy_anew();
        }
        match self.requests.begin(request) {
            Ok(Route::Machine(event)) => self.handle(*event),
            Ok(Route::FailOver { client, force }) => self.fail_over(client, force),
            Ok(Route::AbortFailover { client }) => self.abort_failover(client),
            Err(decided) => self.tell(decided),
        }
    }

    pub(super) fn persisted(&mut self, number: u64) {
        self.handle(Event::Persisted { number });
    }

    pub(super) fn reconfigure(&mut self) {
        let params = self.node.params();
        self.readdress();
        self.detector.do_send(Configure);
        self.reconfigure_seeds(&params.cluster_seeds);
        self.publish();
        self.tell_part();
    }

    /// Updates the rules for authenticating peers on the bus.
    pub(super) fn admit(&self, access: Access) {
        self.links.bus().do_send(Admit(access));
    }

    pub(super) fn hear(&mut self, report: BusReport) {
        match report {
            BusReport::LinkUp {
                peer,
                address,
                is_dialled,
                local,
                release,
            } => {
                let remote = address.ip();
                self.link_up(
                    NodeId::new(peer),
                    Connection {
                        remote,
                        local,
                        release,
                    },
                    is_dialled,
                );
            }
            BusReport::LinkLost { peer } => {
                let peer = NodeId::new(peer);
                self.links.lost(peer);
                self.note_link(peer, None);
                self.detector.do_send(Linked {
                    node: peer,
                    is_up: false,
                });
                self.handle(Event::LinkLost { node: peer });
            }
            BusReport::ProcessEnded { peer } => {
                let node = NodeId::new(peer);
                info!(node = %self.topology.label(node), "The process of a node has ended");
                self.detector.do_send(ProcessEnded { node });
                self.handle(Event::ProcessEnded { node });
            }
            BusReport::ProcessReplaced { peer } => {
                let node = NodeId::new(peer);
                self.detector.do_send(ProcessReplaced { node });
            }
            BusReport::Met {
                peer,
                cluster,
                address,
            } => {
                let is_ours = cluster == self.cluster.bytes();
                self.note_answer(&address, NodeId::new(peer));
                let invitation = self.invitation(&address);
                self.links
                    .met(NodeId::new(peer), is_ours, &address, invitation);
            }
            BusReport::Unreachable {
                address,
                is_itself,
                reason,
            } => {
                debug!(address, reason, "nobody is met there");
                self.links.unreachable(&address);
                if is_itself {
                    self.note_answer(&address, self.myself);
                    self.found_itself(&address);
                } else {
                    self.seed_failures.note(&address, &reason);
                }
            }
            BusReport::Received { peer, body, .. } => self.receive(NodeId::new(peer), &body),
        }
    }

    fn link_up(&mut self, node: NodeId, connection: Connection, is_dialled: bool) {
        self.links.up(node, connection);
        self.note_link(node, Some(is_dialled));
        self.detector.do_send(Linked { node, is_up: true });
        let seen = connection.remote;
        self.handle(Event::LinkUp { node, seen });
        self.announce(&[node]);
    }

    /// Publishes a link's state for the CLUSTER commands. `is_outbound` is `None` if the link has closed.
    fn note_link(&self, peer: NodeId, is_dialled: Option<bool>) {
        let Some(cluster) = self.shared() else {
            return;
        };
        let mut heard = cluster.heard();

        heard.links.retain(|link| link.node != peer);
        heard.links.extend(is_dialled.map(|is_dialled| Link {
            direction: match is_dialled {
                true => Direction::To,
                false => Direction::From,
            },
            node: peer,
            created_ms: u64::try_from(now_ms()).unwrap_or(0),
            is_writing: false,
            buffer_bytes: 0,
            waiting_bytes: 0,
        }));
    }

    /// Counts a sent or received message by type, for CLUSTER INFO.
    fn count(&self, body: &Body, is_sent: bool) {
        if let Some(cluster) = self.shared() {
            let direction = if is_sent {
                Direction::To
            } else {
                Direction::From
            };
            cluster.heard().traffic.add(direction, body.name(), 1);
        }
    }

    fn receive(&mut self, peer: NodeId, bytes: &[u8]) {
        match Frame::from_bytes(bytes) {
            Ok(mut frame) if frame.from == peer => {
                let seen = self.links.address_of(peer);
                self.count(&frame.body, false);
                let identity = self.machine.identity();
                let is_ours =
                    (frame.cluster, frame.generation) == (identity.cluster, identity.generation);
                if let Body::Hello(hello) = &mut frame.body {
                    hello.you = hello.you.map(|seen| self.links.own_ip(peer, seen));
                    self.note_hello(peer, hello);
                }
                match frame.body {
                    Body::Hello(_) | Body::Dataset { .. } | Body::Disband => {
                        self.step_bootstrap(BootstrapEvent::Received(Box::new(Greeting {
                            frame,
                            seen,
                        })));
                    }
                    Body::Zone(zone) => self.note_zone(peer, zone),
                    Body::Moved(moved) => self.try_moved(moved),
                    Body::SentinelPort(port) => self.note_sentinel_port(peer, port),
                    Body::Switch if is_ours => self.step_switchover(switchover::Event::Forwarded),
                    Body::Succeed { round, said } if is_ours => {
                        let from = peer;
                        self.step_switchover(switchover::Event::Received { from, round, said });
                    }
                    Body::Failover(message) if is_ours => {
                        let from = frame.from;
                        self.detector.do_send(Heard { from, message });
                    }
                    Body::Publish(publish) if is_ours => {
                        // Only earlier releases publish over this link, which must not wait for a stalled shard.
                        if let (Some(shard), Some(cluster)) = (&self.shard, self.shared())
                            && shard.try_send(Published(vec![publish])).is_err()
                        {
                            cluster.relay.dropped.fetch_add(1, Ordering::Relaxed);
                        }
                    }
                    _ => self.handle(Event::Received { frame, seen }),
                }
            }
            Ok(frame) => {
                warn!(peer = %self.topology.label(peer), from = %frame.from.short(), "a frame under another node's name is dropped")
            }
            Err(reason) => {
                warn!(peer = %self.topology.label(peer), reason, "a frame that cannot be read is dropped")
            }
        }
    }

    /// Steps the state machine and carries out the resulting effects.
    fn handle(&mut self, event: Event) {
        let effects = self.machine.handle(event);
        self.carry_out(effects);
    }

    fn carry_out(&mut self, effects: Vec<Effect>) {
        let mut effects = VecDeque::from(effects);
        let mut has_changed = false;
        while let Some(effect) = effects.pop_front() {
            match effect {
                Effect::Persist {
                    number,
                    writes,
                    are_independent,
                } => self.vault.do_send(Commit {
                    number,
                    changes: writes,
                    are_independent,
                }),
                Effect::Send { to, frame, .. }
                    if frame.body.needs_current_release() && self.links.is_earlier_release(to) => {}
                Effect::Send { to, address, frame } => {
                    self.count(&frame.body, true);
                    self.links.send(to, address.as_ref(), parcel(&frame));
                }
                Effect::Dial {
                    ip,
                    bus_port,
                    frame,
                } => {
                    self.count(&frame.body, true);
                    self.links.dial(ip, bus_port, parcel(&frame));
                }
                Effect::Changed => has_changed = true,
                Effect::Answer { client, outcome } => {
                    // Publish the change first, so that the client can read it as soon as it has the reply.
                    if std::mem::take(&mut has_changed) {
                        self.change();
                    }
                    match self.requests.go_on(client, outcome) {
                        Some(Ok(event)) => effects.extend(self.machine.handle(event)),
                        Some(Err(decided)) => self.tell(decided),
                        None => {}
                    }
                }
                Effect::Halt { reason } => {
                    error!(
                        reason,
                        "the node must not take part in its cluster any more: it stops"
                    );
                    std::process::exit(1);
                }
            }
        }
        if has_changed {
            self.change();
        }
    }

    pub(super) fn tell(&self, decided: Decided) {
        if let Some(shard) = &self.shard {
            shard.do_send(decided);
        }
    }

    /// Carries out the state machine's initial effects and connects to the known members.
    pub(super) fn begin(&mut self, effects: Vec<Effect>) {
        self.carry_out(effects);
        self.change();
        self.announce(&[]);
    }

    /// Logs a change of the Raft leader or voters.
    fn note_voters(&mut self) {
        let Voters {
            generation,
            term,
            leader,
            voters,
            learners,
            ..
        } = self.machine.voters();
        let deciders = VoterStatus {
            generation,
            leader,
            voters,
        };
        if self.deciders.as_ref() == Some(&deciders) {
            return;
        }
        let leader = leader.map_or("none".to_owned(), |node| {
            self.machine.topology().label(node).to_string()
        });
        let (voters, learners) = (deciders.voters.len(), learners.len());
        let generation = generation.counter;
        info!(%leader,
            term,
            generation,
            voters,
            learners,
            "The voters of the cluster, or their leader, have changed"
        );
        self.deciders = Some(deciders);
    }

    fn warn_of_lost_quorum(&mut self) {
        self.leaderless = match self.machine.leader() {
            Some(_) => 0,
            None => self.leaderless.saturating_add(1),
        };
        if self.leaderless == QUORUM_WARNING && self.machine.topology().members().len() > 1 {
            warn!(
                "No quorum of the voters is reachable, so no node can join or be promoted. If the missing voters are gone for \
                 good, run CLUSTER FAILOVER TAKEOVER on the node whose data should be kept"
            );
        }
    }

    /// Propagates a change of the topology, this node's identity or the Raft leader.
    fn change(&mut self) {
        let identity = self.machine.identity();
        if self.myself != identity.node {
            self.myself = identity.node;
            info!(node = %identity.node, "This node has a new id in the cluster");
            self.links.bus().do_send(BecomeNode(identity.node.bytes()));
        }
        if self.cluster != identity.cluster {
            self.cluster = identity.cluster;
            info!(cluster = %identity.cluster, "This node belongs to another cluster now");
            self.links
                .bus()
                .do_send(JoinCluster(identity.cluster.bytes()));
        }
        self.note_voters();
        self.links.keep(&self.machine);
        let previous = std::mem::replace(
            &mut self.topology,
            Arc::new(self.machine.topology().clone()),
        );
        self.note_new_primaries(&previous);
        self.keep_clients_waiting();
        self.publish();
        self.tell_detector();
        self.publish_seed_wait();
        self.tell_part();
        self.postpone_copy();
    }

    /// Pauses writes on a replica that has just been promoted, because the voters have yet to grant its lease.
    fn keep_clients_waiting(&self) {
        let leads = self.topology.leads(self.myself);
        if leads && matches!(self.part, Some(Part::Replica(_))) {
            let (now_ms, pause) = (now_ms(), &self.node.pause);
            let until_ms = now_ms.saturating_add(ACCESSION_MS);
            pause.begin(Purpose::Accession, until_ms, PauseScope::Writers, now_ms);
        }
    }

    fn publish(&self) {
        let Some(cluster) = self.shared() else {
            return;
        };
        let (topology, params) = (self.topology.clone(), self.node.params());
        let cluster_view = cluster_view::of(&self.machine, topology, &params, &cluster.heard());
        cluster.publish(cluster_view);
        self.node.orders.give(Order::LookAtGroup);
    }
}

/// Encodes a frame for the bus.
fn parcel(frame: &Frame) -> Parcel {
    let kind = match frame.body {
        Body::Ask(_)
        | Body::Raft(_)
        | Body::Failover(_)
        | Body::Publish(_)
        | Body::Succeed { .. } => Kind::Member,
        Body::Moved(_) => Kind::Idle,
        _ => Kind::Join,
    };
    Parcel::new(kind, frame.to_bytes())
}
