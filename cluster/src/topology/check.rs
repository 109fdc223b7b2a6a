//! Topology invariants.

use std::collections::BTreeSet;

use super::epoch::EPOCH_MAX;
use super::{AckMode, Address, DEPARTED_MAX, Kind, Member, RaftId, Shard, Topology};
use crate::id::{NodeId, ShardId};
use crate::slot::{Slot, SlotSet};

/// Sanity limit; Raft IDs count up from 1.
const RAFT_ID_MAX: RaftId = RaftId::MAX / 2;

impl Topology {
    /// Checks all invariants. Runs on every topology that is read from disk or from a peer.
    pub fn check(&self) -> Result<(), String> {
        self.check_members()?;
        self.check_epochs()?;
        self.check_migrations()?;
        let mut owned = SlotSet::default();
        for (&id, shard) in &self.shards {
            if !owned.is_disjoint(&shard.slots) {
                return Err(format!(
                    "shard {id} owns slots that another shard also owns"
                ));
            }
            owned.union_with(&shard.slots);
            self.check_shard(id, shard)?;
        }
        Ok(())
    }

    fn check_members(&self) -> Result<(), String> {
        if self.members.is_empty() || self.next_raft_id > RAFT_ID_MAX {
            return Err("there are no members, or the next Raft ID is out of range".to_owned());
        }
        let mut raft_ids = BTreeSet::new();
        for (node, member) in self.members() {
            let raft_id = member.raft_id;
            if raft_id == 0 || raft_id >= self.next_raft_id || !raft_ids.insert(raft_id) {
                return Err(format!(
                    "node {node} has the invalid or duplicate Raft ID {raft_id}"
                ));
            }
            if member.kind == Kind::Data && !self.shards.contains_key(&member.shard) {
                return Err(format!("node {node} is in no shard"));
            }
            if !Address::is_hostname(&member.address.hostname) {
                return Err(format!("node {node} has an invalid hostname"));
            }
        }
        let is_member = |node: &_| self.members.contains_key(node);
        if self.departed.len() > DEPARTED_MAX || self.departed.iter().any(is_member) {
            return Err("the list of removed nodes is too long or contains a member".to_owned());
        }
        Ok(())
    }

    fn check_migrations(&self) -> Result<(), String> {
        for migration in self.migrations().active() {
            let target = self
                .shards
                .get(&migration.target.shard)
                .map(|shard| shard.primary);
            if self.sole_owner(&migration.slots) != Ok(migration.source)
                || target != Some(migration.target.primary)
                || migration.source.shard == migration.target.shard
            {
                return Err(format!(
                    "migration {} has an invalid source or target",
                    migration.id
                ));
            }
        }
        for (&id, shard) in &self.shards {
            if self
                .migrations()
                .copied_slots(id)
                .is_some_and(|copied| !copied.is_disjoint(&shard.slots))
            {
                return Err(format!("shard {id} owns slots that it is meant to delete"));
            }
        }
        Ok(())
    }

    fn check_epochs(&self) -> Result<(), String> {
        if self.current_epoch > EPOCH_MAX {
            return Err(format!("epoch {} is too high", self.current_epoch));
        }
        let mut epochs = BTreeSet::new();
        for (id, shard) in &self.shards {
            if shard.epoch > self.current_epoch {
                return Err(format!("shard {id} is ahead of the current epoch"));
            }
            let must_be_distinct = shard.epoch > 0 || !shard.slots.is_empty();
            if must_be_distinct && !epochs.insert(shard.epoch) {
                return Err(format!("shard {id} has the same epoch as another shard"));
            }
        }
        Ok(())
    }

    fn check_shard(&self, id: ShardId, shard: &Shard) -> Result<(), String> {
        let is_in_shard = |member: &Member| member.kind == Kind::Data && member.shard == id;
        if !self.members.get(&shard.primary).is_some_and(is_in_shard) {
            return Err(format!("the primary of shard {id} is not in it"));
        }
        let is_replica = |replica: &NodeId| {
            *replica != shard.primary && self.members.get(replica).is_some_and(is_in_shard)
        };
        let matches_mode = shard.ack_mode == AckMode::Durable || shard.in_sync.is_empty();
        if !shard.in_sync.iter().all(is_replica) || !matches_mode {
            return Err(format!("shard {id} has an invalid in-sync set"));
        }
        let is_other = |other: &ShardId| *other != id && self.shards.contains_key(other);
        let migrates = |(slot, to): (&Slot, &ShardId)| shard.slots.contains(*slot) && is_other(to);
        let imports =
            |(slot, from): (&Slot, &ShardId)| !shard.slots.contains(*slot) && is_other(from);
        if !shard.migrating.iter().all(migrates) || !shard.importing.iter().all(imports) {
            return Err(format!(
                "shard {id} has an invalid migrating or importing slot"
            ));
        }
        Ok(())
    }
}
