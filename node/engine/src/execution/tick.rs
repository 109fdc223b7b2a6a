//! The command thread's periodic work: timeouts, suspended scripts and searches, active expiry, client eviction and
//! statistics.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::memory::compression;
use super::memory::eviction::{cannot_evict, is_out_of_memory};
use super::replication::script_journal::journal_scripts;
use super::requests::blocked_clients::finish_wait;
use super::{Core, Engine};
use crate::node::effects::{Effect, PersistenceRequest};
use crate::process::scheduler::{Priority, Work};

/// How long a suspended script runs per tick. This is most of the tick interval.
const SCRIPT_SLICE: Duration = Duration::from_millis(8);

/// Rewrites an AOF with untimed samples, once no more of them can arrive. Other servers can then load it too.
fn store_sample_times(core: &mut Core) {
    if !core.is_serving() {
        return;
    }
    let times = &mut core.registries.sample_times;
    times.prune(&core.node.journal, &core.params);
    if !times.are_local || core.role.is_replica() {
        return;
    }
    // A member's role follows its view a moment later.
    let view = core.cluster.cluster_view();
    if view.is_some_and(|view| view.primary().is_some() || view.replicates_external()) {
        return;
    }
    times.settle(core.node.journal.offset());
    if core.params.appendonly {
        core.node
            .effects
            .emit(Effect::Persistence(PersistenceRequest::Rewrite));
    }
}

impl Engine {
    /// Runs the periodic work. Called every few milliseconds.
    pub fn tick(&mut self) {
        time_out_waiters(&mut self.core);
        if self.core.has_suspended_script() {
            return self.compounds().resume_script(SCRIPT_SLICE);
        }
        self.settings.tick_settings(&mut self.core);
        self.databases.tick(&self.core);
        self.stray_keys.tick(&self.core);
        journal_scripts(&mut self.core);
        store_sample_times(&mut self.core);
        super::requests::forwarded::tick(&mut self.core);
        for client in self
            .core
            .registries
            .blocked
            .due_retries(self.core.keyspace.now_ms)
        {
            self.blocked_clients().retry_blocked(client);
        }
        self.expiry.start_expiry_cycle(&mut self.core);
        self.compaction.tick(&mut self.core);
        compression::tick(&mut self.core, self.slot_transfers.is_importing());
        let has_limits = !self.core.params.database_maxmemory.is_empty();
        let sizes = &mut self.core.stats.sizes;
        sizes.tick(&mut self.core.keyspace.dbs, has_limits);
        self.database_limits.tick(&mut self.core);
        self.continue_background_work();
        // Client and replica buffers can grow without any write.
        self.eviction.check_maxmemory(&mut self.core);
        self.publish_limits();
        super::memory::tier::spilling::tick(&mut self.core);
        self.client_eviction.evict_clients(&mut self.core);
        if self.core.registries.blocked.acknowledgement_count() > 0 {
            self.core.serve_acknowledged();
        }
        self.core.publish_has_keys();
        self.core.record_expired();
        self.core.notify_changes();
        self.tick_search();
        self.core.node.review_inherited_limit();
        self.round_buffers.free_if_idle(self.core.keyspace.now_ms);
        self.core
            .stats
            .expire_hot_keys(self.core.keyspace.now_ms, &self.core.params);
        self.core
            .stats
            .tick(&self.core.node.traffic, self.core.keyspace.now_ms);
        self.core
            .stats
            .tick_diagnosis(&self.core.keyspace.dbs, self.core.keyspace.now_ms);
        self.core.publish_change_count();
    }

    /// Lets the node's report see the refusals that depend on the state of this thread.
    fn publish_limits(&self) {
        let (core, limits) = (&self.core, &self.core.node.engine_limits);
        limits.cannot_evict.store(cannot_evict(core), Relaxed);
        (limits.is_out_of_memory).store(is_out_of_memory(core), Relaxed);
        (limits.is_restoring).store(core.registries.restore.locks_all(), Relaxed);
    }

    /// Whether [`Engine::continue_background_work`] should be called after the pending requests.
    pub fn has_background_work(&self) -> bool {
        self.core.is_serving()
            && !self.core.has_suspended_script()
            && (self.expiry.is_expiring()
                || self.compaction.is_running()
                || self.core.compression.is_running()
                || self.database_limits.is_evicting
                || (self.slot_transfers.is_trimming(&self.core) && !self.site.is_marker_due)
                || !self.core.registries.vector_searches.is_empty())
    }

    /// Runs one time slice of each kind of work that needs no actor.
    pub fn continue_background_work(&mut self) {
        if !self.has_background_work() {
            return;
        }
        self.resume_searches();
        if self.expiry.is_expiring() {
            self.expiry.expire_slice(&mut self.core);
        }
        if !self.site.is_marker_due {
            self.slot_transfers.delete_unowned_keys(&mut self.core);
        }
        self.compaction.compact_slice(&mut self.core);
        compression::sweep_slice(&mut self.core);
        self.database_limits.evict_slice(&mut self.core);
    }

    /// Whether [`Engine::tick`] has work that should not wait for long, even if no request arrives.
    pub fn has_timed_work(&self) -> bool {
        self.core.has_suspended_script()
            || !self.core.registries.blocked.is_empty()
            || self.core.keyspace.dbs.is_cleaning()
            || self.core.compression.is_training()
            || !self.core.registries.search.jobs.is_empty()
            || !self.slot_transfers.is_idle()
            || self.core.stats.is_scanning()
            || self.core.stats.sizes.is_running()
            || (!self.core.role.is_replica()
                && self.core.keyspace.dbs.iter().any(|db| db.has_ttls()))
    }

    /// Resumes suspended searches in turn by running their commands again.
    fn resume_searches(&mut self) {
        if self.core.registries.vector_searches.is_empty() {
            return;
        }
        let slice = self.core.start_slice(Work::VectorSearch, Priority::Normal);
        while let Some(client) = self.core.registries.vector_searches.next() {
            if !self.core.registries.blocked.contains(client) {
                self.core.registries.vector_searches.cancel(client);
                continue;
            }
            self.blocked_clients().retry_blocked(client);
            if self.core.is_over(&slice) {
                break;
            }
        }
        self.core
            .end_slice(&slice, !self.core.registries.vector_searches.is_empty());
    }
}

impl Core {
    /// Publishes the number of changes, by which other threads tell whether the last snapshot is current. Imported and
    /// replicated writes must be counted before they are confirmed, or a migration could omit their snapshot.
    pub(super) fn publish_change_count(&self) {
        let changes = self.keyspace.changes.total;
        self.node.persistence.set_changes(changes);
    }

    /// Publishes whether the node has keys, which determines whether it may join a cluster or group.
    pub fn publish_has_keys(&self) {
        if let Some(cluster) = &self.node.cluster {
            cluster.set_holds_keys(
                self.keyspace
                    .dbs
                    .iter()
                    .any(|db| db.tables.visible_len() > 0),
            );
        }
    }
}

fn time_out_waiters(core: &mut Core) {
    for client in core.registries.blocked.timed_out(core.keyspace.now_ms) {
        finish_wait(core, client);
    }
}
