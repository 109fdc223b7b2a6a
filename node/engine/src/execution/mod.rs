//! Executes requests on the command thread. `ShardActor` and the connection actors call the [`Engine`].
//!
//! ```text
//!   run(batch) ──▶ dispatch ──▶ admission ──▶ Core ──▶ node command
//!                                               └────▶ Keyspace ──▶ key command
//!   run_round(batches) ──▶ admission ──▶ partitions ──────┘
//! ```
//!
//! The folders group the components by job. Each component keeps its state private and borrows the [`Core`].

mod checks;
pub mod cluster;
mod core;
mod keyspace;
pub mod loader;
pub mod memory;
pub mod replication;
mod report;
pub mod requests;
pub mod search;
pub mod snapshot;
mod tick;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

pub use self::requests::batch::{Progress, Requests, Stop};
use almandine_catalog::CommandId;
use almandine_catalog::events::Class;
use almandine_datatypes::Origin;
use almandine_resources::moment::Moment;

use self::checks::consistency::refresh_consistency;
pub use self::checks::own_writes::Writer;
use self::checks::{admission, cross_protocol, routing};
use self::cluster::{cluster_wait, databases, settings, slot_transfer, stray_keys};
pub use self::core::Core;
use self::core::{Caller, Phase};
pub use self::keyspace::Keyspace;
use self::memory::{client_eviction, compaction, database_limits, eviction, expiry};
pub use self::replication::journal_writer::Journalled;
use self::replication::{replica_stream, site};
use self::requests::blocked_clients::BlockedClients;
use self::requests::blocked_clients::set_awaited_offset;
use self::requests::prefetch::Prefetcher;
use self::requests::{forwarded, round};
use crate::node::Node;
use crate::node::role_state::RoleState;
use crate::registries::pubsub::Subscriptions;

/// The execution core and the components around it.
pub struct Engine {
    pub core: Core,
    pub expiry: expiry::Expiry,
    pub eviction: eviction::Eviction,
    pub compaction: compaction::Compaction,
    pub slot_transfers: slot_transfer::SlotTransfers,
    client_eviction: client_eviction::ClientEviction,
    settings: settings::AppliedSettings,
    databases: databases::Proposer,
    stray_keys: stray_keys::StrayKeys,
    search: search::SearchTurns,
    cluster_waiters: cluster_wait::ClusterWaiters,
    site: site::SiteStream,
    replica_stream: replica_stream::ReplicaStream,
    round_buffers: round::RoundBuffers,
    database_limits: database_limits::Enforcer,

    /// Those that apply to the running batch.
    restrictions: admission::Restrictions,
    /// The size of the largest reply for the running batch's client.
    reply_max: usize,
    /// The last command that was run or refused; `None` if it was unknown.
    last_command: Option<CommandId>,
    prefetcher: Prefetcher,
    cross_protocol: cross_protocol::CrossProtocolWarning,
}

impl Engine {
    /// Creates an engine without keys. `seed` seeds its RNG.
    pub fn new(node: Arc<Node>, pubsub: Rc<RefCell<Subscriptions>>, seed: u64) -> Self {
        let mut core = Core::new(node, pubsub, seed);
        core.follow_databases();
        core.follow_search_view();
        let mut site = site::SiteStream::default();
        site.refresh(&core);
        Engine {
            core,
            expiry: Default::default(),
            eviction: Default::default(),
            compaction: compaction::Compaction::new(),
            slot_transfers: Default::default(),
            client_eviction: Default::default(),
            settings: Default::default(),
            databases: Default::default(),
            stray_keys: Default::default(),
            search: Default::default(),
            cluster_waiters: Default::default(),
            site,
            replica_stream: Default::default(),
            round_buffers: Default::default(),
            database_limits: database_limits::Enforcer::default(),
            restrictions: Default::default(),
            reply_max: usize::MAX,
            last_command: Default::default(),
            prefetcher: Default::default(),
            cross_protocol: Default::default(),
        }
    }

    #[inline]
    fn blocked_clients(&mut self) -> BlockedClients<'_> {
        BlockedClients::new(&mut self.core, &self.slot_transfers)
    }

    /// Starts a batch of requests. The time and the parameters stay fixed until the next call.
    pub fn start_batch(&mut self, now: Moment) {
        let Core {
            node,
            cluster,
            consistency,
            ..
        } = &mut self.core;
        consistency.set_ack_epoch(node.journal.ack_epoch());
        if !cluster.is_outdated(node.cluster.as_ref()) {
            return self.read_batch_state(now);
        }
        let before = cluster.refresh(node.cluster.as_ref(), node.mode().is_cluster());
        self.core.follow_databases();
        self.core.follow_search_view();
        self.site.refresh(&self.core);
        forwarded::follow_switch(&mut self.core);
        self.read_batch_state(now);
        before.inspect(|before| self.apply_cluster_view(before));
        self.settings.apply_settings(&mut self.core);
        // Cluster-wide parameters apply to this batch already.
        self.read_batch_state(now);
    }

    /// Reads the parameters and the role, and configures the keyspace for them. Changes no key.
    fn read_batch_state(&mut self, now: Moment) {
        let core = &mut self.core;
        core.steady_ms = now.steady_ms();
        let has_new_params = core.node.params_changed(&core.params);
        if has_new_params {
            core.params = core.node.params();
            core.keyspace.thresholds = core.params.thresholds();
            core.stats.configure(&core.params);
            core.configure_databases();
            core.configure_storage_of_values();
        }
        let (node, params, keyspace) = (&core.node, &core.params, &mut core.keyspace);
        let role = RoleState::read(node, params, &core.cluster, now);
        let (is_replica, awaits_lease) = (role.is_replica(), role.awaits_lease());
        core.registries.local_ttls.is_recording = is_replica && !params.replica_read_only;
        let (classes, is_observed) = (
            params.notify_keyspace_events,
            core.registries.needs_touched_keys(),
        );
        core.registries.restore.refresh();
        keyspace.set_clock(now.ms, Origin::Local, params);
        keyspace.changes.start_batch(classes, is_observed);
        keyspace
            .dbs
            .set_tracks_created(classes.contains(Class::NEW));
        if !is_replica && node.journal.is_enabled() {
            core.writer
                .start_batch(&node.journal, &mut keyspace.changes);
        }
        let previous = std::mem::replace(&mut core.role, role);
        refresh_consistency(core);
        let may_expire = Writer::LazyExpiry.may_write(core);
        core.keyspace.dbs.set_keeps_expired(!may_expire);
        if previous.awaits_lease() != awaits_lease {
            routing::set_promotion_pause(core, awaits_lease);
        }
        if has_new_params {
            self.eviction.check_maxmemory(core);
        }
        if is_replica {
            self.stop_buffering_writes();
        } else if self.site.is_marker_due {
            self.site.journal_marker(&mut self.core);
        }
    }

    /// Stops buffering writes, because a replica's local writes are not replicated. First flushes those made as primary
    /// earlier in this batch.
    fn stop_buffering_writes(&mut self) {
        let Some(writes) = &self.core.keyspace.changes.writes else {
            return;
        };
        if let Some(db) = writes.db() {
            self.reset_stream(db);
        }
        let journalled = self.flush_journal();
        self.core.writer.carry_over(journalled);
        self.core.keyspace.changes.writes = None;
    }

    /// Appends the writes buffered since the last call to the journal, if any.
    pub fn flush_journal(&mut self) -> Option<Journalled> {
        if self.core.has_suspended_script() {
            // The writes of a suspended script form one transaction, which is not complete yet.
            return self.core.writer.flush(&self.core.node.journal, None);
        }
        let journalled = self.core.writer.flush(
            &self.core.node.journal,
            self.core.keyspace.changes.writes.as_mut(),
        );
        if journalled.is_some_and(|it| self.core.node.journal.is_checkpoint_due(it.offset)) {
            self.core.node.journal.add_checkpoint(self.stream_db());
        }
        if self.slot_transfers.is_running() {
            self.slot_transfers.forward_writes(&mut self.core);
        }
        if self.core.registries.blocked.acknowledgement_count() > 0 {
            let offset = journalled.map_or_else(|| self.core.node.journal.offset(), |it| it.offset);
            set_awaited_offset(&mut self.core, offset);
        }
        journalled
    }
}
