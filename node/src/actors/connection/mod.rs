//! A client connection: reads requests, runs them on a shard and writes the replies.
//!
//! `ListenerActor` starts a `ConnectionActor` for each client on a worker thread. The actor owns the socket and the
//! session, and accepts `Deliver`, `BatchReply`, `Kill` and `Move`. When it stops, the client is disconnected, unless
//! the socket has passed to another actor.
//!
//! A shard on the same thread is borrowed directly, bypassing its mailbox. A shard on another thread receives the
//! entire batch and the session in one message, so commands run in the same order either way.
//!
//! ```text
//!   Reading ──batch on another thread──▶ InFlight ──BatchReply──▶ Reading
//!      ├──BLPOP──▶ Blocked ──reply delivered──▶ Reading
//!      ├──CLIENT PAUSE──▶ Paused ──pause ends──▶ Reading
//!      ├──Move──▶ Detaching ──▶ Moved ──▶ stopped; the connection continues on another thread
//!      ├──PSYNC──▶ HandedOver ──▶ stopped; the connection continues in a ReplicaLinkActor
//!      ├──QUIT, protocol error──▶ Closing ──output flushed──▶ stopped
//!      └──socket error, output limit exceeded──▶ Broken ──▶ stopped
//! ```

mod epoll;
mod handover;
mod held;
mod long;
mod mail;
mod mailbox;
mod memory;
pub mod messages;
mod moving;
mod outbox;
mod pause;
mod polling;
mod replies;
mod ring;
mod room;
mod scratch;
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
use almandine_engine::clients::session::Session;
use almandine_engine::node::Node;
use almandine_engine::process::moment::now_ms;
use almandine_engine::replication::Attachment;
use almandine_engine::shard::{Progress, Requests, Stop};
use almandine_engine::stats::bump;
use almandine_engine::stats::traffic::Cell;
use almandine_protocol::{Limits, Parser, Reply};
use tokio::sync::oneshot;
use tracing::debug;

use self::held::HeldReplies;
use self::long::LongArgument;
pub use self::mailbox::Mail;
use self::memory::BufferMemory;
use self::messages::{Deliver, Move};
use self::outbox::Outbox;
pub use self::ring::{Unfit, probe, start as start_ring, watch as watch_ring};
use self::scratch::Scratch;
pub use self::socket::Socket;
use self::workers::ConnectionPermit;
use super::exit_guard::ExitGuard;
use super::shard;
use super::shard::handle::{ShardHandle, Shards};
use super::shard::messages::RemoteBatch;
use super::shard::room::Reservation;

/// Reads from one connection before it yields to other tasks.
const READS_PER_TURN: usize = 4;
/// Mailbox capacity. Applies to `send` only; `do_send` is unbounded and drops nothing.
const MAILBOX: usize = 1024;

/// State shared by the connections of all threads. `NodeActor` sets each field once.
#[derive(Default)]
pub struct Shared {
    /// State shared with the shards.
    pub shards: Arc<shard::Shared>,
    /// The worker threads, by index.
    pub workers: OnceLock<Vec<workers::Worker>>,
    /// Takes over the connections of replicas.
    pub replication: OnceLock<Recipient<messages::Attach>>,
}

/// Serves one client.
pub struct ConnectionActor {
    node: Arc<Node>,
    shared: Arc<Shared>,
    shards: Shards,
    /// The shard that has the batch while the state is `InFlight`.
    runs_at: usize,
    client: Arc<Client>,
    /// `None` while the state is `InFlight`, because the session travels with the batch.
    session: Option<Box<Session>>,
    socket: Socket,
    parser: Parser,
    limits: Limits,
    /// Bytes read and not yet executed.
    tail: Vec<u8>,
    /// Whether `query_buf` may hold a complete request.
    tail_is_fresh: bool,
    /// Set while `query_buf` starts with a large argument.
    long: Option<Box<LongArgument>>,
    /// The length of the most recent large argument. Reset by the next read.
    last_long: usize,
    outbox: Outbox,
    held: HeldReplies,
    memory: BufferMemory,
    state: State,
    /// Set by PSYNC. The connection becomes a replica link once all earlier replies are released.
    leaves_with: Option<Box<Attachment>>,
    /// Set while a large request waits for memory.
    asked_for_room: Option<oneshot::Receiver<Reservation>>,
    waker: Option<Waker>,
    /// A pending request to move to another thread.
    moves_to: Option<Move>,
    /// Messages that arrived in the `Moved` state and must be forwarded.
    late: Vec<Deliver>,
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
    /// Closes once all output is sent.
    Closing,
    /// Terminal: nothing more can be sent.
    Broken,
    /// Terminal: a replica link owns the socket.
    HandedOver,
    /// Moves to another thread once pending socket operations complete.
    Leaving,
    /// Terminal: an actor on another thread owns the socket.
    Moved,
}

/// The result of a read.
enum Read {
    Bytes,
    Nothing,
    /// The client has shut down its write half, but may still read.
    End,
    Closed,
}

impl ConnectionActor {
    /// Creates a connection, which reads requests once it is started.
    pub fn new(
        node: Arc<Node>,
        shared: Arc<Shared>,
        shards: Shards,
        socket: Socket,
        session: Box<Session>,
        permit: ConnectionPermit,
        exit_guard: ExitGuard,
    ) -> Self {
        ConnectionActor {
            limits: node.params().limits(),
            node,
            shared,
            shards,
            runs_at: 0,
            client: session.client.clone(),
            session: Some(session),
            socket,
            parser: Parser::default(),
            tail: Vec::new(),
            tail_is_fresh: false,
            long: None,
            last_long: 0,
            outbox: Outbox::default(),
            held: HeldReplies::default(),
            memory: BufferMemory::default(),
            state: State::Reading,
            leaves_with: None,
            asked_for_room: None,
            waker: None,
            moves_to: None,
            late: Vec::new(),
            permit: Some(permit),
            exit_guard,
        }
    }

    /// Reads and executes requests until it must wait. Returns `Ready` when this actor is done with the connection.
    fn turn(&mut self, ctx: &mut Context<Self>, task: &mut Task<'_>) -> Poll<()> {
        remember(&mut self.waker, task);
        for _ in 0..READS_PER_TURN {
            self.release();
            if !self.outbox.is_empty() && self.flush(task).is_err() {
                return Poll::Ready(());
            }
            self.show_buffers();
            if self.may_move() {
                self.state = State::Leaving;
            }
            match self.state {
                State::Broken | State::HandedOver | State::Moved => return Poll::Ready(()),
                State::Leaving if self.is_all_sent() => {
                    let Poll::Ready(left) = self.socket.poll_leave(task) else {
                        return Poll::Pending;
                    };
                    self.move_away(left);
                }
                State::Closing if self.held.is_empty() && self.leaves_with.is_some() => {
                    let Poll::Ready(left) = self.socket.poll_leave(task) else {
                        return Poll::Pending;
                    };
                    self.hand_over(left);
                    return Poll::Ready(());
                }
                State::Closing if self.outbox.is_empty() && self.held.is_empty() => {
                    return self.socket.poll_drained(task);
                }
                State::Closing | State::InFlight | State::Leaving => return Poll::Pending,
                _ if self.held.is_full() || self.is_throttled() => return Poll::Pending,
                State::Reading if self.tail_is_fresh => self.execute_tail(ctx),
                State::Reading | State::Blocked | State::Paused => match self.read(ctx, task) {
                    Read::Bytes => {}
                    Read::Nothing => return Poll::Pending,
                    // After a half-close, earlier requests still get their replies, and a paused request runs when the
                    // pause ends.
                    Read::End if self.state == State::Reading => self.state = State::Closing,
                    Read::End if self.state == State::Paused => return Poll::Pending,
                    // A half-close looks like a disconnect, so a blocked client is dropped before it consumes data that
                    // other clients wait for.
                    Read::End | Read::Closed => return Poll::Ready(()),
                },
            }
        }
        go_on_after_others(task);
        Poll::Pending
    }

    fn read(&mut self, ctx: &mut Context<Self>, task: &mut Task<'_>) -> Read {
        if self.tail.is_empty() && self.state == State::Reading && self.long.is_none() {
            return self.read_and_execute(ctx, task);
        }
        let limit = match self.is_authenticated() {
            true => {
                usize::try_from(self.node.params().client_query_buffer_limit).unwrap_or(usize::MAX)
            }
            false => Limits::UNAUTHENTICATED_QUERY,
        };
        if self.tail.len() >= limit {
            debug!(
                client = self.client.id,
                bytes = self.tail.len(),
                "closing client that reached max query buffer length"
            );
            self.traffic().query_too_long();
            return Read::Closed;
        }
        match self.read_more(task) {
            Poll::Pending => Read::Nothing,
            Poll::Ready(Ok(0)) => Read::End,
            Poll::Ready(Err(_)) => Read::Closed,
            Poll::Ready(Ok(count)) => {
                self.count_read(count);
                self.client.active_ms.store(now_ms(), Ordering::Relaxed);
                self.tail_is_fresh = !self.awaits_long();
                Read::Bytes
            }
        }
    }

    /// Appends to the query buffer. Memory grows only with the bytes received, so that many clients with incomplete
    /// requests stay cheap. Only a large argument that is well under way is read directly into its final allocation.
    fn read_more(&mut self, task: &mut Task<'_>) -> Poll<io::Result<usize>> {
        if self.awaits_long() {
            return self.read_long(task);
        }
        let _promise = match self.tail.len() >= long::LONG {
            true => ready!(self.poll_room(scratch::READ_BUFFER, task)),
            false => None,
        };
        let wants = self.parser.wants().unwrap_or(0);
        if wants > scratch::READ_BUFFER {
            return self.socket.read_into(&mut self.tail, wants, task);
        }
        let mut scratch = Scratch::borrow();
        let outcome = self.socket.poll_read(&mut scratch.read, task);
        outcome.map_ok(|bytes| {
            self.tail.extend_from_slice(&bytes);
            bytes.len()
        })
    }

    /// The fast path: with no bytes left over from the last read, requests are executed from the thread's shared
    /// buffer.
    fn read_and_execute(&mut self, ctx: &mut Context<Self>, task: &mut Task<'_>) -> Read {
        let mut scratch = Scratch::borrow();
        let mut room = std::mem::take(&mut scratch.read);
        let most = self.first_read_max();
        let outcome = match self.socket.poll_read(&mut room[..most], task) {
            Poll::Pending => Read::Nothing,
            Poll::Ready(Err(_)) => Read::Closed,
            Poll::Ready(Ok(bytes)) if bytes.is_empty() => Read::End,
            Poll::Ready(Ok(bytes)) => {
                self.count_read(bytes.len());
                let used = self.execute(&bytes, &mut scratch, ctx);
                self.tail.extend_from_slice(&bytes[used..]);
                self.begin_long();
                Read::Bytes
            }
        };
        scratch.read = room;
        outcome
    }

    fn execute_tail(&mut self, ctx: &mut Context<Self>) {
        self.tail_is_fresh = false;
        if self.long.is_some() {
            return self.execute_long(ctx);
        }
        let tail = std::mem::take(&mut self.tail);
        let used = self.execute(&tail, &mut Scratch::borrow(), ctx);
        let newer = std::mem::replace(&mut self.tail, tail);
        debug_assert!(newer.is_empty());
        self.tail.drain(..used);
        if self.tail.capacity() > scratch::READ_BUFFER.max(4 * self.tail.len())
            || self.tail.is_empty()
        {
            self.tail.shrink_to_fit();
        }
        self.begin_long();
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
                        // The following requests are not at the start of the large argument's block.
                        session.whole = None;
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
        let (mut done, mut is_refused) = (0, false);
        let (stop, now) = loop {
            let requests = Requests {
                buffer: bytes,
                batch: &scratch.batch,
            };
            let number = self.shard_for(requests, done, is_refused);
            let ShardHandle::Here(shard) = self.shards.get(number) else {
                return self.send_away(bytes, scratch, (number, done), ctx);
            };
            let shard = shard.clone();
            let Some(mut session) = self.session.take() else {
                return 0;
            };
            scratch.out.clear();
            let (progress, awaits, now) = shard.run(requests, done, &mut session, &mut scratch.out);
            is_refused = progress.done == done;
            done = progress.done;
            let attached = session.attached.take();
            // Restore the session first, because the output limits depend on it.
            self.session = Some(session);
            self.reply_all(&mut scratch.out, attached, awaits);
            let goes_on = matches!(progress.stop, Stop::Full | Stop::Elsewhere);
            if !goes_on || self.state == State::Broken {
                break (progress.stop, now);
            }
        };
        scratch.trim();
        self.client.active_ms.store(now.ms, Ordering::Relaxed);
        self.poll_if_alone(now.at);
        self.after(Progress { done, stop }, ctx);
        end_of(&scratch.batch, done)
    }

    /// Returns the index of the shard for request `i`. A request that a shard has refused goes to shard 0, which is
    /// authoritative.
    #[inline]
    fn shard_for(&self, requests: Requests<'_>, i: usize, is_refused: bool) -> usize {
        match &self.session {
            Some(session) if !is_refused => self.shards.number(&self.node, requests, i, session),
            _ => 0,
        }
    }

    /// Sends the batch and the session to a shard on another thread. The requests before index `first` have already
    /// run.
    fn send_away(
        &mut self,
        bytes: &[u8],
        scratch: &mut Scratch,
        (number, first): (usize, usize),
        ctx: &mut Context<Self>,
    ) -> usize {
        let ShardHandle::There(link) = self.shards.get(number) else {
            return 0;
        };
        let Some(session) = self.session.take() else {
            return 0;
        };
        let end = end_of(&scratch.batch, scratch.batch.requests.len());
        let mut parts = link.parts();
        if session.whole.is_none() {
            parts.buffer.extend_from_slice(&bytes[..end]);
        }
        std::mem::swap(&mut parts.batch, &mut scratch.batch);
        link.post(RemoteBatch {
            buffer: parts.buffer,
            batch: parts.batch,
            first,
            session,
            out: parts.out,
            answer_to: ctx.address().recipient(),
        });
        (self.state, self.runs_at) = (State::InFlight, number);
        end
    }

    fn after(&mut self, progress: Progress, ctx: &mut Context<Self>) {
        if self.state == State::Broken {
            return;
        }
        let session = self.session.as_mut();
        if let Some(attachment) = session.and_then(|session| session.attachment.take()) {
            self.leaves_with = Some(attachment);
        }
        self.state = match progress.stop {
            Stop::Finished | Stop::Full | Stop::Elsewhere => State::Reading,
            Stop::Blocked => State::Blocked,
            Stop::Closing => State::Closing,
            Stop::Paused => self.begin_pause(ctx),
        };
    }

    /// Resumes executing buffered requests, if the connection is still in `state`.
    fn resume(&mut self, state: State) {
        if self.state == state {
            self.state = State::Reading;
            self.tail_is_fresh = true;
            self.wake();
        }
    }

    fn is_authenticated(&self) -> bool {
        self.session
            .as_ref()
            .is_none_or(|session| session.login.is_in())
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

    fn traffic(&self) -> &Cell {
        self.node
            .traffic
            .of(self.client.worker.load(Ordering::Relaxed))
    }

    fn wake(&self) {
        if let Some(waker) = &self.waker {
            waker.wake_by_ref();
        }
    }
}

/// Stores the waker of `task`, avoiding a clone if it is unchanged.
fn remember(kept: &mut Option<Waker>, task: &Task<'_>) {
    match kept {
        Some(known) => known.clone_from(task.waker()),
        None => *kept = Some(task.waker().clone()),
    }
}

/// Wakes `task` after the runtime has polled for I/O. A plain wake would let it run dozens of times before that.
fn go_on_after_others(task: &mut Task<'_>) {
    let others = pin!(tokio::task::yield_now());
    let is_over = others.poll(task).is_ready();
    debug_assert!(!is_over);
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
        self.shards.forget(self.client.id);
    }
}

/// Returns the byte offset after the first `done` requests of a batch.
fn end_of(batch: &almandine_protocol::Batch, done: usize) -> usize {
    done.checked_sub(1)
        .and_then(|last| batch.requests.get(last))
        .map_or(0, |request| request.end as usize)
}
