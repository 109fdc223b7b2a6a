//! State shared by all threads of a node: parameters, clients and identity. Nothing here is written per command.

pub mod alarm;
pub mod audit;
mod capabilities;
pub(crate) mod configured_users;
pub mod database_settings;
pub mod effects;
mod engine_limits;
pub mod file_locks;
pub mod incidents;
mod inherited_limit;
pub mod lag;
pub mod lazyfree;
pub mod login;
pub mod persistence;
mod progress;
mod quarantine;
pub mod rehearsals;
pub mod role;
pub(crate) mod role_state;
mod site;
pub mod tier;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::cluster::publish_queue::Publish;
use almandine_acl::{Accounts, AclSnapshot};
use almandine_catalog::CommandIndex;
use almandine_catalog::params::{LogLevel, Params};
use almandine_cluster::id::NodeId;
use almandine_cluster::slot::Slot;
use almandine_cluster::topology::NodeLabel;
use almandine_journal::journal::{Id, Journal};
use almandine_journal::replication::Replication;
use almandine_journal::replication::requirements::IndexStatus;
use almandine_resources::moment::now_ms;
use almandine_storage::primitives::compaction::IsSparse;
use almandine_storage::{Databases, Layout, Rng, SlotOf};
use almandine_tls::Tls;
use almandine_token::{Logins, Verifier};
use arc_swap::ArcSwap;
use parking_lot::Mutex;

use self::audit::Audit;
use self::effects::{Effect, EffectSink, Shutdown};
use self::engine_limits::EngineLimits;
use self::file_locks::FileLocks;
use self::incidents::Incidents;
use self::inherited_limit::InheritedLimit;
use self::lag::Lag;
use self::lazyfree::Lazyfree;
use self::persistence::PersistenceStatus;
use self::progress::Progress;
use self::rehearsals::Rehearsals;
use crate::clients::Clients;
use crate::clients::pause::Pause;
use crate::cluster::{Cluster, ClusterView};
use crate::stats::endpoint::EndpointCounters;
use crate::stats::traffic::Traffic;

pub struct Node {
    /// Replaced by CONFIG SET, because the next command must see the change. `ConfigActor` is notified afterwards.
    params: ArcSwap<Params>,
    /// Shared, because CLIENT LIST and KILL cover all threads within one command.
    pub clients: Clients,
    /// ACL users and roles.
    pub accounts: Accounts,
    /// The issuer's keys. `TokenActor` replaces them; the HTTP and Sentinel ports verify tokens without a message.
    pub tokens: Verifier,
    /// The recent logins with a token. Every port records its own, and a message for each would cost too much.
    pub token_logins: Logins,
    /// Every thread that serves clients adds records, and must not wait for the writer.
    pub audit: Audit,
    /// How the process was started.
    pub process: ProcessContext,
    /// Applies to the next batch on every thread. `ConfigActor` starts the promotion pause before it publishes the
    /// view, because a message could arrive after a rejected write; the engine ends it once it has applied the role.
    pub pause: Arc<Pause>,
    /// Frees large values in the background.
    pub lazyfree: Lazyfree,
    /// The queue between the engine, the AOF writer and the replica links. One watermark releases many replies.
    pub journal: Journal,
    /// Sends effects (requests for I/O) to the actors (background tasks).
    pub effects: EffectSink,
    /// A command checks and claims a job in one step; `PersistenceActor` starts automatic jobs and records results.
    pub persistence: PersistenceStatus,
    /// Shared, because CONFIG SET, BACKUP and DEBUG RELOAD report a lock conflict in their reply.
    pub file_locks: FileLocks,
    write_errors: WriteErrors,
    /// Network and connection counters.
    pub traffic: Traffic,
    pub endpoint: EndpointCounters,
    /// Flags set by DEBUG.
    pub debug_flags: DebugFlags,
    /// The next snapshot ID.
    snapshots: AtomicU64,
    /// Seed for all of the node's RNGs.
    pub seed: u64,
    /// 40 random hex digits, new at every start.
    pub run_id: String,
    /// The engine sets the role, and the links report their state. Admission checks both synchronously.
    pub replication: Replication,
    /// Set by the engine. Heartbeats and probes cannot wait for a message.
    pub indexes: IndexStatus,
    /// Start time of the process.
    pub started: Instant,
    /// Unix time of the start in milliseconds.
    pub started_ms: i64,
    /// Whether keys are partitioned by slot.
    layout: Layout,
    mode: Mode,
    /// Cluster or replication group state, or `None` on a standalone node.
    pub cluster: Option<Cluster>,
    /// When the command thread and the AOF last advanced. Shared, because a stuck thread answers no message.
    progress: Progress,
    /// Shared, because a full resync spills on another thread, and health checks must see a hung disk.
    pub tier: Option<tier::NodeTier>,
    is_shutting_down: AtomicBool,
    /// Whether clients are served by io_uring rather than epoll.
    pub uses_io_uring: AtomicBool,
    /// CONFIG SET and `HandshakeActor` both replace the complete credentials; the last one wins.
    pub tls: Tls,
    /// Written by `RehearsalActor`. Heartbeats and probes cannot wait for a message.
    pub rehearsals: Rehearsals,
    /// Recorded on several threads; `IncidentFileActor` stores them.
    pub incidents: Incidents,
    /// Set by the engine, and reported to peers by other threads.
    inherited: InheritedLimit,
    /// Likewise.
    pub(crate) engine_limits: EngineLimits,
    /// Sampled by `RehearsalActor`, and by each report.
    pub lag: Lag,
}

/// The mode in which a node runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// One server with numbered databases.
    Standalone,
    /// A member of a replication group: looks standalone to clients but fails over automatically.
    Group,
    /// A member of a cluster: slots, one database, redirections.
    Cluster,
    /// The Sentinel port of a data node in the same process; holds no data.
    Sentinel,
}

impl Mode {
    /// Returns the mode as reported by HELLO and INFO.
    pub fn name(self) -> &'static str {
        match self {
            Mode::Standalone | Mode::Group => "standalone",
            Mode::Cluster => "cluster",
            Mode::Sentinel => "sentinel",
        }
    }

    /// Returns whether slots are exposed to clients: there is one database, and requests for other nodes' keys are
    /// redirected.
    #[inline]
    pub fn is_cluster(self) -> bool {
        self == Mode::Cluster
    }

    /// Returns whether the node belongs to a replication group.
    pub fn is_in_group(self) -> bool {
        self == Mode::Group
    }

    /// Returns whether the node has a replication role.
    pub fn has_role(self) -> bool {
        self != Mode::Sentinel
    }
}

/// The errors with which writes are currently rejected.
#[derive(Debug, Default)]
struct WriteErrors {
    is_set: AtomicBool,
    /// Indexed by [`PersistenceFailure`]; the first one that is set is reported.
    reasons: Mutex<[Option<String>; 2]>,
}

/// A persistence failure that makes the node reject writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PersistenceFailure {
    /// Snapshots fail. This counts only with save points and `stop-writes-on-bgsave-error`.
    Snapshot,
    /// The append-only file cannot be written.
    Aof,
}

/// Startup information and process-level hooks provided by `main`.
pub struct ProcessContext {
    /// Eight hex digits, which are zeros if the commit is unknown.
    pub commit: &'static str,
    /// Absolute path of the config file, for CONFIG REWRITE.
    pub config_file: Option<PathBuf>,
    pub set_log_level: Box<dyn Fn(LogLevel) + Send + Sync>,
    /// Reports lifecycle stages to the supervisor, each at least once.
    pub report_stage: Box<dyn Fn(Stage) + Send + Sync>,
    pub allocator: Allocator,
}

/// The lifecycle stage reported to the process supervisor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    Loading,
    Ready,
    /// A shutdown has started. It may still fail or be aborted.
    ShuttingDown,
    /// The process is certain to exit.
    Exiting,
}

impl Stage {
    /// Interval at which every stage but `Ready` is reported again.
    pub const REPORT_INTERVAL: Duration = Duration::from_secs(5);
}

/// The allocator of the process, which `main` has chosen.
#[derive(Debug, Clone)]
pub struct Allocator {
    /// Name and version, as INFO prints them.
    pub name: String,
    /// Returns human-readable statistics, if the allocator provides them.
    pub report: Option<fn() -> String>,
    /// Gives free memory of the calling thread back to the system.
    pub purge: fn(),
    /// Takes back the blocks of this thread that other threads have freed.
    pub collect: fn(),
    pub is_sparse: IsSparse,
}

/// Test hooks set by DEBUG.
#[derive(Debug, Default)]
pub struct DebugFlags {
    /// SET-ACTIVE-EXPIRE 0: keys expire only on access.
    pub expiry_is_off: AtomicBool,
    /// PAUSE-CRON 1: no periodic work.
    pub cron_is_off: AtomicBool,
    /// IO-URING-DELAY: delays io_uring completions by this many milliseconds, as some kernels do.
    pub io_uring_delay_ms: AtomicU64,
    /// TLS-SKIP-RECORDS: client connections count this many additional records as sent.
    pub tls_skipped_records: AtomicU64,
}

/// Derives a replication ID under which a node with these parameters may write.
pub fn replication_id(params: &Params, seed: u64) -> Id {
    match params.runs_raft() {
        true => Id::new(seed).marked(),
        false => Id::new(seed),
    }
}

impl Node {
    /// Creates a standalone node. The run ID is derived from `seed`.
    pub fn new(params: Params, commands: &'static CommandIndex, seed: u64) -> Self {
        // The engine draws later replication IDs from `seed`, and must not draw the first one again.
        let mut rng = Rng::new(!seed);
        let limits = params.journal_limits();
        let effects = EffectSink::default();
        let run_id = new_id(&mut rng);
        let journal = Journal::new(replication_id(&params, rng.bits()), limits);
        Node {
            run_id,
            replication: Replication::default(),
            indexes: IndexStatus::default(),
            traffic: Traffic::new(params.worker_threads()),
            accounts: Accounts::new(&params, commands),
            tokens: Verifier::default(),
            token_logins: Logins::default(),
            audit: Audit::new(&params, commands),
            params: ArcSwap::from_pointee(params),
            clients: Clients::default(),
            endpoint: EndpointCounters::default(),
            process: ProcessContext::default(),
            pause: Arc::default(),
            lazyfree: Lazyfree::new(effects.clone()),
            journal,
            effects,
            persistence: PersistenceStatus::new(now_ms()),
            file_locks: FileLocks::default(),
            write_errors: WriteErrors::default(),
            debug_flags: DebugFlags::default(),
            snapshots: AtomicU64::new(0),
            seed,
            started: Instant::now(),
            started_ms: now_ms(),
            layout: Layout::ByHash,
            mode: Mode::Standalone,
            cluster: None,
            progress: Progress::default(),
            tier: None,
            is_shutting_down: AtomicBool::new(false),
            uses_io_uring: AtomicBool::new(false),
            tls: Tls::default(),
            rehearsals: Rehearsals::default(),
            incidents: Incidents::default(),
            inherited: InheritedLimit::default(),
            engine_limits: EngineLimits::default(),
            lag: Lag::default(),
        }
    }

    /// Creates the keyless `Node` that serves the Sentinel port of this process.
    pub fn for_sentinel_port(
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

    #[must_use]
    pub fn with_process(self, process: ProcessContext) -> Self {
        Node { process, ..self }
    }

    #[must_use]
    pub fn with_users(self, acl: AclSnapshot) -> Self {
        let accounts = Accounts::from_snapshot(acl);
        let fingerprint = almandine_acl::file::fingerprint(&self.params());
        self.rehearsals.set_acl_file(fingerprint);
        Node { accounts, ..self }
    }

    /// Partitions the keys by slot.
    #[must_use]
    pub fn by_slot(self, slot_of: SlotOf) -> Self {
        let layout = Layout::BySlot(slot_of);
        Node { layout, ..self }
    }

    /// Makes the node a cluster member. `is_new` is true on its first start.
    #[must_use]
    pub fn in_cluster(self, cluster_view: ClusterView, is_new: bool) -> Self {
        Node {
            mode: Mode::Cluster,
            cluster: Some(Cluster::new(cluster_view, is_new)),
            ..self.by_slot(|key| Slot::of(key).into())
        }
    }

    /// Makes the node a member of a replication group. `is_new` is true on its first start.
    #[must_use]
    pub fn in_group(self, cluster_view: ClusterView, is_new: bool) -> Self {
        Node {
            mode: Mode::Group,
            cluster: Some(Cluster::new(cluster_view, is_new)),
            ..self
        }
    }

    /// Creates an empty keyspace with this node's layout.
    pub fn empty_databases(&self, seed: u64) -> Databases {
        let count = match self.layout {
            Layout::ByHash => self.params.load().databases,
            Layout::BySlot(_) => {
                let recorded = self
                    .cluster
                    .as_ref()
                    .map(|it| it.cluster_view().topology.databases().count());
                self.params
                    .load()
                    .cluster_databases
                    .max(recorded.unwrap_or(1))
            }
        };
        let mut dbs = Databases::new(count, self.layout, seed);
        dbs.set_compression(self.params.load().value_compression);
        dbs
    }

    #[inline]
    pub fn mode(&self) -> Mode {
        self.mode
    }

    /// Returns the label that identifies a cluster member in log lines.
    pub fn label(&self, node: NodeId) -> NodeLabel {
        match &self.cluster {
            Some(cluster) => cluster.cluster_view().topology.label(node),
            None => node.into(),
        }
    }

    /// Queues messages for the subscribers of other nodes.
    pub fn broadcast(&self, messages: Vec<Publish>) {
        if let Some(cluster) = self.cluster.as_ref().filter(|_| !messages.is_empty()) {
            let reservation = cluster.publish_queue.reserve(&messages);
            self.effects.emit(Effect::Broadcast(messages, reservation));
        }
    }

    /// Returns the milliseconds since startup, on a monotonic clock.
    pub fn uptime_ms(&self) -> u64 {
        self.uptime_ms_at(Instant::now())
    }

    /// Returns the uptime at `now`, without reading the clock.
    #[inline]
    pub fn uptime_ms_at(&self, now: Instant) -> u64 {
        let elapsed = now.saturating_duration_since(self.started);
        u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX)
    }

    /// Wakes the replica links and, if the AOF is enabled, its writer.
    pub fn wake_journal_consumers(&self) {
        self.journal.wake_readers();
        if self.journal.claim_writer_wakeup() {
            // If the writer has not started yet, it picks up everything when it does.
            self.effects.emit(Effect::WriteJournal);
        }
    }

    /// Returns whether the shard's primary may wait for this node's acknowledgements.
    pub fn primary_awaits_acks(&self) -> bool {
        let cluster = self.cluster.as_ref();
        cluster.is_some_and(|cluster| cluster.cluster_view().in_sync_count.is_some())
    }

    /// Returns the offset up to which the local AOF has the writes as durably (written or fsynced) as configured.
    pub fn locally_durable_offset(&self) -> u64 {
        self.journal
            .locally_durable_offset(self.params().durability())
    }

    /// Returns the offset that this replica may confirm to a primary that waits for it.
    pub fn confirmable_offset(&self) -> u64 {
        self.journal.confirmable_offset(self.params().durability())
    }

    /// Sets or clears the error with which writes are rejected for `cause`.
    pub fn set_write_error(&self, cause: PersistenceFailure, reason: Option<String>) {
        let mut reasons = self.write_errors.reasons.lock();
        reasons[cause as usize] = reason;
        let is_set = reasons.iter().any(Option::is_some);
        self.write_errors.is_set.store(is_set, Ordering::Release);
    }

    /// Returns the error with which writes are currently rejected, if any.
    #[inline]
    pub fn write_error(&self) -> Option<String> {
        if !self.write_errors.is_set.load(Ordering::Acquire) {
            return None;
        }
        self.first_write_error()
    }

    #[cold]
    fn first_write_error(&self) -> Option<String> {
        let reasons = self.write_errors.reasons.lock();
        let params = self.params();
        let needs_snapshots = params.stop_writes_on_bgsave_error && !params.save.is_empty();
        let reason = |cause: PersistenceFailure| reasons[cause as usize].as_ref();
        let snapshot = reason(PersistenceFailure::Snapshot).filter(|_| needs_snapshots);
        snapshot.or(reason(PersistenceFailure::Aof)).cloned()
    }

    /// Returns whether the in-memory dataset is incomplete, because the node is loading or has flushed its keys for a
    /// full resync. No snapshot or AOF rewrite may run meanwhile.
    pub fn lacks_dataset(&self) -> bool {
        self.persistence.is_loading() || self.replication.is_flushed_for_resync()
    }

    /// Allocates a unique snapshot ID.
    pub fn next_snapshot_id(&self) -> u64 {
        self.snapshots.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns the current parameters.
    #[inline]
    pub fn params(&self) -> Arc<Params> {
        self.params.load_full()
    }

    /// Returns whether parameters newer than `known` have been published.
    #[inline]
    pub fn params_changed(&self, known: &Arc<Params>) -> bool {
        !Arc::ptr_eq(&self.params.load(), known)
    }

    /// Makes `params` the current parameters. Each thread picks them up with its next batch of requests.
    pub fn publish(&self, params: Params) {
        self.params.store(Arc::new(params));
    }

    /// Applies a new configuration and notifies the actors. Call only on the command thread, so that no change is lost.
    pub fn reconfigure(&self, params: Params, changed: Vec<String>) {
        let has_changed = |name: &str| changed.iter().any(|it| it == name);
        if has_changed("requirepass") || has_changed("requirepass-sha256") {
            self.accounts.set_default_password(&params);
        } else if has_changed("requirepass-accepted") {
            let _ = self.accounts.change(|acl| {
                acl.replace_accepted_password(&self.params(), &params);
                Ok::<(), ()>(())
            });
        }
        if has_changed("maxmemory") {
            self.return_to_maxmemory();
        }
        self.publish(params);
        self.effects
            .emit(effects::Effect::ParametersChanged(changed));
    }
}

impl Node {
    /// Starts or aborts a shutdown. Returns `false` if no actor can handle the request yet.
    pub fn request_shutdown(&self, request: Shutdown) -> bool {
        self.effects.emit(Effect::Shutdown(request))
    }

    pub fn is_shutting_down(&self) -> bool {
        self.is_shutting_down.load(Ordering::Acquire)
    }

    pub fn set_shutting_down(&self, is_shutting_down: bool) {
        self.is_shutting_down
            .store(is_shutting_down, Ordering::Release);
    }
}

impl Default for ProcessContext {
    /// Has no config file, no-op hooks and no allocator statistics.
    fn default() -> Self {
        ProcessContext {
            commit: "00000000",
            config_file: None,
            set_log_level: Box::new(|_| {}),
            report_stage: Box::new(|_| {}),
            allocator: Allocator {
                name: "libc".into(),
                report: None,
                purge: || {},
                collect: || {},
                is_sparse: |_| false,
            },
        }
    }
}

impl DebugFlags {
    /// Returns whether active expiry is enabled.
    pub fn allows_active_expiry(&self) -> bool {
        !self.expiry_is_off.load(Ordering::Relaxed) && !self.cron_is_off.load(Ordering::Relaxed)
    }
}

/// Returns 40 random hex digits, as used for the run ID.
pub fn new_id(rng: &mut Rng) -> String {
    let digits: String = (0..3).map(|_| format!("{:016x}", rng.bits())).collect();
    digits[..40].to_owned()
}
