//! Estimates the bytes that the keys of one database take.
//!
//! A scan measures one key group after the other. A database with a limit also follows its writes, so that its figure
//! stays current between scans. It counts a key that is added or removed at once. A key that is edited in place is
//! *open*: its earlier size is noted, and the difference counts when the gauge *settles*.

use std::collections::HashMap;

use super::Db;
use crate::keyspace::entry::Entry;
use crate::keyspace::tables::{GROUPS, KeyHasher, Tables, has_scanned};
use crate::{Kind, ValueRef};

/// A key's share of its hash table.
const TABLE_BYTES: usize = 12;
/// Elements that are sampled from any collection.
const SAMPLES_MIN: usize = 5;
/// A larger collection has a sample for this many bytes, so that a few huge keys are measured closely.
const BYTES_PER_SAMPLE: usize = 16 << 10;
const SAMPLES_MAX: usize = 4096;
/// Measuring a collection takes time in proportion to its size. The gauge therefore settles only once requests may have
/// changed the open collections by their size divided by this, which also bounds the error.
const SETTLE_DIVISOR: usize = 64;
const OPEN_MAX: usize = 1024;
/// Keys whose median size stands for those that no scan has measured yet.
const TYPICAL_KEYS: usize = 15;

#[derive(Debug, Clone, Copy, Default)]
struct Tally {
    bytes: isize,
    keys: isize,
}

impl Tally {
    fn add(&mut self, bytes: isize, keys: isize) {
        self.bytes += bytes;
        self.keys += keys;
    }
}

#[derive(Debug, Default)]
pub(super) struct Gauge {
    /// The first key groups, as far as they have been measured.
    groups: Vec<Tally>,
    total: Tally,
    scan: Scan,
    limit: Option<Box<Limit>>,
}

#[derive(Debug, Default)]
struct Scan {
    cursor: u64,
    group: usize,
    /// What it has found in that group so far.
    found: Tally,
}

#[derive(Debug, Default)]
struct Limit {
    bytes: usize,
    /// The earlier size of each open key, by its hash.
    open: HashMap<u64, usize>,
    /// The bytes that requests may still add before the gauge settles.
    allowance: usize,
}

fn size_of_key(entry: &Entry) -> usize {
    let mut heap = entry.heap_memory(SAMPLES_MIN);
    let samples = (heap / BYTES_PER_SAMPLE).min(SAMPLES_MAX);
    if samples > SAMPLES_MIN && !matches!(entry.kind(), Kind::String | Kind::List) {
        heap = entry.heap_memory(samples);
    }
    let cold_parts = entry.value().map_or(0, ValueRef::cold_bytes);
    let cold = entry.cold().map_or(cold_parts, |cold| cold.size());
    TABLE_BYTES + entry.block_memory() + heap + cold
}

impl Gauge {
    #[inline]
    pub(super) fn follows_writes(&self) -> bool {
        self.limit.is_some()
    }

    pub(super) fn is_near_limit(&self) -> bool {
        let is_near = |limit: &Limit| self.total.bytes > (limit.bytes - limit.bytes / 8) as isize;
        self.limit.as_deref().is_some_and(is_near)
    }

    /// Discards all measurements, after the keys have been replaced or hidden.
    pub(super) fn forget(&mut self) {
        let limit = self.limit.take().map(|limit| limit.bytes);
        *self = Gauge::default();
        self.set_limit(limit);
    }

    /// Notes that the database is empty.
    pub(super) fn clear(&mut self) {
        self.forget();
        if self.follows_writes() {
            self.groups = vec![Tally::default(); GROUPS];
        }
    }

    fn set_limit(&mut self, bytes: Option<usize>) {
        match bytes {
            Some(bytes) => self.limit.get_or_insert_default().bytes = bytes,
            None => self.limit = None,
        }
    }

    fn add(&mut self, hash: u64, bytes: isize, keys: isize) {
        if let Some(group) = self.groups.get_mut(KeyHasher::group(hash)) {
            group.add(bytes, keys);
            self.total.add(bytes, keys);
        }
        // The scan's result replaces the group's tally, so it must include the changes behind its cursor.
        if KeyHasher::group(hash) == self.scan.group && has_scanned(self.scan.cursor, hash) {
            self.scan.found.add(bytes, keys);
        }
    }

    /// Counts a key that has entered the tables.
    pub(super) fn added(&mut self, hash: u64, entry: &Entry) {
        self.add(hash, size_of_key(entry) as isize, 1);
    }

    /// Stops counting a key that leaves the tables.
    pub(super) fn removed(&mut self, hash: u64, entry: &Entry) {
        let limit = self.limit.as_mut().filter(|limit| !limit.open.is_empty());
        let earlier = limit.and_then(|limit| limit.open.remove(&hash));
        let bytes = earlier.unwrap_or_else(|| size_of_key(entry));
        self.add(hash, -(bytes as isize), -1);
    }

    /// Counts another representation of a key's value.
    pub(super) fn replaced(&mut self, hash: u64, old: &Entry, new: &Entry) {
        self.removed(hash, old);
        self.added(hash, new);
    }

    /// Ends the scan of the groups before `next`.
    fn finish_groups(&mut self, next: usize) {
        for group in self.scan.group..next {
            let found = std::mem::take(&mut self.scan.found);
            if group == self.groups.len() {
                self.groups.push(Tally::default());
            }
            let old = std::mem::replace(&mut self.groups[group], found);
            self.total
                .add(found.bytes - old.bytes, found.keys - old.keys);
        }
        self.scan.group = next % GROUPS;
    }
}

impl Db {
    /// Returns the limit in bytes that [`Db::set_limit`] has set.
    #[inline]
    pub fn limit(&self) -> Option<usize> {
        self.gauge.limit.as_ref().map(|limit| limit.bytes)
    }

    /// Sets the limit that [`Db::excess`] refers to. The caller enforces it.
    pub fn set_limit(&mut self, bytes: Option<usize>) {
        let is_new = bytes.is_some() && !self.gauge.follows_writes();
        self.gauge.set_limit(bytes);
        if is_new && self.tables.visible_len() == 0 {
            self.gauge.clear();
        } else if is_new {
            self.gauge.forget();
        }
    }

    /// Whether less than an eighth of the limit is free.
    pub(crate) fn is_near_limit(&self) -> bool {
        self.gauge.is_near_limit()
    }

    /// Whether a scan has covered all keys since they were loaded, or the limit was set.
    #[inline]
    pub fn is_measured(&self) -> bool {
        self.gauge.groups.len() == GROUPS
    }

    /// Returns the bytes above the limit. A database that has not been measured has none, so that no guess evicts a key.
    #[inline]
    pub fn excess(&self) -> usize {
        let bytes = usize::try_from(self.gauge.total.bytes).unwrap_or(0);
        let limit = self.limit().filter(|_| self.is_measured());
        limit.map_or(0, |limit| bytes.saturating_sub(limit))
    }

    /// Whether [`Db::excess`] is 0, and [`Db::charge`] would not change that.
    #[inline]
    pub fn is_surely_within_limit(&self) -> bool {
        let is_within =
            |limit: &Limit| limit.open.is_empty() && self.gauge.total.bytes as usize <= limit.bytes;
        self.gauge.limit.as_deref().is_none_or(is_within)
    }

    /// Notes that up to `bytes` may have changed, and settles the gauge if that is due.
    #[inline]
    pub fn charge(&mut self, bytes: usize) {
        if let Some(limit) = &mut self.gauge.limit
            && !limit.open.is_empty()
        {
            limit.allowance = limit.allowance.saturating_sub(bytes);
            if limit.allowance == 0 {
                self.settle();
            }
        }
    }

    fn settle(&mut self) {
        let Some(limit) = &mut self.gauge.limit else {
            return;
        };
        limit.allowance = 0;
        let (mut open, hasher) = (std::mem::take(&mut limit.open), self.tables.hasher());
        for (hash, earlier) in open.drain() {
            let is_match = |entry: &Entry| hasher.hash(entry.key()) == hash;
            let bytes = self.tables.get_where(hash, is_match).map_or(0, size_of_key);
            self.gauge.add(hash, bytes as isize - earlier as isize, 0);
        }
        if let Some(limit) = &mut self.gauge.limit {
            // The map keeps its capacity.
            limit.open = open;
        }
    }

    /// Whether the gauge follows the writes of a key with this hash. Copies in hidden slots count on their own shard.
    #[inline]
    pub(super) fn is_gauged(&self, hash: u64) -> bool {
        self.gauge.follows_writes() && !self.tables.hides_hash(hash)
    }

    /// Must precede an edit that may change the size of a key.
    #[inline]
    pub(super) fn open(&mut self, hash: u64, key: &[u8]) {
        if self.is_gauged(hash) {
            self.note_size(hash, key);
        }
    }

    /// Like [`Db::open`], without a hash at hand.
    #[inline]
    pub(super) fn open_key(&mut self, key: &[u8]) {
        if self.gauge.follows_writes() {
            self.open(self.tables.hash(key), key);
        }
    }

    /// Stops counting a key that has left the tables.
    pub(super) fn uncount(&mut self, entry: &Entry) {
        let hash = self.tables.hash(entry.key());
        if self.is_gauged(hash) {
            self.gauge.removed(hash, entry);
        }
    }

    fn note_size(&mut self, hash: u64, key: &[u8]) {
        let is_full = |limit: &Limit| limit.open.len() >= OPEN_MAX;
        if self.gauge.limit.as_deref().is_some_and(is_full) {
            self.settle();
        }
        if let Some(limit) = &mut self.gauge.limit
            && !limit.open.contains_key(&hash)
            && let Some(entry) = self.tables.get_hashed(hash, key)
        {
            let bytes = size_of_key(entry);
            limit.open.insert(hash, bytes);
            // A string is measured in constant time, and a short request can make it huge.
            if entry.kind() != Kind::String {
                limit.allowance += bytes / SETTLE_DIVISOR;
            }
        }
    }

    /// Measures the keys in the next `buckets` buckets. Returns whether that has finished a scan of the database.
    pub fn measure(&mut self, buckets: usize) -> bool {
        self.settle();
        let (tables, gauge) = (&self.tables, &mut self.gauge);
        let must_be_exact = gauge.follows_writes();
        for scanned in 0.. {
            let Some(group) = tables.group_at(gauge.scan.cursor) else {
                break;
            };
            gauge.finish_groups(group);
            if scanned == buckets {
                return false;
            }
            let Scan { cursor, found, .. } = &mut gauge.scan;
            *cursor = tables.scan(*cursor, &mut |entry| {
                // A table that has shrunk repeats some keys.
                let is_repeated = must_be_exact && has_scanned(*cursor, tables.hash(entry.key()));
                if !is_repeated && !tables.hides_key(entry.key()) {
                    found.add(size_of_key(entry) as isize, 1);
                }
            });
            if *cursor == 0 {
                break;
            }
        }
        gauge.scan.cursor = 0;
        gauge.finish_groups(GROUPS);
        true
    }

    /// Estimates the bytes of the keys outside hidden slots, including their values in the tier.
    pub fn bytes(&self) -> usize {
        let Tally { bytes, keys } = self.gauge.total;
        let unmeasured = self.tables.visible_len() as isize - keys;
        let bytes = match unmeasured {
            _ if self.tables.visible_len() == 0 => 0,
            0 => bytes,
            _ => bytes + unmeasured * typical_size(&self.tables) as isize,
        };
        usize::try_from(bytes).unwrap_or(0)
    }
}

fn typical_size(tables: &Tables<Entry>) -> usize {
    let mut sizes = Vec::from_iter(tables.records().take(TYPICAL_KEYS).map(size_of_key));
    sizes.sort_unstable();
    let median = sizes.get(sizes.len().saturating_sub(1) / 2);
    median.copied().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::tables::tests::LAYOUTS;
    use crate::{Access, Databases, Hash, Layout, Rng, Thresholds, Ttl, Value};

    fn write_at_random(db: &mut Db, rng: &mut Rng) {
        let key = format!("key {}", rng.below(300)).into_bytes();
        let value = vec![b'x'; [3, 40, 900, 5000][rng.below(4)]];
        match rng.below(11) {
            0 => db.set_string(&key, &value, Ttl::Clear),
            1 => db.set_string(&key, &value, Ttl::At(rng.below(40) as i64 + 1)),
            2 => db.insert(&key, Value::String(value), None),
            3 => drop(db.delete(&key)),
            4 => drop(db.take(&key)),
            5 => drop(db.set_expire_at(&key, Some(1000))),
            6 => drop(db.edit_string(&key, |it| it.extend(value), |()| true)),
            7 => drop(db.expire_some(4)),
            8 if db.kind(&key).is_none_or(|it| it == Kind::String) => db.set_int(&key, 7),
            _ => {
                if let Ok(hash) = db.get_or_create::<Hash>(&key) {
                    let field = rng.below(50).to_string();
                    hash.set(field.as_bytes(), &value, &Thresholds::default(), rng);
                }
            }
        }
    }

    #[test]
    fn following_the_writes_agrees_with_a_scan() {
        for layout in LAYOUTS {
            let (mut dbs, mut rng) = (Databases::new(1, layout, 1), Rng::new(1));
            dbs[0].set_limit(Some(0));
            for now_ms in 0..40 {
                dbs.set_now(now_ms, Access::default());
                (0..200).for_each(|_| write_at_random(&mut dbs[0], &mut rng));
                dbs[0].charge(usize::MAX);
                let followed = dbs[0].excess();
                while !dbs[0].measure(3) {}
                let sizes = dbs[0].tables.records().map(size_of_key);
                assert_eq!([followed, dbs[0].bytes()], [sizes.sum::<usize>(); 2]);
            }
        }
    }

    #[test]
    fn a_scan_includes_the_writes_behind_its_cursor() {
        for layout in LAYOUTS.into_iter().chain([Layout::BySlot(|_| 7)]) {
            let (mut dbs, mut rng) = (Databases::new(1, layout, 1), Rng::new(2));
            let db = &mut dbs[0];
            (0..3000).for_each(|key| db.set_int(format!("old {key}").as_bytes(), 1));
            db.set_limit(Some(0));
            let mut deleted = 0;
            while !db.measure(1) {
                write_at_random(db, &mut rng);
                for _ in 0..8 {
                    db.delete(format!("old {deleted}").as_bytes());
                    deleted += 1;
                }
            }
            assert_eq!(
                db.excess(),
                db.tables.records().map(size_of_key).sum::<usize>()
            );
        }
    }

    #[test]
    fn a_new_limit_applies_only_after_a_scan() {
        let mut dbs = Databases::new(1, LAYOUTS[0], 1);
        dbs[0].set_string(b"key", &[b'x'; 5000], Ttl::Clear);
        dbs[0].set_limit(Some(1000));
        assert_eq!(dbs[0].excess(), 0);
        while !dbs[0].measure(1) {}
        assert!(dbs[0].excess() > 4000);
    }
}
