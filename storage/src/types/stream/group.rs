//! Consumer groups: the read position, the consumers and the pending entries list (PEL).

use std::collections::BTreeSet;
use std::collections::btree_map::{self, BTreeMap};
use std::ops::RangeInclusive;
use std::sync::Arc;

use super::Id;
use crate::primitives::compaction::{Compact, Compactor};

/// A consumer group.
///
/// Invariant: each pending entry with an owner is listed by exactly that consumer, and consumers list no other entries.
#[derive(Debug, Clone, Default)]
pub struct Group {
    /// The last entry that was delivered.
    pub last_id: Id,
    /// The number of entries that the group has read, or `None` if unknown.
    pub entries_read: Option<u64>,
    pending: BTreeMap<Id, Pending>,
    /// The PEL ordered by delivery time, built on first use.
    by_age: Option<Box<ByAge>>,
    names: BTreeMap<Arc<[u8]>, ConsumerId>,
    consumers: Vec<Option<Consumer>>,
    /// Reusable IDs of deleted consumers.
    free: Vec<ConsumerId>,
}

/// A consumer's index within its group, valid until the consumer is deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConsumerId(u32);

#[derive(Debug, Clone)]
pub struct Consumer {
    pub name: Arc<[u8]>,
    /// Time of the last attempted read or claim, as Unix time in milliseconds.
    pub seen_ms: i64,
    /// Time of the last successful read or claim, if any.
    pub active_ms: Option<i64>,
    pending: BTreeSet<Id>,
}

/// An entry that was delivered and not acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pending {
    /// The owning consumer, or `None` if the entry was released (XNACK).
    pub owner: Option<ConsumerId>,
    /// Last delivery as Unix time in milliseconds, or 0 if the entry was released.
    pub delivered_ms: i64,
    /// The delivery count.
    pub deliveries: u64,
    /// Orders deliveries within the same millisecond.
    seq: u64,
}

/// Pending entries ordered by last delivery.
#[derive(Debug, Clone, Default)]
struct ByAge {
    order: BTreeMap<(i64, u64), Id>,
    next_seq: u64,
}

impl ByAge {
    fn add(&mut self, id: Id, pending: &mut Pending) {
        pending.seq = self.next_seq;
        self.next_seq += 1;
        self.order.insert((pending.delivered_ms, pending.seq), id);
    }
}

impl Consumer {
    /// Returns the size of the consumer's PEL.
    pub fn pending_count(&self) -> usize {
        self.pending.len()
    }
}

impl Pending {
    pub fn new(owner: Option<ConsumerId>, delivered_ms: i64, deliveries: u64) -> Self {
        Pending {
            owner,
            delivered_ms,
            deliveries,
            seq: 0,
        }
    }
}

impl Group {
    /// Creates a group that has read up to `last_id`.
    pub fn new(last_id: Id, entries_read: Option<u64>) -> Self {
        Group {
            last_id,
            entries_read,
            ..Group::default()
        }
    }

    /// Returns the size of the group's PEL.
    pub fn pending_count(&self) -> usize {
        self.pending.len()
    }

    /// Returns the number of pending entries without an owner.
    pub fn released_count(&self) -> usize {
        let owned = self.consumers().map(Consumer::pending_count);
        self.pending.len() - owned.sum::<usize>()
    }

    pub fn pending(&self, id: Id) -> Option<Pending> {
        self.pending.get(&id).copied()
    }

    /// Returns the lowest and highest pending IDs.
    pub fn pending_bounds(&self) -> Option<(Id, Id)> {
        let (first, _) = self.pending.first_key_value()?;
        let (last, _) = self.pending.last_key_value()?;
        Some((*first, *last))
    }

    /// Iterates over the pending entries in `ids`, optionally only those of one consumer.
    pub fn pending_in(
        &self,
        ids: RangeInclusive<Id>,
        owned_by: Option<ConsumerId>,
    ) -> impl Iterator<Item = (Id, Pending)> {
        // One of the two is empty.
        let (all, own) = match owned_by {
            _ if ids.is_empty() => (None, None),
            None => (Some(self.pending.range(ids)), None),
            Some(owner) => {
                let consumer = self.consumer(owner);
                (None, consumer.map(|consumer| consumer.pending.range(ids)))
            }
        };
        let all = all
            .into_iter()
            .flatten()
            .map(|(id, pending)| (*id, *pending));
        let own = own.into_iter().flatten();
        all.chain(own.filter_map(|id| Some((*id, self.pending(*id)?))))
    }

    /// Inserts or replaces a pending entry.
    pub fn deliver(&mut self, id: Id, mut pending: Pending) {
        let old = self.pending.get(&id).copied();
        if let (Some(by_age), Some(old)) = (&mut self.by_age, old) {
            by_age.order.remove(&(old.delivered_ms, old.seq));
        }
        if let Some(by_age) = &mut self.by_age {
            by_age.add(id, &mut pending);
        }
        self.pending.insert(id, pending);
        let old = old.and_then(|old| old.owner);
        if old == pending.owner && old.is_some() {
            return;
        }
        if let Some(consumer) = old.and_then(|old| self.consumer_mut(old)) {
            consumer.pending.remove(&id);
        }
        if let Some(consumer) = pending.owner.and_then(|new| self.consumer_mut(new)) {
            consumer.pending.insert(id);
        }
    }

    /// Removes an entry from the PEL and returns it.
    pub fn acknowledge(&mut self, id: Id) -> Option<Pending> {
        let pending = self.pending.remove(&id)?;
        if let Some(by_age) = &mut self.by_age {
            by_age.order.remove(&(pending.delivered_ms, pending.seq));
        }
        if let Some(consumer) = pending.owner.and_then(|owner| self.consumer_mut(owner)) {
            consumer.pending.remove(&id);
        }
        Some(pending)
    }

    /// Clears an entry's owner, so that it is claimed before any owned entry.
    pub fn release(&mut self, id: Id, deliveries: u64) {
        self.index_by_age();
        self.deliver(id, Pending::new(None, 0, deliveries));
    }

    /// Iterates over the entries delivered at or before `before_ms`, oldest first. Call [`Group::index_by_age`] first.
    pub fn idle(&self, before_ms: i64) -> impl Iterator<Item = Id> {
        let by_age = self.by_age.iter();
        by_age.flat_map(move |by_age| {
            let order = by_age.order.range(..=(before_ms, u64::MAX));
            order.map(|(_, id)| *id)
        })
    }

    /// Builds the delivery time index, which only claiming needs. It is maintained from then on.
    pub fn index_by_age(&mut self) {
        if self.by_age.is_none() {
            let mut by_age = Box::<ByAge>::default();
            for (id, pending) in &mut self.pending {
                by_age.add(*id, pending);
            }
            self.by_age = Some(by_age);
        }
    }

    /// Iterates over the released entries in release order.
    pub(super) fn released(&self) -> impl Iterator<Item = Id> {
        // Released entries have delivery time 0.
        let first = self.idle(0);
        first.filter(|id| self.pending[id].owner.is_none())
    }

    /// Looks up a consumer by name.
    pub fn find(&self, name: &[u8]) -> Option<ConsumerId> {
        self.names.get(name).copied()
    }

    /// Adds a consumer. Returns `None` if the name exists.
    pub fn add_consumer(&mut self, name: &[u8], seen_ms: i64) -> Option<ConsumerId> {
        let btree_map::Entry::Vacant(vacant) = self.names.entry(name.into()) else {
            return None;
        };
        let consumer = Consumer {
            name: vacant.key().clone(),
            seen_ms,
            active_ms: None,
            pending: BTreeSet::new(),
        };
        let id = self.free.pop().unwrap_or_else(|| {
            self.consumers.push(None);
            ConsumerId(self.consumers.len() as u32 - 1)
        });
        self.consumers[id.0 as usize] = Some(consumer);
        Some(*vacant.insert(id))
    }

    /// Deletes a consumer and its pending entries. Returns the number of those entries.
    pub fn delete_consumer(&mut self, name: &[u8]) -> Option<usize> {
        let id = self.names.remove(name)?;
        let consumer = self.consumers[id.0 as usize].take()?;
        self.free.push(id);
        for id in &consumer.pending {
            self.acknowledge(*id);
        }
        Some(consumer.pending.len())
    }

    pub fn consumer(&self, id: ConsumerId) -> Option<&Consumer> {
        self.consumers.get(id.0 as usize)?.as_ref()
    }

    pub fn consumer_mut(&mut self, id: ConsumerId) -> Option<&mut Consumer> {
        self.consumers.get_mut(id.0 as usize)?.as_mut()
    }

    /// Iterates over the consumers in name order.
    pub fn consumers(&self) -> impl Iterator<Item = &Consumer> {
        self.names.values().filter_map(|id| self.consumer(*id))
    }

    /// Iterates over the consumers and their IDs in name order.
    pub(super) fn consumers_with_ids(&self) -> impl Iterator<Item = (ConsumerId, &Consumer)> {
        let names = self.names.values();
        names.filter_map(|id| Some((*id, self.consumer(*id)?)))
    }

    pub fn consumer_count(&self) -> usize {
        self.names.len()
    }

    /// Returns approximate heap usage in bytes.
    pub(super) fn memory(&self) -> usize {
        const PENDING: usize = size_of::<(Id, Pending)>() + size_of::<Id>();
        const AGED: usize = size_of::<((i64, u64), Id)>();
        let aged = self.by_age.as_ref().map_or(0, |by_age| by_age.order.len());
        let names = self.names.keys().map(|name| name.len() + NAME_OVERHEAD);
        let consumers = self.consumers.capacity() * size_of::<Option<Consumer>>();
        btree_memory(self.pending.len() * PENDING + aged * AGED) + consumers + names.sum::<usize>()
    }
}

/// Overhead per consumer name: the `Arc` counters and the map entry.
const NAME_OVERHEAD: usize = 16 + size_of::<(Arc<[u8]>, ConsumerId)>();

/// Estimates the memory of a B-tree with `bytes` of data, assuming that its nodes are three quarters full.
pub(super) fn btree_memory(bytes: usize) -> usize {
    bytes * 4 / 3
}

impl Compact for Group {
    fn compact(&mut self, compactor: &mut Compactor) {
        compactor.map(&mut self.pending);
        compactor.map(&mut self.names);
        compactor.vec(&mut self.consumers);
    }
}
#[cfg(test)]
mod tests {
    use super::*;

    const fn id(ms: u64) -> Id {
        Id { ms, seq: 0 }
    }

    fn group() -> (Group, ConsumerId, ConsumerId) {
        let mut group = Group::default();
        let [a, b] =
            [b"a", b"b"].map(|name| group.add_consumer(name, 1).expect("the name is unused"));
        (group, a, b)
    }

    fn pending_of(group: &Group, consumer: ConsumerId) -> Vec<u64> {
        let pending = group.pending_in(Id::MIN..=Id::MAX, Some(consumer));
        pending.map(|(id, _)| id.ms).collect()
    }

    #[test]
    fn an_entry_has_one_owner_at_a_time() {
        let (mut group, a, b) = group();
        for ms in 1..=4 {
            group.deliver(id(ms), Pending::new(Some(a), 10, 1));
        }
        group.deliver(id(2), Pending::new(Some(b), 20, 2));
        assert_eq!(
            (pending_of(&group, a), pending_of(&group, b)),
            (vec![1, 3, 4], vec![2])
        );
        assert_eq!(group.acknowledge(id(2)).map(|old| old.deliveries), Some(2));
        assert_eq!(group.acknowledge(id(2)), None);
        assert_eq!(
            (group.delete_consumer(b"a"), group.pending_count()),
            (Some(3), 0)
        );
        assert_eq!(group.add_consumer(b"b", 1), None);
        let c = group.add_consumer(b"c", 1).expect("the name is unused");
        assert_eq!((c, group.consumer_count()), (a, 2), "the ID is reused");
    }

    #[test]
    fn idle_returns_released_then_oldest() {
        let (mut group, a, b) = group();
        for (ms, delivered) in [(1, 30), (2, 10), (3, 20), (4, 20), (5, 40)] {
            group.deliver(id(ms), Pending::new(Some(a), delivered, 1));
        }
        let idle = |group: &Group, before| group.idle(before).map(|id| id.ms).collect::<Vec<_>>();
        group.index_by_age();
        assert_eq!(idle(&group, 30), [2, 3, 4, 1]);
        group.release(id(5), 7);
        group.release(id(1), 7);
        group.deliver(id(3), Pending::new(Some(b), 20, 2));
        assert_eq!(idle(&group, 20), [5, 1, 2, 4, 3]);
        assert_eq!(group.released().collect::<Vec<_>>(), [id(5), id(1)]);
        assert_eq!(group.released_count(), 2);
        group.acknowledge(id(5));
        assert_eq!(idle(&group, 9), [1]);
    }
}
