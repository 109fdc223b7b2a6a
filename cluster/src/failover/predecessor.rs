//! Makes the former primary promotable again if its successor turns out to have no complete data.
//!
//! The Raft leader chooses a replica by its last heartbeat, after which that replica may have started a full resync. The
//! promotion takes the former primary out of the in-sync set, so neither node could serve. Until the successor has served,
//! however, no write has been acknowledged without the former primary.

use super::LocalView;
use crate::id::{NodeId, ShardId};
use crate::topology::{InSync, Role};

/// The primary that this node last had as an in-sync replica.
#[derive(Debug, Clone, Copy)]
pub(super) struct Predecessor {
    node: NodeId,
    shard: ShardId,
    revision: u64,
}

impl Predecessor {
    pub(super) fn of(local: &LocalView) -> Option<Predecessor> {
        let (id, node) = local.shard_and_primary()?;
        let shard = local.shard(id)?;
        shard.in_sync.contains(&local.id()).then_some(Predecessor {
            node,
            shard: id,
            revision: shard.revision,
        })
    }

    /// Returns the update that adds it to the in-sync set, if this node's promotion is the shard's only change since.
    pub(super) fn reinstatement(self, local: &LocalView) -> Option<InSync> {
        let shard = local.shard(self.shard)?;
        let is_due = (shard.primary, shard.revision) == (local.id(), self.revision + 1)
            && local.role(self.node) == Some(Role::Replica(self.shard));
        is_due.then(|| InSync {
            shard: self.shard,
            expected_epoch: shard.epoch,
            expected_revision: shard.revision,
            ack_mode: shard.ack_mode,
            replicas: shard.in_sync.iter().copied().chain([self.node]).collect(),
        })
    }
}
