//! Slot ownership changes: CLUSTER ADDSLOTS, DELSLOTS, SETSLOT and related commands.

use super::epoch::EPOCH_MAX;
use super::{Role, Topology};
use crate::id::{NodeId, ShardId};
use crate::refusal::Refusal;
use crate::slot::{Slot, SlotSet};

/// The policy for a shard that loses its last slot to another (`cluster-allow-replica-migration` on the node that ran
/// the command).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EmptyShardPolicy {
    /// Keep the shard, without slots.
    Keep,
    /// Make its members replicas of the new owner.
    Replicate,
}

impl Topology {
    pub(super) fn add_slots(&mut self, node: NodeId, slots: &SlotSet) -> Result<(), Refusal> {
        let owned = self.shards.owned();
        if let Some(slot) = slots.iter().find(|&slot| owned.contains(slot)) {
            return Err(Refusal::SlotBusy(slot));
        }
        let own = self.require_primary(node, "ADDSLOTS")?;
        self.assign_free_slots(own, slots)
    }

    /// Assigns unowned slots to a shard.
    fn assign_free_slots(&mut self, own: ShardId, slots: &SlotSet) -> Result<(), Refusal> {
        if slots.is_empty() {
            return Ok(());
        }
        let epoch = self.unique_epoch(own, self.shards[&own].epoch)?;
        self.give_slots(own, slots);
        self.set_epoch(own, epoch);
        Ok(())
    }

    fn give_slots(&mut self, to: ShardId, slots: &SlotSet) {
        self.shards.give_slots(to, slots);
        self.managed
            .raise_slot_revision(u64::from(!slots.is_empty()));
    }

    /// Assigns all slots to the node's shard. Does nothing unless the node is a primary.
    pub(crate) fn assign_all_slots(&mut self, node: NodeId) {
        if let Some(Role::Primary(own)) = self.role(node) {
            let all = Slot::all().collect();
            for shard in self.shards.values_mut() {
                shard.remove_slots(&all);
            }
            self.give_slots(own, &all);
        }
    }

    pub(super) fn flush_slots(&mut self, node: NodeId) -> Result<(), Refusal> {
        match self.role(node) {
            Some(Role::Primary(own)) => {
                if let Some(shard) = self.shards.get_mut(&own) {
                    let all = shard.slots.clone();
                    shard.remove_slots(&all);
                }
                Ok(())
            }
            // Replicas and witnesses (voters without data) own no slots.
            Some(Role::Replica(_) | Role::Witness) => Ok(()),
            None => Err(Refusal::UnknownNode(node)),
        }
    }

    pub(super) fn mark_migrating(
        &mut self,
        node: NodeId,
        slot: Slot,
        to: NodeId,
    ) -> Result<(), Refusal> {
        let own = self.require_primary(node, "SETSLOT")?;
        if !self.shards[&own].slots.contains(slot) {
            return Err(Refusal::NotOwner(slot));
        }
        let target = self.migration_peer(own, to)?;
        if let Some(shard) = self.shards.get_mut(&own) {
            shard.migrating.insert(slot, target);
        }
        Ok(())
    }

    pub(super) fn mark_importing(
        &mut self,
        node: NodeId,
        slot: Slot,
        from: NodeId,
    ) -> Result<(), Refusal> {
        let own = self.require_primary(node, "SETSLOT")?;
        if self.shards[&own].slots.contains(slot) {
            return Err(Refusal::AlreadyOwner(slot));
        }
        let source = self.migration_peer(own, from)?;
        if let Some(shard) = self.shards.get_mut(&own) {
            shard.importing.insert(slot, source);
        }
        Ok(())
    }

    /// Returns the shard at the other end of a migration. Like Valkey, this rejects the node itself; Redis accepts it
    /// and then redirects clients in a loop.
    pub(super) fn migration_peer(&self, own: ShardId, node: NodeId) -> Result<ShardId, Refusal> {
        Err(match self.role(node) {
            Some(Role::Primary(shard)) if shard != own => return Ok(shard),
            Some(Role::Primary(_)) => Refusal::TargetIsMyself,
            Some(Role::Replica(_)) => Refusal::TargetIsReplica,
            Some(Role::Witness) | None => Refusal::UnknownTarget(node),
        })
    }

    pub(super) fn mark_stable(&mut self, node: NodeId, slot: Slot) -> Result<(), Refusal> {
        let own = self.require_primary(node, "SETSLOT")?;
        if let Some(shard) = self.shards.get_mut(&own) {
            shard.migrating.remove(&slot);
            shard.importing.remove(&slot);
        }
        Ok(())
    }

    /// Moves slots to a shard and clears their migration state on both sides. The new owner's epoch is bumped unless it
    /// is already the highest, so a long migration does not use one epoch per slot.
    pub(super) fn assign_slots(
        &mut self,
        by: NodeId,
        slots: &SlotSet,
        to: NodeId,
        emptied: EmptyShardPolicy,
    ) -> Result<(), Refusal> {
        self.require_primary(by, "SETSLOT")?;
        let target = match self.role(to) {
            Some(Role::Primary(target)) => target,
            Some(Role::Replica(_)) => {
                return Err(Refusal::TargetIsReplica);
            }
            Some(Role::Witness) | None => return Err(Refusal::UnknownNode(to)),
        };
        let mut incoming = slots.clone();
        incoming.subtract(&self.shards[&target].slots);
        if incoming.is_empty() {
            return Ok(());
        }
        let epoch = self.bumped_epoch(target)?;
        let left_empty = self.shards.take_slots(&incoming);
        self.give_slots(target, &incoming);
        self.set_epoch(target, epoch);
        if emptied == EmptyShardPolicy::Replicate {
            for shard in left_empty {
                self.merge_shard(shard, target);
            }
        }
        Ok(())
    }

    /// Gives a joining node the slots and the epoch that it had before, as far as they are free in this cluster.
    pub(super) fn carry_over(
        &mut self,
        node: NodeId,
        slots: &SlotSet,
        epoch: u64,
    ) -> Result<(), Refusal> {
        let own = self.require_primary(node, "MEET")?;
        let mut free = slots.clone();
        if !free.is_empty() {
            free.subtract(&self.shards.owned());
        }
        // If this change was applied before, the shard's current epoch is newer.
        let wanted = match self.shards[&own].epoch {
            0 => epoch.min(EPOCH_MAX),
            epoch => epoch,
        };
        let will_own = !free.is_empty() || !self.shards[&own].slots.is_empty();
        if wanted > 0 || will_own {
            let epoch = self.unique_epoch(own, wanted)?;
            self.set_epoch(own, epoch);
        }
        self.give_slots(own, &free);
        Ok(())
    }
}
