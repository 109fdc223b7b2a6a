//! A set that keeps the order of insertion, in which ACL LIST shows passwords and token rules.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// Lookups, insertions and removals take logarithmic time.
#[derive(Debug, Clone)]
pub struct OrderedSet<T> {
    by_position: BTreeMap<u64, T>,
    positions: BTreeMap<T, u64>,
}

impl<T: Ord + Clone> OrderedSet<T> {
    pub(super) const fn new() -> Self {
        OrderedSet {
            by_position: BTreeMap::new(),
            positions: BTreeMap::new(),
        }
    }

    /// Appends `item`, unless the set has it.
    pub(super) fn insert(&mut self, item: T) {
        if let Entry::Vacant(entry) = self.positions.entry(item) {
            let last = self.by_position.last_key_value();
            let position = last.map_or(0, |(position, _)| position + 1);
            self.by_position.insert(position, entry.key().clone());
            entry.insert(position);
        }
    }

    pub(super) fn remove(&mut self, item: &T) -> Option<T> {
        self.by_position.remove(&self.positions.remove(item)?)
    }

    pub(super) fn clear(&mut self) {
        *self = OrderedSet::new();
    }

    pub fn contains(&self, item: &T) -> bool {
        self.positions.contains_key(item)
    }

    pub fn first(&self) -> Option<&T> {
        self.by_position.values().next()
    }

    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.by_position.values()
    }

    pub fn len(&self) -> usize {
        self.positions.len()
    }

    pub fn is_empty(&self) -> bool {
        self.positions.is_empty()
    }
}
