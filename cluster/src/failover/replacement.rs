//! The Raft leader gives the role of a dead member to a spare node (a primary without slots or replicas), and removes
//! members that have been replaced.
//!
//! A member is removed only while its shard's primary serves without it, so its data is not needed.

use super::{Effect, Failover, Stage};
use crate::id::{NodeId, ShardId};
use crate::topology::{Change, Role, Topology};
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
    /// The size that this module maintains. CLUSTER LAYOUT overrides the parameters, and leaves that job to
    /// `crate::planner`.
    fn shard_size(&self) -> ShardSize {
        match self.log_view.as_ref().and_then(|view| view.topology.goal()) {
            Some(_) => ShardSize::Undeclared,
            None => self.settings.shard_size,
        }
    }

    /// Whether this node has no role yet and may be given one.
    pub(super) fn is_spare(&self) -> bool {
        matches!(self.shard_size(), ShardSize::Replicas(_))
            && self.data.is_some()
            && self.is_unassigned(self.myself)
    }

    fn is_unassigned(&self, node: NodeId) -> bool {
        let (Some(id), Some(view)) = (self.shard_of_primary(node), &self.log_view) else {
            return false;
        };
        self.shard(id)
            .is_some_and(|shard| shard.slots.is_empty() && shard.importing.is_empty())
            && !self.holds_data(id)
            && view.topology.replicas(id).next().is_none()
    }

    /// The shard of a failed member, if it has fewer live nodes than declared.
    pub(super) fn vacancy(&self, failed: NodeId) -> Option<ShardId> {
        let ShardSize::Replicas(wanted) = self.shard_size() else {
            return None;
        };
        let shard = self.role(failed)?.shard()?;
        let members = self.log_view.as_ref()?.topology.members().iter();
        let live = members.filter(|(node, member)| {
            member.shard == shard && self.detector.verdict(**node) != Verdict::Failed
        });
        (self.holds_data(shard) && live.count() <= wanted).then_some(shard)
    }

    pub(super) fn replace_dead_members(&mut self, now: u64) {
        let leader_view = self
            .log_view
            .as_ref()
            .filter(|view| view.leader == Some(self.myself) && view.is_current);
        let Some(topology) = leader_view
            .filter(|_| now >= self.next_replacement_at)
            .map(|view| view.topology.clone())
        else {
            return;
        };
        let failed: Vec<(NodeId, u64)> = self.detector.failed(now).collect();
        for (node, failed_ms) in failed {
            if let Some((spare, shard)) = self.spare_for(&topology, node, failed_ms, now) {
                self.log_step(
                    Stage::ReplicaMigration,
                    shard,
                    spare,
                    "it replaces a dead member",
                );
                let primary = topology.shards()[&shard].primary;
                self.effects.push(Effect::Propose(Change::Replicate {
                    node: spare,
                    primary,
                }));
            } else if self.is_replaced(&topology, node, failed_ms, now) {
                self.effects.push(Effect::Remove(node));
            } else {
                continue;
            }
            self.next_replacement_at = now + PAUSE_MS;
            return;
        }
    }

    /// Returns the newly installed node at the address of `node`. A restarted node does not count, because it may only
    /// have swapped addresses.
    fn replacement_at_address(
        &self,
        topology: &Topology,
        node: NodeId,
        now: u64,
    ) -> Option<NodeId> {
        topology.sharing_address(node).find(|&other| {
            let seq = match other == self.myself {
                true => Some(self.seq),
                false => self.detector.report(other).map(|report| report.seq),
            };
            // `incarnation` counts a node's starts.
            self.fresh_report(other, now).is_some() && seq.is_some_and(|seq| seq.incarnation == 1)
        })
    }

    fn spare_for(
        &self,
        topology: &Topology,
        failed: NodeId,
        failed_ms: u64,
        now: u64,
    ) -> Option<(NodeId, ShardId)> {
        let shard = self
            .vacancy(failed)
            .filter(|&shard| self.is_served(shard, now))?;
        let anywhere = topology
            .members()
            .keys()
            .copied()
            .filter(|_| failed_ms >= VACANCY_MS);
        let mut nodes = self
            .replacement_at_address(topology, failed, now)
            .into_iter()
            .chain(anywhere);
        let spare =
            nodes.find(|&node| self.status_of(node, now).is_spare && self.is_unassigned(node))?;
        Some((spare, shard))
    }

    fn is_replaced(&self, topology: &Topology, node: NodeId, failed_ms: u64, now: u64) -> bool {
        let is_expendable = match topology.role(node) {
            Some(Role::Replica(id)) => {
                self.is_served(id, now) && !topology.shards()[&id].in_sync.contains(&node)
            }
            Some(Role::Primary(_)) => self.is_unassigned(node),
            Some(Role::Witness) => true,
            None => false,
        };
        let is_overdue = self
            .settings
            .dead_member_timeout_ms
            .is_some_and(|timeout| failed_ms >= timeout);
        is_expendable
            && (self.replacement_at_address(topology, node, now).is_some()
                || (is_overdue && self.is_full_size_without(topology, node)))
    }

    /// Whether the deployment has its intended size without `node`.
    fn is_full_size_without(&self, topology: &Topology, node: NodeId) -> bool {
        let working = |shard| {
            topology
                .replicas(shard)
                .filter(|&(replica, _)| self.is_healthy_replica(replica))
                .count()
        };
        let reachable = topology
            .members()
            .keys()
            .filter(|&&it| self.detector.verdict(it) == Verdict::Reachable);
        reachable.count() >= GROUP_MIN
            && match (self.shard_size(), topology.role(node)) {
                (ShardSize::Undeclared, _) => false,
                (ShardSize::Replicas(wanted), Some(Role::Replica(shard))) => {
                    working(shard) >= wanted
                }
                (ShardSize::Group, Some(Role::Replica(shard))) => working(shard) > 0,
                _ => true,
            }
    }
}
