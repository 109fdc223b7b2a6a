//! Plans which nodes belong to each shard.

use std::collections::{BTreeMap, BTreeSet};

use super::spares::Overlap;
use super::{Health, Node, Planner, ShardNodes};
use crate::id::ShardId;
use crate::location::Location;
use crate::topology::PlanStep;

/// Limit on the nodes that one plan adds to shards, which limits the rate of full resyncs and the size of a log entry.
const ATTACH_MAX: usize = 32;

impl<'a> Planner<'a> {
    /// Gives a spare to each shard that lacks a node, starting with the shards that have the fewest copies. Returns
    /// how many more spares those shards will need.
    pub(super) fn fill_shards(&mut self, shards: &mut [ShardNodes<'a>]) -> usize {
        let mut reserved = 0;
        let mut incomplete: Vec<_> = shards
            .iter_mut()
            .filter(|it| it.vacancies(self.shard_size()) > 0)
            .collect();
        incomplete.sort_by_key(|shard| {
            (
                !shard.holds_data,
                shard.nodes.iter().filter(|it| !it.is_down()).count(),
            )
        });
        for shard in incomplete {
            let (staying, missing) = (shard.staying(), shard.vacancies(self.shard_size()));
            let Some((_, spare)) = self.spares.take(&staying, |_| true) else {
                let primary = shard.primary().label;
                self.report_spare_shortage(format!(
                    "the shard of {primary} needs {missing} more node(s), and there is no spare"
                ));
                continue;
            };
            reserved += missing - 1;
            // A primary serves one full resync at a time. Meanwhile the spare is not used for anything else.
            let is_syncing = staying
                .iter()
                .any(|node| node.facts.health == Health::Starting);
            if shard.primary().is_ready() && !is_syncing {
                self.attach(&spare, shard);
            }
        }
        reserved
    }

    /// Forms new shards from the spares that are left.
    pub(super) fn add_shards(&mut self, shards: &mut Vec<ShardNodes<'a>>, reserved: usize) {
        let missing = self.shard_count() - shards.len();
        let (needed, available) = (
            missing * self.shard_size(),
            self.spares.len().saturating_sub(reserved),
        );
        if available < needed {
            // Waiting for all nodes gives the best choice of zones, and moves each slot only once.
            return self.report_spare_shortage(format!(
                "{missing} more shard(s) need {needed} spare node(s), and there are {available}"
            ));
        }
        let mut primaries: BTreeMap<&Location, usize> = BTreeMap::new();
        for shard in shards.iter() {
            *primaries.entry(shard.primary().facts.location).or_default() += 1;
        }
        for _ in 0..missing {
            let (mut ids, mut nodes) = (Vec::new(), Vec::new());
            while nodes.len() < self.shard_size()
                && let Some((id, node)) = self.spares.take(&nodes, |_| true)
            {
                ids.push(id);
                nodes.push(node);
            }
            // Spreading the primaries limits the failovers that the loss of a zone causes.
            let rank =
                |node: &Node<'_>| (!node.facts.is_at_home, primaries.get(node.facts.location));
            let Some(first) = (0..nodes.len()).min_by_key(|&at| rank(&nodes[at])) else {
                return;
            };
            *primaries.entry(nodes[first].facts.location).or_default() += 1;
            let shard = ShardNodes {
                id: ids[first],
                holds_data: false,
                slots: 0,
                nodes: vec![nodes.remove(first)],
            };
            nodes
                .iter()
                .for_each(|replica| self.attach(replica, &shard));
            shards.push(shard);
        }
    }

    /// Takes one step to remove a node that the shard no longer needs, or to spread it over more failure domains.
    pub(super) fn improve_shard(&mut self, shard: &ShardNodes<'a>) {
        let (primary, staying) = (shard.primary(), shard.staying());
        if !primary.is_ready() {
            return self.report_blocker(format!("the primary {} is not serving", primary.label));
        }
        let (ready, pending): (Vec<Node<'_>>, Vec<Node<'_>>) =
            staying.iter().partition(|node| node.is_ready());
        if ready.len() < self.shard_size() {
            return pending.iter().for_each(|node| self.wait_for(node));
        }
        if primary.is_draining {
            return self.promote_one(&ready, primary);
        }
        if let Some(unneeded) = shard.nodes.iter().find(|node| !node.stays()) {
            return self.release(unneeded);
        }
        // A syncing replica stays if it is better placed than one that is ready.
        let worst = staying[1..].iter().filter(|it| !it.is_down());
        let worst =
            worst.max_by_key(|node| (Overlap::of(node, &staying), !node.is_ready(), node.raft_id));
        // A released node deletes its keys, so a former primary gets time to quarantine its writes first.
        let may_leave = |node: &Node<'_>| match node.is_ready() {
            true => ready.len() > self.shard_size(),
            false => node.facts.starting_ms > self.goal.grace_ms,
        };
        match worst {
            Some(worst) if may_leave(worst) => self.release(worst),
            Some(worst) if pending.is_empty() => self.spread(shard, worst),
            _ => pending.iter().for_each(|node| self.wait_for(node)),
        }
    }

    fn wait_for(&mut self, node: &Node<'_>) {
        let (label, grace_s) = (node.label, self.goal.grace_ms / 1000);
        match node.facts.health {
            Health::Down { .. } if node.facts.is_in_lost_region => self.report_blocker(format!(
                "{label} is down with its whole region, and is replaced only if you remove it"
            )),
            Health::Down { .. } => self.report_blocker(format!(
                "{label} is down, and is replaced unless it returns within {grace_s} s"
            )),
            _ if node.facts.is_saving => {
                self.report_step(format!("wait for {label} to save a snapshot"))
            }
            Health::Starting | Health::Ready => {
                self.report_step(format!("wait for {label} to sync"))
            }
        }
    }

    fn promote_one(&mut self, replicas: &[Node<'_>], primary: &Node<'_>) {
        let promotable = replicas.iter().filter(|node| node.facts.is_promotable);
        match promotable.min_by_key(|it| (it.region() != primary.region(), !it.facts.is_at_home)) {
            Some(replica) => {
                self.report_step(format!(
                    "switch over from {} to {}",
                    primary.label, replica.label
                ));
                self.plan.promotions.push(replica.id);
            }
            None => self.report_blocker(format!(
                "{} has no replica that may be promoted and is fit; `almandine status` names the defect or the parameter",
                primary.label
            )),
        }
    }

    /// Adds a spare that is better placed than the replica `worst`, which a later plan then removes from the shard.
    fn spread(&mut self, shard: &ShardNodes<'a>, worst: &Node<'_>) {
        let nodes = &shard.nodes;
        let regions: BTreeSet<_> = nodes.iter().map(Node::region).collect();
        let zones: BTreeSet<_> = nodes.iter().map(|node| node.facts.location).collect();
        let hosts: BTreeSet<_> = nodes.iter().map(|node| node.host).collect();
        let problem = if self.has_home && !nodes.iter().any(|node| node.facts.is_at_home) {
            "and the other nodes of its shard are outside the home region"
        } else if regions.len() < nodes.len().min(self.regions) {
            "shares its region with another node of its shard"
        } else if zones.len() < nodes.len().min(self.zones) {
            "shares its zone with another node of its shard"
        } else if hosts.len() < nodes.len().min(self.hosts) {
            "shares its host with another node of its shard"
        } else {
            return;
        };
        let rest: Vec<Node<'_>> = nodes
            .iter()
            .copied()
            .filter(|node| node.id != worst.id)
            .collect();
        match self
            .spares
            .take(&rest, |overlap| overlap < Overlap::of(worst, &rest))
        {
            Some((_, spare)) => self.attach(&spare, shard),
            None => self.report_spare_shortage(format!(
                "{} {problem}, and there is no spare elsewhere",
                worst.label
            )),
        }
    }

    fn attach(&mut self, spare: &Node<'_>, shard: &ShardNodes<'_>) {
        let primary = shard.primary();
        self.report_step(format!(
            "make {} a replica of {}",
            spare.label, primary.label
        ));
        if self.plan.steps.len() < ATTACH_MAX {
            self.plan.steps.push(PlanStep::Attach {
                node: spare.id,
                primary: primary.id,
            });
        }
    }

    /// Forgets a dead node, or makes a replica a spare.
    pub(super) fn release(&mut self, node: &Node<'_>) {
        if node.is_dead {
            self.report_step(format!("forget {}", node.label));
            self.plan.removals.push(node.id);
        } else {
            self.report_step(format!("remove {} from its shard", node.label));
            let shard = ShardId::new(self.ids.id());
            self.plan.steps.push(PlanStep::Detach {
                node: node.id,
                shard,
            });
        }
    }
}
