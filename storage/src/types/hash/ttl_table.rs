//! A hash table of fields with optional TTLs, plus the earliest expiry of each bucket.
//!
//! The table's per-record mark bit is set if the field has a TTL. Such a pair stores its expiry as an 8-byte
//! little-endian prefix of its value. A plain table therefore converts in O(1).

use std::borrow::Cow;

use super::min_tree::{MinTree, NEVER};
use super::ttl_hash::Entry;
use crate::primitives::compaction::{Compact, CompactInSteps, Compactor, Cursor};
use crate::primitives::table::{self, Table};
use crate::{Pair, StrRef};

/// The table encoding of a hash with field TTLs.
#[derive(Debug)]
pub(super) struct TtlTable {
    table: Table<Pair>,
    /// Earliest expiry per bucket. Costs two bytes per field, where an ordered set would cost 27.
    min_expiry: MinTree,
    /// Unix time in milliseconds at the last lookup.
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

impl TtlTable {
    /// Wraps a table in which no field has a TTL.
    pub(super) fn new(table: Table<Pair>) -> Self {
        TtlTable {
            table,
            min_expiry: MinTree::default(),
            clock: 0,
        }
    }

    pub(super) fn table(&self) -> &Table<Pair> {
        &self.table
    }

    pub(super) fn min_expiry(&self) -> Option<i64> {
        (self.table.marked() > 0).then(|| self.min_expiry.min())
    }

    /// Counts the fields that have expired at `now_ms`.
    pub(super) fn count_expired(&self, now_ms: i64) -> usize {
        let mut count = 0;
        self.visit_due(now_ms, |_, _| count += 1);
        count
    }

    /// Visits the fields that expire by `time_ms`, with their expiries.
    pub(super) fn visit_due(&self, time_ms: i64, mut visit: impl FnMut(&[u8], i64)) {
        let mut from = 0;
        while let Some(bucket) = self.min_expiry.find(from, time_ms) {
            self.visit_expiries(bucket, |field, expiry| {
                if expiry <= time_ms {
                    visit(field, expiry);
                }
            });
            from = bucket + 1;
        }
    }

    pub(super) fn freeze(&mut self) -> TtlTable {
        TtlTable {
            table: self.table.freeze(),
            min_expiry: self.min_expiry.clone(),
            clock: self.clock,
        }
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
        let (pair, is_marked) = self.table.get_with_mark(self.table.hash(field), field)?;
        Some(entry(pair, is_marked))
    }

    /// Sets a field and its expiry. Returns whether it is new.
    pub(super) fn set(&mut self, field: &[u8], value: &[u8], expiry: Option<i64>) -> bool {
        let hash = self.table.hash(field);
        let found = self.table.get_with_mark(hash, field);
        let old = found.map(|(pair, is_marked)| entry(pair, is_marked).2);
        let value = encode_value(expiry, value);
        match self.table.get_mut_hashed(hash, field) {
            Some(pair) => pair.set_value(&value),
            None => {
                let buckets = self.table.buckets();
                self.table.insert_new(hash, Pair::new(field, &value));
                self.handle_resize(buckets);
            }
        }
        self.track_expiry(hash, field, old.flatten(), expiry);
        old.is_none()
    }

    /// Sets a field's expiry, if the field exists.
    pub(super) fn set_expiry(&mut self, field: &[u8], expiry: Option<i64>) {
        let hash = self.table.hash(field);
        let Some((pair, is_marked)) = self.table.get_with_mark(hash, field) else {
            return;
        };
        let (old, value) = decode_value(pair, is_marked);
        if old == expiry {
            return;
        }
        let encoded = encode_value(expiry, value).into_owned();
        if let Some(pair) = self.table.get_mut_hashed(hash, field) {
            pair.set_value(&encoded);
        }
        self.track_expiry(hash, field, old, expiry);
    }

    /// Removes a field. Returns whether it existed.
    pub(super) fn remove(&mut self, field: &[u8]) -> bool {
        let hash = self.table.hash(field);
        let Some((pair, is_marked)) = self.table.get_with_mark(hash, field) else {
            return false;
        };
        let (expiry, _) = decode_value(pair, is_marked);
        let buckets = self.table.buckets();
        self.table.remove_hashed(hash, field);
        self.handle_resize(buckets);
        self.update_bucket_min(hash, expiry, None);
        true
    }

    /// Removes up to `limit` fields that have expired at `now_ms`, earliest first.
    pub(super) fn remove_expired(&mut self, now_ms: i64, limit: usize, out: &mut Vec<Vec<u8>>) {
        let max_len = out.len().saturating_add(limit);
        while out.len() < max_len
            && let Some(first) = self.min_expiry().filter(|first| *first <= now_ms)
            && let Some(bucket) = self.min_expiry.find(0, first)
        {
            let from = out.len();
            self.visit_expiries(bucket, |field, expiry| {
                if expiry == first && out.len() < max_len {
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
        size_of::<Self>() + self.table.memory() + self.min_expiry.memory()
    }

    /// Updates the mark and the bucket minimum after a field's expiry changed.
    fn track_expiry(&mut self, hash: u64, field: &[u8], old: Option<i64>, expiry: Option<i64>) {
        if old == expiry {
            return;
        }
        self.table.mark(hash, field, expiry.is_some());
        self.update_bucket_min(hash, old, expiry);
    }

    /// Updates the minimum of the bucket for `hash` after `old` was replaced by `new`.
    fn update_bucket_min(&mut self, hash: u64, old: Option<i64>, new: Option<i64>) {
        let bucket = self.table.index(hash);
        let min_expiry = self.min_expiry.get(bucket);
        match new {
            Some(new) if new <= min_expiry => self.min_expiry.set(bucket, new),
            _ if old == Some(min_expiry) => self.rescan(bucket),
            _ => {}
        }
    }

    /// Updates the minima after a resize; `before` is the previous bucket count. The table resizes one bucket at a
    /// time: its last bucket splits from, or merges into, a `parent` bucket.
    fn handle_resize(&mut self, before: usize) {
        let buckets = self.table.buckets();
        if buckets != before {
            let last = buckets.min(before);
            self.rescan(last);
            self.rescan(Table::<Pair>::parent(last));
            self.min_expiry.shrink_to(buckets);
        }
    }

    fn rescan(&mut self, bucket: usize) {
        let mut min_expiry = NEVER;
        if bucket < self.table.buckets() {
            self.visit_expiries(bucket, |_, expiry| min_expiry = min_expiry.min(expiry));
        }
        self.min_expiry.set(bucket, min_expiry);
    }

    /// Visits the fields in a bucket that have a TTL.
    fn visit_expiries(&self, bucket: usize, mut visit: impl FnMut(&[u8], i64)) {
        self.table.visit_bucket(bucket, |pair, _| pair.prefetch());
        self.table.visit_bucket(bucket, |pair, is_marked| {
            if is_marked && let (Some(expiry), _) = decode_value(pair, true) {
                visit(pair.key(), expiry);
            }
        });
    }
}

impl Clone for TtlTable {
    fn clone(&self) -> Self {
        // The cloned table has the same hash seed, but no marks and possibly fewer buckets.
        let mut copy = TtlTable::new(self.table.clone());
        copy.clock = self.clock;
        for bucket in 0..self.table.buckets() {
            self.visit_expiries(bucket, |field, expiry| {
                copy.track_expiry(self.table.hash(field), field, None, Some(expiry));
            });
        }
        copy
    }
}

fn entry(pair: &Pair, is_marked: bool) -> Entry<'_> {
    let (expiry, value) = decode_value(pair, is_marked);
    (StrRef::Bytes(pair.key()), StrRef::Bytes(value), expiry)
}

/// Splits a pair's stored value into expiry and value.
fn decode_value(pair: &Pair, is_marked: bool) -> (Option<i64>, &[u8]) {
    match pair.value().split_first_chunk() {
        Some((expiry, value)) if is_marked => (Some(i64::from_le_bytes(*expiry)), value),
        _ => (None, pair.value()),
    }
}

/// Prefixes a value with its expiry, if any.
fn encode_value(expiry: Option<i64>, value: &[u8]) -> Cow<'_, [u8]> {
    match expiry {
        None => Cow::Borrowed(value),
        Some(expiry) => Cow::Owned([expiry.to_le_bytes().as_slice(), value].concat()),
    }
}

impl CompactInSteps for TtlTable {
    fn compact_step(&mut self, at: &mut Cursor, compactor: &mut Compactor) -> bool {
        if at.position == 0 {
            self.min_expiry.compact(compactor);
        }
        self.table.compact_step(at, compactor)
    }
}

impl TtlTable {
    pub(super) fn has_due_buckets(&self, time_ms: i64, count: usize) -> bool {
        (0..count)
            .try_fold(0, |from, _| Some(self.min_expiry.find(from, time_ms)? + 1))
            .is_some()
    }
}
