//! The Raft leader: it replaces failed primaries and dead members, and moves the cluster toward its declared layout.

mod candidate;
mod decision;
mod leadership;
mod orphans;
mod planning;
mod process_exit;
mod recency;
mod region_delay;
mod replacement;

use self::decision::Decisions;
use self::leadership::Leadership;
use self::orphans::ReplicaMigrations;
use self::planning::Planning;
use self::region_delay::awaits_other_region;
use self::replacement::Replacement;
use crate::failover::{Context, Fenced, Now, Voter};
use crate::id::NodeId;
use crate::topology::Shard;

/// A node's state as the Raft leader. Every node has it, and each step checks whether this node leads.
#[derive(Debug, Default)]
pub(super) struct Leader {
    decisions: Decisions,
    orphans: ReplicaMigrations,
    replacement: Replacement,
    planning: Planning,
    leadership: Leadership,
}

impl Leader {
    /// Records that an input of the failover decisions has changed.
    pub(super) fn request_check(&mut self) {
        self.decisions.request_check();
    }

    pub(super) fn on_heartbeat(&mut self) {
        self.decisions.on_heartbeat();
    }

    pub(super) fn on_fenced(&mut self, sender: NodeId, fenced: Fenced, now: u64) {
        self.decisions.on_fenced(sender, fenced, now);
    }

    /// Advances the failovers, if a check is due. This node's own voter gets its fences without a message.
    pub(super) fn check_failovers(&mut self, voter: &mut Voter, cx: &mut Context<'_>) {
        self.decisions.check(voter, cx);
    }

    /// Explains why a failed primary has no successor yet, if that wait ends by itself.
    pub(super) fn limited_wait(&self, shard: &Shard, cx: &Context<'_>) -> Option<&'static str> {
        if !self.decisions.is_wait_limited(shard, cx) {
            return None;
        }
        Some(if awaits_other_region(shard.primary, cx) {
            "no node in the primary's region can take over; another region does by itself after cluster-region-failover-delay"
        } else {
            "an absent member may have more data; a replica takes over by itself after cluster-return-timeout"
        })
    }

    pub(super) fn sample_recency(&mut self, cx: &Context<'_>) {
        self.decisions.recency.sample(cx);
    }

    pub(super) fn replace_dead_members(&mut self, cx: &mut Context<'_>) {
        self.replacement.check(cx);
    }

    pub(super) fn check_orphans(&mut self, cx: &mut Context<'_>) {
        self.orphans.check(&self.decisions, cx);
    }

    pub(super) fn set_write_quorum(&mut self, node: NodeId, nodes: usize) {
        self.planning.set_write_quorum(node, nodes);
    }

    /// Returns the replicas that should take over from their draining primaries.
    pub(super) fn run_planner(&mut self, now: Now, cx: &mut Context<'_>) -> Vec<NodeId> {
        self.planning.run(now, cx)
    }

    pub(super) fn check_leadership(&mut self, cx: &mut Context<'_>) {
        self.leadership.check(cx);
    }

    #[cfg(test)]
    pub(super) fn candidate(
        &self,
        id: crate::id::ShardId,
        primary: NodeId,
        cx: &Context<'_>,
    ) -> Option<NodeId> {
        self.decisions.candidate(id, primary, cx)
    }
}
