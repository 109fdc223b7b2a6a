//! Active expiry: removes expired keys, fields and members that no client accesses.
//!
//! Each tick starts a cycle through the databases. A cycle runs in short time slices between requests, so millions of
//! keys that expire together are removed quickly with little added latency.

use std::time::{Duration, Instant};

use almandine_storage::Databases;

use super::Core;
use crate::stats::{Stats, latency};

/// Buckets scanned between clock reads. A bucket holds up to 7 keys.
const BUCKETS_PER_STEP: usize = 8;
/// The cycle keeps scanning a table while each sample of this many steps finds at least `MIN_EXPIRED_PER_SAMPLE` keys.
const STEPS_PER_SAMPLE: usize = 8;
const MIN_EXPIRED_PER_SAMPLE: usize = 16;
/// Fields and members removed between clock reads.
const FIELDS_PER_STEP: usize = 4;
/// A slice lasts a third of the time since the previous one, within these bounds, so that expiry keeps up on a busy
/// node.
const SLICE_MIN: Duration = Duration::from_micros(5);
const SLICE_MAX: Duration = Duration::from_micros(500);

/// The position of the expiry cycle between slices.
#[derive(Debug, Default)]
pub struct Expiry {
    db: usize,
    /// Databases left in this cycle; 0 if no cycle is running.
    dbs_left: usize,
    /// Steps taken in the current sample.
    steps: usize,
    expired: usize,
    /// When the last slice of the running cycle ended.
    paused_at: Option<Instant>,
}

impl Expiry {
    /// Runs one step and returns false if the database is done for this cycle. Keys are found by scanning, fields by
    /// their earliest expiry time.
    fn step(&mut self, dbs: &mut Databases, stats: &mut Stats) -> bool {
        let db = &mut dbs[self.db];
        let fields = db.expire_fields(FIELDS_PER_STEP);
        stats.keyspace.expired_fields_active += fields.unwrap_or(0) as u64;
        if self.expired >= MIN_EXPIRED_PER_SAMPLE {
            (self.steps, self.expired) = (0, 0);
        }
        let scans_keys = db.expires() > 0 && self.steps < STEPS_PER_SAMPLE;
        if scans_keys {
            self.steps += 1;
            self.expired += db.expire_some(BUCKETS_PER_STEP);
        }
        scans_keys || fields.is_some()
    }

    fn next_db(&mut self, db_count: usize) {
        self.db = (self.db + 1) % db_count;
        (self.dbs_left, self.steps, self.expired) = (self.dbs_left - 1, 0, 0);
    }
}

impl Expiry {
    /// Starts a cycle and runs its first slice.
    pub(super) fn start_expiry_cycle(&mut self, core: &mut Core) {
        core.stats.keyspace.expiry_time_cap_reached += u64::from(self.is_expiring());
        self.dbs_left = core.keyspace.dbs.count();
        self.expire_slice(core);
    }

    /// Whether a cycle is running, so that [`Expiry::expire_slice`] should be called after pending requests.
    pub fn is_expiring(&self) -> bool {
        self.dbs_left > 0
    }

    /// Continues the cycle for one time slice.
    pub fn expire_slice(&mut self, core: &mut Core) {
        let paused_at = self.paused_at.take();
        if !may_expire(core) {
            self.dbs_left = 0;
            return;
        }
        let started = core.stats.now();
        let pause = started.saturating_duration_since(paused_at.unwrap_or(started));
        let deadline = started + (pause / 3).clamp(SLICE_MIN, SLICE_MAX);
        while self.is_expiring() {
            let has_more = match core.role.is_replica() {
                true => self.expire_local_key(core),
                false => self.step(&mut core.keyspace.dbs, &mut core.stats),
            };
            if !has_more {
                self.next_db(core.keyspace.dbs.count());
            } else if core.stats.now() > deadline {
                break;
            }
        }
        core.record_expired();
        core.notify_changes();
        let ended = core.stats.now();
        self.paused_at = self.is_expiring().then_some(ended);
        let took = ended.saturating_duration_since(started);
        core.stats.keyspace.expiry_time += took;
        core.stats
            .latency
            .record(latency::EXPIRE_CYCLE, took, core.keyspace.now_ms);
    }

    /// Removes one expired key that a client has written on this replica. Returns false if the database has none.
    fn expire_local_key(&mut self, core: &mut Core) -> bool {
        let db = self.db;
        let Some(key) = core
            .registries
            .local_ttls
            .pop_expired(db, core.keyspace.now_ms)
        else {
            return false;
        };
        core.keyspace.dbs.set_keeps_expired(false);
        // The lookup removes the key.
        core.keyspace.dbs[db].contains(&key);
        core.keyspace.dbs.set_keeps_expired(true);
        true
    }
}

/// Whether active expiry may run. A replica waits for its primary to delete the keys that came from there.
fn may_expire(core: &Core) -> bool {
    core.is_serving()
        && !core.has_suspended_script()
        && !core.registries.restore.is_held()
        && !core.consistency.suspends_expiry()
        && (!core.role.is_replica() || !core.registries.local_ttls.is_empty())
        && core.node.debug_flags.allows_active_expiry()
        && !core.node.pause.suspends_expiry(core.keyspace.now_ms)
}
