//! A client of the endpoint: moves bytes between its socket and its [`Relay`], and enforces the buffer limits.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::LazyLock;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use almandine_audit::Via;
use almandine_catalog::params::Params;
use almandine_endpoint::PendingChannels;
use almandine_endpoint::{Piece, Relay, Timeouts};
use almandine_engine::clients::reply_limit::client_memory_limit;
use almandine_engine::clients::{AfterDelivery, Client, Identity, Mailbox, Payload};
use almandine_engine::node::Node;
use almandine_engine::stats::traffic::ThreadCounters;
use almandine_forwarding::state::TokenLogin;
use almandine_forwarding::wire::{self, Access};
use almandine_journal::journal::WriteBarrier;
use almandine_protocol::Limits;
use almandine_resources::buffers::{Account, MemoryCharge};
use almandine_resources::moment::{Moment, now_ms};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Sleep, sleep_until, timeout};
use tracing::debug;

use super::Drain;
use super::router::{ConnectionRoutes, Inbox, SharedRouter};
use crate::actors::connection::outbox::Outbox;
use crate::actors::connection::scratch::Scratch;
use crate::actors::connection::workers::ConnectionPermit;
use crate::actors::connection::{RECORDS_LOW, Socket, yield_to_runtime};

/// The connections of all workers share it.
static PENDING_CHANNELS: LazyLock<PendingChannels> = LazyLock::new(PendingChannels::default);

const READS_PER_TURN: usize = 4;
/// How long after its last activity a closing client may take to read its replies. Until then, what it sends is
/// discarded. A reset would make its library drop those replies, and repeat their requests.
const LINGER_MAX: Duration = Duration::from_secs(10);
/// While requests wait for an owner, TCP backpressure starts after this many bytes.
const READ_AHEAD: usize = 64 << 10;

pub(super) struct Connection {
    node: Arc<Node>,
    params: Arc<Params>,
    router: SharedRouter,
    inbox: Rc<Inbox>,
    /// The entry for the limits of this node. The owner has another, which commands see.
    client: Arc<Client>,
    killed: oneshot::Receiver<()>,
    socket: Socket,
    relay: Relay,
    outbox: Outbox,
    /// A read or write has failed. The requests that have arrived still run, without replies.
    is_socket_broken: bool,
    timer: Option<Pin<Box<Sleep>>>,
    role: DrainRole,
    /// As last published in the profile of `client`.
    token: Option<Arc<TokenLogin>>,
    charge: MemoryCharge,
    _permit: ConnectionPermit,
}

/// What happens to a connection while its node stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DrainRole {
    /// It closes after half of the time.
    Unaware,
    /// It closes at the end. The client has been told to reconnect, or has done so and has come back to this node.
    Moving,
}

#[derive(Debug)]
struct Killer(Mutex<Option<oneshot::Sender<()>>>);

impl Mailbox for Killer {
    /// No command runs for this entry, so it receives nothing.
    fn deliver(&self, _: Payload, _: AfterDelivery, _: Option<WriteBarrier>) {}

    fn kill(&self) {
        self.0.lock().take();
    }

    /// The connection depends on the links of its worker.
    fn relocate(&self, _: usize) {}
}

impl Connection {
    pub(super) fn new(
        router: SharedRouter,
        socket: Socket,
        identity: Identity,
        tls: Option<Vec<String>>,
        permit: ConnectionPermit,
    ) -> Connection {
        let node = router.borrow().node.clone();
        let inbox = router.borrow_mut().add_connection();
        let (kill, killed) = oneshot::channel();
        let fd = identity.fd;
        let client = Arc::new(Client::new(
            identity,
            Some(Box::new(Killer(Mutex::new(Some(kill))))),
        ));
        node.clients.add_entry(client.clone());
        let acl = node.accounts.acl();
        // Every owner repeats this login, so the entry node records it.
        if let Some(user) = tls.as_deref().and_then(|names| acl.first_enabled(names)) {
            node.audit
                .add_certificate_login(&client, &user.name, Via::Endpoint);
        }
        let is_known = acl.allows_anonymous()
            || tls
                .iter()
                .flatten()
                .any(|name| acl.user(name.as_bytes()).is_some());
        let access = if is_known {
            Access::Limited
        } else {
            Access::None
        };
        let identity = wire::Identity {
            key: inbox.key,
            peer: client.peer.clone(),
            local: client.local.clone(),
            fd,
            created_ms: client.created_ms,
            tls,
        };
        let params = node.params();
        let relay = Relay::new(
            identity,
            router.borrow().policies.clone(),
            router.borrow().scripts.clone(),
            PENDING_CHANNELS.clone(),
            params.limits(),
            access,
        );
        let role = match router.borrow().drain() {
            Drain::CloseUnaware => DrainRole::Moving,
            _ => DrainRole::Unaware,
        };
        Connection {
            node,
            params,
            router,
            inbox,
            client,
            killed,
            socket,
            relay,
            outbox: Outbox::default(),
            is_socket_broken: false,
            timer: None,
            role,
            token: None,
            charge: MemoryCharge::new(Account::Clients, 0),
            _permit: permit,
        }
    }

    /// Borrows the connection, because a future that takes it by value has room for two copies.
    pub(super) async fn run(&mut self) {
        if let Err(error) = poll_fn(|task| self.turn(task)).await {
            debug!(%error, client = self.inbox.key.client, "Closing a client of the endpoint");
        } else if self.relay.is_closed() && !self.relay.has_input_ended() && self.outbox.is_empty()
        {
            let idle_ms = now_ms() - self.client.active_ms.load(Ordering::Relaxed);
            let linger = LINGER_MAX.saturating_sub(Duration::from_millis(idle_ms.max(0) as u64));
            // The connection closes whatever the result.
            let _ = timeout(linger, self.socket.close_gently()).await;
        }
    }

    fn turn(&mut self, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        if Pin::new(&mut self.killed).poll(task).is_ready() {
            return Poll::Ready(Ok(()));
        }
        if self.node.params_changed(&self.params) {
            self.params = self.node.params();
        }
        self.inbox.waker.borrow_mut().clone_from(task.waker());
        let now = Moment::now();
        let unread = self.outbox.len();
        if self.outbox.flush(&mut self.socket, task).is_err() {
            self.lose_output(now, task);
        } else if self.outbox.len() < unread {
            self.client.active_ms.store(now.ms, Ordering::Relaxed);
        }
        let is_read_registered = self.read(now, task);
        self.advance(now, task);
        self.publish_token();
        self.write(now, task);
        self.check_limits()?;
        self.inbox.charge.borrow_mut().set(0);
        if self.relay.is_closed() {
            self.router
                .borrow_mut()
                .remove_connection(&self.inbox, self.relay.attachments());
            if self.is_socket_broken {
                return Poll::Ready(Ok(()));
            } else if self.outbox.is_empty() {
                return self.socket.poll_drained(task).map(Ok);
            }
        }
        if !is_read_registered && self.wants_input() {
            yield_to_runtime(task);
        }
        Poll::Pending
    }

    /// Takes the requests that the kernel has received. A client may send a pipeline and close its socket, and the replies
    /// of the first turn then reset the connection.
    #[cold]
    fn lose_output(&mut self, now: Moment, task: &mut Context<'_>) {
        let mut scratch = Scratch::borrow();
        while !self.relay.has_input_ended()
            && let Poll::Ready(Ok(bytes)) = self.socket.poll_read(&mut scratch.read, task)
            && !bytes.is_empty()
        {
            self.relay.receive(&bytes);
        }
        self.abandon_socket(now);
    }

    /// Continues as after the end of the input.
    #[cold]
    fn abandon_socket(&mut self, now: Moment) {
        self.is_socket_broken = true;
        self.outbox.clear();
        if !self.relay.has_input_ended() {
            self.relay.end_input(self.node.uptime_ms_at(now.at));
        }
    }

    /// A client may write its whole pipeline before it reads, and the disconnect of a blocked one must be noticed.
    fn wants_input(&self) -> bool {
        !self.relay.has_input_ended()
            && (self.relay.waiting_bytes() < READ_AHEAD
                || self.relay.is_drained()
                || self.relay.is_blocked()
                || !self.outbox.is_empty())
    }

    /// Returns whether more input will wake the task.
    fn read(&mut self, now: Moment, task: &mut Context<'_>) -> bool {
        let mut scratch = Scratch::borrow();
        for _ in 0..READS_PER_TURN {
            if !self.wants_input() {
                break;
            }
            let Poll::Ready(read) = self.socket.poll_read(&mut scratch.read, task) else {
                return true;
            };
            let Ok(bytes) = read else {
                self.abandon_socket(now);
                break;
            };
            if bytes.is_empty() {
                self.relay.end_input(self.node.uptime_ms_at(now.at));
            }
            self.relay.receive(&bytes);
            self.traffic().read(bytes.len() as u64);
            self.client.active_ms.store(now.ms, Ordering::Relaxed);
        }
        false
    }

    fn advance(&mut self, now: Moment, task: &mut Context<'_>) {
        let now_ms = self.node.uptime_ms_at(now.at);
        let mut router = self.router.borrow_mut();
        router.refresh_before_sending();
        let drain = router.drain();
        let routes = &mut ConnectionRoutes(&mut router, &self.inbox);
        for (attachment, event, answered) in self.inbox.events.borrow_mut().drain(..) {
            self.relay
                .handle(attachment, event, answered, now_ms, routes);
        }
        match drain {
            _ if self
                .socket
                .tls_records_left()
                .is_some_and(|left| left < RECORDS_LOW) =>
            {
                self.relay.stop(routes)
            }
            Drain::Off => self.role = DrainRole::Unaware,
            Drain::Announce { .. } | Drain::CloseUnaware if self.role == DrainRole::Moving => {}
            Drain::Announce { id, seconds } => {
                if self.relay.announce_move(id, seconds) {
                    self.role = DrainRole::Moving;
                }
            }
            Drain::CloseUnaware | Drain::CloseAll => self.relay.stop(routes),
        }
        let params = &self.params;
        let timeouts = Timeouts {
            request_ms: params.endpoint_timeout,
            region_delay_ms: (!params.region.is_empty())
                .then_some(params.cluster_region_failover_delay),
        };
        let next_ms = self
            .relay
            .advance(now_ms, timeouts, self.outbox.len(), routes);
        self.timer = next_ms.map(|at| {
            Box::pin(sleep_until(
                (self.node.started + Duration::from_millis(at)).into(),
            ))
        });
        if self
            .timer
            .as_mut()
            .is_some_and(|timer| timer.as_mut().poll(task).is_ready())
        {
            task.waker().wake_by_ref();
        }
    }

    fn write(&mut self, now: Moment, task: &mut Context<'_>) {
        for piece in self.relay.take_output() {
            if self.is_socket_broken {
                break;
            }
            let (length, is_sent) = match piece {
                Piece::Owned(bytes) => {
                    (bytes.len(), self.outbox.send_owned(&mut self.socket, bytes))
                }
                Piece::Shared(bytes) => (
                    bytes.len(),
                    self.outbox.send_relayed(&mut self.socket, bytes),
                ),
            };
            self.traffic().wrote(length as u64);
            self.client.active_ms.store(now.ms, Ordering::Relaxed);
            if !is_sent {
                self.lose_output(now, task);
            }
            // After a failure, the relay must check whether it is done.
            if !is_sent || !self.outbox.is_empty() {
                yield_to_runtime(task);
            }
        }
    }

    /// Lets the listener close the client when its token expires. No owner can, because each may have an older token.
    fn publish_token(&mut self) {
        let token = self.relay.token();
        if self.token.as_ref() != token {
            self.token = token.cloned();
            self.client.profile().token = token.cloned();
        }
    }

    /// Enforces the hard limits, and publishes what the listener and `maxmemory-clients` need for the others.
    fn check_limits(&mut self) -> io::Result<()> {
        let input = self.relay.input_bytes() as u64;
        let output = (self.outbox.len() + self.relay.output_bytes()) as u64;
        let (input_max, output_max) = if self.relay.is_authenticated() {
            (
                self.params.client_query_buffer_limit,
                self.params.output_limit(self.relay.is_subscribed()).hard,
            )
        } else {
            (
                Limits::UNAUTHENTICATED_QUERY as u64,
                Limits::UNAUTHENTICATED_OUTPUT,
            )
        };
        if input >= input_max {
            self.traffic().query_too_long();
            return Err(io::Error::other(
                "it has reached the limit of its query buffer",
            ));
        }
        if (1..output).contains(&output_max) {
            self.traffic().output_too_long();
            return Err(io::Error::other(
                "it has exceeded the limit of its output buffer",
            ));
        }
        let memory = self.relay.memory() + self.outbox.memory();
        if self.relay.is_evictable()
            && client_memory_limit(&self.params).is_some_and(|limit| memory > limit)
        {
            self.node.clients.evict(&self.client);
        }
        self.charge.set(memory);
        self.client.query_buffer.store(input, Ordering::Relaxed);
        self.client.output_buffer.store(output, Ordering::Relaxed);
        self.client
            .buffer_memory
            .store(memory as u64, Ordering::Relaxed);
        let mut profile = self.client.profile();
        profile.blocked = !self.relay.is_drained() && self.outbox.is_empty();
        profile.subscriptions[0] = usize::from(self.relay.is_subscribed());
        profile.no_evict = !self.relay.is_evictable();
        Ok(())
    }

    fn traffic(&self) -> &ThreadCounters {
        self.node
            .traffic
            .for_worker(self.client.worker.load(Ordering::Relaxed))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.node.clients.remove(self.client.id);
        self.router
            .borrow_mut()
            .remove_connection(&self.inbox, self.relay.attachments());
    }
}
