//! The root of the supervision tree.
//!
//! [`run`](crate::run) starts `NodeActor` on the control thread. It owns the other threads and top-level actors, starts
//! them in order and coordinates the shutdown. It accepts `ShutdownRequest`, `RebindRequest`, `Recovered`,
//! `SaveInheritedLimit`, `ShutdownReady`, `FinalSaveDone` and `ChildExited`. It restarts the listener and the HTTP
//! server; if any other top-level actor exits, it stops the actor system and the process exits.

mod effects;
mod endpoint;
mod inherited_limit;
pub mod messages;
mod rebind;
mod scavenger;
mod shutdown;
mod stages;
pub mod transport;

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use actix::{Actor, Addr, Arbiter, AsyncContext, Context, Handler, SpawnHandle, System};
use actix_rt::ArbiterHandle;
use almandine_cluster::planted::Bug;
use almandine_engine::execution::loader;
use almandine_engine::node::Node;
use almandine_engine::node::effects::ShutdownParams;
use almandine_journal::journal::History;
use almandine_resources::moment::steady_ms;
use almandine_storage::formats::aof::{Coverage, Manifest};
use tracing::{error, info, warn};

use self::effects::Addresses;
use self::transport::Transport;
use super::config::ConfigActor;
use super::config::clean_stop::{CleanStop, FinalFile};
use super::config::membership::Membership;
use super::config::messages::KeyspaceLoaded;
use super::connection::{self, workers};
use super::endpoint::{Drain, EndpointActor};
use super::exit_guard::{Child, ChildExited, Exit, ExitGuard};
use super::failure_detector::DetectorAddress;
use super::handshake::Handshakes;
use super::http::{self, HttpActor};
use super::incident_file::IncidentFileActor;
use super::listener::{ListenerActor, Sockets};
use super::persistence::file_age::file_age;
use super::persistence::{PersistenceActor, synced_record};
use super::rehearsal::RehearsalActor;
use super::replication::ReplicationActor;
use super::reply_gate::{ReplyGate, ReplyGateActor, ReplyGates, WaiterFlag};
use super::sentinel::SentinelActor;
use super::shard::ShardActor;
use super::shard::link::ShardLink;
use super::shard::messages::{Load, Serve};
use super::site::{self, SiteActor};
use super::tier::TierActor;
use super::token::{self, TokenActor};
use crate::actors::connection::workers::Worker;
use crate::actors::shard::messages::Recovered;
use crate::actors::task;

/// Starts, supervises and stops the other actors.
pub struct NodeActor {
    node: Arc<Node>,
    addresses: Arc<Addresses>,
    connections: Arc<connection::Shared>,
    /// Set once the workers run.
    all_gates: Arc<ReplyGates>,
    detector: DetectorAddress,
    sockets: Option<Sockets>,
    http: http::Sockets,
    http_thread: Option<ArbiterHandle>,
    /// The command thread, where replication runs too.
    command_thread: Option<ArbiterHandle>,
    membership: Option<Membership>,
    /// How the previous process stopped, if it did so cleanly.
    clean_stop: Option<CleanStop>,
    /// Whether the previous process has fsynced each write before it acknowledged it.
    has_synced_record: bool,
    token_source: Option<token::Source>,
    seed: u64,
    transport: Transport,
    config: Option<Addr<ConfigActor>>,

    shard: Option<Addr<ShardActor>>,
    gates: Vec<ReplyGate>,
    persistence: Option<Addr<PersistenceActor>>,
    replication: Option<Addr<ReplicationActor>>,
    listener: Option<Addr<ListenerActor>>,
    workers: Vec<Worker>,
    /// Empty without an endpoint.
    endpoints: Vec<Addr<EndpointActor>>,
    drain: Drain,
    arbiters: Vec<Arbiter>,
    /// The pending shutdown requests.
    shutdown_requests: Vec<ShutdownParams>,
    /// Incremented when a shutdown starts or is cancelled, so that stale replies are ignored.
    shutdown_attempt: u64,
    /// The deadline for handing over the primary role and for replicas to catch up, if the shutdown still waits for them.
    shutdown_deadline: Option<Instant>,
    /// The timer that polls replication during a shutdown.
    shutdown_timer: Option<SpawnHandle>,
    final_snapshot: shutdown::FinalSnapshot,
    is_stopping: bool,
}

impl NodeActor {
    /// Creates the root actor. The sockets are already bound, so that a port conflict ends the process before anything
    /// else happens.
    pub fn new(
        node: Arc<Node>,
        (sockets, http): (Sockets, http::Sockets),
        membership: Option<Membership>,
        token_source: Option<token::Source>,
        transport: Transport,
    ) -> Self {
        let addresses = Arc::new(Addresses::default());
        let (router, system) = (addresses.clone(), System::current());
        node.effects
            .install(move |effect| router.dispatch(&system, effect));
        let clean_stop = membership.as_ref().and_then(|it| it.clean_stop.clone());
        node.persistence.lock().follows_clean_stop = clean_stop.is_some();
        if membership.is_some() {
            node.lag.set_file_age(file_age(&node.params()));
        }
        NodeActor {
            seed: node.seed,
            has_synced_record: synced_record::adopt(&node),
            node,
            addresses,
            connections: Arc::default(),
            all_gates: Arc::default(),
            detector: DetectorAddress::default(),
            sockets: Some(sockets),
            http,
            http_thread: None,
            command_thread: None,
            membership,
            clean_stop,
            token_source,
            transport,
            config: None,

            shard: None,
            gates: Vec::new(),
            persistence: None,
            replication: None,
            listener: None,
            workers: Vec::new(),
            endpoints: Vec::new(),
            drain: Drain::Off,
            arbiters: Vec::new(),
            shutdown_requests: Vec::new(),
            shutdown_attempt: 0,
            shutdown_deadline: None,
            shutdown_timer: None,
            final_snapshot: shutdown::FinalSnapshot::None,
            is_stopping: false,
        }
    }

    fn handshakes(&self, me: &Addr<Self>) -> Handshakes {
        let new = || Handshakes::new(self.node.clone(), me.clone().recipient());
        self.addresses.handshakes.get_or_init(new).clone()
    }

    fn start_health(&self, me: &Addr<Self>) {
        let guard = |child| ExitGuard::new(child, me.clone().recipient());
        let actor = RehearsalActor::new(
            self.node.clone(),
            self.handshakes(me),
            guard(Child::Rehearsal),
        );
        register(&self.addresses.rehearsal, &actor.start());
        if self.node.cluster.is_some() {
            let actor = IncidentFileActor::load(self.node.clone(), guard(Child::IncidentFile));
            register(&self.addresses.incident_file, &actor.start());
        }
    }

    fn start_tokens(&mut self, me: &Addr<Self>) {
        let Some(source) = self.token_source.take() else {
            return;
        };
        let (node, arbiter) = (self.node.clone(), Arbiter::new());
        let exit_guard = ExitGuard::new(Child::Token, me.clone().recipient());
        let actor = TokenActor::start_in_arbiter(&arbiter.handle(), move |_| {
            TokenActor::new(node, source, exit_guard)
        });
        register(&self.addresses.token, &actor);
        self.arbiters.push(arbiter);
    }

    fn start_config(&mut self, me: &Addr<Self>) {
        let (node, gates) = (self.node.clone(), self.all_gates.clone());
        let (handshakes, detector) = (self.handshakes(me), self.detector.clone());
        let membership = self.membership.take();
        let carriers = self.addresses.carriers.clone();
        let parent = me.clone().recipient();
        let arbiter = Arbiter::new();
        let actor = ConfigActor::start_in_arbiter(&arbiter.handle(), move |_| {
            ConfigActor::new(
                node, gates, handshakes, detector, carriers, membership, parent,
            )
        });
        register(&self.addresses.config, &actor);
        self.config = Some(actor);
        self.arbiters.push(arbiter);
    }

    /// Starts the workers. Worker 0 is the command thread.
    fn start_workers(&mut self, me: &Addr<Self>) {
        let count = self.node.params().worker_threads();
        let arbiters: Vec<Arbiter> = (0..count).map(|_| Arbiter::new()).collect();
        let (node, shared) = (self.node.clone(), self.connections.shard.clone());
        let (seed, root) = (self.seed, me.clone());
        let shard = ShardActor::start_in_arbiter(&arbiters[0].handle(), move |_| {
            let exit_guard = ExitGuard::new(Child::Shard, root.clone().recipient());
            ShardActor::new(node, shared, seed, root.recipient(), exit_guard)
        });
        self.command_thread = arbiters.first().map(Arbiter::handle);
        for arbiter in arbiters {
            let shard = shard.clone();
            arbiter.spawn_fn(move || workers::set_shard(ShardLink::for_this_thread(shard)));
            self.add_worker(arbiter, me);
        }
        self.all_gates.set(std::mem::take(&mut self.gates));
        // The workers are started only once.
        let _ = self.connections.workers.set(self.workers.clone());
        shard.do_send(Load);
        self.shard = Some(shard);
    }

    fn add_worker(&mut self, arbiter: Arbiter, me: &Addr<Self>) {
        self.transport.start_on(&arbiter, &self.node);
        let (node, parent) = (self.node.clone(), me.clone().recipient());
        let has_waiters = WaiterFlag::default();
        let flag = has_waiters.clone();
        let gate = ReplyGateActor::start_in_arbiter(&arbiter.handle(), move |_| {
            ReplyGateActor::new(node, flag, ExitGuard::new(Child::ReplyGate, parent))
        });
        let gate = gate.recipient();
        self.gates.push(ReplyGate { gate, has_waiters });
        self.workers
            .push(Worker::new(self.workers.len(), arbiter.handle()));
        self.arbiters.push(arbiter);
    }

    /// Returns the replication history to continue from the loaded files. A primary switches to a new replication ID,
    /// because replicas may have received more of the stream than the files hold. A replica keeps its history for a
    /// partial resync.
    fn history_after(&self, loaded: &loader::Recovered) -> History {
        let fresh = self.node.journal.history().id();
        let known = loaded
            .manifest
            .as_ref()
            .and_then(|manifest| loader::history_from_id_spans(&manifest.id_spans));
        let known = known.or_else(|| loaded.history.clone());
        let Some(mut history) = known.or(loaded.fingerprint.map(History::new)) else {
            return History::new(fresh);
        };
        if !self.node.replication.is_replica() {
            history.switch_id(fresh, loaded.offset);
        }
        history
    }

    /// Whether the loaded files hold every acknowledged write, barring a power loss. Of the snapshots, only the final one of
    /// a clean stop does.
    fn is_complete(&self, loaded: &loader::Recovered) -> bool {
        let is_current =
            |it: &Manifest| !it.increments.is_empty() && it.coverage == Coverage::Current;
        let is_new = self
            .node
            .cluster
            .as_ref()
            .is_some_and(|cluster| cluster.is_new);
        is_new || loaded.manifest.as_ref().is_some_and(is_current) || self.is_final_snapshot(loaded)
    }

    fn is_final_snapshot(&self, loaded: &loader::Recovered) -> bool {
        // Without a history, the node could not compare its offset with those of its peers.
        let is_snapshot = loaded.is_snapshot && loaded.history.is_some();
        let is_on_disk = |record: &CleanStop| {
            FinalFile::snapshot(&self.node.params()).is_ok_and(|it| it == record.file)
        };
        is_snapshot
            && self.clean_stop.as_ref().is_some_and(is_on_disk)
            && !Bug::DistrustedFinalSnapshot.is_planted()
    }

    fn use_up_clean_stop(&mut self) -> io::Result<()> {
        match self.clean_stop.take() {
            Some(_) => CleanStop::remove(&self.node.params()),
            None => Ok(()),
        }
    }

    /// Restarts the journal at the end of the loaded files and starts `PersistenceActor`.
    fn start_persistence(&mut self, loaded: loader::Recovered, is_complete: bool, me: &Addr<Self>) {
        let Some(shard) = self.shard.as_ref() else {
            return;
        };
        let history = self.history_after(&loaded);
        self.node.journal.restart(history, loaded.offset);
        if loaded.fingerprint.is_some() || loaded.history.is_some() || loaded.manifest.is_some() {
            // The files have a replication ID, recorded or derived from their contents (`fingerprint`). Peers assume
            // that the same ID and offset mean the same data, so every write must advance the offset, even with no
            // replica connected.
            self.node.journal.enable();
        }
        self.node.persistence.lock().loaded = loaded.keys;
        self.node.persistence.lock().has_synced_aof =
            self.has_synced_record && is_complete && loaded.is_own_aof;
        let exit_guard = ExitGuard::new(Child::Persistence, me.clone().recipient());
        let (node, gates) = (self.node.clone(), self.all_gates.clone());
        let actor =
            PersistenceActor::new(node, gates, loaded, is_complete, shard.clone(), exit_guard);
        let actor = match actor {
            Ok(actor) => actor,
            Err(error) => {
                let cause = std::error::Error::source(&error).map(ToString::to_string);
                error!(
                    %error,
                    cause,
                    "Cannot open the AOF. Give the node a writable directory with --dir, or run it as a cache \
                     without files with --save \"\" and without appendonly yes"
                );
                System::current().stop_with_code(1);
                return;
            }
        };
        let (shared, writer) = (&self.connections.shard, actor.direct_writer());
        shared
            .write_directly
            .get_or_init(|| Box::new(move |fsync| writer.try_write(fsync)));
        let arbiter = Arbiter::new();
        let actor = PersistenceActor::start_in_arbiter(&arbiter.handle(), move |_| actor);
        register(&self.addresses.persistence, &actor);
        register(&self.addresses.shard, shard);
        register(&shared.reservations.evictor, &shard.clone().recipient());
        self.persistence = Some(actor);
        self.arbiters.push(arbiter);
    }

    fn start_replication(&mut self, me: &Addr<Self>) {
        let (Some(shard), Some(persistence), Some(thread)) =
            (self.shard.as_ref(), &self.persistence, &self.command_thread)
        else {
            return;
        };
        let (node, gates) = (self.node.clone(), self.all_gates.clone());
        let (handshakes, detector) = (self.handshakes(me), self.detector.clone());
        let (shard, persistence) = (shard.clone(), persistence.clone());
        if node.cluster.is_some() {
            site::pause_if_active(&node);
            let (node, handshakes) = (node.clone(), handshakes.clone());
            let exit_guard = ExitGuard::new(Child::Site, me.clone().recipient());
            let actor = SiteActor::start_in_arbiter(thread, |_| {
                SiteActor::new(node, handshakes, exit_guard)
            });
            register(&self.addresses.site, &actor);
            actor.do_send(site::PollSite);
        }
        let exit_guard = ExitGuard::new(Child::Replication, me.clone().recipient());
        let actor = ReplicationActor::start_in_arbiter(thread, move |_| {
            ReplicationActor::new(
                node,
                gates,
                handshakes,
                detector,
                shard,
                persistence,
                exit_guard,
            )
        });
        register(&self.addresses.replication, &actor);
        register(&self.connections.replication, &actor.clone().recipient());
        self.replication = Some(actor);
    }

    /// Starts the HTTP server on a thread that runs no commands, so that slow commands do not delay it.
    fn start_http(&mut self, me: &Addr<Self>) {
        // A member without an HTTP port still reports to the consoles of its peers.
        let is_needed = !self.http.is_empty() || self.node.cluster.is_some();
        let (Some(shard), Some(config)) = (
            self.shard.as_ref().filter(|_| is_needed),
            self.config.clone(),
        ) else {
            return;
        };
        let sockets = match self.http.try_clone() {
            Ok(sockets) => sockets,
            Err(error) => {
                error!(%error, "Cannot duplicate the HTTP listening sockets");
                System::current().stop_with_code(1);
                return;
            }
        };
        let thread = self.http_thread.get_or_insert_with(|| {
            let arbiter = Arbiter::new();
            let thread = arbiter.handle();
            self.arbiters.push(arbiter);
            thread
        });
        let (node, shard) = (self.node.clone(), shard.clone());
        let shared = self.connections.shard.clone();
        let exit_guard = ExitGuard::new(Child::Http, me.clone().recipient());
        HttpActor::start_in_arbiter(thread, move |_| {
            HttpActor::new(node, shared, shard, config, sockets, exit_guard)
        });
    }

    /// Starts the Sentinel port, if one is configured.
    fn start_sentinel(&mut self, me: &Addr<Self>) {
        if self.node.params().sentinel_port == 0 {
            return;
        }
        let node = self.node.clone();
        let handshakes = self.handshakes(me);
        let exit_guard = ExitGuard::new(Child::Sentinel, me.clone().recipient());
        let arbiter = Arbiter::new();
        let actor = SentinelActor::start_in_arbiter(&arbiter.handle(), move |_| {
            SentinelActor::new(node, handshakes, exit_guard)
        });
        register(&self.addresses.sentinel, &actor);
        self.arbiters.push(arbiter);
    }

    fn start_listener(&mut self, me: &Addr<Self>) {
        let Some(sockets) = &self.sockets else { return };
        let sockets = match sockets.try_clone() {
            Ok(sockets) => sockets,
            Err(error) => {
                error!(%error, "Cannot duplicate the listening sockets");
                System::current().stop_with_code(1);
                return;
            }
        };
        let listener = ListenerActor::new(
            self.node.clone(),
            self.connections.clone(),
            self.handshakes(me),
            sockets,
            self.workers.clone(),
            me.clone().recipient(),
        );
        self.listener = Some(listener.start());
    }
}

/// Publishes an actor's address. Only one node runs per process; a second call is ignored.
fn register<A: Clone>(at: &OnceLock<A>, actor: &A) {
    let _ = at.set(actor.clone());
}

impl Actor for NodeActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        let me = ctx.address();
        register(&self.addresses.root, &me);
        if let Some(tier) = &self.node.tier
            && let Err(error) = TierActor::start(
                &tier.store,
                self.transport.is_io_uring(),
                me.clone().recipient(),
            )
        {
            error!(%error, "Cannot open the tier's file");
            return System::current().stop_with_code(1);
        }
        self.start_health(&me);
        self.start_tokens(&me);
        self.start_config(&me);
        if let Some((host, port)) = &self.node.params().replicaof {
            self.node
                .replication
                .become_replica(host, *port, steady_ms());
        }
        self.start_workers(&me);
        self.start_endpoint(&me);
        self.start_http(&me);
        if self.node.tls.current().is_some() {
            self.handshakes(&me).actor();
        }
        self.start_listener(&me);
        self.start_sentinel(&me);
        scavenger::start(&self.node, ctx);
        self.start_stage_reports(ctx);
        let params = self.node.params();
        info!(
            threads = self.workers.len(),
            dir = params.dir,
            maxmemory = params.maxmemory,
            "Server initialized"
        );
    }
}

impl Handler<Recovered> for NodeActor {
    type Result = ();

    fn handle(&mut self, Recovered(loaded): Recovered, ctx: &mut Context<Self>) {
        // The files stay as the last process left them, and so does the record of its stop.
        if self.is_stopping {
            return;
        }
        let is_complete = self.is_complete(&loaded);
        self.restore_inherited_limit();
        if let Err(error) = self.use_up_clean_stop() {
            error!(%error, "Cannot remove the record of the last clean stop; check that dir is writable");
            return System::current().stop_with_code(1);
        }
        let restored = loaded.restored.clone();
        self.start_persistence(loaded, is_complete, &ctx.address());
        self.start_replication(&ctx.address());
        let Some(shard) = self.shard.as_ref() else {
            return;
        };

        let served = shard.send(Serve {
            is_complete,
            restored: restored.clone(),
        });
        let (config, shard) = (self.config.clone(), shard.clone());
        task::spawn(async move {
            if let (Ok(()), Some(config)) = (served.await, config) {
                config.do_send(KeyspaceLoaded { shard, restored });
            }
        });
        self.report_when_ready(ctx);
    }
}

impl Handler<ChildExited> for NodeActor {
    type Result = ();

    fn handle(&mut self, ChildExited { child, exit }: ChildExited, ctx: &mut Context<Self>) {
        match (child, exit) {
            (Child::Connection(id), Exit::Panicked) => {
                error!(client = id, "Client connection panicked; closing it")
            }
            (Child::Connection(_), Exit::Stopped) => {}
            (Child::Listener, _) if !self.is_stopping => {
                warn!("Listener exited; restarting it");
                self.start_listener(&ctx.address());
            }
            (Child::Http, _) if !self.is_stopping => {
                warn!("HTTP actor exited; restarting it");
                self.start_http(&ctx.address());
            }
            _ if self.is_stopping => {}
            (child, exit) => {
                error!(
                    actor = child.name(),
                    panicked = exit == Exit::Panicked,
                    "Essential actor exited; stopping the node"
                );
                System::current().stop_with_code(1);
            }
        }
    }
}
