//! Idempotent XADD: tracks each producer's idempotency IDs (IIDs), so that a resent entry is added only once.
//!
//! No Redis command removes a record, so the journal cannot carry its expiry. Copies may therefore differ in their
//! expired records, and a replayed command must not depend on any record.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use super::Id;
use super::group::btree_memory;

/// A stream's idempotency records and their limits.
#[derive(Debug, Clone)]
pub struct Producers {
    /// How long an IID is retained, in seconds.
    pub duration_s: u64,
    /// Maximum number of IIDs retained per producer.
    pub max_size: usize,
    by_name: BTreeMap<Arc<[u8]>, Producer>,
    /// The last producer checked for expired IIDs.
    sweep_cursor: Arc<[u8]>,
    /// A lower bound on the clock of the node that added the replayed entries.
    replayed_ms: i64,
    /// Total number of IIDs ever recorded.
    pub added: u64,
    /// Number of entries skipped as duplicates.
    pub duplicates: u64,
}

#[derive(Debug, Clone, Default)]
struct Producer {
    ids: HashMap<Arc<[u8]>, Id>,
    /// Oldest first.
    iids: VecDeque<Arc<[u8]>>,
}

/// Producers checked for expired IIDs on each insert.
const SWEEP_BATCH: usize = 2;

impl Default for Producers {
    fn default() -> Self {
        Producers {
            duration_s: 100,
            max_size: 100,
            by_name: BTreeMap::new(),
            sweep_cursor: Arc::default(),
            replayed_ms: 0,
            added: 0,
            duplicates: 0,
        }
    }
}

impl Producer {
    fn expire_until(&mut self, ms: u64) {
        while let Some(oldest) = self.iids.front()
            && self.ids.get(oldest).is_none_or(|id| id.ms <= ms)
        {
            self.remove_oldest();
        }
    }

    fn remove_oldest(&mut self) {
        if let Some(oldest) = self.iids.pop_front() {
            self.ids.remove(&oldest);
        }
    }
}

impl Producers {
    /// Returns the entry that `producer` added with `iid`, unless the record has expired.
    pub fn find(&self, producer: &[u8], iid: &[u8], now_ms: i64) -> Option<Id> {
        let id = self.get(producer, iid)?;
        (id.ms > self.cutoff(now_ms)).then_some(id)
    }

    /// Like [`Producers::find`], but includes expired records.
    pub fn get(&self, producer: &[u8], iid: &[u8]) -> Option<Id> {
        self.by_name.get(producer)?.ids.get(iid).copied()
    }

    /// Records the IID of a new entry and removes the producer's expired records.
    pub fn record(&mut self, producer: &[u8], iid: &[u8], id: Id, now_ms: i64) {
        let cutoff = self.cutoff(now_ms);
        if let Some(state) = self.by_name.get_mut(producer) {
            state.expire_until(cutoff);
        }
        self.insert(producer, iid, id);
        self.added += 1;
    }

    /// Inserts a record without running expiry.
    pub(super) fn insert(&mut self, producer: &[u8], iid: &[u8], id: Id) {
        if self.max_size == 0 {
            return;
        }
        let state = self.by_name.entry(producer.into()).or_default();
        let iid: Arc<[u8]> = iid.into();
        if state.ids.insert(iid.clone(), id).is_some() {
            state.iids.retain(|other| *other != iid);
        }
        state.iids.push_back(iid);
        while state.iids.len() > self.max_size {
            state.remove_oldest();
        }
    }

    /// Sets the limits. Changing them clears all records.
    pub fn configure(&mut self, duration_s: u64, max_size: usize) {
        if (duration_s, max_size) != (self.duration_s, self.max_size) {
            (self.duration_s, self.max_size) = (duration_s, max_size);
            self.by_name.clear();
        }
    }

    /// Returns the number of producers with unexpired IIDs, and the number of those IIDs.
    pub fn tracked(&self, now_ms: i64) -> (usize, usize) {
        let cutoff = self.cutoff(now_ms);
        let counts = self.by_name.values().map(|producer| {
            let ids = producer.ids.values();
            ids.filter(|id| id.ms > cutoff).count()
        });
        let counts = counts.filter(|count| *count > 0);
        counts.fold((0, 0), |(producers, iids), count| {
            (producers + 1, iids + count)
        })
    }

    /// Returns whether there are records or custom limits, not just statistics.
    pub fn needs_saving(&self) -> bool {
        let default = Producers::default();
        !self.by_name.is_empty()
            || (self.duration_s, self.max_size) != (default.duration_s, default.max_size)
    }

    /// Iterates over the producers with their IIDs, oldest IID first.
    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = (&[u8], Iids<'_>)> {
        let producers = self.by_name.iter();
        producers.map(|(name, producer)| (&**name, Iids(producer)))
    }

    /// Returns approximate heap usage in bytes.
    pub(super) fn memory(&self) -> usize {
        const IID_OVERHEAD: usize = 16 + size_of::<(Arc<[u8]>, Id)>() + size_of::<Arc<[u8]>>();
        let iids = self.by_name.iter().map(|(name, producer)| {
            let iids = producer.iids.iter().map(|name| name.len() + IID_OVERHEAD);
            name.len() + btree_memory(size_of::<(Arc<[u8]>, Producer)>()) + iids.sum::<usize>()
        });
        size_of::<Self>() + iids.sum::<usize>()
    }

    /// Returns the entry time up to which records have expired.
    fn cutoff(&self, now_ms: i64) -> u64 {
        let now_ms = u64::try_from(now_ms).unwrap_or_default();
        now_ms.saturating_sub(self.duration_s.saturating_mul(1000))
    }

    /// Like [`Producers::sweep`], after a replay has added `id`. A replay has no clock, but the first ID of each
    /// millisecond shows the primary's.
    pub fn sweep_replayed(&mut self, id: Id) {
        if id.seq == 0 {
            self.replayed_ms = id.ms.cast_signed();
        }
        self.sweep(self.replayed_ms);
    }

    /// Removes those of the next few producers whose records have all expired.
    pub fn sweep(&mut self, now_ms: i64) {
        let cutoff = self.cutoff(now_ms);
        for _ in 0..SWEEP_BATCH {
            let remaining = (Bound::Excluded(self.sweep_cursor.clone()), Bound::Unbounded);
            let mut next = self.by_name.range(remaining);
            let Some((name, producer)) = next.next() else {
                self.sweep_cursor = Arc::default();
                return;
            };
            self.sweep_cursor = name.clone();
            if Iids(producer).iter().rev().all(|(_, id)| id.ms <= cutoff) {
                self.by_name.remove(&self.sweep_cursor);
            }
        }
    }
}

/// The IIDs recorded for one producer.
#[derive(Debug, Clone, Copy)]
pub(super) struct Iids<'a>(&'a Producer);

impl<'a> Iids<'a> {
    pub(super) fn len(self) -> usize {
        self.0.iids.len()
    }

    pub(super) fn iter(self) -> impl DoubleEndedIterator<Item = (&'a [u8], Id)> {
        let iids = self.0.iids.iter();
        iids.filter_map(move |iid| Some((&**iid, *self.0.ids.get(iid)?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn id(ms: u64) -> Id {
        Id { ms, seq: 0 }
    }

    #[test]
    fn iids_expire_by_age_and_count() {
        let mut producers = Producers::default();
        producers.configure(1, 3);
        producers.record(b"p", b"0", id(5_000), 5_000);
        assert_eq!(producers.find(b"p", b"0", 5_999), Some(id(5_000)));
        assert_eq!(producers.find(b"p", b"0", 6_000), None);
        assert_eq!(producers.find(b"q", b"0", 5_000), None);
        assert_eq!(producers.get(b"p", b"0"), Some(id(5_000)));
        for n in 1..=3 {
            producers.record(b"p", &[n], id(5_000 + u64::from(n)), 5_500);
        }
        assert_eq!(producers.get(b"p", b"0"), None);
        assert_eq!((producers.tracked(5_500), producers.added), ((1, 3), 4));
        producers.configure(1, 3);
        assert_eq!(producers.tracked(5_500), (1, 3), "nothing has changed");
        producers.configure(2, 3);
        assert_eq!(producers.tracked(5_500), (0, 0));
    }

    #[test]
    fn inserts_sweep_idle_producers() {
        let mut producers = Producers::default();
        for n in 0..100_u64 {
            producers.record(&n.to_be_bytes(), b"name", id(1_000 + n), 1_000);
        }
        for _ in 0..100 {
            producers.record(b"last", b"name", id(500_000), 500_000);
            producers.sweep(500_000);
        }
        assert_eq!(producers.iter().len(), 1);
    }
}
