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

use self::buffers::Lent;
use self::driver::Driver;
use self::outgoing::Outgoing;
pub use self::probe::{Unfit, probe};
use self::queues::{Done, Queues, Side};
pub(super) use self::socket::RingSocket;
use self::wakeups::Watched;
pub use self::wakeups::watch;
use crate::actors::shard::handle::prefetch_first_keys;

/// Bytes that a connection may buffer in the ring before earlier ones are sent.
const OUT_MAX: usize = 64 * 1024;
/// Unconsumed reads after which receiving is suspended for a connection.
const INBOX_MAX: usize = 16;
/// The number of send buffers kept for reuse, and the maximum size of each.
const SPARES: usize = 128;
const SPARE_BYTES: usize = 16 * 1024;
/// Connections per thread that use epoll even though there is a ring, unless `io-uring yes` is set. A single active
/// client wakes the event loop once per request with epoll, but twice with io_uring.
const PLACES_BESIDE: usize = 2;

thread_local! {
    static HERE: RefCell<Option<Ring>> = const { RefCell::new(None) };
    static IS_LEFT: Cell<bool> = const { Cell::new(false) };
    static FREE_PLACES: Cell<usize> = const { Cell::new(0) };
}

/// A handle to the current thread's ring.
#[derive(Clone)]
pub(super) struct Ring(Rc<RefCell<State>>);

struct State {
    queues: Queues,
    slots: Vec<Option<Slot>>,
    free: Vec<u32>,
    /// The slots that have operations to submit.
    dirty: Vec<u32>,
    /// Whether the receive buffers have run out.
    is_starved: bool,
    spare: Vec<Vec<u8>>,
    done: Vec<Done>,
    /// The slots that have received data in this turn.
    fed: Vec<u32>,
    /// Wakes the driver.
    driver: Option<Waker>,
}

/// The state of a readiness poll.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Polled {
    Off,
    /// To be submitted in the next turn.
    Wanted,
    On,
}

impl Polled {
    /// Requests a poll, unless one is already requested or active.
    fn or_wanted(self) -> Self {
        match self {
            Polled::Off => Polled::Wanted,
            Polled::Wanted | Polled::On => self,
        }
    }
}

/// The ring's state for one connection.
struct Slot {
    fd: OwnedFd,
    /// Wakes the connection.
    waker: Option<Waker>,
    inbox: VecDeque<Piece>,
    /// Set when receiving has ended: `Ok` for EOF, or the `errno`.
    end: Option<Result<(), i32>>,
    receive: Receive,
    /// Whether the connection wants a receive to be active.
    listens: bool,
    watch: Watch,
    out: Outgoing,
    is_sending: bool,
    /// The `errno` of a failed send. Nothing can be sent afterwards.
    broken: Option<i32>,
    /// Whether to wake the connection when a send completes.
    wants_to_send: bool,
    /// The remaining number of reads that bypass the ring.
    direct_reads: u8,
    /// The readiness poll for direct reads, which wait until it is `Off`.
    readable: Polled,
    /// The readiness poll for direct writes.
    writable: Polled,
    is_dirty: bool,
    /// Whether the socket was dropped. The descriptor is closed once its operations have completed.
    is_left: bool,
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
enum Watch {
    New,
    On,
    Over,
}

/// The bytes from one receive.
#[derive(Debug)]
pub(super) enum Piece {
    /// In a buffer of the shared pool.
    Lent(Lent),
    /// Copied out of the pool because the connection did not consume them in time.
    Own(Vec<u8>),
}

impl Deref for Piece {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Piece::Lent(lent) => lent,
            Piece::Own(bytes) => bytes,
        }
    }
}

/// Creates this thread's ring and starts its driver and wake-up monitor.
///
/// # Errors
/// Fails if the kernel does not support or permit io_uring.
pub fn start(node: Arc<Node>, watched: Watched) -> io::Result<()> {
    let queues = Queues::new()?;
    let news = queues.news()?;
    let ring = Ring(Rc::new(RefCell::new(State::new(queues))));
    if node.params().io_uring == IoUring::Auto {
        FREE_PLACES.set(PLACES_BESIDE);
    }
    actix_rt::spawn(Driver::new(ring.clone(), news, node));
    HERE.set(Some(ring));
    watched.listen()
}

/// Switches this thread to epoll. Each connection moves once its pending operations have completed.
fn leave() {
    let Some(ring) = HERE.take() else { return };
    IS_LEFT.set(true);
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
pub(super) fn is_left() -> bool {
    IS_LEFT.get()
}

/// Returns this thread's ring, if any.
fn here() -> Option<Ring> {
    HERE.with_borrow(Clone::clone)
}

/// Returns this thread's ring if the next client should use it.
pub(super) fn for_next_client() -> Option<Ring> {
    here().filter(|_| FREE_PLACES.get() == 0)
}

/// Counts a connection against [`EPOLL_QUOTA`].
pub(super) struct EpollRegistration {
    /// The quota is thread-local.
    _not_send: PhantomData<*const ()>,
}

impl EpollRegistration {
    /// Returns `None` if the quota is used up or the thread has no ring.
    pub(super) fn take() -> Option<Self> {
        let free = FREE_PLACES.get().checked_sub(1)?;
        FREE_PLACES.set(free);
        Some(EpollRegistration {
            _not_send: PhantomData,
        })
    }
}

impl Drop for EpollRegistration {
    fn drop(&mut self) {
        FREE_PLACES.set(FREE_PLACES.get() + 1);
    }
}

impl Ring {
    /// Adds a socket to the ring.
    pub(super) fn adopt(self, fd: OwnedFd) -> RingSocket {
        let number = self.0.borrow_mut().add(fd);
        RingSocket::new(self, number)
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
            fed: Vec::new(),
            driver: None,
        }
    }

    /// Returns whether the ring has no connections.
    fn is_unused(&self) -> bool {
        self.slots.iter().all(Option::is_none)
    }

    fn add(&mut self, fd: OwnedFd) -> u32 {
        let slot = Slot {
            fd,
            waker: None,
            inbox: VecDeque::new(),
            end: None,
            receive: Receive::Off,
            listens: false,
            watch: Watch::New,
            out: Outgoing::default(),
            is_sending: false,
            broken: None,
            wants_to_send: false,
            direct_reads: 0,
            readable: Polled::Off,
            writable: Polled::Off,
            is_dirty: false,
            is_left: false,
        };
        match self.free.pop() {
            Some(number) => {
                self.slots[number as usize] = Some(slot);
                number
            }
            None => {
                self.slots.push(Some(slot));
                self.slots.len() as u32 - 1
            }
        }
    }

    /// Returns a slot. Its socket and the kernel refer to an index only while the slot exists.
    fn slot(&mut self, number: u32) -> &mut Slot {
        let slot = self.slots[number as usize].as_mut();
        slot.expect("a number is forgotten before its slot")
    }

    /// Marks a slot as having operations to submit. The driver submits them after all ready connections have run.
    fn mark(&mut self, number: u32) {
        let slot = self.slot(number);
        if std::mem::replace(&mut slot.is_dirty, true) {
            return;
        }
        self.dirty.push(number);
        if self.dirty.len() == 1
            && let Some(driver) = &self.driver
        {
            driver.wake_by_ref();
        }
    }

    /// Submits operations, reaps completions and wakes their connections. Returns whether another turn may be needed.
    fn turn(&mut self) -> io::Result<bool> {
        self.queues.signal(false);
        let has_woken = self.hand_over();
        self.queues.signal(true);
        // Completions that arrived while the eventfd was disabled are never signalled, so check for them now.
        Ok(has_woken? || self.queues.is_busy() || !self.dirty.is_empty())
    }

    fn hand_over(&mut self) -> io::Result<bool> {
        if std::mem::take(&mut self.is_starved) {
            self.clear_inboxes();
        }
        self.ask();
        let entered = match self.queues.has_work() {
            true => self.queues.enter(),
            false => Ok(()),
        };
        let mut done = std::mem::take(&mut self.done);
        self.queues.reap(&mut done);
        let mut has_woken = false;
        for done in done.drain(..) {
            has_woken |= match done {
                Done::Received {
                    number,
                    outcome,
                    goes_on,
                } => self.received(number, outcome, goes_on),
                Done::HungUp { number } => self.hung_up(number),
                Done::Ready(number, side) => self.ready(number, side),
                Done::Sent {
                    number,
                    out,
                    outcome,
                } => self.sent(number, out, outcome),
            };
        }
        self.done = done;
        self.prefetch_first_keys();
        entered.map(|()| has_woken)
    }

    /// Prefetches the first keys of all woken connections together, so that their cache misses overlap.
    fn prefetch_first_keys(&mut self) {
        let State { fed, slots, .. } = self;
        let first = |number: &u32| slots[*number as usize].as_ref()?.first();
        for some in fed.chunks(Db::TOGETHER) {
            prefetch_first_keys(some.iter().filter_map(first));
        }
        fed.clear();
    }

    /// Queues the operations that the dirty slots need.
    fn ask(&mut self) {
        let mut dirty = std::mem::take(&mut self.dirty);
        for number in dirty.drain(..) {
            let State { queues, slots, .. } = self;
            let Some(slot) = &mut slots[number as usize] else {
                continue;
            };
            slot.is_dirty = false;
            slot.poll(number, queues);
            let fd = slot.fd.as_fd();
            match slot.receive {
                Receive::Off if slot.listens && !slot.is_left && slot.end.is_none() => {
                    queues.receive(number, fd);
                    slot.receive = Receive::On;
                    if slot.watch == Watch::New {
                        queues.watch(number, fd);
                        slot.watch = Watch::On;
                    }
                }
                Receive::On if slot.is_left || !slot.listens => {
                    queues.stop_receiving(number);
                    slot.receive = Receive::Stopping;
                }
                _ => {}
            }
            if slot.is_left && slot.watch == Watch::On {
                queues.stop_watching(number);
            }
            if !slot.is_sending && !slot.out.is_empty() && slot.broken.is_none() {
                let out = std::mem::take(&mut slot.out);
                queues.send(number, fd, out, !slot.is_left);
                slot.is_sending = true;
            } else if slot.is_left && slot.is_sending {
                queues.stop_sending(number);
            }
            self.close_if_done(number);
        }
        // No slot has become dirty in the meantime; reuse the allocation.
        self.dirty = dirty;
    }

    /// Closes the descriptor of a dropped socket once it has no pending operations.
    fn close_if_done(&mut self, number: u32) {
        let slot = self.slot(number);
        let is_polled = slot.readable == Polled::On || slot.writable == Polled::On;
        let is_asked =
            slot.is_sending || slot.receive != Receive::Off || slot.watch == Watch::On || is_polled;
        if slot.is_left && !is_asked && !slot.is_dirty {
            let out = std::mem::take(&mut slot.out);
            self.slots[number as usize] = None;
            self.free.push(number);
            self.keep(out);
        }
    }

    fn received(&mut self, number: u32, outcome: io::Result<Option<Lent>>, goes_on: bool) -> bool {
        let slot = self.slot(number);
        if !goes_on {
            slot.receive = Receive::Off;
        }
        if slot.is_left {
            self.close_if_done(number);
            return false;
        }
        match outcome {
            Ok(Some(lent)) if !lent.is_empty() => {
                slot.inbox.push_back(Piece::Lent(lent));
                if slot.inbox.len() >= INBOX_MAX && slot.receive == Receive::On {
                    slot.receive = Receive::Stopping;
                    self.queues.stop_receiving(number);
                }
                self.fed.push(number);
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
        self.slot(number).wake()
    }

    /// Handles a hangup by restarting the receive, which reliably delivers the remaining data and then EOF.
    fn hung_up(&mut self, number: u32) -> bool {
        let slot = self.slot(number);
        slot.watch = Watch::Over;
        if slot.is_left {
            self.close_if_done(number);
        } else if slot.receive == Receive::On {
            slot.receive = Receive::Stopping;
            self.queues.stop_receiving(number);
        }
        false
    }

    fn ready(&mut self, number: u32, side: Side) -> bool {
        let slot = self.slot(number);
        match side {
            Side::Read => slot.readable = Polled::Off,
            Side::Write => slot.writable = Polled::Off,
        }
        if slot.is_left {
            self.close_if_done(number);
            return false;
        }
        slot.wake()
    }

    /// Returns unconsumed buffers to the pool by copying their contents.
    fn clear_inboxes(&mut self) {
        for slot in self.slots.iter_mut().flatten() {
            for piece in &mut slot.inbox {
                if let Piece::Lent(lent) = piece {
                    *piece = Piece::Own(lent.to_vec());
                }
            }
        }
    }

    fn sent(&mut self, number: u32, out: Outgoing, outcome: io::Result<()>) -> bool {
        let State { queues, slots, .. } = self;
        let Some(slot) = &mut slots[number as usize] else {
            return false;
        };
        slot.is_sending = false;
        match outcome {
            Ok(()) if !out.is_empty() && !slot.is_left => {
                // The rest is submitted in the next turn.
                queues.send(number, slot.fd.as_fd(), out, true);
                slot.is_sending = true;
                return false;
            }
            Ok(()) => {}
            Err(error) => slot.broken = Some(error.raw_os_error().unwrap_or(libc::EIO)),
        }
        self.keep(out);
        let slot = self.slot(number);
        if slot.is_left {
            self.close_if_done(number);
            return false;
        }
        if !slot.out.is_empty() && slot.broken.is_none() {
            self.mark(number);
        }
        let slot = self.slot(number);
        let is_awaited = std::mem::take(&mut slot.wants_to_send) || slot.broken.is_some();
        is_awaited && slot.wake()
    }

    /// Keeps a send buffer for reuse.
    fn keep(&mut self, out: Outgoing) {
        let bytes = out.into_spare();
        if self.spare.len() < SPARES && (1..=SPARE_BYTES).contains(&bytes.capacity()) {
            self.spare.push(bytes);
        }
    }
}

impl Drop for State {
    /// Submits the remaining output when the thread exits.
    fn drop(&mut self) {
        self.ask();
        // An error cannot be reported to any connection at this point.
        let _ = self.queues.enter();
    }
}

impl Slot {
    /// Returns whether the connection has seen neither EOF nor an error.
    fn is_whole(&self) -> bool {
        self.broken.is_none() && self.end.is_none()
    }

    fn poll(&mut self, number: u32, queues: &mut Queues) {
        let Slot { fd, is_left, .. } = self;
        for (side, polled) in [
            (Side::Read, &mut self.readable),
            (Side::Write, &mut self.writable),
        ] {
            match polled {
                Polled::Wanted if *is_left => *polled = Polled::Off,
                Polled::Wanted => {
                    queues.poll(number, fd.as_fd(), side);
                    *polled = Polled::On;
                }
                Polled::On if *is_left => queues.stop_polling(number, side),
                Polled::On | Polled::Off => {}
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
