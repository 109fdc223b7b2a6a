//! Automatic assignment of slots and replicas in a new cluster.
//!
//! It runs when the admission of the last required node is applied, so all nodes compute the same result. It runs at
//! most once: the [`Layout`] (the configured size) is discarded as soon as any slot has an owner.

use serde::{Deserialize, Serialize};

use super::{Change, EPOCH_MAX, Kind, RaftId, Role, Topology};
use crate::id::{NodeId, ShardId};
use crate::slot::{SLOTS, Slot, SlotSet};

/// The intended size of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    /// Number of primaries; at least one.
    pub primaries: u16,
    /// Number of replicas per primary.
    pub replicas: u16,
}

impl Layout {
    pub(crate) fn nodes(self) -> usize {
        usize::from(self.primaries) * (1 + usize::from(self.replicas))
    }
}

impl Topology {
    /// Returns the layout that is waiting for enough nodes, if any.
    pub fn layout(&self) -> Option<Layout> {
        self.layout
    }

    /// Sets the layout of a cluster without slots.
    pub(crate) fn set_layout(&mut self, layout: Option<Layout>) {
        self.layout = layout.filter(|layout| layout.primaries > 0);
    }

    /// Applies the layout if there are enough nodes. The earliest members become primaries.
    pub(crate) fn apply_layout(&mut self) {
        if self.layout.is_none() {
            return;
        }
        let members = self.members.iter();
        let data = members.filter(|(_, member)| member.kind == Kind::Data);
        let mut nodes: Vec<(RaftId, NodeId)> =
            data.map(|(&id, member)| (member.raft_id, id)).collect();
        let Some(layout) = self.layout.filter(|layout| nodes.len() >= layout.nodes()) else {
            return;
        };
        self.layout = None;
        nodes.sort_unstable();
        // Nodes that are already replicas keep their role.
        let as_primary = |&(_, node): &(RaftId, NodeId)| match self.role(node) {
            Some(Role::Primary(shard)) => Some((node, shard)),
            _ => None,
        };
        let candidates: Vec<(NodeId, ShardId)> = nodes.iter().filter_map(as_primary).collect();
        let count = candidates.len().min(usize::from(layout.primaries));
        if EPOCH_MAX - self.current_epoch < count as u64 {
            return;
        }
        let (primaries, rest) = candidates.split_at(count);
        for (number, &(_, shard)) in primaries.iter().enumerate() {
            if let Some(shard) = self.shards.get_mut(&shard) {
                shard.add_slots(&slot_share(number, count));
            }
            self.set_epoch(shard, self.current_epoch + 1);
        }
        for &(node, own) in rest {
            if let Some(shard) = self.shard_for(node, primaries) {
                self.merge_shard(own, shard);
            }
        }
    }

    /// Whether every slot has an owner.
    pub(crate) fn has_all_slots(&self) -> bool {
        self.shards
            .values()
            .map(|shard| shard.slots.len())
            .sum::<usize>()
            == SLOTS
    }

    /// Whether a shard with slots has fewer replicas than `layout` calls for.
    pub(crate) fn lacks_replicas(&self, layout: Layout) -> bool {
        self.slot_owners()
            .any(|(_, shard)| self.replicas(shard).count() < usize::from(layout.replicas))
    }

    /// Returns the change that makes the earliest primary without slots a replica, as a layout would.
    pub(crate) fn next_replica(&self) -> Option<Change> {
        let unused = self
            .shards
            .values()
            .filter(|shard| shard.slots.is_empty())
            .map(|shard| shard.primary);
        let node = unused.min_by_key(|&node| self.member(node).map(|member| member.raft_id))?;
        let shard = self.shard_for(node, &self.slot_owners().collect::<Vec<_>>())?;
        let primary = self.shards.get(&shard)?.primary;
        Some(Change::Replicate { node, primary })
    }

    fn slot_owners(&self) -> impl Iterator<Item = (NodeId, ShardId)> {
        self.shards
            .iter()
            .filter(|(_, shard)| !shard.slots.is_empty())
            .map(|(&id, shard)| (shard.primary, id))
    }

    /// Returns the shard with the fewest replicas, preferring one with no member on the node's host.
    fn shard_for(&self, node: NodeId, primaries: &[(NodeId, ShardId)]) -> Option<ShardId> {
        let host = |node| self.members.get(&node).and_then(|member| member.address.ip);
        let own = host(node);
        let is_same_host = |primary: NodeId| own.is_some() && host(primary) == own;
        let shards = primaries.iter().min_by_key(|&&(primary, shard)| {
            let mut replicas = self.replicas(shard).map(|(replica, _)| replica);
            let is_shared = is_same_host(primary) || replicas.any(is_same_host);
            (self.replicas(shard).count(), is_shared)
        });
        shards.map(|&(_, shard)| shard)
    }
}

/// Returns the slots of primary `number` when they are divided evenly among `count` primaries.
pub(crate) fn slot_share(number: usize, count: usize) -> SlotSet {
    let all: Vec<Slot> = Slot::all().collect();
    let end = |number: usize| all.len() * number / count;
    all[end(number)..end(number + 1)].iter().copied().collect()
}
