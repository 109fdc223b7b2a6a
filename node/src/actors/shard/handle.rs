//! Handles through which connections reach `Shard`s: directly on the command thread, and by message from other threads.
//!
//! A `Shard` is the keyspace of one command thread. The journal is the stream of writes that feeds the AOF and the
//! replicas. A write barrier is the replication offset that must be durable before output is sent. The first `Shard`
//! may distribute hash slots to the other (secondary) ones, and reclaims them for requests that need the entire
//! keyspace.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use actix::Addr;
use almandine_engine::clients::session::Session;
use almandine_engine::journal::WriteBarrier;
use almandine_engine::node::Node;
use almandine_engine::process::moment::Moment;
use almandine_engine::registries::Delivery;
use almandine_engine::shard::partition::{RequestScope, request_scope};
use almandine_engine::shard::{Journalled, Progress, Requests, Shard, Stop};
use almandine_protocol::Batch;
use tokio::sync::Notify;

use super::ShardActor;
use super::messages::{ClientClosed, ExecuteBatches, RemoteBatch};
use crate::actors::reply_gate;
use crate::actors::shard::Shared;

/// A connection's route to one `Shard`.
#[derive(Clone)]
pub enum ShardHandle {
    /// The `Shard` runs on this thread.
    Local(LocalShard),
    /// The `Shard` runs on another thread.
    Remote(Rc<ShardLink>),
}

/// The `Shard` of this thread.
#[derive(Clone)]
pub struct LocalShard(pub(super) Rc<Local>);

pub(super) struct Local {
    pub(super) shard: RefCell<Shard>,
    pub(super) node: Arc<Node>,
    pub(super) shared: Arc<Shared>,
    /// Whether a journal flush is scheduled.
    is_flush_scheduled: Cell<bool>,
    /// Whether the `Shard` was borrowed since its last tick; notifying `used` wakes the tick timer of an idle thread.
    pub(super) was_used: Cell<bool>,
    pub(super) used: Notify,
    /// Notified after each tick that leaves no script suspended.
    pub(super) no_script: Notify,
    /// Whether the background eviction task is running.
    pub(super) is_evicting: Cell<bool>,
    /// Whether the background expiry task is running.
    pub(super) is_expiring: Cell<bool>,
    /// The secondary `Shard`s. Set only on the first `Shard`.
    pub(super) secondaries: RefCell<Vec<Addr<ShardActor>>>,
    /// When the slots were last reclaimed.
    pub(super) reclaimed_at: Cell<Instant>,
}

/// A link to a `Shard` on another thread. The batches posted during one event loop iteration are sent as one message.
pub struct ShardLink {
    shard: Addr<ShardActor>,
    posted: RefCell<Vec<RemoteBatch>>,
    is_flushing: Cell<bool>,
    spare: RefCell<Vec<BatchBuffers>>,
}

/// The writes that must be confirmed before a batch's output is sent.
#[derive(Clone, Copy)]
struct Barriers {
    /// The batch's own writes.
    written: Option<WriteBarrier>,
    /// With `ack-mode durable`, all writes that the batch may have seen.
    observed: Option<WriteBarrier>,
}

/// Empty buffers for a [`RemoteBatch`], reused between batches.
#[derive(Debug, Default)]
pub struct BatchBuffers {
    /// Holds the raw requests.
    pub buffer: Vec<u8>,
    /// Holds the parsed requests.
    pub batch: Batch,
    /// Holds the replies.
    pub out: Vec<u8>,
}

/// Writes are collected for at most this long before the journal is flushed.
const BATCH_WINDOW: Duration = Duration::from_micros(200);
/// Collecting also ends after this many event loop iterations without a write. One is not enough, because with io_uring
/// an iteration may pass between a request's arrival and its execution.
const QUIET_TURNS: u32 = 2;
/// Spare buffers kept per thread, and the size beyond which one is not kept.
const SPARES: usize = 256;
const SPARE_BYTES: usize = 1 << 18;

/// One thread's handles to all `Shard`s, by index.
#[derive(Clone)]
pub struct Shards {
    first: ShardHandle,
    secondaries: Rc<[ShardHandle]>,
}

impl Shards {
    /// Creates the handles for the current thread. On the first command thread, this also registers the secondary
    /// `Shard`s with it.
    pub fn for_this_thread(shards: Vec<Addr<ShardActor>>) -> Self {
        let local = LOCAL.with(|local| local.borrow().clone());
        if let Some((0, first)) = &local {
            first.set_secondaries(shards[1..].to_vec());
        }
        let handles = shards.into_iter().enumerate();
        let mut handles = handles.map(|(index, shard)| match &local {
            Some((local_index, local)) if *local_index == index => {
                ShardHandle::Local(local.clone())
            }
            _ => ShardHandle::Remote(ShardLink::new(shard)),
        });
        let first = handles.next();
        Shards {
            first: first.expect("a node has a shard"),
            secondaries: handles.collect(),
        }
    }

    /// Returns the `Shard` at `index`.
    #[inline]
    pub fn get(&self, index: usize) -> &ShardHandle {
        let other = index.checked_sub(1).and_then(|n| self.secondaries.get(n));
        other.unwrap_or(&self.first)
    }

    /// Returns the index of the `Shard` for request `i`, according to this thread's possibly stale view.
    #[inline]
    pub fn route(&self, node: &Node, requests: Requests<'_>, i: usize, session: &Session) -> usize {
        match self.secondaries.is_empty() {
            true => 0,
            false => route_by_slot(node, requests, i, session),
        }
    }

    /// Removes the state of a closed connection.
    pub fn client_closed(&self, client: u64) {
        match &self.first {
            ShardHandle::Local(shard) => shard.client_closed(client),
            ShardHandle::Remote(link) => link.shard.do_send(ClientClosed(client)),
        }
    }
}

fn route_by_slot(node: &Node, requests: Requests<'_>, i: usize, session: &Session) -> usize {
    let ranges = node.slot_distribution.ranges();
    match &*ranges {
        Some(ranges) if i < requests.len() => match request_scope(requests.args(i), session) {
            RequestScope::Slot(slot) => ranges.thread_of(slot),
            RequestScope::FirstCommandThread | RequestScope::AllSlots => 0,
        },
        _ => 0,
    }
}

thread_local! {
    /// This thread's `Shard` and its index.
    static LOCAL: RefCell<Option<(usize, LocalShard)>> = const { RefCell::new(None) };
}

/// Prefetches into the CPU cache the key of each connection's first request. `bytes` yields the unparsed input of at
/// most `Db::PREFETCH_BATCH` connections.
pub fn prefetch_first_keys<'b>(bytes: impl Iterator<Item = &'b [u8]>) {
    LOCAL.with_borrow(|local| {
        if let Some((_, local)) = local {
            local.0.shard.borrow().prefetch_first_keys(bytes);
        }
    });
}

impl LocalShard {
    /// Registers this as `Shard` `index`, on the current thread.
    pub fn register(self, index: usize) {
        LOCAL.with(|local| *local.borrow_mut() = Some((index, self)));
    }

    /// Returns the current thread's `Shard`, if any.
    pub fn current() -> Option<Self> {
        LOCAL.with_borrow(|local| local.as_ref().map(|(_, shard)| shard.clone()))
    }

    /// Wraps `shard` for shared use on the current thread.
    pub fn new(node: Arc<Node>, shared: Arc<Shared>, shard: Shard) -> Self {
        LocalShard(Rc::new(Local {
            shard: RefCell::new(shard),
            node,
            shared,
            is_flush_scheduled: Cell::new(false),
            was_used: Cell::new(true),
            used: Notify::new(),
            no_script: Notify::new(),
            is_evicting: Cell::new(false),
            is_expiring: Cell::new(false),
            secondaries: RefCell::default(),
            reclaimed_at: Cell::new(Instant::now()),
        }))
    }

    /// Runs a batch and delivers its messages to other connections. Returns the progress, the barrier for the replies
    /// if the batch wrote or read unconfirmed data, and the start time.
    ///
    /// Stops at a request whose keys this `Shard` does not hold, so that the connection can route it again. If that is
    /// the request at index `first`, it was just routed here; `Shard` 0 then reclaims all slots and runs it.
    pub fn run(
        &self,
        requests: Requests<'_>,
        first: usize,
        session: &mut Session,
        out: &mut Vec<u8>,
    ) -> (Progress, Option<WriteBarrier>, Moment) {
        let mut outcome = self.run_owned(requests, first, session, out);
        if outcome.0.stop == Stop::OtherCommandThread
            && outcome.0.done == first
            && self.reclaim_slots()
        {
            let before = outcome.1;
            outcome = self.run_owned(requests, first, session, out);
            outcome.1 = outcome.1.or(before);
        }
        outcome
    }

    /// Like [`LocalShard::run`], but only with the slots that the `Shard` currently owns.
    fn run_owned(
        &self,
        requests: Requests<'_>,
        first: usize,
        session: &mut Session,
        out: &mut Vec<u8>,
    ) -> (Progress, Option<WriteBarrier>, Moment) {
        let ((progress, now), Barriers { written, observed }) = self.with_barriers(|shard| {
            shard.prefetch(requests, first, session);
            let now = Moment::now();
            shard.prefetch_more(session);
            shard.start_batch(now);
            let progress = shard.run(now.at, requests, first, session, out);
            (progress, now)
        });
        if let Some(written) = written {
            session.last_write_offset = written.offset;
        }
        (progress, written.or(observed), now)
    }

    /// Removes the state of a closed connection.
    pub fn client_closed(&self, client: u64) {
        self.with_owned_slots(|shard| shard.remove_client(client));
    }

    /// Like [`LocalShard::with_owned_slots`], but the first `Shard` reclaims all slots beforehand.
    pub fn with<T>(&self, work: impl FnOnce(&mut Shard) -> T) -> (T, Option<WriteBarrier>) {
        self.reclaim_slots();
        self.with_owned_slots(work)
    }

    /// Runs `work` on the `Shard` with its current slots and journals the changes. Also returns their barrier, if any.
    /// A panic exits the process, because the data may be inconsistent.
    pub fn with_owned_slots<T>(
        &self,
        work: impl FnOnce(&mut Shard) -> T,
    ) -> (T, Option<WriteBarrier>) {
        let (outcome, barriers) = self.with_barriers(work);
        (outcome, barriers.written)
    }

    fn with_barriers<T>(&self, work: impl FnOnce(&mut Shard) -> T) -> (T, Barriers) {
        if !self.0.was_used.replace(true) {
            self.0.used.notify_waiters();
        }
        let guard = AbortOnPanic;
        let must_reclaim = {
            let shard = self.0.shard.borrow();
            shard.is_distributed() && shard.must_reclaim()
        };
        if must_reclaim {
            self.reclaim_slots();
        }
        let mut shard = self.0.shard.borrow_mut();
        let outcome = work(&mut shard);
        let (deliveries, broadcasts) = (shard.take_deliveries(), shard.take_broadcasts());
        let (evicts, ack_epoch) = (shard.take_eviction_request(), shard.ack_epoch());
        let journalled = shard.flush_journal();
        let observed = shard.take_output_barrier(journalled);
        drop(shard);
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

    /// Schedules a journal flush for after the ready connections have run. If the flush would wake another thread or a
    /// replica, it also waits for connections that become ready meanwhile, because larger batches are cheaper.
    fn schedule_flush(&self) {
        if !self.0.is_flush_scheduled.replace(true) {
            actix_rt::spawn(self.0.clone().flush_journal());
        }
    }
}

impl Local {
    async fn flush_journal(self: Rc<Self>) {
        let has_replicas = self.node.replication.has_replicas();
        if !has_replicas && self.write_directly() {
            self.is_flush_scheduled.set(false);
            return self.node.journal.wake_readers();
        }
        self.collect_writes().await;
        self.is_flush_scheduled.set(false);
        if self.node.journal.awaits_replicas() {
            // The replica links run first, so that the replicas work while the AOF is written.
            self.node.journal.wake_readers();
            actix_rt::spawn(async move { self.write() });
        } else {
            self.write();
        }
    }

    fn write(&self) {
        match self.write_directly() {
            true => self.node.journal.wake_readers(),
            false => self.node.wake_journal_consumers(),
        }
    }

    /// Appends the pending journal to the AOF on this thread. Returns `false` if the disk thread must do it.
    fn write_directly(&self) -> bool {
        self.shared
            .write_directly
            .get()
            .is_some_and(|write| write())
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
pub(super) struct AbortOnPanic;

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        tracing::error!("Shard panicked and its data may be inconsistent; exiting");
        std::process::exit(1);
    }
}

impl ShardLink {
    pub fn new(shard: Addr<ShardActor>) -> Rc<Self> {
        Rc::new(ShardLink {
            shard,
            posted: RefCell::default(),
            is_flushing: Cell::new(false),
            spare: RefCell::default(),
        })
    }

    /// Takes empty buffers from the pool.
    pub fn take_buffers(&self) -> BatchBuffers {
        self.spare.borrow_mut().pop().unwrap_or_default()
    }

    /// Returns buffers to the pool.
    pub fn recycle(&self, mut buffer: Vec<u8>, mut batch: Batch, mut out: Vec<u8>) {
        let mut spare = self.spare.borrow_mut();
        if spare.len() < SPARES && buffer.capacity() + out.capacity() < SPARE_BYTES {
            buffer.clear();
            batch.clear();
            out.clear();
            spare.push(BatchBuffers { buffer, batch, out });
        }
    }

    /// Queues a batch, which is sent after the ready connections have run.
    pub fn post(self: &Rc<Self>, batch: RemoteBatch) {
        self.posted.borrow_mut().push(batch);
        if !self.is_flushing.replace(true) {
            let link = self.clone();
            actix_rt::spawn(async move {
                link.is_flushing.set(false);
                link.shard.do_send(ExecuteBatches(link.posted.take()));
            });
        }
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
