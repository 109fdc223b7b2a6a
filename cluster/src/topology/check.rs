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
        check_members(self)?;
        check_epochs(self)?;
        check_migrations(self)?;
        let mut owned = SlotSet::default();
        for (&id, shard) in &self.shards {
            if !owned.is_disjoint(&shard.slots) {
                return Err(format!(
                    "shard {id} owns slots that another shard also owns"
                ));
            }
            owned.union_with(&shard.slots);
            check_shard(self, id, shard)?;
        }
        Ok(())
    }
}

fn check_members(topology: &Topology) -> Result<(), String> {
    if topology.members.is_empty() || topology.next_raft_id > RAFT_ID_MAX {
        return Err("there are no members, or the next Raft ID is out of range".to_owned());
    }
    let mut raft_ids = BTreeSet::new();
    for (node, member) in topology.members() {
        let raft_id = member.raft_id;
        if raft_id == 0 || raft_id >= topology.next_raft_id || !raft_ids.insert(raft_id) {
            return Err(format!(
                "node {node} has the invalid or duplicate Raft ID {raft_id}"
            ));
        }
        if member.kind == Kind::Data && !topology.shards.contains_key(&member.shard) {
            return Err(format!("node {node} is in no shard"));
        }
        if !Address::is_hostname(&member.address.hostname) {
            return Err(format!("node {node} has an invalid hostname"));
        }
    }
    let is_member = |node: &_| topology.members.contains_key(node);
    if topology.departed.len() > DEPARTED_MAX || topology.departed.iter().any(is_member) {
        return Err("the list of removed nodes is too long or contains a member".to_owned());
    }
    Ok(())
}

fn check_migrations(topology: &Topology) -> Result<(), String> {
    for migration in topology.migrations().active() {
        let target = topology
            .shards
            .get(&migration.target.shard)
            .map(|shard| shard.primary);
        if topology.shards().sole_owner(&migration.slots) != Ok(migration.source)
            || target != Some(migration.target.primary)
            || migration.source.shard == migration.target.shard
        {
            return Err(format!(
                "migration {} has an invalid source or target",
                migration.id
            ));
        }
    }
    for (&id, shard) in &topology.shards {
        if topology
            .migrations()
            .copied_slots(id)
            .is_some_and(|copied| !copied.is_disjoint(&shard.slots))
        {
            return Err(format!("shard {id} owns slots that it is meant to delete"));
        }
    }
    Ok(())
}

fn check_epochs(topology: &Topology) -> Result<(), String> {
    if topology.current_epoch > EPOCH_MAX {
        return Err(format!("epoch {} is too high", topology.current_epoch));
    }
    let mut epochs = BTreeSet::new();
    for (id, shard) in &topology.shards {
        if shard.epoch > topology.current_epoch {
            return Err(format!("shard {id} is ahead of the current epoch"));
        }
        let must_be_distinct = shard.epoch > 0 || !shard.slots.is_empty();
        if must_be_distinct && !epochs.insert(shard.epoch) {
            return Err(format!("shard {id} has the same epoch as another shard"));
        }
    }
    Ok(())
}

fn check_shard(topology: &Topology, id: ShardId, shard: &Shard) -> Result<(), String> {
    let is_in_shard = |member: &Member| member.kind == Kind::Data && member.shard == id;
    if !topology
        .members
        .get(&shard.primary)
        .is_some_and(is_in_shard)
    {
        return Err(format!("the primary of shard {id} is not in it"));
    }
    let is_replica = |replica: &NodeId| {
        *replica != shard.primary && topology.members.get(replica).is_some_and(is_in_shard)
    };
    let matches_mode = shard.ack_mode == AckMode::Durable || shard.in_sync.is_empty();
    if !shard.in_sync.iter().all(is_replica) || !matches_mode {
        return Err(format!("shard {id} has an invalid in-sync set"));
    }
    let is_other = |other: &ShardId| *other != id && topology.shards.contains_key(other);
    let migrates = |(slot, to): (&Slot, &ShardId)| shard.slots.contains(*slot) && is_other(to);
    let imports = |(slot, from): (&Slot, &ShardId)| !shard.slots.contains(*slot) && is_other(from);
    if !shard.migrating.iter().all(migrates) || !shard.importing.iter().all(imports) {
        return Err(format!(
            "shard {id} has an invalid migrating or importing slot"
        ));
    }
    Ok(())
}
