//! The control plane actor: applies parameter changes and runs the cluster state machine.
//!
//! `NodeActor` starts `ConfigActor` on a dedicated thread that runs no commands. In a cluster or replication group it
//! owns the state machine and starts the metadata store, the bus, the failure detector and, in cluster mode, pub/sub.
//! It accepts the messages in `messages.rs`, reports from those actors, `WritesPaused` and `PrepareShutdown`. If it
//! stops, the process exits. The command thread needs no notice of parameter changes: it reads the published parameters
//! for every batch.
//!
//! ```text
//!   messages.rs ──▶ mod.rs ──▶ driver/     steps the state machine and carries out its effects
//!                                 │     ├── host.rs        assigns the command thread's replication role
//!                                 │     ├── detector.rs    exchanges messages with the failure detector
//!                                 │     ├── bootstrap.rs   joins a new node to its peers
//!                                 │     ├── discovery.rs   finds members whose address has changed
//!                                 │     └── failover.rs    FAILOVER in a group; clients of a demoted primary
//!                                 ├── membership.rs   loads the cluster state at startup
//!                                 │     ├── removed_file.rs           detects that nodes.conf was removed
//!                                 │     └── nodes_conf_import.rs      imports a nodes.conf written by Redis
//!                                 ├── requests.rs     pending CLUSTER commands
//!                                 ├── links.rs        chooses the peers to connect to
//!                                 ├── bus_guard.rs, key_file.rs   decide which nodes the bus admits
//!                                 ├── clean_stop.rs   the record of a clean stop
//!                                 ├── saved_limit.rs  the record of an inherited memory limit
//!                                 ├── seeds.rs, names.rs   DNS lookups
//!                                 └── cluster_view.rs the view published to all threads
//! ```
//!
//! Architecture invariant: the role of the node changes only by the messages that `driver/` sends to the command
//! thread.

mod bus_guard;
pub(super) mod clean_stop;
mod cluster_view;
mod driver;
mod key_file;
mod links;
pub mod membership;
pub mod messages;
mod names;
mod nodes_conf_import;
pub mod removed_file;
mod requests;
pub(super) mod saved_limit;
mod seeds;

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use actix::{
    Actor, ActorFutureExt, Addr, Arbiter, AsyncContext, Context, Handler, Recipient, WrapFuture,
};
use almandine_catalog::params::{Params, Support};
use almandine_cluster::driver::Input;
use almandine_cluster::machine::Machine;
use almandine_cluster::refusal::Refusal;
use almandine_engine::cluster::change::ClusterChange;
use almandine_engine::node::Node;
use almandine_engine::node::effects::{Effect, PersistenceRequest};
use almandine_storage::formats::meta_store::MetaStore;

use self::bus_guard::BusGuard;
use self::driver::ClusterDriver;
use self::membership::Membership;
use self::messages::{
    ChangeCluster, GetBus, KeyspaceLoaded, ParametersChanged, SeedsResolved, SwitchPrimary,
};
use super::bus::access::Access;
use super::bus::channel::{Accept, Bus, Service};
use super::bus::messages::BusReport;
use super::bus::{BusActor, BusSettings};
use super::exit_guard::{Child, ChildExited, ExitGuard};
use super::failure_detector::messages::PrepareShutdown;
use super::failure_detector::{DetectorAddress, FailureDetectorActor};
use super::handshake::Handshakes;
use super::listener;
use super::meta_store::MetaStoreActor;
use super::meta_store::messages::Persisted;
use super::migration::MigrationActor;
use super::pubsub::PubSubActor;
use super::pubsub::messages::DeliverTo;
use super::reply_gate::ReplyGates;
use super::search::SearchActor;
use super::shard::ShardActor;
use super::shard::messages::ClusterReply;
use crate::actors::failure_detector::messages::DetectorReport;
use crate::actors::shard::messages::WritesPaused;
use crate::actors::task;

/// Mailbox capacity. Applies to `send` but not to `do_send`.
const MAILBOX: usize = 4096;

/// Applies parameter changes and drives the cluster state machine.
pub struct ConfigActor {
    node: Arc<Node>,
    gates: Arc<ReplyGates>,
    handshakes: Handshakes,
    detector: DetectorAddress,
    carriers: Arc<Carriers>,
    /// Taken when the actor starts.
    membership: Option<Membership>,
    driver: Option<ClusterDriver>,
    bus: Option<Bus>,
    meta_store_arbiter: Option<Arbiter>,
    /// In cluster mode, what `MigrationActor` needs once the data is loaded: its thread and the bus.
    migration_setup: Option<(Arbiter, Bus)>,
    /// Seeds whose last DNS lookup failed.
    unresolved_seeds: BTreeSet<String>,
    parent: Recipient<ChildExited>,
    _exit_guard: ExitGuard,
}

/// The actors that carry clients' traffic between the nodes of a cluster, once they have started.
#[derive(Debug, Default)]
pub struct Carriers {
    pub pubsub: OnceLock<Addr<PubSubActor>>,
    pub search: OnceLock<Addr<SearchActor>>,
}

impl ConfigActor {
    /// Creates the actor. `membership` is `None` for a standalone node.
    pub fn new(
        node: Arc<Node>,
        gates: Arc<ReplyGates>,
        handshakes: Handshakes,
        detector: DetectorAddress,
        carriers: Arc<Carriers>,
        membership: Option<Membership>,
        parent: Recipient<ChildExited>,
    ) -> Self {
        ConfigActor {
            node,
            gates,
            handshakes,
            detector,
            carriers,
            membership,
            driver: None,
            bus: None,
            meta_store_arbiter: None,
            migration_setup: None,
            unresolved_seeds: BTreeSet::new(),
            _exit_guard: ExitGuard::new(Child::Config, parent.clone()),
            parent,
        }
    }

    fn change_dir(&self, dir: &str) {
        if let Err(error) = std::env::set_current_dir(dir) {
            tracing::warn!(%error, dir, "Cannot change the working directory");
        }
    }

    /// Starts the cluster actors. The metadata store gets a dedicated thread; the bus and failure detector share this
    /// one.
    fn start_cluster(&mut self, membership: Membership, ctx: &mut Context<Self>) {
        let Membership {
            meta_store,
            machine,
            effects,
            sockets,
            version,
            key_file,
            ..
        } = membership;
        let topology = Arc::new(machine.topology().clone());
        let guard = BusGuard::new(&self.node, machine.identity().node, &topology, key_file);
        let me = ctx.address();
        let meta_store = self.start_meta_store(meta_store, me.clone().recipient());
        let settings = BusSettings {
            version,
            ..self.bus_settings(&machine, guard.access())
        };
        if let Some(cluster) = &self.node.cluster {
            let process = Some(settings.process);
            cluster.config.update(|status| status.process = process);
        }
        let bus = BusActor::new(
            settings,
            sockets,
            self.node
                .cluster
                .as_ref()
                .map(|cluster| cluster.bus.clone())
                .unwrap_or_default(),
            me.clone().recipient::<BusReport>(),
            ExitGuard::new(Child::Bus, self.parent.clone()),
        );
        let exit_guard = ExitGuard::new(Child::FailureDetector, self.parent.clone());
        let detector = FailureDetectorActor::new(
            self.node.clone(),
            self.gates.clone(),
            me.clone().recipient(),
            exit_guard,
        );
        let bus = Bus::start(bus);
        self.bus = Some(bus.clone());
        if self.node.mode().is_cluster() {
            let arbiter = Arbiter::new();
            self.start_pubsub(&arbiter, &bus);
            self.migration_setup = Some((arbiter, bus.clone()));
        }
        let detector = self.detector.get_or_init(|| detector.start()).clone();
        let bus = bus.actor;
        let mut driver = ClusterDriver::new(
            self.node.clone(),
            me,
            machine,
            meta_store,
            (bus, guard),
            detector,
            version,
        );
        driver.start(effects);
        self.driver = Some(driver);
        self.resolve_announced_name(false, ctx);
        self.tick(ctx);
        ctx.run_interval(seeds::RETRY_INTERVAL, |me, ctx| {
            me.resolve_seeds(ctx.address());
            me.with_driver(ClusterDriver::announce_to_all);
        });
        self.resolve_seeds(ctx.address());
    }

    fn start_meta_store(
        &mut self,
        store: MetaStore,
        reply_to: Recipient<Persisted>,
    ) -> Addr<MetaStoreActor> {
        let arbiter = self.meta_store_arbiter.insert(Arbiter::new());
        let exit_guard = ExitGuard::new(Child::MetaStore, self.parent.clone());
        MetaStoreActor::start_in_arbiter(&arbiter.handle(), move |_| {
            MetaStoreActor::new(store, reply_to, exit_guard)
        })
    }

    fn tick(&mut self, ctx: &mut Context<Self>) {
        if let Some(wait) = self.driver.as_mut().map(ClusterDriver::tick) {
            ctx.spawn(wait.into_actor(self).map(|(), me, ctx| me.tick(ctx)));
        }
    }

    /// Starts pub/sub on a dedicated thread, so that client traffic cannot delay the control plane.
    fn start_pubsub(&self, arbiter: &Arbiter, bus: &Bus) {
        let (node, control) = (self.node.clone(), bus.clone());
        let exit_guard = ExitGuard::new(Child::PubSub, self.parent.clone());
        let pubsub = self.carriers.pubsub.get_or_init(|| {
            PubSubActor::start_in_arbiter(&arbiter.handle(), move |_| {
                PubSubActor::new(node, control, exit_guard)
            })
        });
        bus.actor
            .do_send(Accept(Service::PubSub, pubsub.clone().recipient()));
    }

    fn start_migrations_and_search(&mut self, shard: Addr<ShardActor>) {
        let views = self.driver.as_mut().map(ClusterDriver::watch_views);
        let Some(((arbiter, bus), views)) = self.migration_setup.take().zip(views) else {
            return;
        };
        let search = SearchActor::new(
            self.node.clone(),
            shard.clone(),
            bus.clone(),
            ExitGuard::new(Child::Search, self.parent.clone()),
        );
        let search = self
            .carriers
            .search
            .get_or_init(|| SearchActor::start_in_arbiter(&arbiter.handle(), |_| search));
        bus.actor
            .do_send(Accept(Service::Search, search.clone().recipient()));
        let node = self.node.clone();
        let dialer = bus.clone();
        let exit_guard = ExitGuard::new(Child::Migration, self.parent.clone());
        let actor = MigrationActor::start_in_arbiter(&arbiter.handle(), move |_| {
            MigrationActor::new(node, shard, dialer, views, exit_guard)
        });
        bus.actor.do_send(Accept(Service::Slots, actor.recipient()));
    }

    fn bus_settings(&self, machine: &Machine, access: &Access) -> BusSettings {
        let params = self.node.params();
        let identity = machine.identity();
        BusSettings {
            source: params.bind_source_addr.parse().ok(),
            listen_ips: listener::bound_addresses(&params),
            access: access.clone(),
            handshakes: Some(self.handshakes.clone()),
            ..BusSettings::new(identity.node.bytes(), identity.cluster.bytes(), Vec::new())
        }
    }

    fn with_driver(&mut self, work: impl FnOnce(&mut ClusterDriver)) {
        if let Some(driver) = &mut self.driver {
            work(driver);
        }
    }

    /// Resolves `cluster-seeds` if peers are missing. If joining depends on whether this node has keys, nothing happens
    /// until its data is loaded.
    fn resolve_seeds(&self, me: Addr<Self>) {
        let seeds = self.node.params().cluster_seeds.clone();
        if seeds.is_empty()
            || !self
                .driver
                .as_ref()
                .is_some_and(|driver| driver.is_ready_to_meet() && driver.needs_seeds())
        {
            return;
        }
        let port = self.node.params().port;
        task::spawn(async move { me.do_send(seeds::resolve(seeds, port).await) });
    }
}

/// Warns about a parameter or value that is accepted only for compatibility with Redis tools.
fn warn_if_inert(name: &str, params: &Params) {
    let Some((param, _)) = Params::find(name.as_bytes()) else {
        return;
    };
    let reason = match param.support {
        Support::Inert(reason) => Some(reason),
        _ => params
            .without_effect()
            .find(|it| it.0 == param.name)
            .map(|it| it.1),
    };
    if let Some(reason) = reason {
        tracing::warn!("'{name}' has no effect: {reason}");
    }
}

impl Actor for ConfigActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.set_mailbox_capacity(MAILBOX);
        if let Some(membership) = self.membership.take() {
            self.start_cluster(membership, ctx);
        }
    }
}

impl Handler<ParametersChanged> for ConfigActor {
    type Result = ();

    fn handle(&mut self, changed: ParametersChanged, _: &mut Context<Self>) {
        let names = changed.take();
        tracing::info!(parameters = names.join(" "), "Parameters changed");
        let params = self.node.params();
        for name in &names {
            match name.as_str() {
                "loglevel" => (self.node.process.set_log_level)(params.loglevel),
                "dir" => self.change_dir(&params.dir),
                "repl-backlog-size" | "client-output-buffer-limit" => {
                    self.node.journal.resize(params.journal_limits());
                }
                "tls-auto-reload-interval" => {
                    self.node.effects.emit(Effect::ReloadCertificates);
                }
                name => warn_if_inert(name, &params),
            }
        }
        self.with_driver(ClusterDriver::reconfigure);
        if names.iter().any(|name| name == "ack-mode") {
            self.with_driver(|driver| driver.request_ack_mode());
        }
        // Persistence may have been enabled or disabled, or the fsync policy changed.
        self.node
            .effects
            .emit(Effect::Persistence(PersistenceRequest::Reconfigure));
    }
}

impl Handler<KeyspaceLoaded> for ConfigActor {
    type Result = ();

    fn handle(&mut self, loaded: KeyspaceLoaded, ctx: &mut Context<Self>) {
        let KeyspaceLoaded { shard, restored } = loaded;
        let was_waiting = self
            .driver
            .as_ref()
            .is_some_and(|driver| !driver.is_ready_to_meet());
        if let Some(pubsub) = self.carriers.pubsub.get() {
            pubsub.do_send(DeliverTo(shard.clone().recipient()));
        }
        self.start_migrations_and_search(shard.clone());
        self.with_driver(|driver| driver.attach_command_thread(shard, restored));
        if was_waiting {
            self.resolve_seeds(ctx.address());
        }
    }
}

impl Handler<ChangeCluster> for ConfigActor {
    type Result = ();

    fn handle(&mut self, ChangeCluster(request): ChangeCluster, ctx: &mut Context<Self>) {
        if let ClusterChange::MeetHost {
            ref host, bus_port, ..
        } = request.change
        {
            return self.meet_host(host.clone(), bus_port, request, ctx);
        }
        if let ClusterChange::Meet { ip, .. } = request.change
            && self
                .driver
                .as_ref()
                .is_some_and(|it| it.access().rejects_ip(ip))
        {
            let outcome = Err(Refusal::BusProtected);
            let ticket = request.ticket;
            return self.with_driver(|driver| driver.tell_shard(ClusterReply { ticket, outcome }));
        }
        self.with_driver(|driver| driver.request(request));
    }
}

impl Handler<SwitchPrimary> for ConfigActor {
    type Result = ();

    fn handle(&mut self, SwitchPrimary(request): SwitchPrimary, _: &mut Context<Self>) {
        self.with_driver(|driver| driver.request_switchover(request));
    }
}

impl Handler<Persisted> for ConfigActor {
    type Result = ();

    fn handle(&mut self, Persisted { number }: Persisted, _: &mut Context<Self>) {
        self.with_driver(|driver| driver.persisted(number));
    }
}

impl Handler<BusReport> for ConfigActor {
    type Result = ();

    fn handle(&mut self, report: BusReport, _: &mut Context<Self>) {
        self.with_driver(|driver| driver.on_bus_report(report));
    }
}

impl Handler<SeedsResolved> for ConfigActor {
    type Result = ();

    fn handle(&mut self, resolved: SeedsResolved, _: &mut Context<Self>) {
        // Log each failure once: lookups repeat while a peer is missing, and its DNS name may have been removed with
        // it.
        for (seed, error) in &resolved.unresolved {
            if !self.unresolved_seeds.contains(seed) {
                tracing::warn!(error, seed, "Cannot resolve a cluster seed");
            }
        }
        self.with_driver(|driver| driver.on_seeds_resolved(&resolved));
        self.unresolved_seeds = resolved.unresolved.into_keys().collect();
    }
}

impl Handler<DetectorReport> for ConfigActor {
    type Result = ();

    fn handle(&mut self, report: DetectorReport, _: &mut Context<Self>) {
        self.with_driver(|driver| driver.on_detector_report(report));
    }
}

impl Handler<WritesPaused> for ConfigActor {
    type Result = ();

    fn handle(&mut self, _: WritesPaused, _: &mut Context<Self>) {
        self.with_driver(|driver| driver.drive(Input::WritesPaused));
    }
}

impl Handler<PrepareShutdown> for ConfigActor {
    type Result = ();

    fn handle(&mut self, message: PrepareShutdown, _: &mut Context<Self>) {
        self.with_driver(|driver| driver.prepare_shutdown(message));
    }
}

impl Handler<GetBus> for ConfigActor {
    type Result = Option<Bus>;

    fn handle(&mut self, _: GetBus, _: &mut Context<Self>) -> Self::Result {
        self.bus.clone()
    }
}
