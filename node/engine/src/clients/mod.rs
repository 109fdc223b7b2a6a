//! The client registry behind CLIENT LIST, CLIENT KILL and INFO clients.
//!
//! Each connection updates its entry with relaxed stores once per batch of pipelined requests, so readers see values at
//! most one batch old.

pub mod forwarded;
pub mod pace;
pub mod pause;
mod payload;
pub mod reply_limit;
pub mod restore;
pub mod session;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{
    AtomicBool, AtomicI32, AtomicI64, AtomicU32, AtomicU64, AtomicUsize, Ordering,
};

use almandine_acl::DEFAULT_USER;
use almandine_catalog::CommandId;
use almandine_catalog::params::PasswordHash;
use almandine_cluster::topology::IpFamily;
use almandine_forwarding::state::TokenLogin;
use almandine_forwarding::wire;
use almandine_journal::journal::WriteBarrier;
use almandine_protocol::Version;
use almandine_resources::moment::now_ms;
use parking_lot::{Mutex, MutexGuard};

pub use self::payload::Payload;

/// The state of a connection that is visible to all threads.
#[derive(Debug)]
pub struct Client {
    /// Never reused. It increases with each connection, except for forwarded clients, whose IDs start at 2^52.
    pub id: u64,
    /// Address of the peer as CLIENT LIST prints it: `ip:port`, or `path:0` of a unix socket.
    pub peer: String,
    /// Local address of the socket.
    pub local: String,
    /// File descriptor, for display only.
    pub fd: AtomicI32,
    /// Index of the worker thread that serves the connection.
    pub worker: AtomicUsize,
    /// Unix time in milliseconds.
    pub created_ms: i64,
    /// Unix time in milliseconds of the last batch.
    pub active_ms: AtomicI64,
    /// Index in the command table of the last command, or `u32::MAX`.
    pub last_command: AtomicU32,
    /// Commands executed.
    pub commands: AtomicU64,
    /// Bytes read.
    pub bytes_in: AtomicU64,
    /// Bytes written.
    pub bytes_out: AtomicU64,
    /// Unparsed bytes in the query buffer.
    pub query_buffer: AtomicU64,
    /// Reply bytes not yet written to the socket.
    pub output_buffer: AtomicU64,
    /// Bytes allocated for the query and output buffers, and for replies held back until their writes are durable.
    pub buffer_memory: AtomicU64,
    /// Unix time in milliseconds at which the output buffer exceeded its soft limit, or 0 while it is below.
    pub over_soft_limit_since_ms: AtomicI64,
    /// For a TLS connection, the candidate usernames from its certificate, according to `tls-auth-clients-user`.
    pub tls: Option<Vec<String>>,
    /// The socket belongs to an entry node, which moves the session when this node's role changes.
    pub is_forwarded: bool,
    is_evicted: AtomicBool,
    pub profile: Mutex<Profile>,
    /// Handle for sending to the connection; `None` for internal and test clients.
    mailbox: Mutex<Option<Box<dyn Mailbox>>>,
}

/// The parts of a [`Client`] that change rarely. Written by the session's commands.
#[derive(Debug, Clone, Default)]
pub struct Profile {
    /// CLIENT SETNAME.
    pub name: Vec<u8>,
    /// CLIENT SETINFO LIB-NAME.
    pub lib_name: Vec<u8>,
    /// CLIENT SETINFO LIB-VER.
    pub lib_ver: Vec<u8>,
    /// The authenticated user.
    pub user: Vec<u8>,
    /// The password with which the client logged in.
    pub password: Option<PasswordHash>,
    /// Set instead if the client logged in with a token.
    pub token: Option<Arc<TokenLogin>>,
    /// The selected database.
    pub db: usize,
    /// RESP version: 2 or 3.
    pub resp: u8,
    /// Number of subscribed channels, patterns and shard channels.
    pub subscriptions: [usize; 3],
    /// Bytes held by subscriptions.
    pub subscription_memory: usize,
    /// Number of queued commands, or `None` outside MULTI.
    pub multi: Option<usize>,
    /// Bytes of queued commands.
    pub multi_memory: usize,
    /// Number of watched keys.
    pub watched: usize,
    /// Bytes held by watched keys.
    pub watch_memory: usize,
    /// Whether the client is in a blocking command.
    pub blocked: bool,
    /// Bytes held by the arguments of the blocking command.
    pub blocked_memory: usize,
    /// CLIENT NO-EVICT.
    pub no_evict: bool,
    /// CLIENT NO-TOUCH.
    pub no_touch: bool,
    /// The client requested this replica's promotion, so it is exempt when the promotion disconnects clients.
    pub wants_promotion: bool,
    /// Until this Unix time, a demotion leaves the connection open: the client has requested it on another node.
    pub directs_switchover_until_ms: i64,
    /// READONLY.
    pub is_readonly: bool,
    /// CLIENT CAPA redirect.
    pub follows_redirects: bool,
    /// MONITOR.
    pub is_monitor: bool,
    pub peer: Peer,
    /// CLIENT TRACKING.
    pub tracking: Option<Tracking>,
}

/// CLIENT TRACKING options.
#[derive(Debug, Clone, Copy)]
pub struct Tracking {
    /// ID of the client that receives the invalidations instead, or 0 for no redirection.
    pub redirect: u64,
    /// BCAST.
    pub broadcast: bool,
    /// The redirect target has disconnected.
    pub is_redirect_broken: bool,
    /// Bytes held by BCAST prefixes.
    pub prefix_memory: usize,
}

/// The role of the remote end of a connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Peer {
    #[default]
    Client,
    Replica,
    Primary,
}

/// A non-blocking handle to a connection, usable from any thread.
pub trait Mailbox: fmt::Debug + Send + Sync {
    /// Sends a push message or the reply to a blocked command. If `barrier` is set, the bytes are held until the
    /// journal is durable up to that point.
    fn deliver(&self, bytes: Payload, next: AfterDelivery, barrier: Option<WriteBarrier>);
    /// Closes the connection.
    fn kill(&self);
    /// Moves the connection to thread `worker` once it is idle. Replication links do not move.
    fn relocate(&self, worker: usize);
}

/// All connections of the node.
#[derive(Debug, Default)]
pub struct Clients {
    by_id: Mutex<BTreeMap<u64, Arc<Client>>>,
    /// The connections to this node's endpoint. Commands see their sessions instead, on the owners.
    entries: Mutex<BTreeMap<u64, Arc<Client>>>,
    last_id: AtomicU64,
    unevictable_memory: AtomicU64,
    /// Evictions that the statistics do not include yet.
    evictions: AtomicU64,
}

/// The fields of a [`Client`] that are known at accept time.
#[derive(Debug)]
pub struct Identity {
    /// See [`Client::id`].
    pub id: u64,
    /// See [`Client::peer`].
    pub peer: String,
    /// See [`Client::local`].
    pub local: String,
    /// See [`Client::fd`].
    pub fd: i32,
    /// See [`Client::worker`].
    pub worker: usize,
}

/// Fixed overhead per connection in bytes: its actor, session and registry entry.
const CONNECTION_MEMORY: u64 = 2048;

impl Client {
    /// Creates the entry for a newly accepted connection.
    pub fn new(
        Identity {
            id,
            peer,
            local,
            fd,
            worker,
        }: Identity,
        mailbox: Option<Box<dyn Mailbox>>,
    ) -> Self {
        let created_ms = now_ms();
        Client {
            id,
            peer,
            local,
            fd: AtomicI32::new(fd),
            worker: AtomicUsize::new(worker),
            created_ms,
            active_ms: AtomicI64::new(created_ms),
            last_command: AtomicU32::new(u32::MAX),
            commands: AtomicU64::default(),
            bytes_in: AtomicU64::default(),
            bytes_out: AtomicU64::default(),
            query_buffer: AtomicU64::default(),
            output_buffer: AtomicU64::default(),
            buffer_memory: AtomicU64::default(),
            over_soft_limit_since_ms: AtomicI64::default(),
            tls: None,
            is_forwarded: false,
            is_evicted: AtomicBool::default(),
            profile: Mutex::new(Profile::initial()),
            mailbox: Mutex::new(mailbox),
        }
    }

    pub(crate) fn forwarded(identity: wire::Identity, mailbox: Box<dyn Mailbox>) -> Self {
        let wire::Identity {
            key,
            peer,
            local,
            fd,
            created_ms,
            tls,
        } = identity;
        let identity = Identity {
            id: key.client,
            peer,
            local,
            fd,
            worker: 0,
        };
        Client {
            created_ms,
            tls,
            is_forwarded: true,
            ..Client::new(identity, Some(mailbox))
        }
    }

    /// Sets [`Client::tls`].
    #[must_use]
    pub fn with_tls(self, tls: Option<Vec<String>>) -> Self {
        Client { tls, ..self }
    }

    /// Returns the bytes used by the connection: fixed overhead, I/O buffers, queued or blocked commands, watched keys,
    /// subscriptions, tracking prefixes and names.
    pub fn memory(&self, profile: &Profile) -> u64 {
        let buffers = self.buffer_memory.load(Ordering::Relaxed);
        let requests = profile.multi_memory + profile.blocked_memory;
        let prefixes = profile
            .tracking
            .map_or(0, |tracking| tracking.prefix_memory);
        let registered = profile.watch_memory + profile.subscription_memory + prefixes;
        let names = profile.name.len() + profile.lib_name.len() + profile.lib_ver.len();
        CONNECTION_MEMORY + buffers + (requests + registered + names) as u64
    }

    /// Records that another actor, on thread `worker`, now owns the connection. `mailbox` is `None` while it has no
    /// owner.
    pub fn set_owner(&self, worker: usize, fd: i32, mailbox: Option<Box<dyn Mailbox>>) {
        self.fd.store(fd, Ordering::Relaxed);
        self.worker.store(worker, Ordering::Relaxed);
        *self.mailbox.lock() = mailbox;
    }

    /// Creates a client for the node's internal requests. Its ID is 0, which no connection has.
    pub fn internal() -> Self {
        let identity = Identity {
            id: 0,
            peer: String::new(),
            local: String::new(),
            fd: -1,
            worker: 0,
        };
        Client::new(identity, None)
    }

    /// Records the command shown by CLIENT LIST.
    pub fn set_last_command(&self, command: CommandId) {
        let index = u32::try_from(command.index()).unwrap_or(u32::MAX);
        self.last_command.store(index, Ordering::Relaxed);
    }

    /// Returns whether the client connected over a Unix socket.
    pub fn is_unix(&self) -> bool {
        self.peer.ends_with(":0")
    }

    pub(crate) fn ip_family(&self) -> IpFamily {
        match self.peer.parse::<std::net::SocketAddr>() {
            Ok(peer) if peer.ip().to_canonical().is_ipv6() => IpFamily::V6,
            _ => IpFamily::V4,
        }
    }

    /// Returns whether the peer is on this host.
    pub fn is_local(&self) -> bool {
        let peer = self.peer.parse::<std::net::SocketAddr>();
        self.is_unix() || peer.is_ok_and(|peer| peer.ip().to_canonical().is_loopback())
    }

    /// Sends `bytes` to the client. See [`Mailbox::deliver`].
    pub fn deliver(&self, bytes: Payload, next: AfterDelivery, barrier: Option<WriteBarrier>) {
        if let Some(mailbox) = &*self.mailbox.lock() {
            mailbox.deliver(bytes, next, barrier);
        }
    }

    /// Closes the connection.
    pub fn kill(&self) {
        if let Some(mailbox) = &*self.mailbox.lock() {
            mailbox.kill();
        }
    }

    /// Whether `maxmemory-clients` has closed the connection. Its remaining requests do not run.
    #[inline]
    pub fn is_evicted(&self) -> bool {
        self.is_evicted.load(Ordering::Relaxed)
    }

    /// Requests a move to thread `worker`.
    pub fn relocate(&self, worker: usize) {
        if let Some(mailbox) = &*self.mailbox.lock() {
            mailbox.relocate(worker);
        }
    }

    /// Locks and returns the profile.
    pub fn profile(&self) -> MutexGuard<'_, Profile> {
        self.profile.lock()
    }
}

impl Profile {
    /// Whether the client is StackExchange.Redis. Its older versions identify themselves only in their default name.
    pub fn caches_roles(&self) -> bool {
        const LIBRARY: &[u8] = b"SE.Redis";
        self.lib_name.starts_with(LIBRARY)
            || self.name.windows(LIBRARY.len()).any(|part| part == LIBRARY)
    }

    /// Returns the profile of a new connection.
    pub fn initial() -> Self {
        Profile {
            resp: 2,
            user: DEFAULT_USER.to_vec(),
            ..Profile::default()
        }
    }

    pub fn version(&self) -> Version {
        match self.resp {
            3 => Version::Resp3,
            _ => Version::Resp2,
        }
    }

    /// Returns whether the client has any subscription.
    pub fn is_subscribed(&self) -> bool {
        self.subscriptions.iter().any(|count| *count > 0)
    }
}

impl Clients {
    /// Records that the StackExchange.Redis client `name` has told a replica to take over. It goes on to configure all
    /// nodes over its existing connections, and fails if one of them closes.
    pub fn expect_switchover_by(&self, name: &[u8], now_ms: i64) {
        const DURATION_MS: i64 = 10_000;
        for client in self.all() {
            let mut profile = client.profile();
            if profile.caches_roles() && profile.name == name {
                profile.directs_switchover_until_ms = now_ms + DURATION_MS;
            }
        }
    }

    /// Allocates a client ID.
    pub fn next_id(&self) -> u64 {
        self.last_id.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Returns the most recently allocated ID.
    pub fn last_id(&self) -> u64 {
        self.last_id.load(Ordering::Relaxed)
    }

    /// Returns the bytes held by connections that `maxmemory-clients` never closes, as of its last check.
    pub fn unevictable_memory(&self) -> u64 {
        self.unevictable_memory.load(Ordering::Relaxed)
    }

    /// Sets [`Clients::unevictable_memory`]. Only one thread calls this, so updates do not race.
    pub fn set_unevictable_memory(&self, bytes: u64) {
        self.unevictable_memory.store(bytes, Ordering::Relaxed);
    }

    /// Closes a connection because of `maxmemory-clients`.
    pub fn evict(&self, client: &Client) {
        if !client.is_evicted.swap(true, Ordering::Relaxed) {
            tracing::debug!(client = client.id, "Evicting client for maxmemory-clients");
            self.evictions.fetch_add(1, Ordering::Relaxed);
            client.kill();
        }
    }

    #[inline]
    pub(crate) fn take_evictions(&self) -> u64 {
        match self.evictions.load(Ordering::Relaxed) {
            0 => 0,
            _ => self.evictions.swap(0, Ordering::Relaxed),
        }
    }

    pub fn add(&self, client: Arc<Client>) {
        self.by_id.lock().insert(client.id, client);
    }

    pub fn add_entry(&self, client: Arc<Client>) {
        self.entries.lock().insert(client.id, client);
    }

    pub fn remove(&self, id: u64) {
        if self.by_id.lock().remove(&id).is_none() {
            self.entries.lock().remove(&id);
        }
    }

    pub fn entries(&self) -> Vec<Arc<Client>> {
        self.entries.lock().values().cloned().collect()
    }

    pub fn entry_count(&self) -> usize {
        self.entries.lock().len()
    }

    /// Returns the clients of this node's own ports, oldest first.
    pub fn direct(&self) -> Vec<Arc<Client>> {
        self.by_id
            .lock()
            .values()
            .filter(|client| !client.is_forwarded)
            .cloned()
            .collect()
    }

    pub fn count(&self) -> usize {
        self.by_id.lock().len()
    }

    pub fn get(&self, id: u64) -> Option<Arc<Client>> {
        self.by_id.lock().get(&id).cloned()
    }

    /// Returns all clients, oldest first.
    pub fn all(&self) -> Vec<Arc<Client>> {
        self.by_id.lock().values().cloned().collect()
    }
}

#[cfg(test)]
pub(crate) mod testing {
    use super::*;

    /// Creates a client without a socket.
    pub(crate) fn client(id: u64) -> Arc<Client> {
        let identity = Identity {
            id,
            peer: "127.0.0.1:5".into(),
            local: "127.0.0.1:6".into(),
            fd: 3,
            worker: 0,
        };
        Arc::new(Client::new(identity, None))
    }
}

/// The action that a connection takes after a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AfterDelivery {
    /// No action: the payload was a push message.
    Nothing,
    /// The payload was the reply to a blocked command; continue with the next request.
    Resume,
    /// Close the connection.
    Close,
}
