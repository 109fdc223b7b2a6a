//! The shard's periodic work: timeouts, suspended scripts and searches, active expiry, client eviction and statistics.

use std::time::Duration;

use super::Shard;

/// How long a suspended script runs per tick. This is most of the tick interval.
const PROGRAM_SLICE: Duration = Duration::from_millis(8);

/// How long suspended vector searches run per tick. Checked only between search steps.
const SEARCH_SLICE: Duration = Duration::from_millis(4);

impl Shard {
    /// Runs the periodic work. Called every few milliseconds.
    pub fn tick(&mut self) {
        self.time_out_waiters();
        if self.is_busy() {
            return self.go_on_with_program(PROGRAM_SLICE);
        }
        self.go_on_with_searches();
        self.begin_expiry();
        // Client and replica buffers can grow without any write.
        self.note_excess();
        self.close_largest_clients();
        if self.others.blocked.acknowledgement_count() > 0 {
            self.serve_acknowledged();
        }
        if !self.cluster.lost.is_empty() {
            self.sweep();
        }
        self.tell_keys();
        self.note_expired();
        self.tell();
        self.absorb_tallies();
        self.stats.tick(&self.node.traffic, self.now_ms);
        self.node.saving.set_changes(self.changes.total);
    }

    /// Whether [`Shard::tick`] has work that should not wait for long, even if no request arrives.
    pub fn has_timed_work(&self) -> bool {
        self.is_busy()
            || !self.others.blocked.is_empty()
            || !self.cluster.lost.is_empty()
            || (!self.role.is_replica() && self.dbs.iter().any(|db| db.has_ttls()))
    }

    /// Publishes whether the node has keys, which determines whether it may join a cluster or group.
    pub fn tell_keys(&self) {
        // Slots are distributed over shards only if there are keys.
        if let Some(cluster) = &self.node.cluster
            && !self.is_spread()
        {
            cluster.set_holds_keys(self.dbs.iter().any(|db| !db.is_empty()));
        }
    }

    fn time_out_waiters(&mut self) {
        for client in self.others.blocked.overdue(self.now_ms) {
            self.time_out(client);
        }
        for client in self.others.blocked.due_again(self.now_ms) {
            self.run_again(client);
        }
    }

    /// Resumes suspended searches in turn by running their commands again.
    fn go_on_with_searches(&mut self) {
        let began = self.stats.now();
        while let Some(client) = self.others.searches.next() {
            if !self.others.blocked.contains(client) {
                self.others.searches.forget(client);
                continue;
            }
            self.run_again(client);
            if self.stats.now().saturating_duration_since(began) >= SEARCH_SLICE {
                return;
            }
        }
    }

    /// Records the keys and fields that have expired, for the journal, notifications and statistics.
    #[inline(always)]
    pub(super) fn note_expired(&mut self) {
        self.changes.note_expired(&mut self.dbs);
        self.stats.keyspace.expired += std::mem::take(&mut self.changes.expired);
        self.stats.keyspace.expired_fields += std::mem::take(&mut self.changes.expired_fields);
    }
}
