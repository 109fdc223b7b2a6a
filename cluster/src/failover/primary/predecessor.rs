//! Makes the former primary promotable again if its successor turns out to have no complete data.
//!
//! The Raft leader chooses a replica by its last heartbeat, after which that replica may have failed to load a snapshot or
//! found that it differs. The promotion takes the former primary out of the in-sync set, so neither node could serve.
//!
//! The successor has confirmed every acknowledged write, and confirms writes only to a primary that it knows of. Until it
//! has served, the last such primary therefore has them all, whatever else the Raft log has recorded since.

use crate::failover::LocalView;
use crate::id::{NodeId, ShardId};
use crate::topology::{RaftId, Role};

/// The primary that this node last had as a replica.
#[derive(Debug, Clone, Copy)]
pub(super) struct Predecessor {
    node: NodeId,
    /// Changes if it is admitted again, after which it may have lost data.
    raft_id: RaftId,
    shard: ShardId,
}

impl Predecessor {
    pub(super) fn of(local: &LocalView) -> Option<Predecessor> {
        let (shard, node) = local.shard_and_primary()?;
        let raft_id = local.topology()?.member(node)?.raft_id;
        Some(Predecessor {
            node,
            raft_id,
            shard,
        })
    }

    /// Returns the node, if this node has succeeded it and it is outside the in-sync set.
    pub(super) fn to_reinstate(self, local: &LocalView) -> Option<NodeId> {
        let shard = local.shard(self.shard)?;
        let is_due = shard.primary == local.id()
            && !shard.may_promote(self.node)
            && local.topology()?.member(self.node)?.raft_id == self.raft_id
            && local.role(self.node) == Some(Role::Replica(self.shard));
        is_due.then_some(self.node)
    }
}
