//! Replica migration (`cluster-migration-barrier`, `cluster-allow-replica-migration`): the Raft leader moves a replica
//! from the shard with the most replicas to an orphaned primary, if enough remain.
//!
//! A shard is orphaned if it has replicas and all of them have failed; one that never had any is left alone. Replicas
//! do not move back when the failed ones return, which avoids flapping.

use std::collections::BTreeMap;

use super::Leader;
use crate::failover::{Context, Stage};
use crate::id::{NodeId, ShardId};
use crate::topology::{Change, Role, Shard};
use crate::view::Verdict;

/// How long a shard is orphaned before a replica moves, as in Redis. A restart takes less.
const DELAY_MS: u64 = 5000;
const COOLDOWN_MS: u64 = 5000;

/// The Raft leader's replica migration state.
#[derive(Debug, Default)]
pub(super) struct ReplicaMigrations {
    /// When each shard became orphaned.
    orphaned: BTreeMap<ShardId, u64>,
    /// When the last migration was proposed. They run one at a time, so that each sees the result of the previous one.
    proposed_at: Option<u64>,
}

impl Leader {
    pub(in crate::failover) fn check_orphans(&mut self, cx: &mut Context<'_>) {
        let now = cx.now;
        let orphans = orphans(self, cx);
        let since = std::mem::take(&mut self.orphans.orphaned);
        let since = |shard: ShardId| since.get(&shard).copied().unwrap_or(now);
        let orphans = orphans.into_iter().map(|shard| (shard, since(shard)));
        self.orphans.orphaned = orphans.collect();
        let is_busy = |at: u64| now < at + COOLDOWN_MS;
        if self.orphans.proposed_at.is_some_and(is_busy) {
            return;
        }
        let mut orphaned = self.orphans.orphaned.iter();
        let due = orphaned.find(|(_, since)| now >= *since + DELAY_MS);
        let Some((&orphan, _)) = due else { return };
        if let Some((node, primary)) = pick_migration(orphan, self, cx) {
            self.orphans.proposed_at = Some(now);
            let reason = "the shard has no working replica";
            cx.local
                .log_step(Stage::ReplicaMigration, orphan, node, reason);
            let change = Change::Replicate { node, primary };
            cx.local.propose(change);
        }
    }
}

/// Returns the shards with slots and a reachable primary whose replicas have all failed.
fn orphans(leader: &Leader, cx: &Context<'_>) -> Vec<ShardId> {
    let is_enabled = cx.local.is_leader() && cx.local.settings().migration_barrier.is_some();
    let Some(topology) = cx.local.topology().filter(|_| is_enabled) else {
        return Vec::new();
    };
    let is_orphaned = |&(&id, shard): &(&ShardId, &Shard)| {
        let mut replicas = cx.local.replicas(id);
        let has_failed = |node| cx.detector.verdict(node) == Verdict::Failed;
        let has_replicas = topology.replicas(id).next().is_some();
        !shard.slots.is_empty()
            && has_replicas
            && is_stable(id, shard, leader, cx)
            && replicas.all(has_failed)
    };
    let shards = topology.shards().iter();
    shards.filter(is_orphaned).map(|(&id, _)| id).collect()
}

/// Returns whether the shard's primary is reachable and no failover is in progress.
fn is_stable(id: ShardId, shard: &Shard, leader: &Leader, cx: &Context<'_>) -> bool {
    cx.detector.verdict(shard.primary) == Verdict::Reachable && !leader.failovers.contains_key(&id)
}

/// Returns the replica to move and its new primary.
fn pick_migration(orphan: ShardId, leader: &Leader, cx: &Context<'_>) -> Option<(NodeId, NodeId)> {
    let barrier = cx.local.settings().migration_barrier?;
    let topology = cx.local.topology()?;
    let primary = cx.local.shard(orphan)?.primary;
    let working = |id: ShardId| -> Vec<NodeId> {
        let replicas = topology.replicas(id).map(|(node, _)| node);
        replicas
            .filter(|&node| is_healthy_replica(node, cx))
            .collect()
    };
    let donors = topology.shards().iter();
    let donors = donors.filter(|(id, shard)| is_stable(**id, shard, leader, cx));
    let donors = donors.map(|(&id, _)| working(id));
    let most = donors.max_by_key(Vec::len)?;
    let is_enough = u32::try_from(most.len()).is_ok_and(|count| count > barrier);
    // Pick the lowest node ID, but leave the donor a copy in each of its regions if possible.
    let is_last_in_region = |&node: &NodeId| {
        let own_primary = cx.local.role(node).and_then(Role::shard);
        let own_primary = own_primary.and_then(|id| Some(cx.local.shard(id)?.primary));
        let mut others = most.iter().copied().chain(own_primary);
        !others.any(|it| it != node && cx.local.are_neighbours(it, node))
    };
    let node = most.iter().copied().min_by_key(is_last_in_region);
    let node = node.filter(|_| is_enough)?;
    Some((node, primary))
}

/// Returns whether a replica is reachable, linked to its primary and has complete data.
pub(super) fn is_healthy_replica(node: NodeId, cx: &Context<'_>) -> bool {
    cx.detector.verdict(node) == Verdict::Reachable
        && cx
            .reported_data(node)
            .is_some_and(|data| data.is_linked && data.is_complete)
}
