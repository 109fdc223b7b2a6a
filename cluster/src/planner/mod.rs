//! Computes the next steps toward the numbers of shards and replicas set with CLUSTER LAYOUT. It keeps no state: a new
//! Raft leader derives the same plan from the topology and its own failure detector.
//!
//! 1. `members.rs` gives each shard its replicas, in different regions and zones, and frees draining, dead and excess ones. A node
//!    leaves a shard only after its replacement has synced.
//! 2. `spares.rs` chooses the nodes for that, and for new shards. A *spare* is a primary without slots or replicas.
//! 3. `slots.rs` divides the slots evenly, and empties the shards beyond the requested number.
//!
//! A *draining* node is one that the operator has marked for removal.

mod members;
mod slots;
mod spares;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use self::spares::Spares;
use crate::id::{NodeId, ShardId};
use crate::id_generator::IdGenerator;
use crate::location::Location;
use crate::raft::SMALL_VOTER_SET;
use crate::slot::SLOTS;
use crate::topology::{Goal, Kind, NodeLabel, PlanState, PlanStep, RaftId, Report, Site, Topology};

/// A report lists at most this many steps, and as many blockers.
const LINES_MAX: usize = 16;
/// How long a drained node must have been failed before it is forgotten.
const DRAINED_GRACE_MS: u64 = 2000;

/// A node's condition, as the Raft leader sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Health {
    /// A primary that serves, or a replica that has the shard's data.
    Ready,
    /// Reachable, but loading, syncing or waiting for a quorum's permission to serve.
    Starting,
    /// Unreachable; a quorum has agreed on that for this long.
    Down { for_ms: u64 },
}

/// What the planner needs to know about a node beyond the topology.
#[derive(Debug, Clone, Copy)]
pub struct NodeFacts<'a> {
    pub health: Health,
    /// How long it has been [`Health::Starting`].
    pub starting_ms: u64,
    pub location: &'a Location,
    /// Whether it is in `cluster-home-region`.
    pub is_at_home: bool,
    /// Whether its whole region is down. It is then expected back, and is not replaced unless it is draining.
    pub is_in_lost_region: bool,
    pub is_voter: bool,
    /// Whether the node has keys but no slots. They may exist nowhere else.
    pub has_unowned_keys: bool,
    /// Whether it is a replica that has synced, but has neither an AOF nor a snapshot of its keys yet.
    pub is_saving: bool,
    /// Whether `replica-priority` and `cluster-replica-no-failover` allow a promotion, and no defect speaks against it.
    pub is_promotable: bool,
    /// How many nodes, counting itself, it needs as primary to accept writes.
    pub write_quorum: usize,
}

/// The steps that can be taken now. They are independent of each other.
#[derive(Debug, Default)]
pub struct Plan {
    pub steps: Vec<PlanStep>,
    /// Replicas that should take over from their primaries.
    pub promotions: Vec<NodeId>,
    /// Dead nodes whose data is not needed.
    pub removals: Vec<NodeId>,
    pub report: Report,
}

/// A data node.
#[derive(Debug, Clone, Copy)]
struct Node<'a> {
    id: NodeId,
    label: NodeLabel,
    raft_id: RaftId,
    host: Option<IpAddr>,
    facts: NodeFacts<'a>,
    is_draining: bool,
    /// Whether it has been down for the grace period.
    is_dead: bool,
}

impl<'a> Node<'a> {
    fn region(&self) -> &'a str {
        &self.facts.location.region
    }

    fn is_ready(&self) -> bool {
        self.facts.health == Health::Ready
    }

    fn is_down(&self) -> bool {
        matches!(self.facts.health, Health::Down { .. })
    }

    /// Whether the node counts toward the size of its shard.
    fn stays(&self) -> bool {
        !self.is_draining && !self.is_dead
    }
}

/// A shard with its nodes.
#[derive(Debug, Clone)]
struct ShardNodes<'a> {
    id: ShardId,
    holds_data: bool,
    slots: usize,
    /// The primary, then the replicas.
    nodes: Vec<Node<'a>>,
}

impl<'a> ShardNodes<'a> {
    fn primary(&self) -> &Node<'a> {
        &self.nodes[0]
    }

    fn staying(&self) -> Vec<Node<'a>> {
        self.nodes.iter().copied().filter(Node::stays).collect()
    }

    /// Returns how many nodes the shard lacks. A failed node counts as present during the grace period, unless the shard
    /// refuses writes without it.
    fn vacancies(&self, size: usize) -> usize {
        let has_failed =
            |node: &&Node<'_>| matches!(node.facts.health, Health::Down { for_ms: 1.. });
        let running = self.nodes.len() - self.nodes.iter().filter(has_failed).count();
        let needed = match self.holds_data && !self.primary().is_down() {
            true => self.primary().facts.write_quorum.min(size),
            false => 0,
        };
        size.saturating_sub(self.staying().len())
            .max(needed.saturating_sub(running))
    }

    /// Returns a sort key; the shards with the highest are removed first. A shard that has begun to give away its
    /// `even_share` of the slots stays the choice, even if the members of other shards change.
    fn removal_rank(&self, even_share: usize) -> (bool, usize, usize, Option<RaftId>) {
        let draining = self.nodes.iter().filter(|node| node.is_draining).count();
        (
            !self.holds_data,
            draining,
            even_share.saturating_sub(self.slots),
            self.nodes.iter().map(|node| node.raft_id).min(),
        )
    }
}

/// One run of the planner.
struct Planner<'a> {
    topology: &'a Topology,
    goal: &'a Goal,
    unix_ms: u64,
    ids: IdGenerator,
    spares: Spares<'a>,
    /// Spares that cannot be used yet.
    starting_spares: Vec<NodeLabel>,
    /// The number of regions, zones and hosts that have a node that stays.
    regions: usize,
    zones: usize,
    hosts: usize,
    /// Whether the home region is one of them.
    has_home: bool,
    plan: Plan,
}

/// Returns the next steps toward `goal`. New IDs are derived from `unix_ms`.
pub fn plan<'a>(
    topology: &'a Topology,
    goal: &'a Goal,
    unix_ms: u64,
    facts: impl Fn(NodeId) -> NodeFacts<'a>,
) -> Plan {
    let shards = collect_shards(topology, goal, &facts);
    let nodes: Vec<Node<'_>> = shards
        .iter()
        .flat_map(|shard| &shard.nodes)
        .copied()
        .collect();
    let staying = || nodes.iter().filter(|node| node.stays());
    let mut planner = Planner {
        topology,
        goal,
        unix_ms,
        ids: IdGenerator::new(unix_ms),
        spares: Spares::default(),
        starting_spares: Vec::new(),
        has_home: staying().any(|node| node.facts.is_at_home),
        regions: staying().map(Node::region).collect::<BTreeSet<_>>().len(),
        zones: staying()
            .map(|node| node.facts.location)
            .collect::<BTreeSet<_>>()
            .len(),
        hosts: staying()
            .map(|node| node.host)
            .collect::<BTreeSet<_>>()
            .len(),
        plan: Plan::default(),
    };
    let unowned = SLOTS - shards.iter().map(|shard| shard.slots).sum::<usize>();
    if (1..SLOTS).contains(&unowned) && topology.standby().is_none() {
        // After CLUSTER DELSLOTS, a shard that looks unused may have the only keys of those slots.
        planner.report_blocker(format!(
            "{unowned} slot(s) have no owner; assign them with CLUSTER ADDSLOTS"
        ));
        return planner.finish();
    }
    let (mut kept, surplus) = planner.select_shards(shards);
    let reserved = planner.fill_shards(&mut kept);
    planner.add_shards(&mut kept, reserved);
    for shard in &kept {
        planner.improve_shard(shard);
    }
    if !topology.site().is_some_and(Site::has_fixed_slots) {
        planner.balance_slots(&kept, &surplus);
    } else if topology.standby().is_none() {
        planner.report_step("wait for the sites to switch roles".to_owned());
    }
    planner.report_votes(facts);
    planner.finish()
}

fn collect_shards<'a>(
    topology: &Topology,
    goal: &Goal,
    facts: impl Fn(NodeId) -> NodeFacts<'a>,
) -> Vec<ShardNodes<'a>> {
    let mut shards: BTreeMap<ShardId, Vec<Node<'a>>> = BTreeMap::new();
    for (&id, member) in topology
        .members()
        .iter()
        .filter(|(_, it)| it.kind == Kind::Data)
    {
        let (facts, is_draining) = (facts(id), goal.draining.contains(&id));
        let grace_ms = if is_draining {
            DRAINED_GRACE_MS
        } else if facts.is_in_lost_region {
            u64::MAX
        } else {
            goal.grace_ms
        };
        let nodes = shards.entry(member.shard).or_default();
        let position = if topology.is_primary(id) {
            0
        } else {
            nodes.len()
        };
        nodes.insert(
            position,
            Node {
                id,
                label: topology.label(id),
                raft_id: member.raft_id,
                host: member.address.ip,
                facts,
                is_draining,
                is_dead: matches!(facts.health, Health::Down { for_ms } if for_ms > grace_ms),
            },
        );
    }
    let shards = shards.into_iter().map(|(id, nodes)| {
        let holds_data = topology.may_have_keys(id);
        ShardNodes {
            id,
            holds_data,
            slots: topology.shards()[&id].slots.len(),
            nodes,
        }
    });
    shards.collect()
}

impl<'a> Planner<'a> {
    /// The number of nodes in a complete shard.
    fn shard_size(&self) -> usize {
        1 + usize::from(self.goal.layout.replicas)
    }

    fn shard_count(&self) -> usize {
        let shards = self.topology.shards().keys();
        match self.topology.standby() {
            Some(_) => shards.filter(|&&id| self.topology.holds_data(id)).count(),
            None => self.goal.layout.primaries.into(),
        }
    }

    fn report_step(&mut self, step: String) {
        self.plan.report.steps.push(step);
    }

    fn report_blocker(&mut self, reason: String) {
        self.plan.report.blockers.push(reason);
    }

    /// Reports a lack of spares. The plan is not blocked while more of them are starting.
    fn report_spare_shortage(&mut self, reason: String) {
        for label in std::mem::take(&mut self.starting_spares) {
            self.report_step(format!("wait for the spare {label} to start"));
        }
        self.report_blocker(reason);
    }

    /// Returns the shards to keep and those to empty. The nodes of the remaining ones are, or become, spares.
    fn select_shards(
        &mut self,
        mut shards: Vec<ShardNodes<'a>>,
    ) -> (Vec<ShardNodes<'a>>, Vec<ShardNodes<'a>>) {
        let even_share = SLOTS / shards.iter().filter(|it| it.slots > 0).count().max(1);
        let has_slots = shards.iter().any(|it| it.slots > 0);
        shards.sort_by_key(|shard| shard.removal_rank(even_share));
        let (mut kept, mut surplus) = (Vec::new(), Vec::new());
        for shard in shards {
            let primary = *shard.primary();
            if primary.facts.has_unowned_keys
                && primary.is_ready()
                && primary.stays()
                && !shard.holds_data
            {
                let label = primary.label;
                if has_slots {
                    self.report_step(format!(
                        "wait for {label} to quarantine or drop its old keys"
                    ));
                } else {
                    // These may be the keys that the new cluster is meant to serve.
                    self.report_blocker(format!(
                        "{label} has keys but no slots; run FLUSHALL on it to make it a spare"
                    ));
                }
                continue;
            }
            let is_forming = shard.nodes.len() > 1 && primary.stays();
            if kept.len() < self.shard_count() && (shard.holds_data || is_forming) {
                kept.push(shard);
            } else if shard.holds_data {
                surplus.push(shard);
            } else if shard.nodes.len() > 1 {
                shard.nodes[1..]
                    .iter()
                    .for_each(|replica| self.release(replica));
            } else if primary.is_dead {
                self.release(&primary);
            } else if primary.stays() && primary.is_ready() {
                self.spares.add(shard.id, primary);
            } else if primary.stays() && primary.facts.health == Health::Starting {
                self.starting_spares.push(primary.label);
            }
        }
        (kept, surplus)
    }

    /// Reports the votes that have yet to move off nodes that the operator is about to stop.
    fn report_votes(&mut self, facts: impl Fn(NodeId) -> NodeFacts<'a>) {
        let topology = self.topology;
        let unfitness = |node| (topology.is_dispensable(node), topology.is_draining(node));
        let (voters, learners): (Vec<NodeId>, Vec<NodeId>) = topology
            .members()
            .keys()
            .partition(|&&node| facts(node).is_voter);
        let running = learners
            .into_iter()
            .filter(|&node| !matches!(facts(node).health, Health::Down { .. }));
        let best = running.map(unfitness).min();
        for &node in voters.iter().filter(|&&node| topology.is_dispensable(node)) {
            let label = topology.label(node);
            if voters.len() > SMALL_VOTER_SET || best.is_some_and(|best| best < unfitness(node)) {
                self.report_step(format!("move the Raft vote of {label} to another node"));
            } else if topology.is_draining(node) {
                self.report_blocker(format!("{label} is one of the last Raft voters; add a witness, or forget it before you stop it"));
            }
        }
    }

    fn finish(mut self) -> Plan {
        let report = &mut self.plan.report;
        report.state = match (report.steps.is_empty(), report.blockers.is_empty()) {
            (false, _) => PlanState::Working,
            (true, false) => PlanState::Blocked,
            (true, true) => PlanState::Converged,
        };
        for lines in [&mut report.steps, &mut report.blockers] {
            if lines.len() > LINES_MAX {
                lines.truncate(LINES_MAX);
                lines.push("and more".to_owned());
            }
        }
        self.plan
    }
}
