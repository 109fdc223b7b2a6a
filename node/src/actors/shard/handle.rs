//! Lets the actors on the command thread borrow the `Engine`, and passes on what their work produces.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use almandine_engine::clients::session::Session;
use almandine_engine::execution::requests::forwarded::Step;
use almandine_engine::execution::{Engine, Journalled, Progress, Requests, Stop};
use almandine_engine::node::Node;
use almandine_engine::registries::Delivery;
use almandine_forwarding::wire::Batch;
use almandine_journal::journal::WriteBarrier;
use almandine_resources::moment::Moment;
use tokio::sync::Notify;

use super::messages::ExecuteBatches;
use super::parallelism::Parallelism;
use super::write_streak::WriteStreak;
use crate::actors::reply_gate;
use crate::actors::shard::{DirectFsync, Shared};
use crate::actors::task;

/// The `Engine` of this thread.
#[derive(Clone)]
pub struct LocalEngine(pub(super) Rc<Local>);

pub(super) struct Local {
    pub(super) engine: RefCell<Engine>,
    pub(super) node: Arc<Node>,
    pub(super) shared: Arc<Shared>,
    /// The batches that the scheduled journal flush covers.
    unflushed_batches: Cell<u32>,
    /// The number of consecutive flushes that had a single batch.
    lone_flushes: Cell<u32>,
    pub(super) write_streak: WriteStreak,
    /// Whether the `Engine` was borrowed since its last tick; notifying `used` wakes the tick timer of an idle thread.
    pub(super) was_used: Cell<bool>,
    pub(super) used: Notify,
    /// Notified after each tick that leaves no script suspended.
    pub(super) no_script: Notify,
    /// Whether the background eviction task is running.
    pub(super) is_evicting: Cell<bool>,
    /// Whether the task for the engine's background work is running.
    pub(super) has_background_task: Cell<bool>,
    /// Whether memory was being compacted at the last tick.
    pub(super) was_compacting: Cell<bool>,
    pub(super) parallelism: Parallelism,
    /// The posted batches that have not run yet.
    pub(super) queue: RefCell<Vec<ExecuteBatches>>,
}

/// The writes that must be confirmed before a batch's output is sent.
#[derive(Clone, Copy)]
pub(super) struct Barriers {
    /// The batch's own writes.
    pub(super) written: Option<WriteBarrier>,
    /// With `ack-mode durable` or `appendfsync always`, the unconfirmed writes that the batch may have seen.
    pub(super) observed: Option<WriteBarrier>,
}

/// Writes are collected for at most this long before the journal is flushed.
const BATCH_WINDOW: Duration = Duration::from_micros(200);
/// Collecting also ends after this many event loop iterations without a write. One is not enough, because with io_uring
/// an iteration may pass between a request's arrival and its execution.
const QUIET_TURNS: u32 = 2;
/// After this many flushes of one batch each, there is probably one writer, for which collecting is only a delay. It is
/// then tried once in [`LONE_RECHECK`] flushes.
const LONE_FLUSHES: u32 = 4;
const LONE_RECHECK: u32 = 64;

thread_local! {
    /// Set on the command thread.
    static LOCAL: RefCell<Option<LocalEngine>> = const { RefCell::new(None) };
}

/// Prefetches into the CPU cache the key of each connection's first request. `bytes` yields the unparsed input of at
/// most `Db::PREFETCH_BATCH` connections.
pub fn prefetch_first_keys<'b>(bytes: impl Iterator<Item = &'b [u8]>) {
    LOCAL.with_borrow(|local| {
        if let Some(local) = local {
            local
                .0
                .engine
                .borrow()
                .core
                .keyspace
                .prefetch_first_keys(bytes);
        }
    });
}

impl LocalEngine {
    /// Makes the current thread the command thread.
    pub(super) fn register(self) {
        self.0.node.add_executing_thread();
        LOCAL.set(Some(self));
    }

    /// Returns the current thread's `Engine`, if any.
    pub fn current() -> Option<Self> {
        LOCAL.with_borrow(Clone::clone)
    }

    /// Wraps `shard` for shared use on the current thread.
    pub fn new(node: Arc<Node>, shared: Arc<Shared>, engine: Engine) -> Self {
        LocalEngine(Rc::new(Local {
            engine: RefCell::new(engine),
            node,
            shared,
            unflushed_batches: Cell::new(0),
            lone_flushes: Cell::new(0),
            write_streak: WriteStreak::default(),
            was_used: Cell::new(true),
            used: Notify::new(),
            no_script: Notify::new(),
            is_evicting: Cell::new(false),
            has_background_task: Cell::new(false),
            was_compacting: Cell::new(false),
            parallelism: Parallelism::default(),
            queue: RefCell::default(),
        }))
    }

    /// Runs a batch and delivers its messages to other connections. Returns the progress, the barrier for the replies
    /// if the batch wrote or read unconfirmed data, and the start time.
    pub fn run(
        &self,
        requests: Requests<'_>,
        first: usize,
        session: &mut Session,
        out: &mut Vec<u8>,
    ) -> (Progress, Option<WriteBarrier>, Moment) {
        let ((progress, now), Barriers { written, observed }) = self.with_barriers(|engine| {
            engine.prefetch(requests, first, session);
            let now = Moment::now();
            engine.prefetch_more(session);
            engine.start_batch(now);
            let progress = engine.run(now.at, requests, first, session, out);
            (progress, now)
        });
        if let Some(written) = written {
            session.last_write_offset = written.offset;
            self.0.write_streak.extend(now.at);
        } else {
            self.0.write_streak.end();
        }
        if progress.stop == Stop::TurnOver {
            self.record_turn();
        }
        (progress, written.or(observed), now)
    }

    /// Like [`Self::run`], for a batch from an entry node.
    pub fn run_forwarded(
        &self,
        batch: &mut Batch,
        requests: Requests<'_>,
        session: &mut Session,
    ) -> (Step, Option<WriteBarrier>) {
        let now = Moment::now();
        let (step, Barriers { written, observed }) = self.with_barriers(|engine| {
            engine.start_batch(now);
            engine.run_forwarded(now.at, batch, requests, session)
        });
        session.client.active_ms.store(now.ms, Ordering::Relaxed);
        if let Step::Answered {
            is_turn_over: true, ..
        } = step
        {
            self.record_turn();
        }
        (step, written.or(observed))
    }

    /// The tick may wait for the turns of many clients, but a thread that completes commands is not stuck.
    #[cold]
    fn record_turn(&self) {
        if !self.has_suspended_script() {
            self.0.node.record_progress();
        }
    }

    /// Returns how many keys clients have read, or `None` while some wait for changes or messages.
    pub fn reads_without_waiters(&self) -> Option<u64> {
        self.0.engine.borrow_mut().core.reads_without_waiters()
    }

    /// Removes the state of a closed connection.
    pub fn client_closed(&self, client: u64) {
        self.with(|engine| engine.core.remove_client(client));
    }

    /// Runs `work` on the `Engine` and journals the changes. Also returns their barrier, if any.
    /// A panic exits the process, because the data may be inconsistent.
    pub fn with<T>(&self, work: impl FnOnce(&mut Engine) -> T) -> (T, Option<WriteBarrier>) {
        let (outcome, barriers) = self.with_barriers(work);
        (outcome, barriers.written)
    }

    /// Like [`Self::with`], in a new batch.
    pub fn in_batch<T>(&self, work: impl FnOnce(&mut Engine) -> T) -> (T, Option<WriteBarrier>) {
        self.with(|engine| {
            engine.start_batch(Moment::now());
            work(engine)
        })
    }

    pub(super) fn with_barriers<T>(&self, work: impl FnOnce(&mut Engine) -> T) -> (T, Barriers) {
        if !self.0.was_used.replace(true) {
            self.0.used.notify_waiters();
        }
        let guard = AbortOnPanic;
        let mut engine = self.0.engine.borrow_mut();
        let outcome = work(&mut engine);
        let (deliveries, broadcasts) =
            (engine.core.take_deliveries(), engine.core.take_broadcasts());
        let (evicts, ack_epoch) = (
            engine.eviction.take_eviction_request(),
            engine.core.ack_epoch(),
        );
        let journalled = engine.flush_journal();
        let observed = engine.core.take_output_barrier(journalled);
        drop(engine);
        std::mem::forget(guard);
        if evicts && !self.0.is_evicting.get() {
            self.0.shared.reservations.start_eviction();
        }
        if journalled.is_some() {
            self.schedule_flush();
        }
        let written = journalled.filter(|journalled| journalled.is_awaited);
        let written = written.map(|Journalled { offset, .. }| WriteBarrier { offset, ack_epoch });
        let barriers = Barriers { written, observed };
        send(deliveries, barriers);
        if !broadcasts.is_empty() {
            reply_gate::broadcast(&self.0.node, observed, broadcasts);
        }
        (outcome, barriers)
    }

    /// Runs `work`, and flushes its writes at once instead of in a later task. For writes that arrive in batches already.
    pub fn flushing<T>(&self, work: impl FnOnce() -> T) -> T {
        let scheduled = self.0.unflushed_batches.get();
        if scheduled > 0 {
            return work();
        }
        self.0.unflushed_batches.set(1);
        let outcome = work();
        if self.0.unflushed_batches.take() > 1 {
            self.0.write();
        }
        outcome
    }

    /// Schedules a journal flush for after the ready connections have run. If the flush would wake another thread or a
    /// replica, it also waits for connections that become ready meanwhile, because larger batches are cheaper.
    fn schedule_flush(&self) {
        if self
            .0
            .unflushed_batches
            .replace(self.0.unflushed_batches.get() + 1)
            == 0
        {
            task::spawn(self.0.clone().flush_journal());
        }
    }
}

impl Local {
    async fn flush_journal(self: Rc<Self>) {
        let has_replicas = self.node.replication.has_replicas();
        // An fsync is worth collecting for, on whichever thread it runs.
        if !has_replicas && self.write_directly(DirectFsync::Forbidden) {
            self.unflushed_batches.set(0);
            return self.node.journal.wake_readers();
        }
        let lone = self.lone_flushes.get();
        if lone < LONE_FLUSHES || lone.is_multiple_of(LONE_RECHECK) {
            self.collect_writes().await;
        }
        let is_lone = self.unflushed_batches.take() == 1;
        self.lone_flushes
            .set(if is_lone { lone.wrapping_add(1) } else { 0 });
        if self.node.journal.awaits_replicas() {
            // The replica links run first, so that the replicas work while the AOF is written.
            self.node.journal.wake_readers();
            task::spawn(async move { self.write() });
        } else {
            self.write();
        }
    }

    fn write(&self) {
        // A member must outlast a hung disk, to report it and to serve its endpoint.
        let fsync = match self.node.cluster.is_none() && self.write_streak.is_busy(Instant::now()) {
            true => DirectFsync::Allowed,
            false => DirectFsync::Forbidden,
        };
        match self.write_directly(fsync) {
            true => self.node.journal.wake_readers(),
            false => self.node.wake_journal_consumers(),
        }
    }

    /// Appends the pending journal to the AOF on this thread. Returns `false` if the disk thread must do it.
    fn write_directly(&self, fsync: DirectFsync) -> bool {
        let write = self.shared.write_directly.get();
        write.is_some_and(|write| write(fsync))
    }

    /// Yields until no more writes arrive, for at most [`BATCH_WINDOW`].
    async fn collect_writes(&self) {
        let (started, mut quiet) = (Instant::now(), 0);
        let mut offset = self.node.journal.offset();
        while quiet < QUIET_TURNS && started.elapsed() < BATCH_WINDOW {
            tokio::task::yield_now().await;
            let now = self.node.journal.offset();
            quiet = match now == offset {
                true => quiet + 1,
                false => 0,
            };
            offset = now;
        }
    }
}

/// Exits the process if it is dropped during a panic. Must be forgotten on the normal path.
struct AbortOnPanic;

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        tracing::error!("Engine panicked and its data may be inconsistent; exiting");
        std::process::exit(1);
    }
}

/// Passes pub/sub messages and replies for blocked clients to their connections, which hold them until `barriers` are
/// confirmed.
fn send(deliveries: Vec<Delivery>, barriers: Barriers) {
    for Delivery {
        client,
        bytes,
        next,
        reveals_data,
    } in deliveries
    {
        let observed = barriers.observed.filter(|_| reveals_data);
        client.deliver(bytes, next, barriers.written.or(observed));
    }
}
