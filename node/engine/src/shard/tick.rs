//! The command thread's periodic work: timeouts, suspended scripts and searches, active expiry, client eviction and
//! statistics.

use std::time::Duration;

use super::Shard;

/// How long a suspended script runs per tick. This is most of the tick interval.
const SCRIPT_SLICE: Duration = Duration::from_millis(8);

/// How long suspended vector searches run per tick. Checked only between search steps.
const SEARCH_SLICE: Duration = Duration::from_millis(4);

impl Shard {
    /// Runs the periodic work. Called every few milliseconds.
    pub fn tick(&mut self) {
        self.time_out_waiters();
        if self.has_suspended_script() {
            return self.resume_script(SCRIPT_SLICE);
        }
        self.tick_settings();
        self.journal_scripts();
        for client in self.registries.blocked.due_retries(self.now_ms) {
            self.retry_blocked(client);
        }
        self.resume_searches();
        self.start_expiry_cycle();
        // Client and replica buffers can grow without any write.
        self.check_maxmemory();
        self.evict_clients();
        if self.registries.blocked.acknowledgement_count() > 0 {
            self.serve_acknowledged();
        }
        self.delete_unowned_keys();
        self.publish_has_keys();
        self.record_expired();
        self.notify_changes();
        self.round_buffers.free_if_idle(self.now_ms);
        self.stats.expire_hot_keys(self.now_ms, &self.params);
        self.stats.tick(&self.node.traffic, self.now_ms);
        self.node.persistence.set_changes(self.changes.total);
    }

    /// Whether [`Shard::tick`] has work that should not wait for long, even if no request arrives.
    pub fn has_timed_work(&self) -> bool {
        self.has_suspended_script()
            || !self.registries.blocked.is_empty()
            || !self.slot_transfers.is_idle()
            || (!self.role.is_replica() && self.dbs.iter().any(|db| db.has_ttls()))
    }

    /// Publishes whether the node has keys, which determines whether it may join a cluster or group.
    pub fn publish_has_keys(&self) {
        if let Some(cluster) = &self.node.cluster {
            cluster.set_holds_keys(self.dbs.iter().any(|db| db.visible_len() > 0));
        }
    }

    fn time_out_waiters(&mut self) {
        for client in self.registries.blocked.timed_out(self.now_ms) {
            self.finish_wait(client);
        }
    }

    /// Resumes suspended searches in turn by running their commands again.
    fn resume_searches(&mut self) {
        let started = self.stats.now();
        while let Some(client) = self.registries.searches.next() {
            if !self.registries.blocked.contains(client) {
                self.registries.searches.cancel(client);
                continue;
            }
            self.retry_blocked(client);
            if self.stats.now().saturating_duration_since(started) >= SEARCH_SLICE {
                return;
            }
        }
    }

    /// Records the keys and fields that have expired, for the journal, notifications and statistics.
    #[inline(always)]
    pub(super) fn record_expired(&mut self) {
        self.changes.record_expired(&mut self.dbs);
        self.stats.keyspace.expired += std::mem::take(&mut self.changes.expired);
        self.stats.keyspace.expired_fields += std::mem::take(&mut self.changes.expired_fields);
    }
}
