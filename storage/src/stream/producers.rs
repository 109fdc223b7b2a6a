//! Idempotent XADD: tracks each producer's idempotency IDs (IIDs), so that a resent entry is added only once.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use super::Id;
use super::group::filled;

/// A stream's idempotency records and their limits.
#[derive(Debug, Clone)]
pub struct Producers {
    /// How long an IID is retained, in seconds.
    pub duration_s: u64,
    /// Maximum number of IIDs retained per producer.
    pub most: usize,
    by_name: BTreeMap<Arc<[u8]>, Producer>,
    /// The last producer checked for expired IIDs.
    swept: Arc<[u8]>,
    /// Total number of IIDs ever recorded.
    pub added: u64,
    /// Number of entries skipped as duplicates.
    pub duplicates: u64,
}

#[derive(Debug, Clone, Default)]
struct Producer {
    ids: HashMap<Arc<[u8]>, Id>,
    /// Oldest first.
    names: VecDeque<Arc<[u8]>>,
}

/// Producers checked for expired IIDs on each insert.
const SWEPT: usize = 2;

impl Default for Producers {
    fn default() -> Self {
        Producers {
            duration_s: 100,
            most: 100,
            by_name: BTreeMap::new(),
            swept: Arc::default(),
            added: 0,
            duplicates: 0,
        }
    }
}

impl Producer {
    fn forget_before(&mut self, ms: u64) {
        while let Some(oldest) = self.names.front()
            && self.ids.get(oldest).is_none_or(|id| id.ms <= ms)
        {
            self.forget_oldest();
        }
    }

    fn forget_oldest(&mut self) {
        if let Some(oldest) = self.names.pop_front() {
            self.ids.remove(&oldest);
        }
    }
}

impl Producers {
    /// Returns the entry that `producer` added with the IID `name`, unless the record has expired.
    pub fn find(&self, producer: &[u8], name: &[u8], now_ms: i64) -> Option<Id> {
        let id = self.recall(producer, name)?;
        (id.ms > self.forgotten(now_ms)).then_some(id)
    }

    /// Like [`Producers::find`], but includes expired records.
    pub fn recall(&self, producer: &[u8], name: &[u8]) -> Option<Id> {
        self.by_name.get(producer)?.ids.get(name).copied()
    }

    /// Records the IID of a new entry and removes some expired records.
    pub fn remember(&mut self, producer: &[u8], name: &[u8], id: Id, now_ms: i64) {
        self.sweep(now_ms);
        let forgotten = self.forgotten(now_ms);
        if let Some(known) = self.by_name.get_mut(producer) {
            known.forget_before(forgotten);
        }
        self.keep(producer, name, id);
        self.added += 1;
    }

    /// Inserts a record without running expiry.
    pub(super) fn keep(&mut self, producer: &[u8], name: &[u8], id: Id) {
        if self.most == 0 {
            return;
        }
        let known = self.by_name.entry(producer.into()).or_default();
        let name: Arc<[u8]> = name.into();
        if known.ids.insert(name.clone(), id).is_some() {
            known.names.retain(|other| *other != name);
        }
        known.names.push_back(name);
        while known.names.len() > self.most {
            known.forget_oldest();
        }
    }

    /// Sets the limits. Changing them clears all records.
    pub fn configure(&mut self, duration_s: u64, most: usize) {
        if (duration_s, most) != (self.duration_s, self.most) {
            (self.duration_s, self.most) = (duration_s, most);
            self.by_name.clear();
        }
    }

    /// Returns the number of producers with unexpired IIDs, and the number of those IIDs.
    pub fn tracked(&self, now_ms: i64) -> (usize, usize) {
        let forgotten = self.forgotten(now_ms);
        let counts = self.by_name.values().map(|producer| {
            let ids = producer.ids.values();
            ids.filter(|id| id.ms > forgotten).count()
        });
        let counts = counts.filter(|count| *count > 0);
        counts.fold((0, 0), |(producers, names), count| {
            (producers + 1, names + count)
        })
    }

    /// Returns whether there are records or custom limits, not just statistics.
    pub(super) fn is_worth_keeping(&self) -> bool {
        let default = Producers::default();
        !self.by_name.is_empty()
            || (self.duration_s, self.most) != (default.duration_s, default.most)
    }

    /// Iterates over the producers with their IIDs, oldest IID first.
    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = (&[u8], Names<'_>)> {
        let producers = self.by_name.iter();
        producers.map(|(name, producer)| (&**name, Names(producer)))
    }

    /// Returns approximate heap usage in bytes.
    pub(super) fn memory(&self) -> usize {
        const NAME: usize = 16 + size_of::<(Arc<[u8]>, Id)>() + size_of::<Arc<[u8]>>();
        let names = self.by_name.iter().map(|(name, producer)| {
            let names = producer.names.iter().map(|name| name.len() + NAME);
            name.len() + filled(size_of::<(Arc<[u8]>, Producer)>()) + names.sum::<usize>()
        });
        size_of::<Self>() + names.sum::<usize>()
    }

    /// Returns the entry time up to which records have expired.
    fn forgotten(&self, now_ms: i64) -> u64 {
        let now_ms = u64::try_from(now_ms).unwrap_or_default();
        now_ms.saturating_sub(self.duration_s.saturating_mul(1000))
    }

    /// Expires the records of the next few producers and removes producers that have none left.
    fn sweep(&mut self, now_ms: i64) {
        let forgotten = self.forgotten(now_ms);
        for _ in 0..SWEPT {
            let behind = (Bound::Excluded(self.swept.clone()), Bound::Unbounded);
            let mut next = self.by_name.range_mut(behind);
            let Some((name, producer)) = next.next() else {
                self.swept = Arc::default();
                return;
            };
            self.swept = name.clone();
            producer.forget_before(forgotten);
            if producer.names.is_empty() {
                self.by_name.remove(&self.swept);
            }
        }
    }
}

/// The IIDs recorded for one producer.
#[derive(Debug, Clone, Copy)]
pub(super) struct Names<'a>(&'a Producer);

impl<'a> Names<'a> {
    pub(super) fn len(self) -> usize {
        self.0.names.len()
    }

    pub(super) fn iter(self) -> impl Iterator<Item = (&'a [u8], Id)> {
        let names = self.0.names.iter();
        names.filter_map(move |name| Some((&**name, *self.0.ids.get(name)?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn id(ms: u64) -> Id {
        Id { ms, seq: 0 }
    }

    #[test]
    fn a_name_is_known_until_its_time_is_up_or_too_many_have_followed() {
        let mut producers = Producers::default();
        producers.configure(1, 3);
        producers.remember(b"p", b"0", id(5_000), 5_000);
        assert_eq!(producers.find(b"p", b"0", 5_999), Some(id(5_000)));
        assert_eq!(producers.find(b"p", b"0", 6_000), None);
        assert_eq!(producers.find(b"q", b"0", 5_000), None);
        assert_eq!(producers.recall(b"p", b"0"), Some(id(5_000)));
        for n in 1..=3 {
            producers.remember(b"p", &[n], id(5_000 + u64::from(n)), 5_500);
        }
        assert_eq!(producers.recall(b"p", b"0"), None);
        assert_eq!((producers.tracked(5_500), producers.added), ((1, 3), 4));
        producers.configure(1, 3);
        assert_eq!(producers.tracked(5_500), (1, 3), "nothing has changed");
        producers.configure(2, 3);
        assert_eq!(producers.tracked(5_500), (0, 0));
    }

    #[test]
    fn producers_that_have_gone_are_forgotten_while_others_add() {
        let mut producers = Producers::default();
        for n in 0..100_u64 {
            producers.remember(&n.to_be_bytes(), b"name", id(1_000 + n), 1_000);
        }
        for _ in 0..100 {
            producers.remember(b"last", b"name", id(500_000), 500_000);
        }
        assert_eq!(producers.iter().len(), 1);
    }
}
