//! A hash table of fields with optional TTLs, plus the earliest expiry of each bucket.
//!
//! A marked pair stores its expiry as an 8-byte little-endian prefix of its value. A plain table therefore converts in
//! O(1).

use std::borrow::Cow;

use super::min_tree::{MinTree, NEVER};
use super::timed::Entry;
use crate::table::{self, Table};
use crate::{Pair, StrRef};

/// The table encoding of a hash with field TTLs.
#[derive(Debug)]
pub(super) struct Fields {
    table: Table<Pair>,
    /// Earliest expiry per bucket. Costs two bytes per field, where an ordered set would cost 27.
    nearest: MinTree,
    /// Unix time in milliseconds at the last look-up.
    pub(super) clock: i64,
}

/// Iterates over all fields, including expired ones.
#[derive(Debug, Clone)]
pub struct Iter<'a>(table::Iter<'a, Pair>);

impl<'a> Iterator for Iter<'a> {
    type Item = Entry<'a>;

    #[inline]
    fn next(&mut self) -> Option<Entry<'a>> {
        let pair = self.0.next()?;
        Some(entry(pair, self.0.was_marked()))
    }
}

impl Fields {
    /// Wraps a table in which no field has a TTL.
    pub(super) fn new(table: Table<Pair>) -> Self {
        Fields {
            table,
            nearest: MinTree::default(),
            clock: 0,
        }
    }

    pub(super) fn table(&self) -> &Table<Pair> {
        &self.table
    }

    pub(super) fn nearest(&self) -> Option<i64> {
        (self.table.marked() > 0).then(|| self.nearest.min())
    }

    /// Counts the fields that have expired at `now_ms`.
    pub(super) fn due(&self, now_ms: i64) -> usize {
        let (mut count, mut from) = (0, 0);
        while let Some(bucket) = self.nearest.find(from, now_ms) {
            self.visit_times(bucket, |_, time| count += usize::from(time <= now_ms));
            from = bucket + 1;
        }
        count
    }

    pub(super) fn iter(&self) -> Iter<'_> {
        Iter(self.table.iter())
    }

    /// Like [`Table::scan`], with expiries.
    pub(super) fn scan(&self, cursor: u64, visit: &mut dyn FnMut(Entry<'_>)) -> u64 {
        self.table.scan_marks(cursor, &mut |pair, is_marked| {
            visit(entry(pair, is_marked));
        })
    }

    pub(super) fn get(&self, field: &[u8]) -> Option<Entry<'_>> {
        let (pair, is_marked) = self.table.get_marked(self.table.hash(field), field)?;
        Some(entry(pair, is_marked))
    }

    /// Sets a field and its expiry. Returns whether it is new.
    pub(super) fn set(&mut self, field: &[u8], value: &[u8], time: Option<i64>) -> bool {
        let hash = self.table.hash(field);
        let found = self.table.get_marked(hash, field);
        let old = found.map(|(pair, is_marked)| entry(pair, is_marked).2);
        let value = behind(time, value);
        match self.table.get_mut_hashed(hash, field) {
            Some(pair) => pair.set_value(&value),
            None => {
                let buckets = self.table.buckets();
                self.table.insert_new(hash, Pair::new(field, &value));
                self.follow_table(buckets);
            }
        }
        self.note(hash, field, old.flatten(), time);
        old.is_none()
    }

    /// Sets a field's expiry, if the field exists.
    pub(super) fn set_time(&mut self, field: &[u8], time: Option<i64>) {
        let hash = self.table.hash(field);
        let Some((pair, is_marked)) = self.table.get_marked(hash, field) else {
            return;
        };
        let (old, value) = parts(pair, is_marked);
        if old == time {
            return;
        }
        let fresh = behind(time, value).into_owned();
        if let Some(pair) = self.table.get_mut_hashed(hash, field) {
            pair.set_value(&fresh);
        }
        self.note(hash, field, old, time);
    }

    /// Removes a field. Returns whether it existed.
    pub(super) fn remove(&mut self, field: &[u8]) -> bool {
        let hash = self.table.hash(field);
        let Some((pair, is_marked)) = self.table.get_marked(hash, field) else {
            return false;
        };
        let (time, _) = parts(pair, is_marked);
        let buckets = self.table.buckets();
        self.table.remove_hashed(hash, field);
        self.follow_table(buckets);
        self.retime(hash, time, None);
        true
    }

    /// Removes up to `limit` fields that have expired at `now_ms`, earliest first.
    pub(super) fn take_due(&mut self, now_ms: i64, most: usize, out: &mut Vec<Vec<u8>>) {
        let full = out.len().saturating_add(most);
        while out.len() < full
            && let Some(first) = self.nearest().filter(|first| *first <= now_ms)
            && let Some(bucket) = self.nearest.find(0, first)
        {
            let from = out.len();
            self.visit_times(bucket, |field, time| {
                if time == first && out.len() < full {
                    out.push(field.to_vec());
                }
            });
            for field in &out[from..] {
                self.remove(field);
            }
        }
    }

    /// Returns heap usage in bytes, excluding the pairs.
    pub(super) fn memory(&self) -> usize {
        size_of::<Self>() + self.table.memory() + self.nearest.memory()
    }

    /// Updates the mark and the bucket minimum after a field's expiry changed.
    fn note(&mut self, hash: u64, field: &[u8], old: Option<i64>, time: Option<i64>) {
        if old == time {
            return;
        }
        self.table.mark(hash, field, time.is_some());
        self.retime(hash, old, time);
    }

    /// Updates the minimum of the bucket for `hash` after `old` was replaced by `new`.
    fn retime(&mut self, hash: u64, old: Option<i64>, new: Option<i64>) {
        let bucket = self.table.index(hash);
        let nearest = self.nearest.get(bucket);
        match new {
            Some(new) if new <= nearest => self.nearest.set(bucket, new),
            _ if old == Some(nearest) => self.rescan(bucket),
            _ => {}
        }
    }

    /// Updates the minima after a bucket split or merge; `before` is the previous bucket count.
    fn follow_table(&mut self, before: usize) {
        let buckets = self.table.buckets();
        if buckets != before {
            let last = buckets.min(before);
            self.rescan(last);
            self.rescan(Table::<Pair>::parent(last));
            self.nearest.shrink_to(buckets);
        }
    }

    fn rescan(&mut self, bucket: usize) {
        let mut nearest = NEVER;
        if bucket < self.table.buckets() {
            self.visit_times(bucket, |_, time| nearest = nearest.min(time));
        }
        self.nearest.set(bucket, nearest);
    }

    /// Visits the fields in a bucket that have a TTL.
    fn visit_times(&self, bucket: usize, mut visit: impl FnMut(&[u8], i64)) {
        self.table.visit_bucket(bucket, |pair, _| pair.prefetch());
        self.table.visit_bucket(bucket, |pair, is_marked| {
            if is_marked && let (Some(time), _) = parts(pair, true) {
                visit(pair.key(), time);
            }
        });
    }
}

impl Clone for Fields {
    fn clone(&self) -> Self {
        // The cloned table has the same hash seed, but no marks and possibly fewer buckets.
        let mut copy = Fields::new(self.table.clone());
        copy.clock = self.clock;
        for bucket in 0..self.table.buckets() {
            self.visit_times(bucket, |field, time| {
                copy.note(self.table.hash(field), field, None, Some(time));
            });
        }
        copy
    }
}

fn entry(pair: &Pair, is_marked: bool) -> Entry<'_> {
    let (time, value) = parts(pair, is_marked);
    (StrRef::Bytes(pair.key()), StrRef::Bytes(value), time)
}

/// Splits a pair's stored value into expiry and value.
fn parts(pair: &Pair, is_marked: bool) -> (Option<i64>, &[u8]) {
    match pair.value().split_first_chunk() {
        Some((time, value)) if is_marked => (Some(i64::from_le_bytes(*time)), value),
        _ => (None, pair.value()),
    }
}

/// Prefixes a value with its expiry, if any.
fn behind(time: Option<i64>, value: &[u8]) -> Cow<'_, [u8]> {
    match time {
        None => Cow::Borrowed(value),
        Some(time) => Cow::Owned([time.to_le_bytes().as_slice(), value].concat()),
    }
}
