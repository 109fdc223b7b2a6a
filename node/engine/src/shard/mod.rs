//! A `Shard`, the keyspace of one command thread, and the single-threaded state around it. It has no sockets or timers;
//! `ShardActor` and the connection actors call it.
//!
//! ```text
//!   run(batch) ──▶ dispatch ──▶ admission ──▶ executor ──▶ handler ──▶ journal_writer
//! ```
//!
//! | area | module | contents |
//! |---|---|---|
//! | execution | `requests` | a batch, and why it stopped |
//! | | `dispatch` | the request loop |
//! | | `prefetch` | prefetching the keys of upcoming requests |
//! | | `executor` | calling a handler |
//! | | `compound` | transactions and scripts |
//! | | `round` | running many batches on several threads |
//! | checks | `admission` | all checks before a command runs |
//! | | `request_flags` | the flags of a script or a transaction |
//! | | `authorizer` | ACL checks |
//! | | `routing` | cluster redirects, the lease, and lost slots |
//! | | `consistency` | linearizable reads on a durable primary |
//! | | `cross_protocol` | rejecting HTTP requests |
//! | blocking | `blocked_clients` | blocking commands |
//! | | `cluster_wait` | waiting for a cluster change to commit |
//! | | `busy_keys` | writes to keys that are being saved or migrated |
//! | | `migrations` | completing MIGRATE |
//! | maintenance | `tick` | periodic work |
//! | | `settings` | applying the cluster-wide settings |
//! | | `expiry` | active expiry |
//! | | `eviction`, `victim_pool` | `maxmemory` |
//! | | `client_eviction` | `maxmemory-clients` |
//! | persistence | `journal_writer` | appending writes to the journal |
//! | | `script_journal` | appending loaded scripts to it |
//! | | `snapshot` | incremental snapshots |
//! | | `loader` | loading the AOF or RDB file |
//! | | `replay` | running commands from the AOF or a primary |
//! | replication | `replica_stream` | applying the primary's stream and full resyncs |
//! | | `comparison` | the dataset, for comparing a replica with its primary |
//! | | `slot_transfer` | atomic slot migration |
//! | | `role`, `role_state` | role changes, and the role during a batch |
//! | | `role_notice` | signalling role changes to clients |
//! | monitoring | `observers` | MONITOR and client tracking |
//! | | `timing` | command durations |
//! | | `report` | metrics |

mod admission;
mod authorizer;
pub mod blocked_clients;
mod busy_keys;
mod client_eviction;
mod cluster_wait;
mod comparison;
mod compound;
mod consistency;
mod cross_protocol;
pub mod dispatch;
pub mod eviction;
pub(crate) mod executor;
mod expiry;
mod journal_writer;
pub mod loader;
pub mod migrations;
mod observers;
mod prefetch;
mod replay;
pub mod replica_stream;
mod report;
mod request_flags;
mod requests;
mod role;
pub mod role_notice;
mod role_state;
pub mod round;
mod routing;
mod script_journal;
mod settings;
pub mod slot_transfer;
pub mod snapshot;
pub mod tick;
mod timing;
mod victim_pool;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use almandine_catalog::CommandId;
use almandine_catalog::events::Class;
use almandine_catalog::params::Params;
use almandine_storage::{Access, Databases, Rng, Thresholds};
pub use requests::{Progress, Requests, Stop};

use self::journal_writer::JournalWriter;
pub use self::journal_writer::Journalled;
use self::prefetch::Prefetcher;
use self::role_state::RoleState;
use crate::cluster::ClusterState;
use crate::commands::table;
use crate::journal::Changes;
use crate::node::Node;
use crate::process::moment::Moment;
use crate::registries::ClientRegistries;
use crate::registries::pubsub::Subscriptions;
use crate::registries::wait::Wait;
use crate::scripting::{Compound, Scripting};
use crate::stats::Stats;

/// A keyspace and the components that execute requests on it.
pub struct Shard {
    pub(crate) node: Arc<Node>,

    // Fixed for the duration of a batch by `start_batch`.
    pub(crate) params: Arc<Params>,
    pub(crate) thresholds: Thresholds,
    pub(crate) now_ms: i64,
    pub(crate) cluster: ClusterState,
    role: RoleState,
    consistency: consistency::Consistency,

    // The dataset.
    pub(crate) dbs: Databases,
    pub(crate) phase: Phase,
    expiry: expiry::Expiry,
    eviction: eviction::Eviction,
    snapshot: Option<snapshot::Snapshot>,
    slot_transfers: slot_transfer::SlotTransfers,

    // Lent to command handlers through `Call`.
    pub(crate) changes: Changes,
    pub(crate) rng: Rng,
    pub(crate) registries: ClientRegistries,
    pub(crate) scripting: Scripting,
    pub(crate) stats: Stats,
    /// Set by a handler that blocks its client.
    pub(crate) pending_wait: Option<Wait>,
    /// Set by a handler that starts a script or a transaction.
    pub(crate) compound: Option<Compound>,

    // Request processing.
    /// The last command that was run or refused; `None` if it was unknown.
    last_command: Option<CommandId>,
    prefetcher: Prefetcher,
    round_buffers: round::RoundBuffers,
    settings: settings::AppliedSettings,
    suspended: Option<Box<compound::SuspendedExecution>>,
    cluster_waiters: cluster_wait::ClusterWaiters,
    client_eviction: client_eviction::ClientEviction,
    cross_protocol: cross_protocol::CrossProtocolWarning,

    // The replication stream, outgoing and incoming.
    writer: JournalWriter,
    replica_stream: replica_stream::ReplicaStream,
}

/// Whether the dataset is available to clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// Loading from disk; clients get `-LOADING`.
    Loading,
    /// Emptied for a full resync; clients get `-LOADING`.
    Emptied,
    /// Serving requests.
    Serving,
}

impl Shard {
    /// Creates an empty keyspace. `seed` seeds its RNG.
    pub fn new(node: Arc<Node>, pubsub: Rc<RefCell<Subscriptions>>, seed: u64) -> Self {
        let params = node.params();
        Shard {
            thresholds: params.thresholds(),
            dbs: node.empty_databases(seed),
            changes: Changes::default(),
            rng: Rng::new(seed),
            now_ms: 0,
            registries: ClientRegistries::with_subscriptions(pubsub),
            cluster: ClusterState::new(node.cluster.as_ref(), node.mode().is_cluster()),
            cluster_waiters: cluster_wait::ClusterWaiters::default(),
            pending_wait: None,
            compound: None,
            scripting: Scripting::new(params.redis_version),
            suspended: None,
            role: RoleState::default(),
            round_buffers: round::RoundBuffers::default(),
            client_eviction: client_eviction::ClientEviction::default(),
            writer: JournalWriter::default(),
            phase: Phase::Serving,
            replica_stream: replica_stream::ReplicaStream::default(),
            last_command: None,
            prefetcher: Prefetcher::default(),
            settings: settings::AppliedSettings::default(),
            consistency: consistency::Consistency::default(),
            expiry: expiry::Expiry::default(),
            eviction: eviction::Eviction::default(),
            stats: Stats::new(&params, table::index()),
            snapshot: None,
            slot_transfers: slot_transfer::SlotTransfers::default(),
            cross_protocol: cross_protocol::CrossProtocolWarning::default(),
            params,
            node,
        }
    }

    /// Starts a batch of requests. The time and the parameters stay fixed until the next call.
    pub fn start_batch(&mut self, now: Moment) {
        self.consistency
            .set_ack_epoch(self.node.journal.ack_epoch());
        if self.node.params_changed(&self.params) {
            self.params = self.node.params();
            self.thresholds = self.params.thresholds();
            self.stats.configure(&self.params);
            // `maxmemory` may have been lowered.
            self.check_maxmemory();
        }
        // Must follow the parameter update, which selects LRU or LFU tracking.
        self.set_now(now.ms);
        self.role = RoleState::read(&self.node.replication, &self.params, now.ms);
        self.registries.local_ttls.is_recording =
            self.role.is_replica() && !self.params.replica_read_only;
        let is_watched = self.registries.needs_touched_keys();
        let classes = self.params.notify_keyspace_events;
        self.changes.start_batch(classes, is_watched);
        self.dbs.set_tracks_created(classes.contains(Class::NEW));
        let is_expiry_paused = self.node.pause.suspends_expiry(self.now_ms);
        self.dbs
            .set_keeps_expired(self.role.is_replica() || is_expiry_paused);
        if self.role.is_replica() {
            self.stop_buffering_writes();
        } else if self.node.journal.is_enabled() {
            self.writer
                .start_batch(&self.node.journal, &mut self.changes);
        }
        // Must follow the write buffer setup, so that deleting the keys of lost slots is journalled.
        let has_new_view = self.cluster.is_outdated(self.node.cluster.as_ref());
        if has_new_view {
            self.refresh_cluster_view();
        }
        self.refresh_lease(now.at);
        self.refresh_consistency();
        if has_new_view {
            self.apply_settings();
            // Cluster-wide parameters apply to this batch already.
            if self.node.params_changed(&self.params) {
                self.start_batch(now);
            }
        }
    }

    /// Stops buffering writes, because a replica's local writes are not replicated. First flushes those made as primary
    /// earlier in this batch.
    fn stop_buffering_writes(&mut self) {
        let Some(writes) = &self.changes.writes else {
            return;
        };
        if let Some(db) = writes.db() {
            self.reset_stream(db);
        }
        let journalled = self.flush_journal();
        self.writer.carry_over(journalled);
        self.changes.writes = None;
    }

    /// Appends the writes buffered since the last call to the journal, if any.
    pub fn flush_journal(&mut self) -> Option<Journalled> {
        if self.has_suspended_script() {
            // The writes of a suspended script form one transaction, which is not complete yet.
            return self.writer.flush(&self.node.journal, None);
        }
        let journalled = self
            .writer
            .flush(&self.node.journal, self.changes.writes.as_mut());
        if journalled.is_some_and(|it| self.node.journal.is_checkpoint_due(it.offset)) {
            self.node.journal.add_checkpoint(self.stream_db());
        }
        if self.slot_transfers.is_running() {
            self.forward_writes();
        }
        if self.registries.blocked.acknowledgement_count() > 0 {
            let offset = journalled.map(|journalled| journalled.offset);
            self.set_awaited_offset(offset.unwrap_or_else(|| self.node.journal.offset()));
        }
        journalled
    }

    /// Whether the dataset is available to clients.
    #[inline]
    pub fn is_serving(&self) -> bool {
        self.phase == Phase::Serving
    }

    /// Makes clients get `-LOADING` until [`Shard::serve_clients`].
    pub fn start_loading(&mut self) {
        self.phase = Phase::Loading;
    }

    /// Starts serving requests after loading.
    pub fn serve_clients(&mut self) {
        self.phase = Phase::Serving;
        self.record_loaded_writes();
    }

    fn set_now(&mut self, now_ms: i64) {
        self.now_ms = now_ms;
        let access = self.access();
        self.dbs.set_now(now_ms, access);
    }

    /// Returns how key accesses are recorded under the current `maxmemory-policy`.
    fn access(&mut self) -> Access {
        let random = match self.params.maxmemory_policy.is_lfu() {
            true => self.rng.bits() as u32,
            false => 0,
        };
        self.params.access(self.now_ms, random)
    }

    /// Whether any client is in MONITOR.
    pub fn has_monitors(&self) -> bool {
        !self.registries.outgoing.monitors.is_empty()
    }

    /// Removes all state of a disconnected client.
    pub fn remove_client(&mut self, client: u64) {
        self.registries.watches.unwatch(client);
        self.registries.tracking.disable(client);
        self.registries.searches.cancel(client);
        self.registries.outgoing.monitors.remove(client);
        self.registries.pubsub.borrow_mut().drop_client(client);
        if let Some(waiter) = self.registries.blocked.remove(client) {
            waiter.stop_waiting(&mut self.dbs);
        }
    }
}
