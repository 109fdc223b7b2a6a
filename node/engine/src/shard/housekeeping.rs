//! What a shard does by itself: expiry (expiry.rs), clients that have waited long enough.

use std::time::Duration;

use super::Shard;

/// How long a program that rests runs each time: most of the time between two calls.
const PROGRAM_SLICE: Duration = Duration::from_millis(8);

/// How long searches in vector sets go on each time, by whole turns.
const SEARCH_SLICE: Duration = Duration::from_millis(4);

impl Shard {
    /// Removes keys whose time is up, and answers clients that have waited long enough. Called every few milliseconds.
    pub fn tick(&mut self) {
        self.time_out_waiters();
        if self.is_busy() {
            return self.go_on_with_program(PROGRAM_SLICE);
        }
        self.go_on_with_searches();
        self.begin_expiry();
        // What is held for clients and replicas may have grown though nobody writes.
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

    /// Others must know whether the node has keys of its own before it joins them.
    pub fn tell_keys(&self) {
        // Slots are spread only if there are keys.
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

    /// Searches that rest go on, one after the other: their commands run again.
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

    /// Journals and tells what look-ups have found expired.
    #[inline(always)]
    pub(super) fn note_expired(&mut self) {
        self.changes.note_expired(&mut self.dbs);
        self.stats.keyspace.expired += std::mem::take(&mut self.changes.expired);
        self.stats.keyspace.expired_fields += std::mem::take(&mut self.changes.expired_fields);
    }
}
