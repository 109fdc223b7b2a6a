//! What all threads of the node share: published parameters, connections, identity. Nothing here is written per command.

pub mod file_locks;
pub mod lazyfree;
pub mod orders;
mod progress;
pub mod role;
pub mod saving;

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use almandine_catalog::CommandIndex;
use almandine_catalog::params::{LogLevel, Params};
use almandine_cluster::frame::Publish;
use almandine_cluster::slot::Slot;
use almandine_storage::{Databases, Layout, Rng, SlotOf};
use almandine_tls::Tls;
use arc_swap::ArcSwap;

use self::file_locks::FileLocks;
use self::lazyfree::Lazyfree;
use self::orders::{Order, Orders, Shutdown};
use self::progress::Progress;
use self::saving::Saving;
use crate::acl::{Accounts, AclSnapshot};
use crate::clients::Clients;
use crate::clients::pause::Pause;
use crate::cluster::spread::Spread;
use crate::cluster::{Cluster, ClusterView};
use crate::journal::{Id, Journal};
use crate::process::moment::now_ms;
use crate::replication::Replication;
use crate::stats::traffic::Traffic;

/// See the module.
pub struct Node {
    params: ArcSwap<Params>,
    /// The connections.
    pub clients: Clients,
    /// Who may log in, and what that allows.
    pub accounts: Accounts,
    /// How the process was started.
    pub origin: Origin,
    /// Whose commands wait.
    pub pause: Arc<Pause>,
    /// Drops what would take long to drop.
    pub lazyfree: Lazyfree,
    /// The order of effects.
    pub journal: Journal,
    /// What others are to do.
    pub orders: Orders,
    /// What is known of snapshots and of the append-only file.
    pub saving: Saving,
    /// The locks of the files that the node writes.
    pub file_locks: FileLocks,
    refusal: Refusal,
    /// Bytes and connections.
    pub traffic: Traffic,
    /// What DEBUG has switched off.
    pub switches: Switches,
    snapshots: AtomicU64,
    /// Decides every random choice of the node.
    pub seed: u64,
    /// 40 random hex digits, new at every start.
    pub run_id: String,
    /// Primary or replica.
    pub replication: Replication,
    /// When the process began.
    pub started: Instant,
    /// Unix time of the start in milliseconds.
    pub started_ms: i64,
    /// How the keys are kept.
    layout: Layout,
    mode: Mode,
    /// Its place among nodes that agree who leads: those of a cluster, or of a replication group. None = it stands alone.
    pub cluster: Option<Cluster>,
    /// How the slots are divided among its shards.
    pub spread: Spread,
    progress: Progress,
    is_ending: AtomicBool,
    /// Whether clients are served by io_uring, else by epoll.
    pub uses_io_uring: AtomicBool,
    /// Certificates and keys.
    pub tls: Tls,
}

/// What kind of server a node is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// One server with numbered databases.
    Standalone,
    /// Looks standalone to clients, but the nodes of its replication group take its place when it is gone.
    Group,
    /// A member of a cluster: slots, one database, redirections.
    Cluster,
    /// No server of data: the Sentinel port of one.
    Sentinel,
}

impl Mode {
    /// As HELLO and INFO say it.
    pub fn name(self) -> &'static str {
        match self {
            Mode::Standalone | Mode::Group => "standalone",
            Mode::Cluster => "cluster",
            Mode::Sentinel => "sentinel",
        }
    }

    /// Whether clients see slots: there is one database, and requests for keys of others are redirected.
    #[inline]
    pub fn shows_slots(self) -> bool {
        self == Mode::Cluster
    }

    /// Whether the node is of a replication group.
    pub fn is_in_group(self) -> bool {
        self == Mode::Group
    }

    /// Whether the node is primary or replica of something.
    pub fn has_role(self) -> bool {
        self != Mode::Sentinel
    }
}

/// Why writes are refused, if they are.
#[derive(Debug, Default)]
struct Refusal {
    is_on: AtomicBool,
    /// By [`Cause`]; the first counts.
    reasons: Mutex<[Option<String>; 2]>,
}

/// What may keep writes from being safe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// Snapshots fail.
    Snapshot,
    /// The append-only file cannot be written.
    Log,
}

/// What `main` knows and the node needs.
pub struct Origin {
    /// The configuration file, which CONFIG REWRITE rewrites; absolute.
    pub config_file: Option<PathBuf>,
    /// Changes what is logged.
    pub set_log_level: Box<dyn Fn(LogLevel) + Send + Sync>,
    /// Hears where the node stands, each stage at least once.
    pub tell_stage: Box<dyn Fn(Stage) + Send + Sync>,
    /// Where the memory comes from.
    pub allocator: Allocator,
}

/// Where a node stands between its start and its end, for whoever supervises the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// It reads its files.
    Loading,
    /// It serves clients.
    Ready,
    /// It is about to end, unless that fails or is taken back.
    Ending,
}

impl Stage {
    /// How often a stage is told that lasts; that clients are served is told once.
    pub const REPEAT: Duration = Duration::from_secs(5);
}

/// The allocator of the process, which `main` has chosen.
#[derive(Debug, Clone)]
pub struct Allocator {
    /// Name and version, as INFO prints them.
    pub name: String,
    /// What it tells of itself, for people; none = it tells nothing.
    pub report: Option<fn() -> String>,
    /// Gives free memory of the calling thread back to the system.
    pub purge: fn(),
}

/// What tests switch off with DEBUG.
#[derive(Debug, Default)]
pub struct Switches {
    /// SET-ACTIVE-EXPIRE 0: keys expire only when somebody asks for them.
    pub expiry_is_off: AtomicBool,
    /// PAUSE-CRON 1: no periodic work.
    pub cron_is_off: AtomicBool,
    /// IO-URING-DELAY: milliseconds by which threads hear later of what io_uring has done, as with some kernels.
    pub io_uring_delay_ms: AtomicU64,
}

impl Node {
    /// A node with these parameters and nothing else yet. `seed` decides the run id.
    pub fn new(params: Params, commands: &'static CommandIndex, seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let bounds = params.journal_bounds();
        let orders = Orders::default();
        Node {
            run_id: new_id(&mut rng),
            replication: Replication::default(),
            traffic: Traffic::new(params.worker_threads()),
            accounts: Accounts::new(&params, commands),
            params: ArcSwap::from_pointee(params),
            clients: Clients::default(),
            origin: Origin::default(),
            pause: Arc::default(),
            lazyfree: Lazyfree::new(orders.clone()),
            journal: Journal::new(Id::new(rng.bits()), bounds),
            orders,
            saving: Saving::new(now_ms()),
            file_locks: FileLocks::default(),
            refusal: Refusal::default(),
            switches: Switches::default(),
            snapshots: AtomicU64::new(0),
            seed,
            started: Instant::now(),
            started_ms: now_ms(),
            layout: Layout::Whole,
            mode: Mode::Standalone,
            cluster: None,
            spread: Spread::new(1),
            progress: Progress::new(1),
            is_ending: AtomicBool::new(false),
            uses_io_uring: AtomicBool::new(false),
            tls: Tls::default(),
        }
    }

    /// Who serves the Sentinel port of another node: a server without keys that is known by this id.
    pub(crate) fn of_sentinel_port(
        params: Params,
        commands: &'static CommandIndex,
        seed: u64,
        run_id: String,
    ) -> Self {
        Node {
            run_id,
            mode: Mode::Sentinel,
            ..Node::new(params, commands, seed)
        }
    }

    /// The same node, knowing how it was started.
    #[must_use]
    pub fn with_origin(self, origin: Origin) -> Self {
        Node { origin, ..self }
    }

    /// The same node with these users.
    #[must_use]
    pub fn with_users(self, users: AclSnapshot) -> Self {
        let accounts = Accounts::of(users);
        Node { accounts, ..self }
    }

    /// The same node, which keeps its keys by slot, in one database.
    #[must_use]
    pub fn by_slot(self, slot_of: SlotOf) -> Self {
        let layout = Layout::BySlot(slot_of);
        Node { layout, ..self }
    }

    /// The same node as a member of a cluster, in which it was started before or not.
    #[must_use]
    pub fn in_cluster(self, cluster_view: ClusterView, is_new: bool) -> Self {
        Node {
            mode: Mode::Cluster,
            cluster: Some(Cluster::new(cluster_view, is_new)),
            spread: Spread::new(self.params().shard_count()),
            progress: Progress::new(self.params().shard_count()),
            ..self.by_slot(|key| Slot::of(key).into())
        }
    }

    /// The same node as one of a replication group, in which it was started before or not.
    #[must_use]
    pub fn in_group(self, cluster_view: ClusterView, is_new: bool) -> Self {
        Node {
            mode: Mode::Group,
            cluster: Some(Cluster::new(cluster_view, is_new)),
            ..self
        }
    }

    /// What the keyspace is before there are keys.
    pub fn empty_databases(&self, seed: u64) -> Databases {
        let count = match self.layout {
            Layout::Whole => self.params.load().databases,
            Layout::BySlot(_) => 1,
        };
        Databases::new(count, self.layout, seed)
    }

    /// What kind of server this is.
    #[inline]
    pub fn mode(&self) -> Mode {
        self.mode
    }

    /// Queues messages for the subscribers of other nodes.
    pub fn broadcast(&self, messages: Vec<Publish>) {
        if let Some(cluster) = self.cluster.as_ref().filter(|_| !messages.is_empty()) {
            let reservation = cluster.relay.reserve(&messages);
            self.orders.give(Order::Broadcast(messages, reservation));
        }
    }

    /// Milliseconds since the start, by a clock that only goes forward.
    pub fn uptime_ms(&self) -> u64 {
        self.uptime_ms_at(Instant::now())
    }

    /// The same at a time that was looked at just now.
    #[inline]
    pub fn uptime_ms_at(&self, now: Instant) -> u64 {
        let elapsed = now.saturating_duration_since(self.started);
        u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX)
    }

    /// Has what was appended to the journal written, if there is an append-only file, and sent to replicas.
    pub fn call_writer(&self) {
        self.journal.wake_readers();
        if self.journal.calls_writer() {
            // Where there is no writer yet, it takes everything when it comes.
            self.orders.give(Order::WriteJournal);
        }
    }

    /// Whether the primary of this node's shard may wait for what this node acknowledges.
    pub fn is_awaited(&self) -> bool {
        let cluster = self.cluster.as_ref();
        cluster.is_some_and(|cluster| cluster.cluster_view().in_sync_count.is_some())
    }

    /// Up to where the node would have everything again after what its replies are to survive.
    pub fn safe_offset(&self) -> u64 {
        self.journal.safe_offset(self.params().durability())
    }

    /// From now on writes are refused with this error, or not any more for this cause.
    pub fn refuse_writes(&self, cause: Cause, reason: Option<String>) {
        let reasons = self.refusal.reasons.lock();
        let mut reasons = reasons.unwrap_or_else(PoisonError::into_inner);
        reasons[cause as usize] = reason;
        let is_on = reasons.iter().any(Option::is_some);
        self.refusal.is_on.store(is_on, Ordering::Release);
    }

    /// The error with which writes are refused.
    #[inline]
    pub fn write_refusal(&self) -> Option<String> {
        if !self.refusal.is_on.load(Ordering::Acquire) {
            return None;
        }
        self.first_refusal()
    }

    #[cold]
    fn first_refusal(&self) -> Option<String> {
        let reasons = self.refusal.reasons.lock();
        let reasons = reasons.unwrap_or_else(PoisonError::into_inner);
        reasons.iter().flatten().next().cloned()
    }

    /// Whether memory holds less than the files do: the node is reading them, or has dropped its keys for a full resync. No file
    /// may be written from memory meanwhile.
    pub fn lacks_dataset(&self) -> bool {
        self.saving.is_loading() || self.replication.is_emptied()
    }

    /// A number for a snapshot that no other has.
    pub fn next_snapshot(&self) -> u64 {
        self.snapshots.fetch_add(1, Ordering::Relaxed)
    }

    /// The parameters in force.
    #[inline]
    pub fn params(&self) -> Arc<Params> {
        self.params.load_full()
    }

    /// Whether parameters were published since `known` was.
    #[inline]
    pub fn params_changed(&self, known: &Arc<Params>) -> bool {
        !Arc::ptr_eq(&self.params.load(), known)
    }

    /// Puts new parameters in force for every batch that begins from now on.
    pub fn publish(&self, params: Params) {
        self.params.store(Arc::new(params));
    }
}

impl Node {
    /// Has the node end, or not end after all; false if there is nobody yet who could.
    pub fn end(&self, order: Shutdown) -> bool {
        self.orders.give(Order::Shutdown(order))
    }

    /// Whether the node is about to end.
    pub fn is_ending(&self) -> bool {
        self.is_ending.load(Ordering::Acquire)
    }

    /// See [`Node::is_ending`].
    pub fn set_ending(&self, is_ending: bool) {
        self.is_ending.store(is_ending, Ordering::Release);
    }
}

impl Default for Origin {
    /// No file, a log that nobody can change, no supervisor, and an allocator that tells nothing.
    fn default() -> Self {
        Origin {
            config_file: None,
            set_log_level: Box::new(|_| {}),
            tell_stage: Box::new(|_| {}),
            allocator: Allocator {
                name: "libc".into(),
                report: None,
                purge: || {},
            },
        }
    }
}

impl Switches {
    /// Whether keys expire though nobody asks for them.
    pub fn allow_expiry(&self) -> bool {
        !self.expiry_is_off.load(Ordering::Relaxed) && !self.cron_is_off.load(Ordering::Relaxed)
    }
}

/// 40 random hex digits: the name of a run.
pub fn new_id(rng: &mut Rng) -> String {
    let digits: String = (0..3).map(|_| format!("{:016x}", rng.bits())).collect();
    digits[..40].to_owned()
}
