//! A table of fields some of which have times to live, and the nearest time of each of its buckets.
//!
//! A pair that is marked in the table has a time, which stands before its value, eight bytes, little endian. So a table
//! without times becomes one of these as it stands, however large it is.

use std::borrow::Cow;

use super::min_tree::{MinTree, NEVER};
use super::timed::Entry;
use crate::table::{self, Table};
use crate::{Pair, StrRef};

/// See the module.
#[derive(Debug)]
pub(super) struct Fields {
    table: Table<Pair>,
    /// By bucket: two bytes a field, where an ordered set of all times would take 27.
    nearest: MinTree,
    /// Unix time in milliseconds at the last look-up.
    pub(super) clock: i64,
}

/// All fields.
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
    /// None of the fields has a time.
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

    /// The nearest time.
    pub(super) fn nearest(&self) -> Option<i64> {
        (self.table.marked() > 0).then(|| self.nearest.min())
    }

    /// How many fields have times up to `now_ms`.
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

    /// As [`Table::scan`].
    pub(super) fn scan(&self, cursor: u64, visit: &mut dyn FnMut(Entry<'_>)) -> u64 {
        self.table.scan_marks(cursor, &mut |pair, is_marked| {
            visit(entry(pair, is_marked));
        })
    }

    pub(super) fn get(&self, field: &[u8]) -> Option<Entry<'_>> {
        let (pair, is_marked) = self.table.get_marked(self.table.hash(field), field)?;
        Some(entry(pair, is_marked))
    }

    /// Sets a field with its time; true if it is new.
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

    /// Gives a field another time, if it is there.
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

    /// Takes a field out; false if it was not there.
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

    /// Takes out up to about `most` fields whose time is up at `now_ms`, those of the earliest times first.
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

    /// Bytes on the heap, without the pairs.
    pub(super) fn memory(&self) -> usize {
        size_of::<Self>() + self.table.memory() + self.nearest.memory()
    }

    /// A field has another time than before.
    fn note(&mut self, hash: u64, field: &[u8], old: Option<i64>, time: Option<i64>) {
        if old == time {
            return;
        }
        self.table.mark(hash, field, time.is_some());
        self.retime(hash, old, time);
    }

    /// The bucket of `hash` holds the time `new` in place of `old`.
    fn retime(&mut self, hash: u64, old: Option<i64>, new: Option<i64>) {
        let bucket = self.table.index(hash);
        let nearest = self.nearest.get(bucket);
        match new {
            Some(new) if new <= nearest => self.nearest.set(bucket, new),
            _ if old == Some(nearest) => self.rescan(bucket),
            _ => {}
        }
    }

    /// The table, which had `before` buckets, may have split one or merged two.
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

    /// The fields of a bucket that have a time.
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
        // The copy finds its pairs by the same hashes, but has no marks, and may have fewer buckets.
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

/// The time and the value of a pair.
fn parts(pair: &Pair, is_marked: bool) -> (Option<i64>, &[u8]) {
    match pair.value().split_first_chunk() {
        Some((time, value)) if is_marked => (Some(i64::from_le_bytes(*time)), value),
        _ => (None, pair.value()),
    }
}

/// A value as its pair holds it.
fn behind(time: Option<i64>, value: &[u8]) -> Cow<'_, [u8]> {
    match time {
        None => Cow::Borrowed(value),
        Some(time) => Cow::Owned([time.to_le_bytes().as_slice(), value].concat()),
    }
}
