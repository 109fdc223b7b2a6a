//! What the Raft log records about the copies of a shard's data: which replicas are stale, which members save no
//! files, and how many members a group should have.
//!
//! The records only advise the operator and the node that chooses a successor. No other change may depend on them,
//! because a member may have compacted its log without them, and so disagree with its peers.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Applied, Change, Role, Topology};
use crate::id::{NodeId, ShardId};
use crate::refusal::Refusal;

/// The records of one shard.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Copies {
    /// The replicas that lack writes older than the validity limit. In async mode they are not promoted automatically.
    pub stale: BTreeSet<NodeId>,
    /// The members that have neither an AOF nor save points, and so are empty after a restart.
    pub diskless: BTreeSet<NodeId>,
    pub size: GroupSize,
}

/// The size that a replication group was built with.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupSize {
    /// The number of members when all of them were last running, or 0 if it is not recorded.
    pub members: u64,
    /// Whether the group has removed a dead member that no other has replaced. `members` then stays as it is until the
    /// group has that many again, or an operator accepts fewer.
    pub is_short: bool,
}

/// A change of a shard's [`Copies`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CopiesUpdate {
    /// The primary replaces the set of stale replicas, if the shard is still at this epoch.
    Stale(u64, BTreeSet<NodeId>),
    Diskless(NodeId),
    SavesFiles(NodeId),
    Size(GroupSize),
}

impl CopiesUpdate {
    pub fn into_change(self, shard: ShardId) -> Change {
        Change::Copies {
            shard,
            update: self,
        }
    }
}

impl Topology {
    pub(super) fn update_copies(
        &mut self,
        id: ShardId,
        update: &CopiesUpdate,
    ) -> Result<Applied, Refusal> {
        let replicas = BTreeSet::from_iter(self.replicas(id).map(|(node, _)| node));
        let shard = self.shards.get_mut(&id).ok_or(Refusal::UnknownShard(id))?;
        let (primary, epoch, copies) = (shard.primary, shard.epoch, &mut shard.copies);
        match update.clone() {
            CopiesUpdate::Stale(expected, _) if expected != epoch => {
                return Err(Refusal::StaleEpoch {
                    shard: id,
                    epoch,
                    expected,
                });
            }
            CopiesUpdate::Stale(_, stale) => copies.stale = stale,
            CopiesUpdate::Diskless(node) => drop(copies.diskless.insert(node)),
            CopiesUpdate::SavesFiles(node) => drop(copies.diskless.remove(&node)),
            CopiesUpdate::Size(size) => copies.size = size,
        }
        // Nodes that have left the shard are dropped here, which bounds the sets.
        copies.stale.retain(|node| replicas.contains(node));
        copies
            .diskless
            .retain(|node| replicas.contains(node) || *node == primary);
        Ok(Applied::Done)
    }

    /// Returns the only shard of a replication group, and the size that is recorded there.
    pub fn group_size(&self) -> Option<(ShardId, GroupSize)> {
        let mut shards = self.shards.iter();
        let (id, shard) = shards.find(|(_, it)| !it.slots.is_empty())?;
        Some((*id, shard.copies.size))
    }

    /// Returns the change that lowers the size of a group when an operator removes `node`. The Raft leader records a size
    /// only while all members run, so it would count that node as missing.
    ///
    /// A group with a member too many keeps its size. So does one that is short, or replacing a node would hide that.
    pub fn resizing_for_removal(&self, node: NodeId) -> Option<Change> {
        let (shard, size) = self.group_size()?;
        let has_surplus = self.members().len() as u64 > size.members;
        if self.member(node).is_none() || has_surplus || size.is_short {
            return None;
        }
        let smaller = GroupSize {
            members: size.members - 1,
            ..size
        };
        Some(CopiesUpdate::Size(smaller).into_change(shard))
    }

    /// Marks a replica as stale until its primary finds that it has caught up.
    pub(crate) fn mark_stale(&mut self, node: NodeId) {
        if let Some(Role::Replica(id)) = self.role(node)
            && let Some(shard) = self.shards.get_mut(&id)
        {
            shard.copies.stale.insert(node);
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::failover::TwoNodePolicy;
    use crate::failover::tests::plan::{ClusterShape, build_topology, node, shard};

    const SHORT: GroupSize = GroupSize {
        members: 4,
        is_short: true,
    };

    /// Node 0 is the primary, node 1 is stale, and node 2 saves no files.
    pub(in crate::topology) fn topology() -> Topology {
        let plan = ClusterShape {
            shards: vec![3],
            witnesses: 0,
            policy: TwoNodePolicy::Consistent,
        };
        let mut topology = build_topology(&plan).0;
        for change in changes(topology.shards()[&shard(0)].epoch) {
            topology.apply(&change).expect("the update is valid");
        }
        topology
    }

    pub(in crate::topology) fn changes(epoch: u64) -> [Change; 4] {
        let updates = [
            CopiesUpdate::Stale(epoch, [node(1), node(7)].into()),
            CopiesUpdate::Diskless(node(2)),
            CopiesUpdate::SavesFiles(node(0)),
            CopiesUpdate::Size(SHORT),
        ];
        updates.map(|update| update.into_change(shard(0)))
    }

    #[test]
    fn only_members_of_the_shard_are_recorded() {
        let copies = Copies {
            stale: [node(1)].into(),
            diskless: [node(2)].into(),
            size: SHORT,
        };
        assert_eq!(topology().shards()[&shard(0)].copies, copies);
    }

    #[test]
    fn a_former_primary_cannot_change_the_stale_replicas() {
        let mut topology = topology();
        let epoch = topology.shards()[&shard(0)].epoch;
        let promotion = Change::forced(shard(0), epoch, node(2), false);
        topology.apply(&promotion).expect("the promotion is valid");
        let late = CopiesUpdate::Stale(epoch, BTreeSet::new()).into_change(shard(0));
        assert!(topology.apply(&late).is_err());
        assert_eq!(topology.shards()[&shard(0)].copies.stale, [node(1)].into());
    }

    #[test]
    fn an_operators_removal_lowers_the_size_of_a_group_that_is_neither_short_nor_too_large() {
        let sized = |members| {
            let size = GroupSize {
                members,
                is_short: false,
            };
            CopiesUpdate::Size(size).into_change(shard(0))
        };
        let mut topology = topology();
        assert_eq!(topology.resizing_for_removal(node(2)), None);

        topology.apply(&sized(3)).expect("the update is valid");
        assert_eq!(topology.resizing_for_removal(node(2)), Some(sized(2)));
        assert_eq!(topology.resizing_for_removal(node(7)), None);

        topology.apply(&sized(2)).expect("the update is valid");
        assert_eq!(topology.resizing_for_removal(node(2)), None);
    }
}
