//! The shards of a topology, and which of them owns each slot.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};

use super::{MigrationSide, Shard};
use crate::id::ShardId;
use crate::refusal::Refusal;
use crate::slot::{Slot, SlotSet};

/// Whether a command adds or deletes slots.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SlotOperation {
    Add,
    Delete,
}

/// A map of the shards, in which a slot has at most one owner.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Shards(pub(super) BTreeMap<ShardId, Shard>);

impl Shards {
    /// Returns the shard that owns the slot.
    pub fn owner(&self, slot: Slot) -> Option<(ShardId, &Shard)> {
        let mut shards = self.0.iter().map(|(&id, shard)| (id, shard));
        shards.find(|(_, shard)| shard.slots.contains(slot))
    }

    /// Returns the shard that owns all of `slots`.
    pub fn sole_owner(&self, slots: &SlotSet) -> Result<MigrationSide, Refusal> {
        let first = slots.iter().next().ok_or(Refusal::SeveralOwners)?;
        let (shard, owner) = self.owner(first).ok_or(Refusal::NoOwner(first))?;
        match slots.iter().find(|&slot| !owner.slots.contains(slot)) {
            None => Ok(MigrationSide {
                shard,
                primary: owner.primary,
            }),
            Some(slot) if self.owner(slot).is_none() => Err(Refusal::NoOwner(slot)),
            Some(_) => Err(Refusal::SeveralOwners),
        }
    }

    pub(crate) fn owned(&self) -> SlotSet {
        let mut owned = SlotSet::default();
        for shard in self.0.values() {
            owned.union_with(&shard.slots);
        }
        owned
    }

    /// Validates a command's slot arguments and collects them into a set.
    ///
    /// Duplicates must be detected here, and Redis reports the first error in argument order, so ownership is checked
    /// here too, against the local topology. It is checked again when the change is applied.
    pub fn collect_slots(
        &self,
        operation: SlotOperation,
        requested: impl IntoIterator<Item = Slot>,
    ) -> Result<SlotSet, Refusal> {
        let owned = self.owned();
        let mut slots = SlotSet::default();
        for slot in requested {
            match (operation, owned.contains(slot)) {
                (SlotOperation::Add, true) => return Err(Refusal::SlotBusy(slot)),
                (SlotOperation::Delete, false) => return Err(Refusal::SlotUnassigned(slot)),
                _ => {}
            }
            if !slots.insert(slot) {
                return Err(Refusal::SlotRepeated(slot));
            }
        }
        Ok(slots)
    }

    pub(super) fn del_slots(&mut self, slots: &SlotSet) -> Result<(), Refusal> {
        let owned = self.owned();
        if let Some(slot) = slots.iter().find(|&slot| !owned.contains(slot)) {
            return Err(Refusal::SlotUnassigned(slot));
        }
        for shard in self.0.values_mut() {
            shard.remove_slots(slots);
        }
        Ok(())
    }

    /// Adds slots to a shard.
    ///
    /// # Panics
    /// If one of them has an owner.
    pub(super) fn give_slots(&mut self, to: ShardId, slots: &SlotSet) {
        assert!(
            self.values().all(|it| it.slots.is_disjoint(slots)),
            "a slot has one owner"
        );
        if let Some(shard) = self.get_mut(&to) {
            shard.add_slots(slots);
        }
    }

    /// Takes slots from their owners. Returns the shards that have thereby lost their last one.
    pub(super) fn take_slots(&mut self, slots: &SlotSet) -> Vec<ShardId> {
        let mut emptied = Vec::new();
        for (&id, shard) in &mut self.0 {
            if !shard.slots.is_disjoint(slots) {
                shard.remove_slots(slots);
                emptied.extend(shard.slots.is_empty().then_some(id));
            }
        }
        emptied
    }

    /// Removes a shard, and the key-by-key migrations of the others with it.
    pub(super) fn dissolve(&mut self, shard: ShardId) {
        self.remove(&shard);
        for other in self.values_mut() {
            other.clear_migrations_with(shard);
        }
    }
}

impl Deref for Shards {
    type Target = BTreeMap<ShardId, Shard>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for Shards {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

impl<'a> IntoIterator for &'a Shards {
    type Item = (&'a ShardId, &'a Shard);
    type IntoIter = std::collections::btree_map::Iter<'a, ShardId, Shard>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter()
    }
}
