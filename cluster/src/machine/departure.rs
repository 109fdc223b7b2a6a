//! Leaving a cluster after CLUSTER FORGET or CLUSTER RESET. The node becomes a single-node cluster again.

use super::join::group;
use super::status::Voters;
use super::{LocalNode, REQUEST_TIMEOUT_TICKS, admission};
use crate::frame::Body;
use crate::id::{ClusterId, NodeId, ShardId};
use crate::id_generator::IdGenerator;
use crate::raft::state::State;
use crate::raft::{Log, RaftNode};
use crate::record::{Generation, Identity};
use crate::topology::{Address, Role, Topology};

/// The state with which a node leaves its cluster.
#[derive(Debug, Default)]
pub(super) struct Departure {
    /// Ticks until a Raft leader that has been removed steps down.
    step_down_ticks: Option<u32>,
    pending_reset: Option<Reset>,
    reset_age: u32,
    /// Whether the node was a replica when it was last a member.
    was_replica: bool,
    /// Remaining ticks of [`JOIN_DELAY_TICKS`].
    join_delay: u32,
}

impl Departure {
    pub(super) fn may_join(&self) -> bool {
        self.join_delay == 0
    }

    pub(super) fn tick_join_delay(&mut self) {
        self.join_delay = self.join_delay.saturating_sub(1);
    }

    pub(super) fn cancel_step_down(&mut self) {
        self.step_down_ticks = None;
    }

    pub(super) fn is_resetting(&self) -> bool {
        self.pending_reset.is_some()
    }

    /// Keeps `reset` until this node's removal is committed.
    pub(super) fn defer_reset(&mut self, reset: Reset) {
        (self.pending_reset, self.reset_age) = (Some(reset), 0);
    }

    pub(super) fn take_reset(&mut self) -> Option<Reset> {
        self.pending_reset.take()
    }

    pub(super) fn delay_join(&mut self) {
        self.join_delay = JOIN_DELAY_TICKS;
    }

    /// Returns whether the topology lists this node under its current Raft ID, and if so records whether it is a
    /// replica.
    pub(super) fn record_own_role(&mut self, local: &LocalNode) -> bool {
        let member = local.member(local.id());
        let is_member = member.is_some_and(|member| member.raft_id == local.raft().id());
        if is_member {
            let role = local.topology().role(local.id());
            self.was_replica = matches!(role, Some(Role::Replica(_)));
        }
        is_member
    }

    /// Returns whether the applied log has removed this node and it must leave now.
    pub(super) fn must_leave(&mut self, local: &LocalNode) -> bool {
        if self.record_own_role(local) || !local.has_log() {
            return false;
        }
        // A leader stays for a while: with two voters, the other one can only learn from it that the removal is
        // committed.
        if local.raft().is_leader() {
            self.step_down_ticks.get_or_insert(STEP_DOWN_TICKS);
        }
        !local.raft().is_leader()
    }

    /// Returns whether a removed Raft leader must leave now.
    pub(super) fn tick_step_down(&mut self) -> bool {
        let remaining = self.step_down_ticks;
        self.step_down_ticks = remaining.map(|ticks| ticks.saturating_sub(1));
        remaining == Some(0)
    }

    /// Returns whether the node must leave without waiting for its removal to commit.
    pub(super) fn tick_reset(&mut self) -> bool {
        self.reset_age += u32::from(self.is_resetting());
        self.is_resetting() && self.reset_age > REQUEST_TIMEOUT_TICKS
    }

    /// Returns the identity and the log of the cluster that this node forms alone, after `reset` or else its removal.
    pub(super) fn single_node(
        &self,
        reset: Option<Reset>,
        address: &Address,
        ids: &mut IdGenerator,
        local: &LocalNode,
    ) -> (Identity, Log) {
        let is_hard = reset.is_some_and(|reset| reset.is_hard);
        let shard = local.identity().shard;
        let mut identity = Identity {
            cluster: ClusterId::new(ids.id()),
            raft_id: 1,
            joining: None,
            sponsor: None,
            newer_generation: None,
            ..local.identity().clone()
        };
        if is_hard {
            identity.node = NodeId::new(ids.id());
            let new_shard = ShardId::new(ids.id());
            identity.shard = identity.group.as_deref().map_or(new_shard, group::shard);
            identity.join_seq = 0;
        }
        identity.generation = Generation {
            counter: 1,
            creator: identity.node,
        };
        let admission = admission(&identity, address);
        let mut topology = match is_hard {
            true => Topology::single_node(identity.cluster, identity.shard, admission),
            false => {
                // Unapplied entries count too: they may have been committed while the node was down. A group removes
                // only replicas, so a node that it removed was one, whatever role it last knew of.
                let was_removed =
                    identity.group.is_some() && reset.is_none() && !local.is_newly_admitted();
                let was_replica = self.was_replica
                    || was_removed
                    || local.raft().is_replica_at_log_end(local.id());
                let topology = local.topology();
                topology.after_soft_reset(identity.cluster, shard, admission, was_replica)
            }
        };
        if identity.group.is_some() && topology.owns_keys(identity.node) {
            topology.assign_all_slots(identity.node);
        }
        // The intended cluster size (the layout) is still set only if the old cluster never finished forming. It
        // carries over.
        topology.set_layout(local.topology().layout());
        let log = RaftNode::initial_log(1, State::new(topology));
        (identity, log)
    }
}

/// A client's CLUSTER RESET.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reset {
    pub(super) client: u64,
    pub(super) is_hard: bool,
}

/// Interval at which a node that receives no Raft messages checks whether it is still a member (1 s).
const MEMBERSHIP_QUERY_TICKS: u32 = 40;
/// In a large cluster, only one query in this many goes to a node that may not be a voter.
const VOTER_QUERIES: u32 = 16;
/// How long a removed Raft leader remains leader (1 s).
const STEP_DOWN_TICKS: u32 = 40;
/// How long a running node that has been removed joins no cluster (2 s). `almandine remove` shuts it down in that time.
/// If it joined again first, it would leave a quorum that needs its vote.
const JOIN_DELAY_TICKS: u32 = 80;
/// How long an admitted node waits for Raft messages before it reverts to a single-node cluster (10 s).
const FIRST_SNAPSHOT_TIMEOUT_TICKS: u32 = 400;

/// Queries a peer when Raft messages stop. A learner sends nothing unprompted, so it would not otherwise learn that
/// it was removed while it was down. Returns whether the node must leave.
pub(super) fn query_membership(silence: u32, local: &mut LocalNode) -> bool {
    if silence == 0 || !silence.is_multiple_of(MEMBERSHIP_QUERY_TICKS) {
        return false;
    }
    if local.is_newly_admitted() && silence > FIRST_SNAPSHOT_TIMEOUT_TICKS {
        // The node has not taken part in Raft yet. If it is a member after all, the leader resends `Accepted` and
        // the node withdraws.
        return true;
    }
    let raft_id = local.raft().id();
    let mut attempt = silence / MEMBERSHIP_QUERY_TICKS;
    if local.has_log() && local.topology().is_large() {
        // A silent leader must not make every learner open a link to every other.
        let voters = Voters::of(local).voters;
        if !attempt.is_multiple_of(VOTER_QUERIES) && !voters.is_empty() {
            let voter = voters[attempt as usize % voters.len()];
            if voter != local.id() {
                local.send(voter, Body::MembershipQuery { raft_id });
            }
            return false;
        }
        attempt /= VOTER_QUERIES;
    }
    if let Some((node, address)) = local.pick_peer(attempt) {
        local.send_to(node, address, Body::MembershipQuery { raft_id });
    }
    false
}
