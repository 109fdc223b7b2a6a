//! Finds time series by their labels, including series whose values are in the tier.
//!
//! Inserted and removed keys are handled automatically. A caller that changes the labels of a stored series must call
//! [`Db::update_labels`].

use std::hash::{BuildHasher, Hash};

use foldhash::quality::FixedState;

use super::Db;
use crate::keyspace::entry::Entry;
use crate::primitives::tree::Tree;
use crate::types::time_series::Labels;
use crate::{Kind, ValueRef};

/// The hash of a key, or of a label's name and value. Different ones can collide.
type Term = u32;
/// A position in `LabelIndex::series`.
type SeriesId = u32;

/// A time series that has labels.
#[derive(Debug, Clone)]
pub struct Labelled {
    pub key: Box<[u8]>,
    pub labels: Labels,
}

/// The labelled series of a database, including expired and hidden ones.
#[derive(Debug)]
pub struct LabelIndex {
    hasher: FixedState,
    series: Vec<Option<Labelled>>,
    vacant: Vec<SeriesId>,
    /// Has one item for each series' key, and one for each of its labels.
    postings: Tree<(Term, SeriesId)>,
    /// The index of lent key groups only collects updates.
    deferred: Option<Vec<Update>>,
}

/// A key and its new labels, if any.
type Update = (Vec<u8>, Option<Labels>);

impl LabelIndex {
    pub(super) fn new(seed: u64) -> Self {
        LabelIndex::with_hasher(FixedState::with_seed(seed))
    }

    fn with_hasher(hasher: FixedState) -> Self {
        LabelIndex {
            hasher,
            series: Vec::new(),
            vacant: Vec::new(),
            postings: Tree::default(),
            deferred: None,
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = &Labelled> {
        self.series.iter().flatten()
    }

    /// Returns all series with this label. Rarely, it repeats one or includes one without the label.
    pub fn candidates(&self, name: &[u8], value: &[u8]) -> impl Iterator<Item = &Labelled> {
        self.with_term(self.term((name, value)))
            .map(|(_, series)| series)
    }

    /// Counts the [candidates](Self::candidates) in logarithmic time.
    pub fn count_candidates(&self, name: &[u8], value: &[u8]) -> usize {
        let term = self.term((name, value));
        self.postings.rank(|posting| posting.0 <= term)
            - self.postings.rank(|posting| posting.0 < term)
    }

    fn term(&self, subject: impl Hash) -> Term {
        self.hasher.hash_one(subject) as Term
    }

    fn terms(&self, key: &[u8], labels: &Labels) -> Vec<Term> {
        let of_labels = labels.iter().map(|label| self.term(label));
        of_labels.chain([self.term(key)]).collect()
    }

    fn with_term(&self, term: Term) -> impl Iterator<Item = (SeriesId, &Labelled)> {
        self.postings
            .iter_from(self.postings.rank(|posting| posting.0 < term))
            .take_while(move |posting| posting.0 == term)
            .filter_map(|(_, id)| Some((id, self.series[id as usize].as_ref()?)))
    }

    /// Records the value that a key has, or is about to get.
    #[inline]
    pub(super) fn track(&mut self, key: &[u8], value: ValueRef<'_>) {
        if let ValueRef::TimeSeries(series) = value {
            self.update(key, Some(series.label_set().clone()));
        }
    }

    /// Forgets an entry that is removed or overwritten.
    #[inline]
    pub(super) fn untrack(&mut self, entry: &Entry) {
        if entry.kind() == Kind::TimeSeries {
            self.update(entry.key(), None);
        }
    }

    #[cold]
    fn update(&mut self, key: &[u8], labels: Option<Labels>) {
        if let Some(deferred) = &mut self.deferred {
            return deferred.push((key.to_vec(), labels));
        }
        self.remove(key);
        if let Some(labels) = labels.filter(|labels| !labels.is_empty()) {
            self.insert(key, labels);
        }
    }

    fn insert(&mut self, key: &[u8], labels: Labels) {
        let id = self.vacant.pop().unwrap_or_else(|| {
            if self.series.len() == self.series.capacity() {
                // Doubling would waste up to a tenth of what a small series takes.
                self.series.reserve_exact(self.series.len() / 8 + 4);
            }
            self.series.push(None);
            SeriesId::try_from(self.series.len() - 1).expect("fewer than 2^32 series")
        });
        for term in self.terms(key, &labels) {
            self.postings
                .insert((term, id), |other| *other < (term, id));
        }
        let key = key.into();
        self.series[id as usize] = Some(Labelled { key, labels });
    }

    fn remove(&mut self, key: &[u8]) {
        let found = self
            .with_term(self.term(key))
            .find(|(_, series)| *series.key == *key);
        let Some((id, series)) = found else {
            return;
        };
        for term in self.terms(key, &series.labels) {
            let removed = self.postings.remove(|other| *other < (term, id));
            debug_assert_eq!(removed, Some((term, id)));
        }
        self.series[id as usize] = None;
        self.vacant.push(id);
        if self.postings.is_empty() {
            drop(self.take());
        }
    }

    /// Empties the index and returns its contents.
    pub(super) fn take(&mut self) -> LabelIndex {
        let empty = LabelIndex::with_hasher(self.hasher.clone());
        std::mem::replace(self, empty)
    }

    pub(super) fn defer_updates(&mut self) {
        self.deferred = Some(Vec::new());
    }

    /// Applies the updates that `lent` has collected.
    pub(super) fn take_back(&mut self, lent: &mut LabelIndex) {
        for (key, labels) in lent.deferred.take().into_iter().flatten() {
            self.update(&key, labels);
        }
    }
}

impl Db {
    /// Updates the index after the labels of a series have changed.
    pub fn update_labels(&mut self, key: &[u8]) {
        if let Some(value) = self.tables.get(key).and_then(Entry::value) {
            self.labels.track(key, value);
        }
    }
}
