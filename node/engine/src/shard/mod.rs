//! The keyspace of one shard and everything that must be single-threaded beside it: no socket, no timer. The actors of a shard
//! and of its connections call it.
//!
//! ```text
//!   run(batch) ── dispatch.rs: one request after the other
//!       ├── who may run what     admission.rs   routing.rs   slots, and what goes with them      eviction.rs  memory
//!       │                        consistency.rs   linearizable reads on a durable primary
//!       ├── running it           executor.rs    programs.rs   EXEC and scripts    measure.rs   how long it takes      ahead.rs     keys of the requests to come
//!       ├── who must wait        waiting.rs     for a key              deciding.rs  for a decision of the cluster
//!       │                        holds.rs       for keys that are saved (snapshot.rs) or moved (migrations.rs)
//!       ├── who is told          observers.rs ──▶ others/, sent after the batch
//!       └── what has changed     journal/changes.rs ──▶ the journal
//!
//!   role.rs           whom it follows, or leads          following.rs, replay.rs   the stream of its primary
//!   loading.rs        what is on the disk                share.rs                  which slots it has, if there are several shards
//!   report.rs         what it tells of itself            foreign.rs                who speaks another protocol
//!   housekeeping.rs   what each tick does                expiry.rs                 keys and fields whose time is up
//! ```

mod admission;
mod ahead;
mod authorizer;
mod consistency;
mod crowding;
mod deciding;
pub mod dispatch;
pub mod eviction;
pub(crate) mod executor;
mod expiry;
pub mod following;
mod foreign;
mod holds;
pub mod housekeeping;
mod journal_writer;
pub mod loading;
mod measure;
pub mod migrations;
mod observers;
mod programs;
mod replay;
mod report;
mod requests;
mod role;
pub mod role_notice;
mod role_state;
mod routing;
pub mod share;
pub mod snapshot;
mod victim_pool;
pub mod waiting;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use almandine_catalog::CommandId;
use almandine_catalog::events::Class;
use almandine_catalog::params::Params;
use almandine_storage::{Access, Databases, Rng, Thresholds};
pub use requests::{Progress, Requests, Stop};

use self::ahead::Prefetcher;
use self::journal_writer::JournalWriter;
pub use self::journal_writer::Journalled;
use self::role_state::RoleState;
use crate::cluster::ClusterState;
use crate::commands::table;
use crate::journal::Changes;
use crate::node::Node;
use crate::others::OtherClients;
use crate::others::pubsub::Subscriptions;
use crate::others::wait::Wait;
use crate::process::moment::Moment;
use crate::scripting::{Program, Scripting};
use crate::stats::Stats;

/// A keyspace and the components that execute requests on it.
pub struct Shard {
    pub(crate) node: Arc<Node>,

    // Fixed for the duration of a batch by `begin`.
    pub(crate) params: Arc<Params>,
    pub(crate) thresholds: Thresholds,
    pub(crate) now_ms: i64,
    pub(crate) cluster: ClusterState,
    role: RoleState,
    consistency: consistency::Consistency,

    // The dataset.
    pub(crate) dbs: Databases,
    pub(crate) phase: Phase,
    partition: share::Partition,
    expiry: expiry::Expiry,
    eviction: eviction::Eviction,
    snapshot: Option<snapshot::Snapshot>,

    // Lent to command handlers through `Call`.
    pub(crate) changes: Changes,
    pub(crate) rng: Rng,
    pub(crate) others: OtherClients,
    pub(crate) scripting: Scripting,
    pub(crate) stats: Stats,
    /// Set by a handler that blocks its client.
    pub(crate) waiting: Option<Wait>,
    /// Set by a handler that starts a script or a transaction.
    pub(crate) program: Option<Program>,

    // Request processing.
    /// The last command that was run or refused; `None` if it was unknown.
    last: Option<CommandId>,
    ahead: Prefetcher,
    resting: Option<Box<programs::SuspendedProgram>>,
    undecided: deciding::Undecided,
    client_eviction: crowding::ClientEviction,
    foreign: foreign::Foreign,

    // The replication stream, outgoing and incoming.
    writer: JournalWriter,
    following: following::Following,
}

/// How far the shard has come since the start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// It reads what is on the disk; clients are asked to wait.
    Loading,
    /// It has removed everything to make room for a copy; clients are asked to wait.
    Emptied,
    /// It runs requests.
    Serving,
}

impl Shard {
    /// An empty keyspace. `seed` decides all its random choices.
    pub fn new(node: Arc<Node>, pubsub: Rc<RefCell<Subscriptions>>, seed: u64) -> Self {
        let params = node.params();
        Shard {
            thresholds: params.thresholds(),
            dbs: node.empty_databases(seed),
            changes: Changes::default(),
            rng: Rng::new(seed),
            now_ms: 0,
            others: OtherClients::listening(pubsub),
            cluster: ClusterState::of(node.cluster.as_ref(), node.mode().shows_slots()),
            undecided: deciding::Undecided::default(),
            waiting: None,
            program: None,
            scripting: Scripting::default(),
            resting: None,
            role: RoleState::default(),
            partition: share::Partition::default(),
            client_eviction: crowding::ClientEviction::default(),
            writer: JournalWriter::default(),
            phase: Phase::Serving,
            following: following::Following::default(),
            last: None,
            ahead: Prefetcher::default(),
            consistency: consistency::Consistency::default(),
            expiry: expiry::Expiry::default(),
            eviction: eviction::Eviction::default(),
            stats: Stats::new(&params, table::index()),
            snapshot: None,
            foreign: foreign::Foreign::default(),
            params,
            node,
        }
    }

    /// Begins a batch: time and parameters stand still until the next call.
    pub fn begin(&mut self, now: Moment) {
        self.consistency
            .set_ack_epoch(self.node.journal.ack_epoch());
        // What follows from new parameters, or from a new view, must follow for all slots: see `must_gather`.
        let is_spread = self.is_spread();
        if !is_spread && self.node.params_changed(&self.params) {
            self.params = self.node.params();
            self.thresholds = self.params.thresholds();
            self.stats.configure(&self.params);
            // The limit may be a lower one.
            self.note_excess();
        }
        // After the parameters: they say how accesses are remembered.
        self.set_now(now.ms);
        let is_watched = !self.others.watches.is_empty() || !self.others.tracking.is_empty();
        let classes = self.params.notify_keyspace_events;
        self.changes.begin(classes, is_watched);
        self.dbs.set_tells_made(classes.contains(Class::NEW));
        self.role = RoleState::read(&self.node.replication, &self.params);
        let is_expiry_paused = self.node.pause.holds_expiry(self.now_ms);
        self.dbs
            .set_keeps_expired(self.role.is_replica() || is_expiry_paused);
        if self.role.is_replica() {
            self.stop_collecting();
        } else if self.node.journal.is_on() {
            self.writer
                .start_batch(&self.node.journal, &mut self.changes);
        }
        // After the effects: what goes with a slot is journalled.
        if !is_spread && self.cluster.is_outdated(self.node.cluster.as_ref()) {
            self.look_at_cluster_view();
        }
        self.look_at_lease(now.at);
        self.refresh_consistency();
    }

    /// What a replica changes by itself is no part of the stream. What it has changed as a primary in this very batch is.
    fn stop_collecting(&mut self) {
        let Some(effects) = &self.changes.effects else {
            return;
        };
        if let Some(db) = effects.db() {
            self.follow_in(db);
        }
        let journalled = self.journal();
        self.writer.carry_over(journalled);
        self.changes.effects = None;
    }

    /// Hands the effects collected since the last call to the journal, if there were any.
    pub fn journal(&mut self) -> Option<Journalled> {
        if self.is_busy() {
            // What a program has changed is one transaction, whose end is still to come.
            return self.writer.flush(&self.node.journal, None);
        }
        let journalled = self
            .writer
            .flush(&self.node.journal, self.changes.effects.as_mut());
        if self.others.blocked.acknowledgement_count() > 0 {
            let offset = journalled.map(|journalled| journalled.offset);
            self.set_awaited_offset(offset.unwrap_or_else(|| self.node.journal.offset()));
        }
        journalled
    }

    /// Whether it does.
    #[inline]
    pub fn is_serving(&self) -> bool {
        self.phase == Phase::Serving
    }

    /// Until [`Shard::serve_clients`] clients are asked to wait.
    pub fn make_clients_wait(&mut self) {
        self.phase = Phase::Loading;
    }

    /// From now on requests are run.
    pub fn serve_clients(&mut self) {
        self.phase = Phase::Serving;
        self.record_loaded_writes();
    }

    fn set_now(&mut self, now_ms: i64) {
        self.now_ms = now_ms;
        let access = self.access();
        self.dbs.set_now(now_ms, access);
    }

    /// How accesses are remembered under the policy in force.
    fn access(&mut self) -> Access {
        let dice = match self.params.maxmemory_policy.is_lfu() {
            true => self.rng.bits() as u32,
            false => 0,
        };
        self.params.access(self.now_ms, dice)
    }

    /// The connection of `client` is over.
    pub fn forget(&mut self, client: u64) {
        self.others.watches.unwatch(client);
        self.others.tracking.disable(client);
        self.others.searches.forget(client);
        self.others.outgoing.monitors.remove(client);
        self.others.pubsub.borrow_mut().drop_client(client);
        if let Some(waiter) = self.others.blocked.remove(client) {
            waiter.stop_waiting(&mut self.dbs);
        }
    }
}
