//! Runs [`crate::planner`] on the Raft leader, with the failure detector's view of the nodes. The planner moves the
//! cluster toward the numbers of shards and replicas set with CLUSTER LAYOUT.

use std::collections::BTreeMap;

use super::orphans::is_healthy_replica;
use super::region_delay::is_in_lost_region;
use crate::failover::{Context, Effect, Leader, LocalView, Message, Now};
use crate::id::NodeId;
use crate::location::Location;
use crate::planner::{self, Health, NodeFacts};
use crate::topology::{Change, Goal, GoalChange, PlanBasis, Role, Topology};
use crate::view::Verdict;

/// The interval between runs.
const INTERVAL_MS: u64 = 200;
/// How long a proposal may take before the planner runs again without its result.
const RETRY_MS: u64 = 1000;
/// How long a node must have had its role before its heartbeats are taken to describe that role. It also gives a new
/// Raft leader time to receive heartbeats from every node.
const SETTLE_MS: u64 = 1000;
/// Maximum number of members removed per run. Each is a separate Raft membership change.
const REMOVALS_MAX: usize = 2;

/// The inputs and the schedule of the planner.
#[derive(Debug, Default)]
pub(super) struct Planning {
    /// The role of each member, and since when this leader has seen it.
    roles: BTreeMap<NodeId, (Role, u64)>,
    starting_since: BTreeMap<NodeId, u64>,
    /// What primaries have reported in [`Message::WriteQuorum`].
    write_quorums: BTreeMap<NodeId, usize>,
    leader_since: Option<u64>,
    next_run_at: u64,
    /// The version of the topology that the last proposal was computed from, and the time of that proposal.
    proposed: Option<(PlanBasis, u64)>,
}

impl Leader {
    pub(in crate::failover) fn set_write_quorum(&mut self, node: NodeId, nodes: usize) {
        self.planning.write_quorums.insert(node, nodes);
    }

    /// Returns the replicas that should take over from their draining primaries.
    pub(in crate::failover) fn run_planner(
        &mut self,
        now: Now,
        cx: &mut Context<'_>,
    ) -> Vec<NodeId> {
        let is_due = now.ms >= self.planning.next_run_at;
        let Some(view) = cx.local.log().filter(|_| is_due) else {
            return Vec::new();
        };
        let topology = view.topology.clone();
        let Some(goal) = topology.goal() else {
            self.planning.stop();
            return Vec::new();
        };
        self.planning.next_run_at = now.ms + INTERVAL_MS;
        if let Some(leader) = view.leader.filter(|&it| it != cx.local.id())
            && misses_replica(cx)
        {
            let message = Message::WriteQuorum(cx.local.write_quorum(cx.local.id()));
            cx.local.send(leader, message);
        }
        if !self.planning.prepare(&topology, cx.local, now.ms) {
            return Vec::new();
        }
        let mut plan = self.planning.plan(&topology, goal, now, cx);
        if goal.is_paused {
            plan = planner::Plan {
                report: plan.report,
                ..planner::Plan::default()
            };
        }
        if !plan.steps.is_empty() || plan.report != goal.report {
            let basis = topology.plan_basis();
            self.planning.proposed = Some((basis, now.ms));
            let change = GoalChange::Advance {
                basis,
                steps: plan.steps,
                report: plan.report,
            };
            cx.local.propose(Change::Goal {
                change,
                at_ms: now.unix_ms,
            });
        }
        for node in plan.removals.into_iter().take(REMOVALS_MAX) {
            cx.local.emit(Effect::Remove(node));
        }
        plan.promotions
    }
}

impl Planning {
    fn stop(&mut self) {
        self.leader_since = None;
        self.roles.clear();
        self.starting_since.clear();
        self.write_quorums.clear();
    }

    /// Returns whether the planner should run now.
    fn prepare(&mut self, topology: &Topology, local: &LocalView, now: u64) -> bool {
        if !local.is_leader() || !local.is_current() {
            self.stop();
            return false;
        }
        let roles = topology.members().keys().filter_map(|&node| {
            let role = topology.role(node)?;
            let known = self
                .roles
                .get(&node)
                .filter(|(known, _)| known.shard() == role.shard());
            Some((node, (role, known.map_or(now, |&(_, since)| since))))
        });
        self.roles = roles.collect();
        self.write_quorums
            .retain(|node, _| self.roles.contains_key(node));
        let is_waiting = self
            .proposed
            .is_some_and(|(basis, at)| basis == topology.plan_basis() && now < at + RETRY_MS);
        now >= *self.leader_since.get_or_insert(now) + SETTLE_MS && !is_waiting
    }

    fn plan(
        &mut self,
        topology: &Topology,
        goal: &Goal,
        now: Now,
        cx: &Context<'_>,
    ) -> planner::Plan {
        let failed: BTreeMap<NodeId, u64> = cx.detector.failed(now.ms).collect();
        let known = &self.starting_since;
        let since = |node| known.get(&node).copied().unwrap_or(now.ms);
        let starting = topology
            .members()
            .keys()
            .filter(|&&it| self.health_of(it, cx) == Health::Starting);
        self.starting_since = starting.map(|&node| (node, since(node))).collect();
        let starting = &self.starting_since;
        let quorums = &self.write_quorums;
        planner::plan(topology, goal, now.unix_ms, |node| NodeFacts {
            health: failed.get(&node).map_or_else(
                || self.health_of(node, cx),
                |&for_ms| Health::Down { for_ms },
            ),
            location: cx.local.location(node).unwrap_or(Location::UNSPECIFIED),
            is_in_lost_region: failed.contains_key(&node) && is_in_lost_region(node, cx),
            is_at_home: cx.local.is_at_home(node),
            is_voter: cx.local.is_voter(node),
            has_unowned_keys: topology.is_primary(node) && cx.status_of(node).has_keys_at_risk,
            is_saving: is_healthy_replica(node, cx) && cx.status_of(node).has_keys_at_risk,
            starting_ms: starting.get(&node).map_or(0, |since| now.ms - since),
            // Only a primary that misses a replica reports its own.
            write_quorum: quorums
                .get(&node)
                .copied()
                .unwrap_or_else(|| cx.local.write_quorum(node)),
            is_promotable: cx.reported_data(node).is_some_and(|data| data.is_fit()),
        })
    }

    fn health_of(&self, node: NodeId, cx: &Context<'_>) -> Health {
        if cx.detector.verdict(node) != Verdict::Reachable {
            return Health::Down { for_ms: 0 };
        }
        let role = self.roles.get(&node);
        let is_ready = match role.filter(|&&(_, since)| cx.now >= since + SETTLE_MS) {
            Some(&(Role::Primary(shard), _)) => cx.is_served(shard),
            Some(&(Role::Replica(shard), _)) => {
                let shard = cx.local.shard(shard);
                is_healthy_replica(node, cx)
                    && !cx.status_of(node).has_keys_at_risk
                    && shard.is_some_and(|shard| shard.may_promote(node))
            }
            Some((Role::Witness, _)) | None => false,
        };
        if is_ready {
            Health::Ready
        } else {
            Health::Starting
        }
    }
}

fn misses_replica(cx: &Context<'_>) -> bool {
    let is_missing = |node| cx.detector.verdict(node) != Verdict::Reachable;
    let shard = cx.local.primary_shard();
    shard.is_some_and(|shard| cx.local.replicas(shard).any(is_missing))
}
