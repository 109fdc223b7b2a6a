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

mod access;
mod announcements;
mod bootstrap;
mod bus;
mod clock;
mod config_export;
mod detector;
mod discovery;
mod failover;
mod host;
mod import_wait;
mod notices;
mod settings;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use actix::Addr;
use almandine_cluster::bootstrap::BackupSlots;
use almandine_cluster::driver::{DataRole, DetectorInput, Driver, Input, Output};
use almandine_cluster::failover::Event as DetectorEvent;
use almandine_cluster::frame::{Body, Frame};
use almandine_cluster::id::{ClusterId, NodeId};
use almandine_cluster::machine::{Effect, Event, Machine, Voters};
use almandine_cluster::record::Generation;
use almandine_cluster::topology::{PlanState, SettingsDigest, Topology};
use almandine_cluster::version::ClusterVersion;
use almandine_cluster::view::Direction;
use almandine_engine::clients::pause::{PauseScope, Purpose};
use almandine_engine::cluster::change::ClusterChange;
use almandine_engine::cluster::{Cluster, ClusterView, ConfigStatus};
use almandine_engine::node::Node;
use almandine_engine::node::effects::{ClusterRequest, Effect as EngineEffect};
use almandine_resources::moment::{now_ms, steady_ms};
use tokio::sync::watch;
use tracing::{error, info, warn};

use self::clock::Clock;
use self::config_export::ConfigExport;
use self::discovery::Discovery;
use self::failover::Demotion;
use self::import_wait::ImportWait;
use self::notices::Notices;
use super::bus_guard::BusGuard;
use super::links::Links;
use super::requests::{PendingRequests, Route};
use super::seeds::SeedFailures;
use super::{ConfigActor, cluster_view, membership};
use crate::actors::bus::BusActor;
use crate::actors::bus::codec::Kind;
use crate::actors::bus::messages::{JoinCluster, Payload, SetNodeId};
use crate::actors::failure_detector::FailureDetectorActor;
use crate::actors::failure_detector::inputs;
use crate::actors::meta_store::MetaStoreActor;
use crate::actors::meta_store::messages::Commit;
use crate::actors::shard::ShardActor;
use crate::actors::shard::messages::DistrustData;

/// The longest that writes are paused while a newly promoted primary waits for its lease.
const PROMOTION_PAUSE_MS: i64 = 1000;
/// Ticks without a Raft leader after which the node logs a warning (10 s).
const QUORUM_WARNING_TICKS: u32 = 400;

/// Connects the cluster state machine to the rest of the node.
pub(super) struct ClusterDriver {
    node: Arc<Node>,
    me: Addr<ConfigActor>,
    machine: Machine,
    meta_store: Addr<MetaStoreActor>,
    detector: Addr<FailureDetectorActor>,
    links: Links,
    guard: BusGuard,
    /// The cluster version that this node announces.
    version: ClusterVersion,
    requests: PendingRequests,
    /// Set once the command thread has loaded its data.
    shard: Option<Addr<ShardActor>>,
    voter_status: Option<VoterStatus>,
    /// Ticks since this node last knew a Raft leader.
    leaderless_ticks: u32,
    had_lost_log: bool,
    myself: NodeId,
    cluster: ClusterId,
    /// A shareable copy of the state machine's topology.
    topology: Arc<Topology>,
    /// Notifies `MigrationActor` of each published view.
    views: Option<watch::Sender<Arc<ClusterView>>>,
    driver: Driver,
    /// An output can cause another input, whose outputs must not overtake the remaining ones.
    outputs: VecDeque<Output>,
    /// The seeds that the node waits for, as last logged; `None` if it does not wait.
    missing_seeds: Option<String>,
    config_export: ConfigExport,
    discovery: Discovery,
    seed_failures: SeedFailures,
    /// Set after a demotion, until the clients have been disconnected.
    demotion: Option<Demotion>,
    import_wait: ImportWait,
    notices: Notices,
    /// The digest of this node's settings, as last announced.
    digest: Option<SettingsDigest>,
    clock: Clock,
}

/// The Raft leader and voters, as last logged. `generation` changes when a failover is forced without a quorum.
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
        meta_store: Addr<MetaStoreActor>,
        (bus, guard): (Addr<BusActor>, BusGuard),
        detector: Addr<FailureDetectorActor>,
        version: ClusterVersion,
    ) -> Self {
        let config_export = ConfigExport::new(membership::config_file(&node.params()));
        let mut driver = Driver::default();
        driver
            .bootstrap
            .seeds
            .configure(&node.params().cluster_seeds);
        ClusterDriver {
            myself: machine.identity().node,
            cluster: machine.identity().cluster,
            topology: Arc::new(machine.topology().clone()),
            links: Links::new(bus),
            guard,
            version,
            views: None,
            node,
            me,
            machine,
            meta_store,
            detector,
            requests: PendingRequests::default(),
            shard: None,
            voter_status: None,
            leaderless_ticks: 0,
            had_lost_log: false,
            driver,
            outputs: VecDeque::new(),
            missing_seeds: None,
            config_export,
            discovery: Discovery::default(),
            seed_failures: SeedFailures::default(),
            demotion: None,
            import_wait: ImportWait::default(),
            notices: Notices::default(),
            digest: None,
            clock: Clock::new(Instant::now(), now_ms().unsigned_abs()),
        }
    }

    /// Returns the cluster state shared with other threads, which exists whenever a driver does.
    fn shared(&self) -> &Cluster {
        self.node.cluster.as_ref().expect("the node is a member")
    }

    /// Starts assigning roles to a command thread that has loaded its data.
    pub(super) fn attach_command_thread(
        &mut self,
        shard: Addr<ShardActor>,
        restored: Option<BackupSlots>,
    ) {
        self.shard = Some(shard);
        if self.had_lost_log {
            self.tell_shard(DistrustData);
        }
        match restored {
            Some(slots) => self.start_restore(slots),
            None => self.warn_of_keys_without_slots(),
        }
        self.detect(DetectorInput::DataChanged);
        self.drive(Input::Refresh);
    }

    /// Runs the ticks that are due, and returns the wait for the next.
    pub(super) fn tick(&mut self) -> impl Future<Output = ()> + use<> {
        self.run_due_ticks();
        // A Raft leader's heartbeats and an election need every tick on time.
        let has_followers = self.machine.is_leader() && self.topology.members().len() > 1;
        if has_followers || self.leaderless_ticks > 0 {
            self.clock.wake();
        }
        let wait = self.clock.schedule(self.node.journal.offset());
        self.detect(match self.clock.is_dozing() {
            true => DetectorEvent::LastTickOfCycle,
            false => DetectorEvent::Tick,
        });
        wait
    }

    fn run_due_ticks(&mut self) {
        let due = self.clock.advance(Instant::now());
        for _ in 0..due {
            self.handle(Event::Tick);
            self.drive(Input::Tick);
            self.links.close_idle();
            self.warn_of_lost_quorum();
        }
        if due > 0 {
            self.log_seed_wait();
            self.tick_export(due);
            self.tick_discovery(due);
            self.tick_demotion();
            self.tick_notices();
            self.tick_digest();
            self.tick_access();
            self.log_import_wait(due);
        }
    }

    pub(super) fn request(&mut self, request: ClusterRequest) {
        self.clock.wake();
        if matches!(request.change, ClusterChange::Save) {
            self.force_export();
        }
        match self.requests.start(request) {
            Ok(Route::Machine(event)) => self.handle(*event),
            Ok(Route::FailOver { client, force }) => self.fail_over(client, force),
            Ok(Route::AbortFailover { client }) => self.detect(DetectorEvent::Abort { client }),
            Err(reply) => self.tell_shard(reply),
        }
    }

    pub(super) fn persisted(&mut self, number: u64) {
        self.clock.wake();
        self.handle(Event::Persisted { number });
        let provenance = self.machine.provenance();
        if self.shared().config.get().provenance != provenance {
            self.observe(|status| status.provenance = provenance);
        }
    }

    pub(super) fn reconfigure(&mut self) {
        let params = self.node.params();
        self.refresh_access();
        self.apply_announced_address();
        self.detect(DetectorEvent::Configure(inputs::settings(&params)));
        self.reconfigure_seeds(&params.cluster_seeds);
        self.announce(&[]);
        self.publish();
        self.drive(Input::Refresh);
    }

    /// A shard's mode can differ from the parameter, so an operator's choice counts even if the parameter had that value.
    pub(super) fn request_ack_mode(&self) {
        self.detect(DetectorEvent::AckModeSet);
    }

    /// Counts a sent or received message by type, for CLUSTER INFO.
    fn count_message(&self, body: &Body, direction: Direction) {
        self.shared().bus.count_messages(direction, body.name(), 1);
    }

    /// Whether `node` is a member or has a link. Observations of other nodes are dropped.
    fn is_known(&self, node: NodeId) -> bool {
        self.topology.member(node).is_some() || self.links.address_of(node).is_some()
    }

    /// Publishes a change of this actor's observations.
    fn observe<R>(&self, change: impl FnOnce(&mut ConfigStatus) -> R) -> R {
        self.shared().config.update(change)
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
                } => self.meta_store.do_send(Commit {
                    number,
                    changes: writes,
                    are_independent,
                }),
                Effect::Send { to, address, frame } => {
                    self.count_message(&frame.body, Direction::To);
                    self.links.send(to, address.as_ref(), encode_frame(&frame));
                }
                Effect::Dial {
                    ip,
                    bus_port,
                    frame,
                } => {
                    self.count_message(&frame.body, Direction::To);
                    self.links.dial(ip, bus_port, encode_frame(&frame));
                }
                Effect::Changed => has_changed = true,
                Effect::Reply { client, outcome } => {
                    // Publish the change first, so that the client can read it as soon as it has the reply.
                    if std::mem::take(&mut has_changed) {
                        self.on_cluster_change();
                    }
                    // `Ok` is the request's next proposal. `Err` is its final reply, which may report success.
                    match self.requests.on_result(client, outcome) {
                        Some(Ok(event)) => effects.extend(self.machine.handle(event)),
                        Some(Err(reply)) => self.tell_shard(reply),
                        None => {}
                    }
                }
                Effect::Halt { reason } => {
                    error!(
                        reason,
                        "The node cannot safely remain in the cluster; exiting"
                    );
                    std::process::exit(1);
                }
            }
        }
        if has_changed {
            self.on_cluster_change();
        }
    }

    /// Sends a message to the command thread, unless that is still loading.
    pub(super) fn tell_shard<M: actix::Message<Result = ()> + Send + 'static>(&self, message: M)
    where
        ShardActor: actix::Handler<M>,
    {
        if let Some(shard) = &self.shard {
            shard.do_send(message);
        }
    }

    /// Carries out the state machine's initial effects and connects to the known members.
    pub(super) fn start(&mut self, effects: Vec<Effect>) {
        self.carry_out(effects);
        self.on_cluster_change();
        self.export_if_missing();
        self.announce(&[]);
    }

    /// Logs a change of the Raft leader or voters.
    fn log_voter_change(&mut self) {
        let Voters {
            generation,
            term,
            leader,
            voters,
            learners,
            ..
        } = self.machine.voters();
        let voter_status = VoterStatus {
            generation,
            leader,
            voters,
        };
        if self.voter_status.as_ref() == Some(&voter_status) {
            return;
        }
        let leader = leader.map_or("none".to_owned(), |node| {
            self.machine.topology().label(node).to_string()
        });
        let (voters, learners) = (voter_status.voters.len(), learners.len());
        let generation = generation.counter;
        info!(%leader,
            term,
            generation,
            voters,
            learners,
            "Raft leader or voters changed"
        );
        self.voter_status = Some(voter_status);
    }

    /// Logs a new cluster protocol version. The Raft leader also logs new steps and obstacles on the way to the layout
    /// (`goal`): the numbers of primaries and replicas requested with CLUSTER LAYOUT.
    fn log_plan(&self, previous: &Topology) {
        if self.topology.version() > previous.version() {
            info!(version = %self.topology.version(), "The cluster version was raised; a release without that version can no longer be a member");
        }
        let (Some(goal), Some(before), true) = (
            self.topology.goal(),
            previous.goal(),
            self.machine.is_leader(),
        ) else {
            return;
        };
        let (report, before) = (&goal.report, &before.report);
        for step in report
            .steps
            .iter()
            .filter(|it| !goal.is_paused && !before.steps.contains(it))
        {
            info!(step, "Changing the layout");
        }
        for reason in report
            .blockers
            .iter()
            .filter(|it| !before.blockers.contains(it))
        {
            info!(reason, "A layout change is waiting");
        }
        if report.state == PlanState::Converged && before.state != report.state {
            info!("The cluster has its declared layout");
        }
    }

    fn warn_of_lost_quorum(&mut self) {
        self.leaderless_ticks = match self.machine.leader() {
            Some(_) => 0,
            None => self.leaderless_ticks.saturating_add(1),
        };
        if self.leaderless_ticks == QUORUM_WARNING_TICKS
            && self.machine.topology().members().len() > 1
        {
            warn!(
                "No quorum of the voters is reachable, so no node can join or be promoted. If a shard is down and the \
                 missing voters cannot be started, run `almandine failover`, which shows what may be lost and asks first"
            );
        }
    }

    /// The data files are as old as the log, so they must not count as complete: another member may have much more.
    fn check_lost_log(&mut self) {
        if self.machine.has_lost_log() && !std::mem::replace(&mut self.had_lost_log, true) {
            warn!(
                "This node's cluster state is older than what it had acknowledged, as after the restore of its disk. It \
                 joins again as a new member, and quarantines any writes that only it has"
            );
            self.tell_shard(DistrustData);
        }
    }

    /// Propagates a change of the topology, this node's identity or the Raft leader.
    fn on_cluster_change(&mut self) {
        self.clock.wake();
        self.check_lost_log();
        let identity = self.machine.identity();
        if self.myself != identity.node {
            self.myself = identity.node;
            info!(node = %identity.node, "Node ID changed");
            self.links.bus().do_send(SetNodeId(identity.node.bytes()));
        }
        if self.cluster != identity.cluster {
            self.cluster = identity.cluster;
            info!(cluster = %identity.cluster, "This node has joined or left a cluster, and has a new cluster ID");
            self.links
                .bus()
                .do_send(JoinCluster(identity.cluster.bytes()));
        }
        self.log_voter_change();
        self.links.reconcile(&self.machine);
        let previous = std::mem::replace(
            &mut self.topology,
            Arc::new(self.machine.topology().clone()),
        );
        self.refresh_access();
        self.log_plan(&previous);
        self.schedule_primary_notices(&previous);
        self.warn_of_lost_settings(&previous);
        self.pause_during_promotion(&previous);
        self.publish();
        if previous.last_site() != self.topology.last_site() {
            self.node.effects.emit(EngineEffect::PollSite);
        }
        self.drive(Input::Changed(self.topology.clone()));
        self.postpone_export();
    }

    /// Pauses writes on a replica that has just been promoted, because the voters have yet to grant its lease.
    fn pause_during_promotion(&self, previous: &Topology) {
        let is_primary = self.topology.is_primary(self.myself);
        let is_promoted = match self.driver.role() {
            Some(DataRole::Replica(_)) => true,
            Some(DataRole::ExternalReplica(_)) => {
                previous.standby().is_some() && self.topology.standby().is_none()
            }
            _ => false,
        };
        if is_primary && is_promoted {
            let (now_ms, pause) = (steady_ms(), &self.node.pause);
            let until_ms = now_ms.saturating_add(PROMOTION_PAUSE_MS);
            pause.start(Purpose::Promotion, until_ms, PauseScope::Writers, now_ms);
        }
    }

    pub(super) fn watch_views(&mut self) -> watch::Receiver<Arc<ClusterView>> {
        let view = self.shared().cluster_view();
        let views = self.views.get_or_insert_with(|| watch::Sender::new(view));
        views.subscribe()
    }

    fn publish(&self) {
        let cluster = self.shared();
        let (topology, params) = (self.topology.clone(), self.node.params());
        let cluster_view =
            cluster_view::build(&self.machine, topology, &params, &cluster.observations());
        cluster.publish(cluster_view);
        if let Some(views) = &self.views {
            views.send_replace(cluster.cluster_view());
        }
        self.node.effects.emit(EngineEffect::GroupViewChanged);
    }
}

/// Encodes a frame for the bus.
fn encode_frame(frame: &Frame) -> Payload {
    let kind = match frame.body {
        Body::Propose(_) | Body::Raft(_) | Body::Failover(_) | Body::Switchover { .. } => {
            Kind::Member
        }
        Body::Moved(_) => Kind::Keepalive,
        _ => Kind::Join,
    };
    Payload::new(kind, frame.to_bytes())
}
