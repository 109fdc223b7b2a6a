//! The reply gate: wakes connections whose replies wait for a write to be persisted or replicated.
//!
//! `NodeActor` starts one `ReplyGateActor` on each worker thread. It owns that thread's list of waiting connections
//! and, on a primary with `ack-mode durable`, the held pub/sub messages for other nodes. It accepts `Advanced`, and
//! also wakes connections that have waited past `ack-timeout`. If it stops, the process exits.
//!
//! A watermark is the offset up to which writes have been written to the AOF, fsynced or replicated.

mod broadcasts;
pub mod messages;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::sync::{Arc, OnceLock};
use std::task::Waker;
use std::time::{Duration, Instant};

use actix::{Actor, AsyncContext, Context, Handler, Recipient};
use almandine_engine::cluster::publish_queue::Publish;
use almandine_engine::cluster::publish_queue::gap_notice;
use almandine_engine::node::Node;
use almandine_journal::journal::{ReplyStatus, WriteBarrier};

use self::broadcasts::HeldBroadcasts;
use self::messages::Advanced;
use super::exit_guard::ExitGuard;

/// Mailbox capacity. Applies to `send` but not to `do_send`.
const MAILBOX: usize = 1024;
/// The resolution of the clock that times out held replies.
const TICK: Duration = Duration::from_millis(250);

thread_local! {
    static WAITING: RefCell<Waiting> = RefCell::default();
}

/// The connections of this thread that are holding replies.
#[derive(Default)]
struct Waiting {
    /// In the order in which their barriers are resolved: by epoch, and then by offset.
    list: VecDeque<Waiter>,
    broadcasts: HeldBroadcasts,
    has_waiters: WaiterFlag,
    /// [`TICK`]s since the start.
    clock: u64,
    /// Set once the gate runs.
    node: Option<Arc<Node>>,
}

impl Waiting {
    fn is_empty(&self) -> bool {
        self.list.is_empty() && self.broadcasts.is_empty()
    }

    /// Wakes the connections whose barriers are resolved.
    fn release(&mut self, node: &Node) {
        let (durability, journal) = (node.params().durability(), &node.journal);
        while let Some(first) = self.list.front()
            && journal.reply_status(durability, first.barrier) != ReplyStatus::Pending
            && let Some(first) = self.list.pop_front()
        {
            first.waker.wake();
        }
        if !self.broadcasts.is_empty() || self.broadcasts.discarded > 0 {
            self.release_broadcasts(node);
        }
        if self.is_empty() {
            self.has_waiters.set(false);
        }
    }

    fn release_broadcasts(&mut self, node: &Node) {
        let status = |barrier| {
            node.journal
                .reply_status(node.params().durability(), barrier)
        };
        let mut messages = Vec::from_iter(std::iter::from_fn(|| self.broadcasts.pop(status)));
        if std::mem::take(&mut self.broadcasts.has_gap)
            && node.params().has_endpoint()
            && (node.cluster.as_ref()).is_some_and(|it| it.publish_queue.can_leave_gap())
        {
            messages.insert(0, gap_notice());
        }
        node.broadcast(messages);
        let count = std::mem::take(&mut self.broadcasts.discarded);
        if let Some(cluster) = node.cluster.as_ref().filter(|_| count > 0) {
            cluster
                .publish_queue
                .dropped
                .fetch_add(count, Ordering::Relaxed);
            tracing::info!(
                count,
                "Dropped pub/sub messages that followed unconfirmed writes"
            );
        }
    }
}

struct Waiter {
    barrier: WriteBarrier,
    since: u64,
    waker: Waker,
}

/// Whether a thread has held replies, so that threads without any are not woken.
#[derive(Debug, Clone, Default)]
pub struct WaiterFlag(Arc<AtomicBool>);

impl WaiterFlag {
    /// Reads the flag after a watermark has advanced. No wakeup is lost: a connection that sets the flag just after
    /// this read checks its barrier again after [`wait`], and then sees the new watermark.
    pub fn get(&self) -> bool {
        fence(Ordering::SeqCst);
        self.0.load(Ordering::Relaxed)
    }

    fn set(&self, value: bool) {
        self.0.store(value, Ordering::Relaxed);
        fence(Ordering::SeqCst);
    }
}

/// Registers `waker` to be woken when `barrier` is resolved. The caller must then check the barrier again, as it may
/// have been resolved already. Returns the current tick, for comparison with [`timeout_cutoff`].
pub fn wait(barrier: WriteBarrier, waker: Option<&Waker>) -> u64 {
    WAITING.with_borrow_mut(|waiting| {
        let since = waiting.clock;
        if let Some(waker) = waker.cloned() {
            // A read may wait for an earlier write than those that were held before it.
            let order = |it: WriteBarrier| (it.ack_epoch, it.offset);
            let is_earlier = |it: &Waiter| order(it.barrier) <= order(barrier);
            let waiter = Waiter {
                barrier,
                since,
                waker,
            };
            let position = waiting.list.partition_point(is_earlier);
            waiting.list.insert(position, waiter);
        }
        waiting.has_waiters.set(true);
        since
    })
}

/// Sends `messages` to the other nodes once `barrier` is confirmed, and drops them if it never is. Without a barrier
/// they wait only for earlier messages.
pub fn broadcast(node: &Node, barrier: Option<WriteBarrier>, messages: Vec<Publish>) {
    WAITING.with_borrow_mut(|waiting| {
        if barrier.is_none() && waiting.broadcasts.is_empty() {
            return node.broadcast(messages);
        }
        let barrier = barrier.unwrap_or(WriteBarrier {
            offset: 0,
            ack_epoch: node.journal.ack_epoch(),
        });
        for publish in messages {
            waiting.broadcasts.push(barrier, publish);
            if let Some(cluster) = node
                .cluster
                .as_ref()
                .filter(|_| waiting.broadcasts.is_overflowing)
            {
                cluster
                    .publish_queue
                    .dropped
                    .fetch_add(1, Ordering::Relaxed);
            }
        }
        waiting.has_waiters.set(true);
        waiting.release_broadcasts(node);
    });
}

/// Returns the tick before which a held reply has waited longer than `timeout_ms`.
pub fn timeout_cutoff(timeout_ms: u64) -> u64 {
    let ticks = timeout_ms.div_ceil(TICK.as_millis() as u64);
    WAITING.with_borrow(|waiting| waiting.clock.saturating_sub(ticks))
}

/// The reply gates of all workers.
#[derive(Debug, Default)]
pub struct ReplyGates(OnceLock<Vec<ReplyGate>>);

/// A handle to one worker's reply gate.
#[derive(Debug)]
pub struct ReplyGate {
    pub gate: Recipient<Advanced>,
    pub has_waiters: WaiterFlag,
}

impl ReplyGates {
    /// Registers the gates once all workers are running.
    pub fn set(&self, gates: Vec<ReplyGate>) {
        // Only one node runs per process; a second call is ignored.
        let _ = self.0.set(gates);
    }

    /// Notifies the gates with waiters that a watermark has advanced or the durability requirement has changed.
    pub fn notify(&self) {
        let gates = self.0.get().into_iter().flatten();
        for gate in gates.filter(|gate| gate.has_waiters.get()) {
            if !release_if_local(&gate.has_waiters) {
                gate.gate.do_send(Advanced);
            }
        }
    }
}

/// Does the work of `Advanced` if `flag` belongs to this thread's gate, which saves a single writer two turns of the event loop.
fn release_if_local(flag: &WaiterFlag) -> bool {
    let released = WAITING.try_with(|waiting| {
        let mut waiting = waiting.try_borrow_mut().ok()?;
        let node = waiting
            .node
            .clone()
            .filter(|_| Arc::ptr_eq(&waiting.has_waiters.0, &flag.0))?;
        waiting.release(&node);
        Some(())
    });
    released == Ok(Some(()))
}

/// Wakes the waiting connections of one worker.
pub struct ReplyGateActor {
    node: Arc<Node>,
    has_waiters: WaiterFlag,
    /// When the clock last advanced.
    last_tick: Instant,
    _exit_guard: ExitGuard,
}

impl ReplyGateActor {
    /// Creates a gate that publishes in `has_waiters` whether it needs notifications.
    pub fn new(node: Arc<Node>, has_waiters: WaiterFlag, exit_guard: ExitGuard) -> Self {
        ReplyGateActor {
            node,
            has_waiters,
            last_tick: Instant::now(),
            _exit_guard: exit_guard,
        }
    }
}

impl ReplyGateActor {
    /// Wakes connections that have waited longer than `ack-timeout`. They stay in the list: the timeout applies only to
    /// replicas, and a connection that still waits for the AOF must be woken again.
    fn tick(&mut self) {
        // After a process stall, all missed ticks fire at once. That time must not count toward the timeout.
        if self.last_tick.elapsed() < TICK / 2 {
            return;
        }
        self.last_tick = Instant::now();
        // The clock stops while a stall or large write on this node explains why acknowledgements are late.
        if self.node.replication.grace.is_active(&self.node.journal) {
            return;
        }
        let timeout_ms = self.node.params().ack_timeout;
        WAITING.with_borrow_mut(|waiting| waiting.clock += 1);
        if !self.node.journal.awaits_replicas() {
            return;
        }
        let timeout_cutoff = timeout_cutoff(timeout_ms);
        WAITING.with_borrow(|waiting| {
            let late = waiting.list.iter();
            let late = late.filter(|waiter| waiter.since < timeout_cutoff);
            late.for_each(|waiter| waiter.waker.wake_by_ref());
        });
    }
}

impl Actor for ReplyGateActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.set_mailbox_capacity(MAILBOX);
        WAITING.with_borrow_mut(|waiting| {
            waiting.has_waiters = self.has_waiters.clone();
            waiting.node = Some(self.node.clone());
            waiting.has_waiters.set(!waiting.is_empty());
        });
        // Only members of a cluster or group wait for replicas.
        if self.node.cluster.is_some() {
            ctx.run_interval(TICK, |me, _| me.tick());
        }
    }
}

impl Handler<Advanced> for ReplyGateActor {
    type Result = ();

    fn handle(&mut self, _: Advanced, _: &mut Context<Self>) {
        WAITING.with_borrow_mut(|waiting| waiting.release(&self.node));
    }
}
