//! The io_uring transport, with one ring per thread. Multishot receives fill a pool of buffers shared by all
//! connections, and the sends of one event loop iteration are submitted in one system call. To avoid copies, large
//! values are read, and the largest written, with direct system calls.
//!
//! ```text
//!   kernel ──eventfd──▶ driver.rs ──wakes──▶ connections ──▶ socket.rs ──sends, cancellations──┐
//!                          ▲   turn: submit, then reap completions                             │
//!                          └─────────────────────────────── woken after the connections ◀──────┘
//!   queues.rs   submission and completion queues        buffers.rs   receive buffers
//!   outgoing.rs send buffers
//!   wakeups.rs  monitors wake-up latency and falls back to epoll if it is too high
//! ```
//!
//! Architecture invariant: `unsafe` stays in `queues`, `buffers` and `direct`; no client can make them unsound.

mod buffers;
mod direct;
mod driver;
mod outgoing;
mod probe;
mod queues;
mod socket;
mod wakeups;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::marker::PhantomData;
use std::ops::Deref;
use std::os::fd::{AsFd, OwnedFd};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;

use almandine_catalog::params::IoUring;
use almandine_engine::node::Node;
use almandine_storage::Db;

use self::buffers::PooledBuffer;
use self::driver::Driver;
use self::outgoing::Outgoing;
pub use self::probe::probe;
use self::queues::{Completion, Queues, Side};
pub(super) use self::socket::RingSocket;
use self::wakeups::WakeupMonitor;
pub use self::wakeups::watch;
use crate::actors::shard::handle::prefetch_first_keys;
use crate::actors::task;

/// Bytes that a connection may buffer in the ring before earlier ones are sent.
const OUT_MAX: usize = 64 * 1024;
/// Unconsumed reads after which receiving is suspended for a connection.
const INBOX_MAX: usize = 16;
/// The number of send buffers kept for reuse, and the maximum size of each.
const SPARES: usize = 128;
const SPARE_BYTES: usize = 16 * 1024;
/// Connections per thread that use epoll even though there is a ring, unless `io-uring yes` is set. A single active
/// client wakes the event loop once per request with epoll, but twice with io_uring.
const EPOLL_QUOTA: usize = 2;

thread_local! {
    static CURRENT: RefCell<Option<Ring>> = const { RefCell::new(None) };
    static IS_DISABLED: Cell<bool> = const { Cell::new(false) };
    static EPOLL_QUOTA_LEFT: Cell<usize> = const { Cell::new(0) };
}

/// A handle to the current thread's ring.
#[derive(Clone)]
pub(super) struct Ring(Rc<RefCell<State>>);

struct State {
    queues: Queues,
    slots: Vec<Option<SocketState>>,
    free: Vec<u32>,
    /// The connections that have operations to submit.
    dirty: Vec<u32>,
    /// Whether the receive buffers have run out.
    is_starved: bool,
    spare: Vec<Vec<u8>>,
    done: Vec<Completion>,
    /// The connections that have received data in this turn.
    received_slots: Vec<u32>,
    /// Wakes the driver.
    driver: Option<Waker>,
}

/// The state of a readiness poll.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PollState {
    Off,
    /// To be submitted in the next turn.
    Wanted,
    On,
}

impl PollState {
    /// Requests a poll, unless one is already requested or active.
    fn or_wanted(self) -> Self {
        match self {
            PollState::Off => PollState::Wanted,
            PollState::Wanted | PollState::On => self,
        }
    }
}

/// The ring's state for one connection: a slot in its connection table, unrelated to hash slots.
struct SocketState {
    fd: OwnedFd,
    /// Wakes the connection.
    waker: Option<Waker>,
    inbox: VecDeque<RecvChunk>,
    /// Set when receiving has ended: `Ok` for EOF, or the `errno`.
    end: Option<Result<(), i32>>,
    receive: Receive,
    /// Whether the connection wants a receive to be active.
    wants_receive: bool,
    hangup: HangupPoll,
    out: Outgoing,
    is_sending: bool,
    /// The `errno` of a failed send. Nothing can be sent afterwards.
    send_error: Option<i32>,
    /// Whether to wake the connection when a send completes.
    wants_to_send: bool,
    /// The remaining number of reads that bypass the ring.
    direct_reads: u8,
    /// The readiness poll for direct reads, which wait until it is `Off`.
    readable: PollState,
    /// The readiness poll for direct writes.
    writable: PollState,
    is_dirty: bool,
    /// Whether the socket was dropped. The descriptor is closed once its operations have completed.
    is_dropped: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Receive {
    Off,
    On,
    /// Still active, with a cancellation pending.
    Stopping,
}

/// The state of the poll for a hangup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum HangupPoll {
    New,
    On,
    Completed,
}

/// The bytes from one receive.
#[derive(Debug)]
pub(in crate::actors) enum RecvChunk {
    /// In a buffer of the shared pool.
    Pooled(PooledBuffer),
    /// Copied out of the pool because the connection did not consume them in time.
    Owned(Vec<u8>),
}

impl Deref for RecvChunk {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            RecvChunk::Pooled(buffer) => buffer,
            RecvChunk::Owned(bytes) => bytes,
        }
    }
}

/// Creates this thread's ring and starts its driver and wake-up monitor.
///
/// # Errors
/// Fails if the kernel does not support or permit io_uring.
pub fn start(node: Arc<Node>, monitor: WakeupMonitor) -> io::Result<()> {
    let queues = Queues::new()?;
    let eventfd = queues.register_eventfd()?;
    let ring = Ring(Rc::new(RefCell::new(State::new(queues))));
    if node.params().io_uring == IoUring::Auto {
        EPOLL_QUOTA_LEFT.set(EPOLL_QUOTA);
    }
    task::spawn(Driver::new(ring.clone(), eventfd, node));
    CURRENT.set(Some(ring));
    monitor.listen()
}

/// Switches this thread to epoll. Each connection moves once its pending operations have completed.
fn disable() {
    let Some(ring) = CURRENT.take() else { return };
    IS_DISABLED.set(true);
    let state = ring.0.borrow();
    for slot in state.slots.iter().flatten() {
        slot.wake();
    }
    if let Some(driver) = &state.driver {
        driver.wake_by_ref();
    }
}

/// Returns whether [`disable`] was called on this thread.
#[inline]
pub(super) fn is_disabled() -> bool {
    IS_DISABLED.get()
}

/// Returns this thread's ring, if any.
fn current() -> Option<Ring> {
    CURRENT.with_borrow(Clone::clone)
}

/// Returns this thread's ring if the next client should use it.
pub(super) fn for_next_client() -> Option<Ring> {
    current().filter(|_| EPOLL_QUOTA_LEFT.get() == 0)
}

/// Counts a connection against [`EPOLL_QUOTA`].
pub(super) struct EpollQuotaPermit {
    /// The quota is thread-local.
    _not_send: PhantomData<*const ()>,
}

impl EpollQuotaPermit {
    /// Returns `None` if the quota is used up or the thread has no ring.
    pub(super) fn take() -> Option<Self> {
        let free = EPOLL_QUOTA_LEFT.get().checked_sub(1)?;
        EPOLL_QUOTA_LEFT.set(free);
        Some(EpollQuotaPermit {
            _not_send: PhantomData,
        })
    }
}

impl Drop for EpollQuotaPermit {
    fn drop(&mut self) {
        EPOLL_QUOTA_LEFT.set(EPOLL_QUOTA_LEFT.get() + 1);
    }
}

impl Ring {
    /// Adds a socket to the ring.
    pub(super) fn adopt(self, fd: OwnedFd) -> RingSocket {
        let index = self.0.borrow_mut().add(fd);
        RingSocket::new(self, index)
    }
}

impl State {
    fn new(queues: Queues) -> Self {
        State {
            queues,
            slots: Vec::new(),
            free: Vec::new(),
            dirty: Vec::new(),
            is_starved: false,
            spare: Vec::new(),
            done: Vec::new(),
            received_slots: Vec::new(),
            driver: None,
        }
    }

    /// Returns whether the ring has no connections.
    fn is_unused(&self) -> bool {
        self.slots.iter().all(Option::is_none)
    }

    fn add(&mut self, fd: OwnedFd) -> u32 {
        let slot = SocketState {
            fd,
            waker: None,
            inbox: VecDeque::new(),
            end: None,
            receive: Receive::Off,
            wants_receive: false,
            hangup: HangupPoll::New,
            out: Outgoing::default(),
            is_sending: false,
            send_error: None,
            wants_to_send: false,
            direct_reads: 0,
            readable: PollState::Off,
            writable: PollState::Off,
            is_dirty: false,
            is_dropped: false,
        };
        match self.free.pop() {
            Some(index) => {
                self.slots[index as usize] = Some(slot);
                index
            }
            None => {
                self.slots.push(Some(slot));
                self.slots.len() as u32 - 1
            }
        }
    }

    /// Returns a slot. Its socket and the kernel refer to an index only while the slot exists.
    fn slot(&mut self, index: u32) -> &mut SocketState {
        let slot = self.slots[index as usize].as_mut();
        slot.expect("a slot outlives all uses of its index")
    }

    /// Marks a slot as having operations to submit. The driver submits them after all ready connections have run.
    fn mark_dirty(&mut self, index: u32) {
        let slot = self.slot(index);
        if std::mem::replace(&mut slot.is_dirty, true) {
            return;
        }
        self.dirty.push(index);
        if self.dirty.len() == 1
            && let Some(driver) = &self.driver
        {
            driver.wake_by_ref();
        }
    }

    /// Submits operations, reaps completions and wakes their connections. Returns whether another turn may be needed.
    fn turn(&mut self) -> io::Result<bool> {
        self.queues.set_eventfd_enabled(false);
        let has_woken = self.submit_and_reap();
        self.queues.set_eventfd_enabled(true);
        // Completions that arrived while the eventfd was disabled are never signalled, so check for them now.
        Ok(has_woken? || self.queues.is_busy() || !self.dirty.is_empty())
    }

    fn submit_and_reap(&mut self) -> io::Result<bool> {
        if std::mem::take(&mut self.is_starved) {
            self.reclaim_buffers();
        }
        self.queue_operations();
        let entered = match self.queues.has_work() {
            true => self.queues.enter(),
            false => Ok(()),
        };
        let mut done = std::mem::take(&mut self.done);
        self.queues.reap(&mut done);
        let mut has_woken = false;
        for done in done.drain(..) {
            has_woken |= match done {
                Completion::Received {
                    index,
                    outcome,
                    has_more,
                } => self.on_received(index, outcome, has_more),
                Completion::HungUp { index } => self.on_hangup(index),
                Completion::Ready(index, side) => self.on_ready(index, side),
                Completion::Sent {
                    index,
                    out,
                    outcome,
                } => self.on_sent(index, out, outcome),
            };
        }
        self.done = done;
        self.prefetch_first_keys();
        entered.map(|()| has_woken)
    }

    /// Prefetches the first keys of all woken connections together, so that their cache misses overlap.
    fn prefetch_first_keys(&mut self) {
        let State {
            received_slots,
            slots,
            ..
        } = self;
        let first = |index: &u32| slots[*index as usize].as_ref()?.first();
        for group in received_slots.chunks(Db::PREFETCH_BATCH) {
            prefetch_first_keys(group.iter().filter_map(first));
        }
        received_slots.clear();
    }

    /// Queues the operations that the dirty slots need.
    fn queue_operations(&mut self) {
        let mut dirty = std::mem::take(&mut self.dirty);
        for index in dirty.drain(..) {
            let State { queues, slots, .. } = self;
            let Some(slot) = &mut slots[index as usize] else {
                continue;
            };
            slot.is_dirty = false;
            slot.poll(index, queues);
            let fd = slot.fd.as_fd();
            match slot.receive {
                Receive::Off if slot.wants_receive && !slot.is_dropped && slot.end.is_none() => {
                    queues.receive(index, fd);
                    slot.receive = Receive::On;
                    if slot.hangup == HangupPoll::New {
                        queues.watch(index, fd);
                        slot.hangup = HangupPoll::On;
                    }
                }
                Receive::On if slot.is_dropped || !slot.wants_receive => {
                    queues.stop_receiving(index);
                    slot.receive = Receive::Stopping;
                }
                _ => {}
            }
            if slot.is_dropped && slot.hangup == HangupPoll::On {
                queues.stop_watching(index);
            }
            if !slot.is_sending && !slot.out.is_empty() && slot.send_error.is_none() {
                let out = std::mem::take(&mut slot.out);
                queues.send(index, fd, out, !slot.is_dropped);
                slot.is_sending = true;
            } else if slot.is_dropped && slot.is_sending {
                queues.stop_sending(index);
            }
            self.close_if_done(index);
        }
        // No slot has become dirty in the meantime; reuse the allocation.
        self.dirty = dirty;
    }

    /// Closes the descriptor of a dropped socket once it has no pending operations.
    fn close_if_done(&mut self, index: u32) {
        let slot = self.slot(index);
        let is_polled = slot.readable == PollState::On || slot.writable == PollState::On;
        let has_pending = slot.is_sending
            || slot.receive != Receive::Off
            || slot.hangup == HangupPoll::On
            || is_polled;
        if slot.is_dropped && !has_pending && !slot.is_dirty {
            let out = std::mem::take(&mut slot.out);
            self.slots[index as usize] = None;
            self.free.push(index);
            self.recycle(out);
        }
    }

    fn on_received(
        &mut self,
        index: u32,
        outcome: io::Result<Option<PooledBuffer>>,
        has_more: bool,
    ) -> bool {
        let slot = self.slot(index);
        if !has_more {
            slot.receive = Receive::Off;
        }
        if slot.is_dropped {
            self.close_if_done(index);
            return false;
        }
        match outcome {
            Ok(Some(buffer)) if !buffer.is_empty() => {
                slot.inbox.push_back(RecvChunk::Pooled(buffer));
                if slot.inbox.len() >= INBOX_MAX && slot.receive == Receive::On {
                    slot.receive = Receive::Stopping;
                    self.queues.stop_receiving(index);
                }
                self.received_slots.push(index);
            }
            Ok(_) => slot.end = Some(Ok(())),
            Err(error) => match error.raw_os_error() {
                // All buffers are in use. If the pool cannot grow, the next turn reclaims them. A connection with
                // unconsumed data needs no new buffer yet.
                Some(libc::ENOBUFS) if slot.inbox.is_empty() => {
                    self.is_starved |= !self.queues.grow();
                }
                // Cancelled by this thread, or transient.
                Some(libc::ENOBUFS | libc::ECANCELED | libc::EINTR | libc::EAGAIN) => {}
                code => slot.end = Some(Err(code.unwrap_or(libc::EIO))),
            },
        }
        self.slot(index).wake()
    }

    /// Handles a hangup by restarting the receive, which reliably delivers the remaining data and then EOF.
    fn on_hangup(&mut self, index: u32) -> bool {
        let slot = self.slot(index);
        slot.hangup = HangupPoll::Completed;
        if slot.is_dropped {
            self.close_if_done(index);
        } else if slot.receive == Receive::On {
            slot.receive = Receive::Stopping;
            self.queues.stop_receiving(index);
        }
        false
    }

    fn on_ready(&mut self, index: u32, side: Side) -> bool {
        let slot = self.slot(index);
        match side {
            Side::Read => slot.readable = PollState::Off,
            Side::Write => slot.writable = PollState::Off,
        }
        if slot.is_dropped {
            self.close_if_done(index);
            return false;
        }
        slot.wake()
    }

    /// Returns unconsumed buffers to the pool by copying their contents.
    fn reclaim_buffers(&mut self) {
        for slot in self.slots.iter_mut().flatten() {
            for chunk in &mut slot.inbox {
                if let RecvChunk::Pooled(buffer) = chunk {
                    *chunk = RecvChunk::Owned(buffer.to_vec());
                }
            }
        }
    }

    fn on_sent(&mut self, index: u32, out: Outgoing, outcome: io::Result<()>) -> bool {
        let State { queues, slots, .. } = self;
        let Some(slot) = &mut slots[index as usize] else {
            return false;
        };
        slot.is_sending = false;
        match outcome {
            Ok(()) if !out.is_empty() && !slot.is_dropped => {
                // The rest is submitted in the next turn.
                queues.send(index, slot.fd.as_fd(), out, true);
                slot.is_sending = true;
                return false;
            }
            Ok(()) => {}
            Err(error) => slot.send_error = Some(error.raw_os_error().unwrap_or(libc::EIO)),
        }
        self.recycle(out);
        let slot = self.slot(index);
        if slot.is_dropped {
            self.close_if_done(index);
            return false;
        }
        if !slot.out.is_empty() && slot.send_error.is_none() {
            self.mark_dirty(index);
        }
        let slot = self.slot(index);
        let is_awaited = std::mem::take(&mut slot.wants_to_send) || slot.send_error.is_some();
        is_awaited && slot.wake()
    }

    /// Keeps a send buffer for reuse.
    fn recycle(&mut self, out: Outgoing) {
        let bytes = out.into_spare();
        if self.spare.len() < SPARES && (1..=SPARE_BYTES).contains(&bytes.capacity()) {
            self.spare.push(bytes);
        }
    }
}

impl Drop for State {
    /// Submits the remaining output when the thread exits.
    fn drop(&mut self) {
        self.queue_operations();
        // An error cannot be reported to any connection at this point.
        let _ = self.queues.enter();
    }
}

impl SocketState {
    /// Returns whether the connection has seen neither EOF nor an error.
    fn is_open(&self) -> bool {
        self.send_error.is_none() && self.end.is_none()
    }

    fn poll(&mut self, index: u32, queues: &mut Queues) {
        let SocketState { fd, is_dropped, .. } = self;
        for (side, polled) in [
            (Side::Read, &mut self.readable),
            (Side::Write, &mut self.writable),
        ] {
            match polled {
                PollState::Wanted if *is_dropped => *polled = PollState::Off,
                PollState::Wanted => {
                    queues.poll(index, fd.as_fd(), side);
                    *polled = PollState::On;
                }
                PollState::On if *is_dropped => queues.stop_polling(index, side),
                PollState::On | PollState::Off => {}
            }
        }
    }

    /// Returns the first unconsumed bytes.
    fn first(&self) -> Option<&[u8]> {
        self.inbox.front().map(Deref::deref)
    }

    fn wake(&self) -> bool {
        if let Some(waker) = &self.waker {
            waker.wake_by_ref();
        }
        self.waker.is_some()
    }
}
