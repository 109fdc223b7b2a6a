//! A client connection: reads requests, runs them on a command thread and writes the replies.
//!
//! `ListenerActor` starts a `ConnectionActor` for each client on a worker thread. The actor owns the socket and the
//! session, and accepts `Deliver`, `BatchReply`, `Kill` and `Move`. When it stops, the client is disconnected, unless
//! the socket has passed to another actor.
//!
//! A connection on the command thread borrows the keyspace directly. Any other posts the entire batch and the session,
//! as all do while commands run on several threads. Commands run in the same order either way.
//!
//! ```text
//!   Reading ──batch posted──▶ InFlight ──BatchReply──▶ Reading
//!      ├──BLPOP──▶ Blocked ──reply delivered──▶ Reading
//!      ├──CLIENT PAUSE──▶ Paused ──pause ends──▶ Reading
//!      ├──Move──▶ Detaching ──▶ Moved ──▶ stopped; the connection continues on another thread
//!      ├──PSYNC──▶ HandedOver ──▶ stopped; the connection continues in a ReplicaLinkActor
//!      ├──QUIT, protocol error──▶ Closing ──output flushed──▶ stopped
//!      └──output limit exceeded──▶ Broken ──▶ stopped
//! ```

mod busy_poll;
mod deferred;
mod handlers;
mod held;
#[cfg_attr(not(target_os = "linux"), path = "io_uring/absent.rs")]
mod io_uring;
mod large_arg;
mod mailbox;
mod memory;
pub mod messages;
pub(super) mod outbox;
mod pause;
mod probe_error;
mod release;
mod relocation;
mod remainder;
mod replies;
mod reservation;
pub(super) mod scratch;
mod socket;
mod tls;
mod uncertain;
pub mod workers;

use std::io;
use std::pin::{Pin, pin};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::task::{Context as Task, Poll, Waker, ready};

use actix::{Actor, ActorContext, ActorFuture, AsyncContext, Context, Recipient};
use almandine_engine::clients::Client;
use almandine_engine::clients::session::{LinkRequest, Session};
use almandine_engine::execution::{Progress, Requests, Stop};
use almandine_engine::node::Node;
use almandine_engine::stats::bump;
use almandine_engine::stats::traffic::ThreadCounters;
use almandine_protocol::{Limits, Parser, Reply};
use almandine_resources::moment::now_ms;
use tokio::sync::oneshot;

use self::deferred::DeferredInput;
use self::held::HeldReplies;
pub use self::io_uring::{probe, start as start_ring, watch as watch_ring};
use self::large_arg::LargeArg;
pub use self::mailbox::ActorMailbox;
use self::memory::BufferMemory;
use self::messages::{Deliver, Move};
use self::outbox::Outbox;
pub(super) use self::pause::{wait_for_fetch, wait_for_unpause};
pub use self::probe_error::ProbeError;
use self::scratch::Scratch;
pub use self::socket::Socket;
pub(super) use self::tls::RECORDS_LOW;
use self::workers::ConnectionPermit;
use super::exit_guard::ExitGuard;
use super::shard;
use super::shard::eviction::Reservation;
use super::shard::link::ShardLink;
use super::shard::messages::{PostedBatch, RemoteBatch};

/// Reads from one connection before it yields to other tasks.
const READS_PER_TURN: usize = 4;
/// Mailbox capacity. Applies to `send` only; `do_send` is unbounded and drops nothing.
const MAILBOX: usize = 1024;

/// State shared by the connections of all threads. `NodeActor` sets each field once.
#[derive(Default)]
pub struct Shared {
    /// State shared with the command thread.
    pub shard: Arc<shard::Shared>,
    /// The worker threads, by index.
    pub workers: OnceLock<Vec<workers::Worker>>,
    /// Takes over the connections of replicas.
    pub replication: OnceLock<Recipient<messages::Attach>>,
    /// Set if the node has an endpoint.
    pub owner: OnceLock<Recipient<messages::Forward>>,
}

/// Serves one client.
pub struct ConnectionActor {
    node: Arc<Node>,
    shared: Arc<Shared>,
    shard: ShardLink,
    client: Arc<Client>,
    /// `None` while the state is `InFlight`, because the session travels with the batch.
    session: Option<Box<Session>>,
    socket: Socket,
    parser: Parser,
    limits: Limits,
    /// Bytes read and not yet executed.
    query_buf: Vec<u8>,
    /// Bytes that follow those in `query_buf`.
    deferred: DeferredInput,
    /// Whether `query_buf` may hold a complete request.
    needs_parse: bool,
    /// Set while `query_buf` starts with a large argument.
    large_arg: Option<Box<LargeArg>>,
    /// The length of the most recent large argument. Reset by the next read.
    last_large_len: usize,
    outbox: Outbox,
    held: HeldReplies,
    memory: BufferMemory,
    state: State,
    /// The connection becomes this link once all earlier replies are released.
    link_request: Option<Box<LinkRequest>>,
    /// Set while a large request waits for memory.
    memory_request: Option<oneshot::Receiver<Reservation>>,
    waker: Option<Waker>,
    /// A pending request to move to another thread.
    pending_move: Option<Move>,
    /// Messages that arrived in the `Moved` state and must be forwarded, or that close the connection after its batch in flight.
    late_messages: Vec<Deliver>,
    /// `Kill` has arrived while a batch was in flight.
    is_killed: bool,
    /// A write has failed. The requests that have arrived still run, without replies.
    is_output_lost: bool,
    /// `None` once the connection is handed over.
    permit: Option<ConnectionPermit>,
    exit_guard: ExitGuard,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Reading,
    InFlight,
    Blocked,
    Paused,
    /// Has run for a whole turn, and leaves this many more iterations of the event loop to other tasks.
    Yielding(u8),
    /// Closes once all output is sent.
    Closing,
    /// Terminal: nothing more can be sent.
    Broken,
    /// Terminal: a replica link owns the socket.
    HandedOver,
    /// Moves to another thread once pending socket operations complete.
    Detaching,
    /// Terminal: an actor on another thread owns the socket.
    Moved,
}

/// The result of a read.
enum Read {
    Bytes,
    Pending,
    /// The client has shut down its write half, but may still read.
    Eof,
    Closed,
}

impl ConnectionActor {
    /// Creates a connection, which reads requests once it is started.
    pub fn new(
        node: Arc<Node>,
        shared: Arc<Shared>,
        shard: ShardLink,
        socket: Socket,
        session: Box<Session>,
        permit: ConnectionPermit,
        exit_guard: ExitGuard,
    ) -> Self {
        ConnectionActor {
            limits: node.params().limits(),
            node,
            shared,
            shard,
            client: session.client.clone(),
            session: Some(session),
            socket,
            parser: Parser::default(),
            query_buf: Vec::new(),
            deferred: DeferredInput::default(),
            needs_parse: false,
            large_arg: None,
            last_large_len: 0,
            outbox: Outbox::default(),
            held: HeldReplies::default(),
            memory: BufferMemory::default(),
            state: State::Reading,
            link_request: None,
            memory_request: None,
            waker: None,
            pending_move: None,
            late_messages: Vec::new(),
            is_killed: false,
            is_output_lost: false,
            permit: Some(permit),
            exit_guard,
        }
    }

    /// Reads and executes requests until it must wait. Returns `Ready` when this actor is done with the connection.
    fn turn(&mut self, ctx: &mut Context<Self>, task: &mut Task<'_>) -> Poll<()> {
        store_waker(&mut self.waker, task);
        for _ in 0..READS_PER_TURN {
            self.release();
            if !self.outbox.is_empty() {
                self.flush(task);
            }
            self.publish_buffer_sizes();
            if self.may_move() {
                self.state = State::Detaching;
            }
            match self.state {
                State::Broken | State::HandedOver | State::Moved => return Poll::Ready(()),
                State::Blocked | State::Closing if self.is_output_lost => return Poll::Ready(()),
                State::Detaching if self.is_all_sent() => {
                    let Poll::Ready(detached) = self.socket.poll_detach(task) else {
                        return Poll::Pending;
                    };
                    self.relocate(detached);
                }
                State::Closing if self.held.is_empty() && self.link_request.is_some() => {
                    let Poll::Ready(detached) = self.socket.poll_detach(task) else {
                        return Poll::Pending;
                    };
                    self.hand_over(detached);
                    return Poll::Ready(());
                }
                State::Closing if self.outbox.is_empty() && self.held.is_empty() => {
                    return self.socket.poll_drained(task);
                }
                State::Closing | State::InFlight | State::Detaching => return Poll::Pending,
                State::Yielding(0) => {
                    self.state = State::Reading;
                    self.needs_parse |= !self.query_buf.is_empty();
                }
                State::Yielding(left) => {
                    self.state = State::Yielding(left - 1);
                    break;
                }
                _ if self.held.is_full() || self.is_throttled() => return Poll::Pending,
                State::Reading if self.is_tls_key_expiring() => self.state = State::Closing,
                State::Reading if self.needs_parse => self.execute_buffered(ctx),
                State::Reading | State::Blocked | State::Paused => match self.read(ctx, task) {
                    Read::Bytes => {}
                    Read::Pending if self.is_output_lost => return Poll::Ready(()),
                    Read::Pending => return Poll::Pending,
                    // After a half-close, earlier requests still get their replies, and a paused request runs when the
                    // pause ends.
                    Read::Eof if self.state == State::Reading => self.state = State::Closing,
                    Read::Eof if self.state == State::Paused => return Poll::Pending,
                    // A half-close looks like a disconnect, so a blocked client is dropped before it consumes data that
                    // other clients wait for.
                    Read::Eof | Read::Closed => return Poll::Ready(()),
                },
            }
        }
        yield_to_runtime(task);
        Poll::Pending
    }

    fn read(&mut self, ctx: &mut Context<Self>, task: &mut Task<'_>) -> Read {
        if self.deferred.read_into(&mut self.query_buf) {
            self.needs_parse = true;
            return Read::Bytes;
        }
        if self.query_buf.is_empty()
            && self.state == State::Reading
            && self.large_arg.is_none()
            && self.memory.queued() < scratch::READ_BUFFER
        {
            return self.read_and_execute(ctx, task);
        }
        if self.exceeds_query_limit() {
            return Read::Closed;
        }
        if self.state == State::Reading && self.is_authenticated() && self.has_short_remainder() {
            return self.read_behind_remainder(ctx, task);
        }
        match self.read_more(task) {
            Poll::Pending => Read::Pending,
            Poll::Ready(Ok(0)) => Read::Eof,
            Poll::Ready(Err(_)) => Read::Closed,
            Poll::Ready(Ok(count)) => {
                self.count_read(count);
                // These bytes may complete an oversized request. Before AUTH has run, its limit is not known.
                if self.is_authenticated() && self.exceeds_query_limit() {
                    return Read::Closed;
                }
                self.client.active_ms.store(now_ms(), Ordering::Relaxed);
                self.needs_parse = !self.is_reading_large_arg();
                Read::Bytes
            }
        }
    }

    /// Appends to the query buffer. Memory grows only with the bytes received, so that many clients with incomplete
    /// requests stay cheap. Only a large argument that is well under way is read directly into its final allocation.
    fn read_more(&mut self, task: &mut Task<'_>) -> Poll<io::Result<usize>> {
        if self.is_reading_large_arg() {
            return self.read_large_arg(task);
        }
        let _reservation = match self.query_buf.len() >= large_arg::LARGE_ARG_MIN {
            true => ready!(self.poll_reserve(scratch::READ_BUFFER, task)),
            false => None,
        };
        let needed = self.parser.read_size_hint().unwrap_or(0);
        if needed > scratch::READ_BUFFER {
            return self.socket.read_into(&mut self.query_buf, needed, task);
        }
        let mut scratch = Scratch::borrow();
        let outcome = self.socket.poll_read(&mut scratch.read, task);
        outcome.map_ok(|bytes| {
            self.query_buf.extend_from_slice(&bytes);
            bytes.len()
        })
    }

    /// The fast path: with no bytes left over from the last read, requests are executed from the thread's shared
    /// buffer.
    fn read_and_execute(&mut self, ctx: &mut Context<Self>, task: &mut Task<'_>) -> Read {
        let mut scratch = Scratch::borrow();
        let mut buf = std::mem::take(&mut scratch.read);
        let max_len = self.first_read_max();
        let outcome = match self.socket.poll_read(&mut buf[..max_len], task) {
            Poll::Pending => Read::Pending,
            Poll::Ready(Err(_)) => Read::Closed,
            Poll::Ready(Ok(bytes)) if bytes.is_empty() => Read::Eof,
            Poll::Ready(Ok(bytes)) => {
                self.count_read(bytes.len());
                self.execute_read(&bytes, &mut scratch, ctx);
                Read::Bytes
            }
        };
        scratch.read = buf;
        outcome
    }

    fn execute_buffered(&mut self, ctx: &mut Context<Self>) {
        self.needs_parse = false;
        if self.large_arg.is_some() {
            return self.execute_large_arg(ctx);
        }
        let query_buf = std::mem::take(&mut self.query_buf);
        let used = self.execute(&query_buf, &mut Scratch::borrow(), ctx);
        let newer = std::mem::replace(&mut self.query_buf, query_buf);
        debug_assert!(newer.is_empty());
        self.query_buf.drain(..used);
        if self.query_buf.capacity() > scratch::READ_BUFFER.max(4 * self.query_buf.len())
            || self.query_buf.is_empty()
        {
            self.query_buf.shrink_to_fit();
        }
        self.start_large_arg();
    }

    /// Runs the complete requests at the start of `bytes` and returns the number of bytes consumed.
    fn execute(&mut self, bytes: &[u8], scratch: &mut Scratch, ctx: &mut Context<Self>) -> usize {
        let mut used = 0;
        while self.state == State::Reading {
            scratch.batch.clear();
            let limits = if self.is_authenticated() {
                self.limits
            } else {
                self.limits.unauthenticated()
            };
            let parsed = self
                .parser
                .parse(&bytes[used..], &limits, &mut scratch.batch);
            if !scratch.batch.requests.is_empty() {
                let done = self.run(&bytes[used..], scratch, ctx);
                used += done;
                if self.state != State::Reading {
                    self.parser.reset();
                    return used;
                }
                if parsed.is_ok() {
                    if used == bytes.len() {
                        return used;
                    }
                    if let Some(session) = &mut self.session {
                        // `large_request` describes only the first request in `bytes`, which has now run.
                        session.large_request = None;
                    }
                    continue;
                }
            }
            match parsed {
                Ok(0) => return used,
                Ok(skipped) => used += skipped,
                Err(error) => {
                    self.traffic().protocol_error();
                    let mut reply = Vec::new();
                    Reply::new(&mut reply, self.version()).error(&error.text());
                    self.reply(&reply, None);
                    self.state = State::Closing;
                    return bytes.len();
                }
            }
        }
        used
    }

    /// Runs one batch and returns the number of bytes consumed.
    fn run(&mut self, bytes: &[u8], scratch: &mut Scratch, ctx: &mut Context<Self>) -> usize {
        let Some(shard) = self.shard.direct().cloned() else {
            return self.post(bytes, scratch, ctx);
        };
        let mut done = 0;
        let (stop, now) = loop {
            let requests = Requests {
                buffer: bytes,
                batch: &scratch.batch,
            };
            let Some(mut session) = self.session.take() else {
                return 0;
            };
            scratch.out.clear();
            let (progress, barrier, now) =
                shard.run(requests, done, &mut session, &mut scratch.out);
            done = progress.done;
            let spliced = session.spliced.take();
            // Restore the session first, because the output limits depend on it.
            self.session = Some(session);
            self.reply_all(&mut scratch.out, spliced, barrier);
            if progress.stop != Stop::OutputFull || self.state == State::Broken {
                break (progress.stop, now);
            }
        };
        scratch.trim();
        self.client.active_ms.store(now.ms, Ordering::Relaxed);
        self.update_busy_poll(now.at);
        self.after_batch(Progress { done, stop }, ctx);
        consumed_bytes(&scratch.batch, done)
    }

    /// Sends the batch and the session to the shard.
    fn post(&mut self, bytes: &[u8], scratch: &mut Scratch, ctx: &mut Context<Self>) -> usize {
        let Some(session) = self.session.take() else {
            return 0;
        };
        let end = consumed_bytes(&scratch.batch, scratch.batch.requests.len());
        let mut buffers = self.shard.take_buffers();
        if session.large_request.is_none() {
            buffers.buffer.extend_from_slice(&bytes[..end]);
        }
        std::mem::swap(&mut buffers.batch, &mut scratch.batch);
        self.shard.post(PostedBatch {
            batch: RemoteBatch::new(buffers, session),
            connection: ctx.address().recipient(),
        });
        self.state = State::InFlight;
        end
    }

    fn after_batch(&mut self, progress: Progress, ctx: &mut Context<Self>) {
        if progress.stop == Stop::Closing && self.client.is_evicted() {
            // Its output no longer counts toward the limit, so it must be gone before the next client runs.
            self.abort();
            self.publish_buffer_sizes();
        }
        if self.state == State::Broken {
            return;
        }
        let session = self.session.as_mut();
        if let Some(request) = session.and_then(|session| session.link_request.take()) {
            self.link_request = Some(request);
        }
        self.state = match progress.stop {
            Stop::Finished | Stop::OutputFull => State::Reading,
            Stop::TurnOver => State::Yielding(shard::YIELDS_PER_TURN),
            Stop::Blocked => State::Blocked,
            Stop::Closing => State::Closing,
            Stop::Paused => self.start_pause(ctx),
            Stop::Fetching => self.await_fetch(ctx),
        };
    }

    /// Resumes executing buffered requests, if the connection is still in `state`.
    fn resume(&mut self, state: State) {
        if self.state == state {
            if self.large_arg.is_none() {
                self.deferred.take_surplus(&mut self.query_buf);
            }
            self.state = State::Reading;
            self.needs_parse = true;
            self.wake();
        }
    }

    fn is_authenticated(&self) -> bool {
        self.session
            .as_ref()
            .is_none_or(|session| session.login.is_authenticated())
    }

    fn version(&self) -> almandine_protocol::Version {
        self.session
            .as_ref()
            .map(|session| session.version)
            .unwrap_or_default()
    }

    fn count_read(&self, bytes: usize) {
        bump(&self.client.bytes_in, bytes as u64);
        self.traffic().read(bytes as u64);
    }

    fn traffic(&self) -> &ThreadCounters {
        self.node
            .traffic
            .for_worker(self.client.worker.load(Ordering::Relaxed))
    }

    fn wake(&self) {
        if let Some(waker) = &self.waker {
            waker.wake_by_ref();
        }
    }
}

/// Stores the waker of `task`, avoiding a clone if it is unchanged.
fn store_waker(stored: &mut Option<Waker>, task: &Task<'_>) {
    match stored {
        Some(known) => known.clone_from(task.waker()),
        None => *stored = Some(task.waker().clone()),
    }
}

/// Wakes `task` after the runtime has polled for I/O. A plain wake would let it run dozens of times before that.
pub(super) fn yield_to_runtime(task: &mut Task<'_>) {
    let yielding = pin!(tokio::task::yield_now());
    let is_ready = yielding.poll(task).is_ready();
    debug_assert!(!is_ready);
}

/// Drives [`ConnectionActor::turn`] whenever the socket or a message wakes it.
struct PollTask;

impl ActorFuture<ConnectionActor> for PollTask {
    type Output = ();

    fn poll(
        self: Pin<&mut Self>,
        actor: &mut ConnectionActor,
        ctx: &mut Context<ConnectionActor>,
        task: &mut Task<'_>,
    ) -> Poll<()> {
        let turn = actor.turn(ctx, task);
        // After a move, the actor stays alive until the last sender drops its address.
        if turn.is_ready() && actor.state != State::Moved {
            ctx.stop();
        }
        turn
    }
}

impl Actor for ConnectionActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.set_mailbox_capacity(MAILBOX);
        ctx.spawn(PollTask);
    }

    fn stopped(&mut self, _: &mut Context<Self>) {
        if self.state == State::Moved {
            return self.forward();
        }
        if self.state != State::HandedOver {
            self.node.clients.remove(self.client.id);
        }
        match self.session {
            Some(_) => self.shard.client_closed(self.client.id),
            None => self.shard.client_closed_in_flight(self.client.id),
        }
    }
}

/// Returns the byte offset after the first `done` requests of a batch.
fn consumed_bytes(batch: &almandine_protocol::Batch, done: usize) -> usize {
    done.checked_sub(1)
        .and_then(|last| batch.requests.get(last))
        .map_or(0, |request| request.end as usize)
}
