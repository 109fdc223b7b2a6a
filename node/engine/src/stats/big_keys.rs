//! Finds the largest keys with a background scan that takes a bounded share of the command thread.
//!
//! The scan only nominates keys. Each is looked up again before it is reported, so a report never has a key that has
//! been deleted, has expired or has moved to another database or shard.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use almandine_storage::{Databases, KeySize};

use super::diagnosis::{KEYS_MAX, NAME_MAX};
use crate::process::scheduler::Priority;

/// After a slice, the scan waits this many times as long. The share thus also holds when one key overruns a slice.
const REST_FACTOR: u32 = 30;
/// Buckets scanned between two readings of the clock.
const STEPS: usize = 8;
/// The pause between two passes over the keyspace.
const PAUSE: Duration = Duration::from_secs(5);
/// How long a report may spend on measuring keys again. The remaining keys keep their size from the scan.
const REFRESH_TIME: Duration = Duration::from_micros(500);

#[derive(Debug, Clone)]
pub struct BigKey {
    pub db: usize,
    pub name: Vec<u8>,
    pub size: KeySize,
}

/// A scan and the largest keys that it has found.
#[derive(Debug)]
pub struct BigKeyScan {
    /// Largest first.
    keys: Vec<BigKey>,
    pass: Option<Pass>,
    /// The [`Databases::generation`] in which the last finished pass started, and when it finished.
    finished: Option<(u64, Instant)>,
    rests_until: Instant,
    /// Until then, a refresh measures no key again.
    refreshes_after: Option<Instant>,
}

/// One pass over all databases.
#[derive(Debug, Default)]
struct Pass {
    generation: u64,
    db: usize,
    cursor: u64,
    visited: usize,
}

impl BigKeyScan {
    pub(super) fn new(now: Instant) -> Self {
        BigKeyScan {
            keys: Vec::new(),
            pass: None,
            finished: None,
            rests_until: now,
            refreshes_after: None,
        }
    }

    pub(super) fn is_running(&self) -> bool {
        self.pass.is_some()
    }

    /// Whether a pass has covered the present dataset.
    fn is_complete(&self, dbs: &Databases) -> bool {
        self.finished
            .is_some_and(|(generation, _)| generation == dbs.generation())
    }

    /// Returns the progress from 0 to 99, or 100 once a pass has covered the present dataset.
    pub fn percent(&self, dbs: &Databases) -> usize {
        if self.is_complete(dbs) {
            return 100;
        }
        let total: usize = dbs.iter().map(|db| db.tables.visible_len()).sum();
        let pass = self.pass.as_ref();
        let pass = pass.filter(|pass| pass.generation == dbs.generation());
        pass.map_or(0, |pass| (pass.visited * 100 / total.max(1)).min(99))
    }

    /// Scans for one slice, if one is due.
    pub(super) fn step(&mut self, dbs: &Databases, now_ms: i64, clock: fn() -> Instant) {
        let started = clock();
        let is_recent = self.finished.is_some_and(|(_, at)| started < at + PAUSE);
        if started < self.rests_until || (is_recent && self.is_complete(dbs)) {
            return;
        }
        // A pass continues after a flush. Otherwise frequent flushes of one database would hide the keys of the next.
        let mut pass = self.pass.take().unwrap_or_else(|| {
            self.refresh(dbs, now_ms, clock);
            Pass {
                generation: dbs.generation(),
                ..Pass::default()
            }
        });
        let now = loop {
            for _ in 0..STEPS {
                self.scan_bucket(&mut pass, dbs, now_ms);
            }
            let now = clock();
            if pass.db == dbs.count() || now >= started + Priority::Normal.shortest() {
                break now;
            }
        };
        self.rests_until = now + (now - started) * REST_FACTOR;
        match pass.db == dbs.count() {
            true => self.finished = Some((pass.generation, now)),
            false => self.pass = Some(pass),
        }
    }

    fn scan_bucket(&mut self, pass: &mut Pass, dbs: &Databases, now_ms: i64) {
        if pass.db == dbs.count() {
            return;
        }
        pass.cursor =
            dbs[pass.db]
                .tables
                .visible_at(now_ms)
                .scan_sizes(pass.cursor, &mut |name, size| {
                    pass.visited += 1;
                    self.nominate(pass.db, name, size);
                });
        pass.db += usize::from(pass.cursor == 0);
    }

    fn nominate(&mut self, db: usize, name: &[u8], size: KeySize) {
        let smallest = self.keys.get(KEYS_MAX - 1);
        if smallest.is_some_and(|it| size.bytes <= it.size.bytes) || name.len() > NAME_MAX {
            return;
        }
        self.keys.retain(|key| key.db != db || key.name != name);
        let at = self.keys.partition_point(|it| it.size.bytes >= size.bytes);
        let name = name.to_vec();
        self.keys.insert(at, BigKey { db, name, size });
        self.keys.truncate(KEYS_MAX);
    }

    /// Drops the keys that no longer exist, and returns the others, largest first.
    pub(super) fn refresh(
        &mut self,
        dbs: &Databases,
        now_ms: i64,
        clock: fn() -> Instant,
    ) -> &[BigKey] {
        let started = clock();
        let is_resting = self.refreshes_after.is_some_and(|it| started < it);
        let deadline = started + REFRESH_TIME;
        self.keys.retain_mut(|key| {
            let db = &dbs[key.db];
            if is_resting || clock() > deadline {
                return db.tables.visible_at(now_ms).key_kind(&key.name) == Some(key.size.kind);
            }
            let size = db.tables.visible_at(now_ms).key_size(&key.name);
            size.map(|size| key.size = size).is_some()
        });
        // One huge list can take far longer than the deadline allows.
        let now = clock();
        if now > deadline + REFRESH_TIME {
            self.refreshes_after = Some(now + (now - started) * REST_FACTOR);
        }
        self.keys.sort_by_key(|key| Reverse(key.size.bytes));
        &self.keys
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::LazyLock;

    use almandine_storage::{Usage, Value};

    use super::*;
    use crate::commands::testing::Fixture;

    thread_local! {
        static ELAPSED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    }

    /// Advances by five microseconds on each read.
    fn clock() -> Instant {
        static START: LazyLock<Instant> = LazyLock::new(Instant::now);
        advance(Duration::from_micros(5));
        *START + ELAPSED.get()
    }

    fn advance(time: Duration) {
        ELAPSED.set(ELAPSED.get() + time);
    }

    fn put(dbs: &mut Databases, db: usize, name: &str, bytes: usize, expire_at: Option<i64>) {
        let value = Value::String(vec![b'x'; bytes]);
        assert!(dbs[db].load(name.as_bytes(), value, expire_at, Usage::Unknown));
    }

    /// Ticks every millisecond until the scan is complete. Returns the share of the time that it took.
    fn finish(scan: &mut BigKeyScan, dbs: &Databases) -> f64 {
        let (started, mut busy) = (ELAPSED.get(), Duration::ZERO);
        while scan.percent(dbs) < 100 {
            let before = ELAPSED.get();
            scan.step(dbs, 0, clock);
            busy += ELAPSED.get() - before;
            advance(Duration::from_millis(1));
        }
        busy.div_duration_f64(ELAPSED.get() - started)
    }

    fn largest(scan: &mut BigKeyScan, dbs: &Databases, now_ms: i64) -> Option<(usize, String)> {
        let key = scan.refresh(dbs, now_ms, clock).first()?;
        Some((key.db, String::from_utf8_lossy(&key.name).into_owned()))
    }

    #[test]
    fn finds_the_largest_key_with_a_small_share_of_the_time() {
        for mut dbs in [Fixture::new().dbs, Fixture::by_slot().dbs] {
            (0..50_000).for_each(|n| put(&mut dbs, 0, &format!("k{n}"), n % 100, None));
            put(&mut dbs, 0, "big", 5000, None);
            put(&mut dbs, 0, &"n".repeat(NAME_MAX + 1), 9000, None);
            let mut scan = BigKeyScan::new(clock());
            let share = finish(&mut scan, &dbs);
            assert!(share < 0.045, "{share}");
            assert_eq!(largest(&mut scan, &dbs, 0), Some((0, "big".into())));
            assert_eq!(scan.keys.len(), KEYS_MAX);
        }
    }

    #[test]
    fn follows_expiry_swaps_and_flushes() {
        let (mut dbs, mut scan) = (Fixture::new().dbs, BigKeyScan::new(clock()));
        put(&mut dbs, 0, "expiring", 9000, Some(10));
        put(&mut dbs, 1, "big", 5000, None);
        finish(&mut scan, &dbs);
        assert_eq!(largest(&mut scan, &dbs, 0), Some((0, "expiring".into())));
        assert_eq!(largest(&mut scan, &dbs, 20), Some((1, "big".into())));

        dbs.swap(1, 2);
        assert_eq!(largest(&mut scan, &dbs, 20), None);
        assert_eq!(scan.percent(&dbs), 0);
        finish(&mut scan, &dbs);
        assert_eq!(largest(&mut scan, &dbs, 20), Some((2, "big".into())));

        drop(dbs[2].take_all());
        assert_eq!(largest(&mut scan, &dbs, 20), None);
    }
}
