//! The Raft leader gives the role of a dead member to a spare node (a primary without slots or replicas), and removes
//! members that have been replaced.
//!
//! A member is removed only while its shard's primary serves without it, so its data is not needed. A group that shrinks
//! in this way first records its size, so that the missing member is still reported.

use super::orphans::is_healthy_replica;
use super::region_delay::is_in_lost_region;
use crate::failover::{Context, Effect, Leader, ShardSize, Stage};
use crate::id::{NodeId, ShardId};
use crate::topology::{Change, CopiesUpdate, GroupSize, Role, Topology};
use crate::view::Verdict;

/// How long a replica must be failed before a spare at another address replaces it. Longer than a typical restart.
const VACANCY_MS: u64 = 5000;
/// Pause after a proposal, so that the next one is based on its outcome.
const PAUSE_MS: u64 = 500;
/// The number of members, including witnesses (which hold no data), needed for automatic failover.
const GROUP_MIN: usize = 3;

impl Leader {
    pub(in crate::failover) fn replace_dead_members(&mut self, cx: &mut Context<'_>) {
        let now = cx.now;
        let is_due =
            cx.local.is_leader() && cx.local.is_current() && now >= self.next_replacement_at;
        let Some(topology) = cx.local.topology().filter(|_| is_due).cloned() else {
            return;
        };
        if let Some(change) = size_to_record(&topology, cx) {
            self.next_replacement_at = now + PAUSE_MS;
            return cx.local.propose(change);
        }
        let failed: Vec<(NodeId, u64)> = cx.detector.failed(now).collect();
        for (node, failed_ms) in failed {
            if let Some((spare, shard)) = spare_for(node, failed_ms, cx) {
                let reason = "it replaces a dead member";
                cx.local
                    .log_step(Stage::ReplicaMigration, shard, spare, reason);
                let (node, primary) = (spare, topology.shards()[&shard].primary);
                cx.local.propose(Change::Replicate { node, primary });
            } else if is_replaced(&topology, node, failed_ms, cx) {
                match shortage_to_record(&topology, cx) {
                    Some(change) => cx.local.propose(change),
                    None => cx.local.emit(Effect::Remove(node)),
                }
            } else {
                continue;
            }
            self.next_replacement_at = now + PAUSE_MS;
            return;
        }
    }
}

fn group_size(topology: &Topology, cx: &Context<'_>) -> Option<(ShardId, GroupSize)> {
    let is_group = cx.local.shard_size() == ShardSize::Group;
    topology.group_size().filter(|_| is_group)
}

/// A node that joins while another is down may be its replacement, so the size counts only while all members run.
fn size_to_record(topology: &Topology, cx: &Context<'_>) -> Option<Change> {
    let (shard, recorded) = group_size(topology, cx)?;
    let members = topology.members().len();
    // No timeout makes a group smaller than the minimum, so most groups need no record.
    let recorded_members = if members > GROUP_MIN { members } else { 0 };
    let size = GroupSize {
        members: recorded_members as u64,
        is_short: false,
    };
    let is_still_short = recorded.is_short && (members as u64) < recorded.members;
    let is_running = |node: &NodeId| cx.fresh_report(*node).is_some();
    (size != recorded && !is_still_short && topology.members().keys().all(is_running))
        .then(|| CopiesUpdate::Size(size).into_change(shard))
}

/// Returns the record that must be committed before one more member is removed.
fn shortage_to_record(topology: &Topology, cx: &Context<'_>) -> Option<Change> {
    let (shard, recorded) = group_size(topology, cx)?;
    let short = GroupSize {
        is_short: true,
        ..recorded
    };
    (recorded != short && topology.members().len() as u64 <= recorded.members)
        .then(|| CopiesUpdate::Size(short).into_change(shard))
}

/// Returns the newly installed node at the address of `node`. A restarted node does not count, because it may only
/// have swapped addresses.
fn replacement_at_address(node: NodeId, cx: &Context<'_>) -> Option<NodeId> {
    cx.local.topology()?.sharing_address(node).find(|&other| {
        let seq = match other == cx.local.id() {
            true => Some(cx.local.seq()),
            false => cx.detector.report(other).map(|report| report.seq),
        };
        // `incarnation` counts a node's starts.
        cx.fresh_report(other).is_some() && seq.is_some_and(|seq| seq.incarnation == 1)
    })
}

fn spare_for(failed: NodeId, failed_ms: u64, cx: &Context<'_>) -> Option<(NodeId, ShardId)> {
    let shard = cx.vacancy(failed).filter(|&shard| cx.is_served(shard))?;
    let members = cx.local.topology()?.members().keys();
    // A spare elsewhere would leave the shard without its copy in that region.
    let is_placed =
        |node| cx.local.location(failed).is_none() || cx.local.are_neighbours(node, failed);
    let anywhere = (members.copied()).filter(|&node| failed_ms >= VACANCY_MS && is_placed(node));
    let at_address = replacement_at_address(failed, cx);
    let mut nodes = at_address.into_iter().chain(anywhere);
    let spare = nodes.find(|&node| cx.status_of(node).is_spare && cx.local.is_unassigned(node))?;
    Some((spare, shard))
}

fn is_replaced(topology: &Topology, node: NodeId, failed_ms: u64, cx: &Context<'_>) -> bool {
    let is_expendable = match topology.role(node) {
        Some(Role::Replica(id)) => {
            cx.is_served(id) && !topology.shards()[&id].in_sync.contains(&node)
        }
        Some(Role::Primary(_)) => cx.local.is_unassigned(node),
        Some(Role::Witness) => true,
        None => false,
    };
    let timeout = cx.local.settings().dead_member_timeout_ms;
    let is_overdue = timeout.is_some_and(|timeout| failed_ms >= timeout);
    is_expendable
        && (replacement_at_address(node, cx).is_some()
            || (is_overdue
                && is_full_size_without(topology, node, cx)
                && !is_in_lost_region(node, cx)))
}

/// Whether the deployment has its intended size without `node`.
fn is_full_size_without(topology: &Topology, node: NodeId, cx: &Context<'_>) -> bool {
    let is_healthy = |replica: &NodeId| is_healthy_replica(*replica, cx);
    let working = |shard| cx.local.replicas(shard).filter(is_healthy).count();
    let reachable = topology
        .members()
        .keys()
        .filter(|&&it| cx.detector.verdict(it) == Verdict::Reachable);
    reachable.count() >= GROUP_MIN
        && match (cx.local.shard_size(), topology.role(node)) {
            (ShardSize::Undeclared, _) => false,
            (ShardSize::Replicas(wanted), Some(Role::Replica(shard))) => working(shard) >= wanted,
            (ShardSize::Group, Some(Role::Replica(shard))) => working(shard) > 0,
            _ => true,
        }
}
