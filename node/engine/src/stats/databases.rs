//! The counters of each database, and the scan that measures their sizes.

use std::time::{Duration, Instant};

use almandine_storage::{Databases, Db};

const INTERVAL_MS: u64 = 1000;
/// The slice of a scan that a report or a new limit waits for.
const LONG_SLICE: Duration = Duration::from_millis(1);
const SHORT_SLICE: Duration = Duration::from_micros(250);
/// Buckets that are measured between two readings of the clock.
const BUCKETS: usize = 16;
/// After a scan of several slices, the next waits this many times as long as those took.
const REST_FACTOR: u32 = 200;
/// A tool that polls for the end of such a scan must not start the next.
const REST_MIN: Duration = Duration::from_secs(1);
/// How often a scan corrects the databases that have a limit, if no report starts one.
const CORRECTION_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, Default)]
pub struct Activity {
    /// A batch counts for the database that is selected after it.
    pub requests: u64,
    pub requests_per_second: u64,
    /// `requests` when the rate was measured.
    sampled: u64,
    pub evicted: u64,
    pub hits: u64,
    pub misses: u64,
}

#[derive(Debug, Clone, Default)]
pub struct DatabaseActivity {
    by_database: Vec<Activity>,
    sampled_ms: i64,
}

impl DatabaseActivity {
    #[inline]
    pub fn of(&mut self, db: usize) -> &mut Activity {
        if db >= self.by_database.len() {
            self.by_database.resize(db + 1, Activity::default());
        }
        &mut self.by_database[db]
    }

    pub fn get(&self, db: usize) -> Activity {
        self.by_database.get(db).copied().unwrap_or_default()
    }

    pub(super) fn tick(&mut self, now_ms: i64) {
        let elapsed = now_ms.abs_diff(self.sampled_ms);
        if elapsed >= INTERVAL_MS {
            self.sampled_ms = now_ms;
            for it in &mut self.by_database {
                let count = it.requests - std::mem::replace(&mut it.sampled, it.requests);
                it.requests_per_second = count * 1000 / elapsed;
            }
        }
    }
}

/// Measures one database after the other. It runs only for a report, or while a database has a limit.
#[derive(Debug)]
pub struct SizeScan {
    /// The database that is being measured.
    db: Option<usize>,
    /// Whether a database with a limit has yet to be measured.
    is_urgent: bool,
    took: Duration,
    rests_until: Instant,
    clock: fn() -> Instant,
}

impl SizeScan {
    pub(super) fn new(clock: fn() -> Instant) -> SizeScan {
        SizeScan {
            db: None,
            is_urgent: false,
            took: Duration::ZERO,
            rests_until: clock(),
            clock,
        }
    }

    pub fn is_running(&self) -> bool {
        self.db.is_some() || self.is_urgent
    }

    /// Starts a scan for a report, unless the last one is recent. It ends at once if there are few keys.
    pub fn request(&mut self, dbs: &mut Databases) {
        if !self.is_running() && (self.clock)() >= self.rests_until {
            self.step(dbs, LONG_SLICE);
        }
    }

    pub fn tick(&mut self, dbs: &mut Databases, has_limits: bool) {
        let is_awaited = |db: &Db| db.limit().is_some() && !db.is_measured();
        let is_due = || (self.clock)() >= self.rests_until + CORRECTION_INTERVAL;
        if has_limits && dbs.iter().any(is_awaited) {
            // Their limits do not apply yet, so they do not wait for their turn.
            let deadline = (self.clock)() + LONG_SLICE;
            for db in dbs.iter_mut() {
                while is_awaited(db) && (self.clock)() < deadline {
                    db.measure(BUCKETS);
                }
            }
            self.is_urgent = dbs.iter().any(is_awaited);
        } else {
            self.is_urgent = false;
            if self.db.is_some() || (has_limits && is_due()) {
                self.step(dbs, SHORT_SLICE);
            }
        }
    }

    fn step(&mut self, dbs: &mut Databases, slice: Duration) {
        let started = (self.clock)();
        let is_first = self.db.is_none();
        let mut db = self.db.unwrap_or(0);
        while db < dbs.count() {
            if dbs[db].is_empty() && dbs[db].limit().is_none() {
                db += 1;
                continue;
            }
            db += usize::from(dbs[db].measure(BUCKETS));
            if (self.clock)() >= started + slice {
                break;
            }
        }
        let now = (self.clock)();
        self.took += now - started;
        self.db = (db < dbs.count()).then_some(db);
        if self.db.is_none() {
            let took = std::mem::take(&mut self.took);
            let is_brief = is_first && took < LONG_SLICE;
            self.rests_until = if is_brief {
                now
            } else {
                now + (took * REST_FACTOR).max(REST_MIN)
            };
        }
    }
}
