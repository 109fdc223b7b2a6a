//! The keys with a TTL that clients have written on a writable replica. The primary will never send their deletions,
//! so the replica expires them itself. A key is the primary's again once the replication stream changes it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use almandine_storage::Databases;

#[derive(Debug, Default)]
pub struct LocalTtls {
    /// Whether the current changes come from the clients of a writable replica.
    pub is_recording: bool,
    /// Has no empty schedules.
    by_db: BTreeMap<usize, Schedule>,
}

/// The keys of one database and their expiry times, in Unix milliseconds.
#[derive(Debug, Default)]
struct Schedule {
    by_key: HashMap<Arc<[u8]>, i64>,
    by_time: BTreeSet<(i64, Arc<[u8]>)>,
}

impl LocalTtls {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.by_db.is_empty()
    }

    /// Schedules or unschedules a key after a change.
    pub fn changed(&mut self, dbs: &Databases, db: usize, key: &[u8]) {
        self.remove(db, key);
        if self.is_recording
            && let Some(Some(at)) = dbs[db].tables.stored_expire_at(key)
        {
            let (schedule, key) = (self.by_db.entry(db).or_default(), Arc::<[u8]>::from(key));
            schedule.by_key.insert(key.clone(), at);
            schedule.by_time.insert((at, key));
        }
    }

    /// Unschedules and returns a key of `db` that has expired.
    pub fn pop_expired(&mut self, db: usize, now_ms: i64) -> Option<Arc<[u8]>> {
        let first = self.by_db.get(&db)?.by_time.first();
        let (_, key) = first.filter(|(at, _)| *at <= now_ms)?.clone();
        self.remove(db, &key);
        Some(key)
    }

    fn remove(&mut self, db: usize, key: &[u8]) {
        if let Some(schedule) = self.by_db.get_mut(&db)
            && let Some((key, at)) = schedule.by_key.remove_entry(key)
        {
            schedule.by_time.remove(&(at, key));
            if schedule.by_key.is_empty() {
                self.clear_db(db);
            }
        }
    }

    pub fn clear_db(&mut self, db: usize) {
        self.by_db.remove(&db);
    }

    pub fn clear(&mut self) {
        self.by_db.clear();
    }

    /// Mirrors SWAPDB.
    pub fn swap(&mut self, a: usize, b: usize) {
        for (db, schedule) in [(b, self.by_db.remove(&a)), (a, self.by_db.remove(&b))] {
            self.by_db.extend(schedule.map(|schedule| (db, schedule)));
        }
    }
}
