//! Active expiry: keys, fields and members whose time is up are removed though nobody asks for them.
//!
//! Each tick begins a cycle through the databases. A cycle runs in short slices with requests in between, so millions of keys that
//! expire together go quickly and delay nobody by much.

use std::time::{Duration, Instant};

use almandine_storage::Databases;

use super::Shard;
use crate::stats::{Stats, latency};

/// Buckets of a table that are looked at between two looks at the clock; a bucket holds up to 7 keys.
const BUCKETS_PER_STEP: usize = 8;
/// The cycle stays with a table as long as so many steps find so many keys.
const STEPS_PER_SAMPLE: usize = 8;
const FOUND_TO_GO_ON: usize = 16;
/// Fields and members that are removed between two looks at the clock.
const FIELDS_PER_STEP: usize = 4;
/// A slice takes a third of the time that requests have taken since the last one, within these bounds: expiry keeps up with a
/// busy node.
const SLICE_MIN: Duration = Duration::from_micros(5);
const SLICE_MAX: Duration = Duration::from_micros(500);

/// Where the cycle stands between two slices.
#[derive(Debug, Default)]
pub(super) struct Expiry {
    db: usize,
    /// Databases that the cycle has yet to finish; 0 = it is over.
    dbs_left: usize,
    /// Steps of the running sample, and the keys that they have found.
    steps: usize,
    found: usize,
    /// When the last slice of a cycle ended that is not over.
    paused_at: Option<Instant>,
}

impl Expiry {
    /// False if the database has nothing more for this cycle. Keys are looked for; of fields the nearest time is known.
    fn step(&mut self, dbs: &mut Databases, stats: &mut Stats) -> bool {
        let db = &mut dbs[self.db];
        let fields = db.expire_fields(FIELDS_PER_STEP);
        stats.keyspace.expired_fields_unseen += fields.unwrap_or(0) as u64;
        if self.found >= FOUND_TO_GO_ON {
            (self.steps, self.found) = (0, 0);
        }
        let looks_for_keys = db.expires() > 0 && self.steps < STEPS_PER_SAMPLE;
        if looks_for_keys {
            self.steps += 1;
            self.found += db.expire_some(BUCKETS_PER_STEP);
        }
        looks_for_keys || fields.is_some()
    }

    fn next_db(&mut self, db_count: usize) {
        self.db = (self.db + 1) % db_count;
        (self.dbs_left, self.steps, self.found) = (self.dbs_left - 1, 0, 0);
    }
}

impl Shard {
    /// Begins a cycle, and runs its first slice.
    pub(super) fn begin_expiry(&mut self) {
        self.stats.keyspace.expiry_cut_short += u64::from(self.is_expiring());
        self.expiry.dbs_left = self.dbs.count();
        self.expire_slice();
    }

    /// Whether [`Shard::expire_slice`] is to be called once requests have had their turn.
    pub fn is_expiring(&self) -> bool {
        self.expiry.dbs_left > 0
    }

    /// Goes on with the cycle for some microseconds.
    pub fn expire_slice(&mut self) {
        let paused_at = self.expiry.paused_at.take();
        if !self.may_expire() {
            self.expiry.dbs_left = 0;
            return;
        }
        let began = self.stats.now();
        let pause = began.saturating_duration_since(paused_at.unwrap_or(began));
        let deadline = began + (pause / 3).clamp(SLICE_MIN, SLICE_MAX);
        while self.is_expiring() {
            if !self.expiry.step(&mut self.dbs, &mut self.stats) {
                self.expiry.next_db(self.dbs.count());
            } else if self.stats.now() > deadline {
                break;
            }
        }
        self.note_expired();
        self.tell();
        let ended = self.stats.now();
        self.expiry.paused_at = self.is_expiring().then_some(ended);
        let took = ended.saturating_duration_since(began);
        self.stats.keyspace.expiry_time += took;
        self.stats
            .latency
            .watch(latency::EXPIRE_CYCLE, took, self.now_ms);
    }

    /// On a replica keys expire when the primary says so.
    fn may_expire(&self) -> bool {
        self.is_serving()
            && !self.is_busy()
            && !self.consistency.holds_expiry_for_reads()
            && !self.role.is_replica()
            && self.node.switches.allow_expiry()
            && !self.node.pause.holds_expiry(self.now_ms)
    }
}
