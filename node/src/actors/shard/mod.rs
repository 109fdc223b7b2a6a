//! The actor that owns a keyspace shard.
//!
//! `NodeActor` starts `ShardActor` k on worker k. It owns a [`Shard`], which connections on the same thread borrow and
//! other connections reach by message, and runs its periodic maintenance. It accepts the messages in `messages.rs`,
//! `Evict` and `Published`. If it stops or panics, the process exits.
//!
//! The secondary shards own slots only while the first shard has distributed them (`slots.rs`).

mod expiry;
mod following;
pub mod handle;
pub mod messages;
mod reload;
mod rewind;
pub mod room;
mod sharing;
mod snapshots;

use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actix::{Actor, ActorFutureExt, AsyncContext, Context, Handler, Recipient, WrapFuture};
use almandine_engine::clients::pause::{PauseScope, Purpose};
use almandine_engine::clients::session::Session;
use almandine_engine::node::Node;
use almandine_engine::process::moment::Moment;
use almandine_engine::replication::Tick;
use almandine_engine::report::ShardReport;
use almandine_engine::shard::loading::{self, Loader};
use almandine_engine::shard::{Requests, Shard};
use tracing::error;

use self::handle::LocalShard;
use self::messages::{
    AnswerWaiter, Answered, BatchDone, Decided, ExecuteBatches, Flushed, Forget, Load, Migrated,
    Recovered, RemoteBatch, Report, Serve, Settle,
};
use self::snapshots::Snapshots;
use super::exit_guard::ExitGuard;

/// The interval of maintenance, such as expiry and the timeouts of blocked clients.
const TICK: Duration = Duration::from_millis(10);
/// The interval while there are no requests, TTLs or blocked clients.
const IDLE_TICK: Duration = Duration::from_millis(100);
/// How long loading runs before it yields.
const LOAD_SLICE: Duration = Duration::from_millis(20);
/// Mailbox capacity. Applies to `send` but not to `do_send`.
const MAILBOX: usize = 4096;

/// State shared by all shards and accessible from any thread.
#[derive(Default)]
pub struct Shared {
    /// Reserves memory under `maxmemory` for large requests.
    pub room: room::Room,
    /// Appends the pending journal to the AOF on the calling thread. Returns `false` if the disk thread must do it.
    pub write_directly: OnceLock<Box<dyn Fn() -> bool + Send + Sync>>,
    /// Set when clients are served for the first time.
    pub is_served: OnceLock<()>,
}

/// Runs one shard.
pub struct ShardActor {
    node: Arc<Node>,
    shard: LocalShard,
    /// Set while data is being loaded.
    loader: Option<Loader>,
    snapshots: Snapshots,
    /// Set while the AOF is reloaded after a rewind.
    rewinding: Option<rewind::Rewinding>,
    ticked: Tick,
    /// 0 for the first shard.
    number: usize,
    /// Notified when loading completes.
    root: Recipient<Recovered>,
    _exit_guard: ExitGuard,
}

impl ShardActor {
    /// Creates the first shard, with an empty keyspace.
    pub fn new(
        node: Arc<Node>,
        shared: Arc<Shared>,

        seed: u64,
        root: Recipient<Recovered>,
        exit_guard: ExitGuard,
    ) -> Self {
        let mut shard = Shard::new(node.clone(), Rc::default(), seed);
        // Clients wait until all actors are running, because a command may send an effect to any of them.
        shard.make_clients_wait();
        node.saving.set_loading(loading::has_files(&node.params()));
        ShardActor {
            shard: LocalShard::new(node.clone(), shared, shard),
            ticked: Tick::now(&node.journal),
            node,
            loader: None,
            snapshots: Snapshots::default(),
            rewinding: None,
            number: 0,
            root,
            _exit_guard: exit_guard,
        }
    }

    /// Creates a secondary shard, which runs requests for the slots that it is assigned.
    pub fn beside_the_first(
        number: usize,
        node: Arc<Node>,
        shared: Arc<Shared>,
        seed: u64,
        root: Recipient<Recovered>,
        exit_guard: ExitGuard,
    ) -> Self {
        let shard = Shard::new(node.clone(), Rc::default(), seed).beside_the_first();
        ShardActor {
            shard: LocalShard::new(node.clone(), shared, shard),
            ticked: Tick::now(&node.journal),
            node,
            loader: None,
            snapshots: Snapshots::default(),
            rewinding: None,
            number,
            root,
            _exit_guard: exit_guard,
        }
    }

    /// Returns a handle for the connections on this thread.
    pub fn local(&self) -> LocalShard {
        self.shard.clone()
    }

    /// Gives replicas extra time if the time since the previous tick went into a slow or large write.
    fn note_tick(&mut self) {
        let (grace, journal) = (&self.node.replication.grace, &self.node.journal);
        let tick = Tick::now(journal);
        grace.note(std::mem::replace(&mut self.ticked, tick), tick, journal);
        if self.number == 0 {
            grace.note_progress(tick);
        }
        if self.shard.0.shard.borrow().is_busy() {
            self.node.note_script(self.number);
        } else {
            self.node.note_progress(self.number);
        }
    }

    /// Runs the first shard's housekeeping and schedules the next turn.
    fn tick(&mut self, ctx: &mut Context<Self>) {
        let local = self.shard.0.clone();
        let was_used = local.was_used.replace(true);
        let began = tokio::time::Instant::now();
        self.note_tick();
        self.keep_house();
        self.urge_receiver();
        // A snapshot may have waited for the end of a script.
        self.begin_next(ctx);
        let is_idle =
            !was_used && !local.shard.borrow().has_timed_work() && !self.snapshots.is_running();
        local.was_used.set(false);
        let pause = async move {
            if is_idle && !local.was_used.get() {
                tokio::select! {
                   () = local.used.notified() => {}
                   () = tokio::time::sleep(IDLE_TICK) => return,
                }
            }
            // Requests get a turn even after a tick that overran.
            tokio::time::sleep(TICK.saturating_sub(began.elapsed()).max(TICK / 10)).await;
        };
        ctx.spawn(pause.into_actor(self).map(|(), me, ctx| me.tick(ctx)));
    }
}

impl Actor for ShardActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.set_mailbox_capacity(MAILBOX);
        match self.number {
            0 => drop(ctx.run_later(TICK, Self::tick)),
            _ => Self::keep_house_beside(ctx),
        }
    }
}

impl Handler<ExecuteBatches> for ShardActor {
    type Result = ();

    fn handle(&mut self, ExecuteBatches(batches): ExecuteBatches, _: &mut Context<Self>) {
        for RemoteBatch {
            buffer,
            batch,
            first,
            mut session,
            mut out,
            answer_to,
        } in batches
        {
            let whole = session.whole.clone();
            let requests = Requests {
                buffer: whole.as_ref().map_or(&buffer, |whole| &whole.block),
                batch: &batch,
            };
            // Run only once: after a large amount of output, the connection first checks its output limit.
            let (progress, awaits, _) = self.shard.run(requests, first, &mut session, &mut out);
            answer_to.do_send(Answered(BatchDone {
                buffer,
                batch,
                first,
                session,
                out,
                progress,
                awaits,
            }));
        }
    }
}

impl Handler<Load> for ShardActor {
    type Result = ();

    fn handle(&mut self, _: Load, ctx: &mut Context<Self>) {
        let loader = match self.loader.take() {
            Some(loader) => Ok(loader),
            None => Loader::new(&self.node.params(), Session::internal(), self.node.seed),
        };
        let outcome = loader.and_then(|mut loader| {
            let (outcome, _) = self.shard.with(|shard| loader.step(shard, LOAD_SLICE));
            outcome.map(|found| (loader, found))
        });
        match outcome {
            Ok((_, Some(found))) => {
                self.shard.with(|shard| {
                    shard.follow_in(found.db);
                    shard.tell_keys();
                });
                match self.rewinding.take() {
                    Some(rewinding) => self.end_rewind(rewinding, found.offset),
                    None => self.root.do_send(Recovered(found)),
                }
            }
            Ok((loader, None)) => {
                loader.report_progress(&self.node.saving);
                self.loader = Some(loader);
                let me = ctx.address();
                // Yield, so that clients get LOADING errors in the meantime.
                actix_rt::spawn(async move {
                    tokio::task::yield_now().await;
                    me.do_send(Load);
                });
            }
            Err(error) => {
                let cause = std::error::Error::source(&error).map(ToString::to_string);
                error!(%error, cause, "the data on the disk cannot be loaded: the node does not start");
                std::process::exit(1);
            }
        }
    }
}

/// How long requests wait at most for a member's first role, which takes a few writes to the metadata store.
const STARTUP_MS: i64 = 5000;

impl Handler<Serve> for ShardActor {
    type Result = ();

    fn handle(&mut self, Serve { is_complete }: Serve, _: &mut Context<Self>) {
        if self.node.cluster.is_some() {
            let now_ms = Moment::now().ms;
            self.node.pause.begin(
                Purpose::Startup,
                now_ms + STARTUP_MS,
                PauseScope::All,
                now_ms,
            );
        }
        let (changes, _) = self.shard.with(|shard| {
            shard.set_whole(is_complete);
            shard.serve_clients();
            shard.change_count()
        });
        // Loaded keys do not count as unsaved changes.
        self.node.saving.lock().saved_changes = changes;
        self.node.saving.set_changes(changes);
        self.node.saving.set_loading(false);
        self.shard.0.shared.is_served.get_or_init(|| ());
    }
}

impl Handler<Migrated> for ShardActor {
    type Result = ();

    fn handle(&mut self, Migrated { ticket, moved }: Migrated, _: &mut Context<Self>) {
        self.shard.with(|shard| {
            shard.begin(Moment::now());
            shard.finish_migration(ticket, moved);
        });
    }
}

impl Handler<Forget> for ShardActor {
    type Result = ();

    fn handle(&mut self, Forget(client): Forget, _: &mut Context<Self>) {
        self.shard.forget(client);
    }
}

impl Handler<AnswerWaiter> for ShardActor {
    type Result = ();

    fn handle(&mut self, AnswerWaiter { client, answer }: AnswerWaiter, _: &mut Context<Self>) {
        self.shard.with(|shard| {
            shard.begin(Moment::now());
            shard.release(client, answer.to_vec());
        });
    }
}

impl Handler<Flushed> for ShardActor {
    type Result = ();

    fn handle(&mut self, Flushed { client }: Flushed, _: &mut Context<Self>) {
        self.shard.with(|shard| {
            shard.begin(Moment::now());
            shard.end_flush(client);
        });
    }
}

impl Handler<Decided> for ShardActor {
    type Result = ();

    fn handle(&mut self, Decided { ticket, outcome }: Decided, _: &mut Context<Self>) {
        self.shard.with(|shard| {
            shard.begin(Moment::now());
            shard.decide(ticket, outcome);
        });
    }
}

impl Handler<Report> for ShardActor {
    type Result = Arc<ShardReport>;

    /// Does not reclaim distributed slots, because monitoring must not slow the node down.
    fn handle(&mut self, Report(detail): Report, _: &mut Context<Self>) -> Arc<ShardReport> {
        let (report, _) = self.shard.with_share(|shard| {
            shard.begin(Moment::now());
            shard.report(detail)
        });
        Arc::new(report)
    }
}

impl Handler<Settle> for ShardActor {
    type Result = ();

    /// Reclaiming the slots ensures that no other shard is still running a command.
    fn handle(&mut self, _: Settle, _: &mut Context<Self>) {
        self.shard.gather();
    }
}
