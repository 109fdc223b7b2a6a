//! Assignment of config epochs to shards.

use super::{Applied, Role, Topology};
use crate::id::{NodeId, ShardId};
use crate::refusal::Refusal;

/// Clients read epochs as signed numbers.
pub(crate) const EPOCH_MAX: u64 = i64::MAX as u64;

impl Topology {
    /// CLUSTER SET-CONFIG-EPOCH: allowed only on a node with no peers and an epoch of 0.
    pub(super) fn set_config_epoch(&mut self, node: NodeId, epoch: u64) -> Result<(), Refusal> {
        let shard = self.require_primary(node, "SET-CONFIG-EPOCH")?;
        if epoch > EPOCH_MAX {
            return Err(Refusal::InvalidEpoch(epoch));
        }
        if self.members.len() > 1 {
            return Err(Refusal::EpochWithPeers);
        }
        if self.shards[&shard].epoch != 0 {
            return Err(Refusal::EpochIsSet);
        }
        self.set_epoch(shard, epoch);
        Ok(())
    }

    /// CLUSTER BUMPEPOCH: gives the node's shard a new epoch unless it already has the highest. Also works on a
    /// replica.
    pub(super) fn bump_epoch(&mut self, node: NodeId) -> Result<Applied, Refusal> {
        let shard = match self.role(node) {
            Some(Role::Primary(shard) | Role::Replica(shard)) => shard,
            Some(Role::Witness) | None => return Err(Refusal::UnknownNode(node)),
        };
        let before = self.shards[&shard].epoch;
        let epoch = self.bumped_epoch(shard)?;
        self.set_epoch(shard, epoch);
        Ok(match epoch == before {
            true => Applied::Still(epoch),
            false => Applied::Bumped(epoch),
        })
    }

    pub(super) fn set_epoch(&mut self, shard: ShardId, epoch: u64) {
        if let Some(shard) = self.shards.get_mut(&shard) {
            assert!(epoch >= shard.epoch, "a shard's epoch never decreases");
            shard.epoch = epoch;
        }
        self.current_epoch = self.current_epoch.max(epoch);
    }

    /// Returns an epoch that has never been used.
    pub(super) fn next_epoch(&self) -> Result<u64, Refusal> {
        match self.current_epoch < EPOCH_MAX {
            true => Ok(self.current_epoch + 1),
            false => Err(Refusal::EpochsExhausted),
        }
    }

    /// Returns the shard's epoch if it is the highest, or else a new one.
    pub(super) fn bumped_epoch(&self, shard: ShardId) -> Result<u64, Refusal> {
        match self.shards[&shard].epoch {
            0 => self.next_epoch(),
            epoch if epoch == self.current_epoch => Ok(epoch),
            _ => self.next_epoch(),
        }
    }

    /// Returns `epoch` if it would be unique once the shard owns slots, or else a new one. Redis resolves epoch
    /// collisions afterwards; here they never occur.
    pub(super) fn unique_epoch(&self, shard: ShardId, epoch: u64) -> Result<u64, Refusal> {
        let is_taken = self.shards.iter().any(|(&id, other)| {
            id != shard && other.epoch == epoch && (epoch > 0 || !other.slots.is_empty())
        });
        match is_taken {
            true => self.next_epoch(),
            false => Ok(epoch),
        }
    }
}
