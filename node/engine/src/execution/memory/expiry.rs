//! Active expiry: removes expired keys, fields and members that no client accesses.
//!
//! Each tick starts a cycle through the databases. A cycle runs in short time slices between requests, so millions of
//! keys that expire together are removed quickly with little added latency.

use almandine_storage::Databases;

use crate::execution::Core;
use crate::execution::checks::own_writes::Writer;
use crate::process::scheduler::{Priority, Work};
use crate::stats::{Stats, latency};

/// Buckets scanned between clock reads. A bucket holds up to 7 keys.
const BUCKETS_PER_STEP: usize = 8;
/// The cycle keeps scanning a table while each sample of this many buckets finds at least `MIN_EXPIRED_PER_SAMPLE` keys.
const BUCKETS_PER_SAMPLE: usize = 64;
const MIN_EXPIRED_PER_SAMPLE: usize = 16;
/// Fields and members removed between clock reads.
const FIELDS_PER_STEP: usize = 4;
/// A cycle looks this far ahead for members that expire together, which is more than a tick.
const FORESIGHT_MS: i64 = 30;
/// How long reads on a replica wait at most for the primary to remove such members.
const PRIMARY_DELAY_MAX_MS: i64 = 5000;

/// The position of the expiry cycle between slices.
#[derive(Debug, Default)]
pub struct Expiry {
    db: usize,
    /// Databases left in this cycle; 0 if no cycle is running.
    dbs_left: usize,
    /// Buckets scanned in the current sample.
    buckets: usize,
    expired: usize,
    /// Since when a sorted set has too many expired members for one command to remove, or is about to.
    mass_expiry_since_ms: Option<i64>,
}

impl Expiry {
    /// Runs one step and returns false if the database is done for this cycle. Keys are found by scanning, fields by
    /// their earliest expiry time.
    fn step(&mut self, dbs: &mut Databases, stats: &mut Stats, buckets: usize) -> bool {
        let db = &mut dbs[self.db];
        let fields = db.expire_fields(FIELDS_PER_STEP);
        stats.keyspace.expired_fields_active += fields.unwrap_or(0) as u64;
        if self.expired >= MIN_EXPIRED_PER_SAMPLE {
            (self.buckets, self.expired) = (0, 0);
        }
        let scans_keys = db.expires() > 0 && self.buckets < BUCKETS_PER_SAMPLE;
        if scans_keys {
            self.buckets += buckets;
            self.expired += db.expire_some(buckets);
        }
        scans_keys || fields.is_some()
    }

    fn next_db(&mut self, db_count: usize) {
        self.db = (self.db + 1) % db_count;
        (self.dbs_left, self.buckets, self.expired) = (self.dbs_left - 1, 0, 0);
    }
}

impl Expiry {
    /// Starts a cycle.
    pub(in crate::execution) fn start_expiry_cycle(&mut self, core: &mut Core) {
        core.stats.keyspace.expiry_time_cap_reached += u64::from(self.is_expiring());
        self.dbs_left = core.keyspace.dbs.count();
        let now_ms = core.keyspace.now_ms;
        let has_mass_expiry = core
            .keyspace
            .dbs
            .iter_mut()
            .any(|db| db.has_mass_expiry(now_ms + FORESIGHT_MS));
        self.mass_expiry_since_ms = self
            .mass_expiry_since_ms
            .or(Some(now_ms))
            .filter(|_| has_mass_expiry);
    }

    #[inline]
    pub(in crate::execution) fn may_delay_requests(&self, core: &Core) -> bool {
        self.mass_expiry_since_ms.is_some_and(|since_ms| {
            if core.role.is_replica() {
                core.keyspace.now_ms - since_ms < PRIMARY_DELAY_MAX_MS
            } else {
                Writer::LazyExpiry.may_write(core)
            }
        })
    }

    /// Whether a cycle is running, so that [`Expiry::expire_slice`] should be called after pending requests.
    pub fn is_expiring(&self) -> bool {
        self.dbs_left > 0
    }

    /// Continues the cycle for one time slice.
    pub fn expire_slice(&mut self, core: &mut Core) {
        if !Writer::ActiveExpiry.may_write(core) {
            self.dbs_left = 0;
            return;
        }
        let slice = core.start_slice(Work::Expiry, Priority::Low);
        let buckets = if core.registries.has_indexes() {
            1
        } else {
            BUCKETS_PER_STEP
        };
        // While one database is restored, lookups keep the expired keys of all. This cycle removes those of the others.
        let is_restoring = core.registries.restore.is_held() && !core.role.is_replica();
        if is_restoring {
            core.keyspace.dbs.set_keeps_expired(false);
        }
        while self.is_expiring() {
            let has_more = if core.role.is_replica() {
                self.expire_local_key(core)
            } else {
                !core.registries.restore.locks(self.db)
                    && self.step(&mut core.keyspace.dbs, &mut core.stats, buckets)
            };
            if !has_more {
                self.next_db(core.keyspace.dbs.count());
            } else if core.is_over(&slice) {
                break;
            }
        }
        if is_restoring {
            core.keyspace.dbs.set_keeps_expired(true);
        }
        core.record_expired();
        core.notify_changes();
        let took = core.end_slice(&slice, self.is_expiring());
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
