//! The Raft leader gives the role of a dead member to a spare node (a primary without slots or replicas), and removes
//! members that have been replaced.
//!
//! A member is removed only while its shard's primary serves without it, so its data is not needed. A group that shrinks
//! in this way first records its size, so that the missing member is still reported.

use super::{Effect, Failover, Stage};
use crate::id::{NodeId, ShardId};
use crate::topology::{Change, CopiesUpdate, GroupSize, Role, Topology};
use crate::view::Verdict;

/// How long a replica must be failed before a spare at another address replaces it. Longer than a typical restart.
const VACANCY_MS: u64 = 5000;
/// Pause after a proposal, so that the next one is based on its outcome.
const PAUSE_MS: u64 = 500;
/// The number of members, including witnesses (which hold no data), needed for automatic failover.
const GROUP_MIN: usize = 3;

/// How many nodes a shard is meant to have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShardSize {
    /// A cluster whose roles are assigned by CLUSTER commands.
    Undeclared,
    /// A cluster started with `cluster-primaries`; holds `cluster-replicas`.
    Replicas(usize),
    /// A replication group.
    Group,
}

impl Failover {
    /// The shard of a failed member, if it has fewer live nodes than declared.
    pub(super) fn vacancy(&self, failed: NodeId) -> Option<ShardId> {
        let ShardSize::Replicas(wanted) = self.local.shard_size() else {
            return None;
        };
        let shard = self.local.role(failed)?.shard()?;
        let members = self.local.topology()?.members().iter();
        let live = members.filter(|(node, member)| {
            member.shard == shard && self.detector.verdict(**node) != Verdict::Failed
        });
        (self.local.holds_data(shard) && live.count() <= wanted).then_some(shard)
    }

    pub(super) fn replace_dead_members(&mut self, now: u64) {
        let is_due =
            self.local.is_leader() && self.local.is_current() && now >= self.next_replacement_at;
        let Some(topology) = self.local.topology().filter(|_| is_due).cloned() else {
            return;
        };
        if let Some(change) = self.size_to_record(&topology, now) {
            self.next_replacement_at = now + PAUSE_MS;
            return self.local.propose(change);
        }
        let failed: Vec<(NodeId, u64)> = self.detector.failed(now).collect();
        for (node, failed_ms) in failed {
            if let Some((spare, shard)) = self.spare_for(node, failed_ms, now) {
                let reason = "it replaces a dead member";
                self.local
                    .log_step(Stage::ReplicaMigration, shard, spare, reason);
                let primary = topology.shards()[&shard].primary;
                self.local.propose(Change::Replicate {
                    node: spare,
                    primary,
                });
            } else if self.is_replaced(&topology, node, failed_ms, now) {
                match self.shortage_to_record(&topology) {
                    Some(change) => self.local.propose(change),
                    None => self.local.emit(Effect::Remove(node)),
                }
            } else {
                continue;
            }
            self.next_replacement_at = now + PAUSE_MS;
            return;
        }
    }

    fn group_size(&self, topology: &Topology) -> Option<(ShardId, GroupSize)> {
        let is_group = self.local.shard_size() == ShardSize::Group;
        topology.group_size().filter(|_| is_group)
    }

    /// A node that joins while another is down may be its replacement, so the size counts only while all members run.
    fn size_to_record(&self, topology: &Topology, now: u64) -> Option<Change> {
        let (shard, recorded) = self.group_size(topology)?;
        let members = topology.members().len();
        // No timeout makes a group smaller than the minimum, so most groups need no record.
        let size = GroupSize {
            members: if members > GROUP_MIN {
                members as u64
            } else {
                0
            },
            is_short: false,
        };
        let is_still_short = recorded.is_short && (members as u64) < recorded.members;
        let is_running = |node: &NodeId| self.fresh_report(*node, now).is_some();
        (size != recorded && !is_still_short && topology.members().keys().all(is_running))
            .then(|| CopiesUpdate::Size(size).into_change(shard))
    }

    /// Returns the record that must be committed before one more member is removed.
    fn shortage_to_record(&self, topology: &Topology) -> Option<Change> {
        let (shard, recorded) = self.group_size(topology)?;
        let short = GroupSize {
            is_short: true,
            ..recorded
        };
        (recorded != short && topology.members().len() as u64 <= recorded.members)
            .then(|| CopiesUpdate::Size(short).into_change(shard))
    }

    /// Returns the newly installed node at the address of `node`. A restarted node does not count, because it may only
    /// have swapped addresses.
    fn replacement_at_address(&self, node: NodeId, now: u64) -> Option<NodeId> {
        self.local.topology()?.sharing_address(node).find(|&other| {
            let seq = match other == self.local.id() {
                true => Some(self.local.seq()),
                false => self.detector.report(other).map(|report| report.seq),
            };
            // `incarnation` counts a node's starts.
            self.fresh_report(other, now).is_some() && seq.is_some_and(|seq| seq.incarnation == 1)
        })
    }

    fn spare_for(&self, failed: NodeId, failed_ms: u64, now: u64) -> Option<(NodeId, ShardId)> {
        let shard = self
            .vacancy(failed)
            .filter(|&shard| self.is_served(shard, now))?;
        let members = self.local.topology()?.members().keys();
        // A spare elsewhere would leave the shard without its copy in that region.
        let is_placed =
            |node| self.local.location(failed).is_none() || self.local.are_neighbours(node, failed);
        let anywhere =
            (members.copied()).filter(|&node| failed_ms >= VACANCY_MS && is_placed(node));
        let at_address = self.replacement_at_address(failed, now);
        let mut nodes = at_address.into_iter().chain(anywhere);
        let spare = nodes
            .find(|&node| self.status_of(node, now).is_spare && self.local.is_unassigned(node))?;
        Some((spare, shard))
    }

    fn is_replaced(&self, topology: &Topology, node: NodeId, failed_ms: u64, now: u64) -> bool {
        let is_expendable = match topology.role(node) {
            Some(Role::Replica(id)) => {
                self.is_served(id, now) && !topology.shards()[&id].in_sync.contains(&node)
            }
            Some(Role::Primary(_)) => self.local.is_unassigned(node),
            Some(Role::Witness) => true,
            None => false,
        };
        let timeout = self.local.settings().dead_member_timeout_ms;
        let is_overdue = timeout.is_some_and(|timeout| failed_ms >= timeout);
        is_expendable
            && (self.replacement_at_address(node, now).is_some()
                || (is_overdue
                    && self.is_full_size_without(topology, node)
                    && !self.is_in_lost_region(node)))
    }

    /// Whether the deployment has its intended size without `node`.
    fn is_full_size_without(&self, topology: &Topology, node: NodeId) -> bool {
        let is_healthy = |replica: &NodeId| self.is_healthy_replica(*replica);
        let working = |shard| self.local.replicas(shard).filter(is_healthy).count();
        let reachable = topology
            .members()
            .keys()
            .filter(|&&it| self.detector.verdict(it) == Verdict::Reachable);
        reachable.count() >= GROUP_MIN
            && match (self.local.shard_size(), topology.role(node)) {
                (ShardSize::Undeclared, _) => false,
                (ShardSize::Replicas(wanted), Some(Role::Replica(shard))) => {
                    working(shard) >= wanted
                }
                (ShardSize::Group, Some(Role::Replica(shard))) => working(shard) > 0,
                _ => true,
            }
    }
}
