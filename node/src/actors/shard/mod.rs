//! The actor that owns the node's keyspace.
//!
//! `NodeActor` starts `ShardActor` on worker 0, the command thread. It owns an [`Engine`], which connections on that thread
//! borrow and other connections reach by message, and runs its periodic maintenance. Under load it executes commands on a
//! thread pool (`batches.rs`). It accepts the messages in `messages.rs` and `slot_transfer.rs`, `Evict`, `Inquire`, `Published`
//! and `StoreGraphs`. If it stops or panics, the process exits.

mod background;
mod batches;
mod damage;
pub mod eviction;
pub mod graph_cache;
pub mod handle;
pub mod link;
pub mod messages;
mod parallelism;
mod reload;
mod replication;
mod rewind;
pub mod search;
mod secret_files;
pub mod slot_transfer;
mod snapshots;
mod write_streak;

use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actix::{Actor, ActorFutureExt, AsyncContext, Context, Handler, Recipient, WrapFuture};
use almandine_engine::clients::pause::{PauseScope, Purpose};
use almandine_engine::clients::session::Session;
use almandine_engine::execution::Engine;
use almandine_engine::execution::loader::{self, Loader};
use almandine_engine::node::Node;
use almandine_engine::report::CommandThreadReport;
use almandine_engine::report::diagnosis::Diagnosis;
use almandine_journal::replication::Tick;
use almandine_resources::moment::{Moment, steady_ms};

use self::handle::LocalEngine;
use self::messages::{
    ClientClosed, ClusterReply, Diagnose, Drain, Flushed, Load, Migrated, Recovered, Report, Serve,
    UnblockClient,
};
use self::snapshots::Snapshots;
use super::exit_guard::ExitGuard;
use crate::actors::task;

/// A batch ends between two commands once it has run for this long.
const TURN: Duration = Duration::from_millis(1);
/// The event loop iterations that other tasks get after a whole turn. A request needs several from its arrival to its reply.
pub(super) const YIELDS_PER_TURN: u8 = 4;
/// The interval of maintenance, such as expiry and the timeouts of blocked clients.
const TICK: Duration = Duration::from_millis(10);
/// The interval while there are no requests, TTLs or blocked clients.
const IDLE_TICK: Duration = Duration::from_millis(100);
/// How long loading runs before it yields.
const LOAD_SLICE: Duration = Duration::from_millis(20);
/// Mailbox capacity. Applies to `send` but not to `do_send`.
const MAILBOX: usize = 4096;

/// Whether the command thread may wait for an fsync.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DirectFsync {
    Allowed,
    Forbidden,
}

/// The part of the shard's state that other threads use.
#[derive(Default)]
pub struct Shared {
    /// Reserves memory under `maxmemory` for large requests.
    pub reservations: eviction::Reservations,
    /// Appends the pending journal to the AOF on the calling thread. Returns `false` if the disk thread must do it.
    pub write_directly: OnceLock<Box<dyn Fn(DirectFsync) -> bool + Send + Sync>>,
    /// Set when clients are served for the first time.
    pub is_served: OnceLock<()>,
    /// How many threads may execute commands. `ListenerActor` adjusts it to the idle CPUs.
    pub available_threads: AtomicUsize,
}

/// Owns the keyspace.
pub struct ShardActor {
    node: Arc<Node>,
    engine: LocalEngine,
    /// Set while data is being loaded.
    loader: Option<Loader>,
    snapshots: Snapshots,
    /// Set while the AOF is reloaded after a rewind, which truncates writes that the primary never received.
    rewinding: Option<rewind::Rewinding>,
    deferred_roles: Option<replication::DeferredRoles>,
    last_tick: Tick,
    graph_cache: Rc<graph_cache::Signals>,
    /// `NodeActor`, which is notified when loading completes.
    root: Recipient<Recovered>,
    _exit_guard: ExitGuard,
}

impl ShardActor {
    /// Creates the actor, with an empty keyspace, on the thread that will run it.
    pub fn new(
        node: Arc<Node>,
        shared: Arc<Shared>,

        seed: u64,
        root: Recipient<Recovered>,
        exit_guard: ExitGuard,
    ) -> Self {
        let mut engine = Engine::new(node.clone(), Rc::default(), seed);
        engine.limit_turns(TURN);
        // Clients wait until all actors are running, because a command may send a message to any of them.
        engine.core.start_loading();
        node.persistence
            .set_loading(loader::has_files(&node.params()));
        let engine = LocalEngine::new(node.clone(), shared, engine);
        engine.clone().register();
        ShardActor {
            engine,
            last_tick: Tick::now(&node.journal),
            node,
            loader: None,
            snapshots: Snapshots::default(),
            rewinding: None,
            deferred_roles: None,
            graph_cache: Rc::default(),
            root,
            _exit_guard: exit_guard,
        }
    }

    /// Records the command thread's progress, and gives replicas more time to acknowledge if a slow or large write
    /// delayed this tick.
    fn record_tick(&mut self) {
        let (grace, journal) = (&self.node.replication.grace, &self.node.journal);
        let tick = Tick::now(journal);
        grace.record_tick(std::mem::replace(&mut self.last_tick, tick), tick, journal);
        grace.record_progress(tick);
        if self.engine.has_suspended_script() {
            self.node.record_script();
        } else {
            self.node.record_progress();
        }
    }

    fn maintain(&self) {
        self.engine.with(|engine| {
            if engine.core.is_serving() {
                engine.start_batch(Moment::now());
                engine.tick();
            }
        });
        self.engine.continue_background_work();
        self.update_parallelism();
    }

    fn update_parallelism(&self) {
        let local = &self.engine.0;
        let available = local.shared.available_threads.load(Ordering::Relaxed);
        local.parallelism.update(
            &self.node,
            available,
            local.engine.borrow().core.command_time(),
        );
    }

    /// Runs the housekeeping and schedules the next tick.
    fn tick(&mut self, ctx: &mut Context<Self>) {
        let local = self.engine.0.clone();
        let was_used = local.was_used.replace(true);
        let started = tokio::time::Instant::now();
        self.record_tick();
        self.maintain();
        if !self.engine.has_suspended_script() {
            local.no_script.notify_waiters();
        }
        self.signal_backpressure();
        // A snapshot may have waited for the end of a script.
        self.start_next_snapshot(ctx);
        let is_idle =
            !was_used && !local.engine.borrow().has_timed_work() && !self.snapshots.is_running();
        local.was_used.set(false);
        let pause = async move {
            if is_idle && !local.was_used.get() {
                tokio::select! {
                   () = local.used.notified() => {}
                   () = tokio::time::sleep(IDLE_TICK) => return,
                }
            }
            // Requests get a turn even after a tick that overran.
            tokio::time::sleep(TICK.saturating_sub(started.elapsed()).max(TICK / 10)).await;
        };
        ctx.spawn(pause.into_actor(self).map(|(), me, ctx| me.tick(ctx)));
    }
}

impl Actor for ShardActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        task::spawn(secret_files::watch(self.node.clone()));
        task::spawn(search::run(self.engine.clone(), self.graph_cache.clone()));
        task::spawn(graph_cache::run(
            self.engine.clone(),
            self.graph_cache.clone(),
        ));
        ctx.set_mailbox_capacity(MAILBOX);
        self.update_parallelism();
        ctx.run_later(TICK, Self::tick);
    }
}

impl Handler<Load> for ShardActor {
    type Result = ();

    fn handle(&mut self, _: Load, ctx: &mut Context<Self>) {
        let loader = match self.loader.take() {
            Some(loader) => Ok(loader),
            None if self.rewinding.is_none() => Loader::at_startup(&self.node),
            None => Loader::new(&self.node.params(), Session::internal(), self.node.seed),
        };
        let outcome = loader.and_then(|mut loader| {
            let (outcome, _) = self.engine.with(|engine| loader.step(engine, LOAD_SLICE));
            outcome.map(|loaded| (loader, loaded))
        });
        match outcome {
            Ok((_, Some(loaded))) => {
                self.engine.with(|engine| {
                    engine.reset_stream(loaded.db);
                    engine.core.publish_has_keys();
                });
                match self.rewinding.take() {
                    Some(rewinding) => self.end_rewind(rewinding, loaded.offset),
                    None => self.root.do_send(Recovered(loaded)),
                }
            }
            Ok((loader, None)) => {
                loader.report_progress(&self.node.persistence);
                self.loader = Some(loader);
                let me = ctx.address();
                // Yield, so that clients get LOADING errors in the meantime.
                task::spawn(async move {
                    tokio::task::yield_now().await;
                    me.do_send(Load);
                });
            }
            Err(error) => self.on_load_error(&error, ctx),
        }
    }
}

/// How long requests wait at most, after startup, until a cluster node knows whether it is a primary or a replica.
const STARTUP_MS: i64 = 5000;

impl Handler<Serve> for ShardActor {
    type Result = ();

    fn handle(&mut self, serve: Serve, _: &mut Context<Self>) {
        if self.node.cluster.is_some() {
            let now_ms = steady_ms();
            self.node.pause.start(
                Purpose::Startup,
                now_ms + STARTUP_MS,
                PauseScope::All,
                now_ms,
            );
        }
        let (changes, _) = self.engine.with(|engine| {
            engine.core.set_dataset_complete(serve.is_complete);
            engine.core.serve_clients();
            if let Some(backup) = &serve.restored {
                // Only writes in a batch are journalled.
                engine.start_batch(Moment::now());
                engine.core.delete_restored_copies(backup);
            }
            engine.core.keyspace.change_count()
        });
        // Loaded keys do not count as unsaved changes.
        self.node.persistence.lock().saved_changes = changes;
        self.node.persistence.set_changes(changes);
        self.node.persistence.set_loading(false);
        self.engine.0.shared.is_served.get_or_init(|| ());
    }
}

impl Handler<Migrated> for ShardActor {
    type Result = ();

    fn handle(&mut self, Migrated { ticket, result }: Migrated, _: &mut Context<Self>) {
        self.engine
            .in_batch(|engine| engine.core.finish_migration(ticket, result));
    }
}

impl Handler<ClientClosed> for ShardActor {
    type Result = ();

    fn handle(&mut self, ClientClosed(client): ClientClosed, _: &mut Context<Self>) {
        self.engine.run_queued();
        self.engine.client_closed(client);
    }
}

impl Handler<UnblockClient> for ShardActor {
    type Result = ();

    fn handle(&mut self, UnblockClient { client, reply }: UnblockClient, _: &mut Context<Self>) {
        self.engine
            .in_batch(|engine| engine.core.unblock(client, reply.to_vec()));
    }
}

impl Handler<Flushed> for ShardActor {
    type Result = ();

    fn handle(&mut self, Flushed { client }: Flushed, _: &mut Context<Self>) {
        self.engine
            .in_batch(|engine| engine.core.finish_flush(client));
    }
}

impl Handler<ClusterReply> for ShardActor {
    type Result = ();

    fn handle(&mut self, ClusterReply { ticket, outcome }: ClusterReply, _: &mut Context<Self>) {
        self.engine
            .in_batch(|engine| engine.finish_cluster_request(ticket, outcome));
    }
}

impl Handler<Report> for ShardActor {
    type Result = Arc<CommandThreadReport>;

    fn handle(
        &mut self,
        Report(detail): Report,
        _: &mut Context<Self>,
    ) -> Arc<CommandThreadReport> {
        let (report, _) = self.engine.in_batch(|engine| engine.report(detail));
        Arc::new(report)
    }
}

impl Handler<Diagnose> for ShardActor {
    type Result = Arc<Diagnosis>;

    fn handle(&mut self, _: Diagnose, _: &mut Context<Self>) -> Arc<Diagnosis> {
        let (diagnosis, _) = self.engine.in_batch(|engine| engine.diagnose());
        Arc::new(diagnosis)
    }
}

impl Handler<Drain> for ShardActor {
    type Result = ();

    fn handle(&mut self, _: Drain, _: &mut Context<Self>) {
        self.engine.run_queued();
        let (changes, _) = self
            .engine
            .with(|engine| engine.core.keyspace.change_count());
        self.node.persistence.set_changes(changes);
    }
}
