//! Checks and declares a cluster's layout, and follows the planner until it is reached.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use almandine_cluster::slot::SLOTS;
use anyhow::{Context, Result, bail, ensure};

use super::placement::{Placement, dataset_bytes};
use crate::deployment::{Deployment, Node, Role};
use crate::members::operation::Operation;
use crate::output::{self, Unit, count, list};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::Args)]
pub(crate) struct Size {
    /// Number of shards [default: unchanged]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub(super) shards: Option<u16>,
    /// Number of replicas in each shard [default: unchanged]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(0..=100))]
    pub(super) replicas: Option<u16>,
}

pub(crate) struct LayoutChange {
    shards: usize,
    replicas: usize,
    leaving: Vec<Node>,
    /// Draining nodes that become available again.
    returning: Vec<Node>,
    placement: Placement,
}

impl LayoutChange {
    pub(super) fn new(
        operation: &Operation,
        size: Size,
        mut leaving: Vec<Node>,
        mut kept: Vec<Node>,
    ) -> Result<LayoutChange> {
        let deployment = &operation.deployment;
        let declared = |name| {
            deployment
                .plan(name)
                .next()
                .and_then(|number| number.parse().ok())
        };
        let current: BTreeSet<usize> = deployment
            .primaries()
            .map(|primary| deployment.replicas_of(primary).count())
            .collect();
        let uniform = current.first().copied().filter(|_| current.len() == 1);
        let mirrored = deployment.standby().map(|site| site.shards().count());
        // With --keep, a deployment tool passes the size that it has nodes for. The surplus ones are the standby's spares.
        ensure!(
            !kept.is_empty()
                || mirrored
                    .zip(size.shards)
                    .is_none_or(|(has, wanted)| has == usize::from(wanted)),
            "a standby has as many shards as its source; start spare nodes here, and then scale the active site"
        );
        let shards = mirrored
            .or(size.shards.map(usize::from))
            .or(declared("shards"))
            .unwrap_or(deployment.primaries().count());
        ensure!(
            shards > 0,
            "the cluster has no shards yet; run `almandine scale --shards N --replicas N`"
        );
        let replicas = size
            .replicas
            .map(usize::from)
            .or(declared("replicas"))
            .or(uniform)
            .or(deployment.wanted_replicas());
        let replicas = replicas.context("the shards have no common number of replicas; set one with `almandine scale --replicas N`")?;
        leaving.retain(|node| node.role != Role::Witness);
        kept.retain(|node| deployment.is_draining(node));
        let mut change = LayoutChange {
            shards,
            replicas,
            leaving,
            returning: kept,
            placement: Placement::default(),
        };
        change.check(deployment)?;
        if size.shards.is_some() && declared("shards") != Some(shards) {
            change.check_standby(deployment)?;
        }
        change.placement =
            Placement::plan(&operation.connector, deployment, shards, &change.leaving)?;
        Ok(change)
    }

    fn check(&self, deployment: &Deployment) -> Result<()> {
        let required = deployment
            .primaries()
            .map(Node::required_replicas)
            .max()
            .unwrap_or(0);
        ensure!(
            self.replicas >= required,
            "min-insync or min-replicas-to-write requires {}",
            count(required, "replica")
        );
        let missing = self.missing_nodes(deployment);
        if missing > 0 && self.leaving.iter().any(Node::is_in_shard) {
            bail!(
                "too few nodes would remain for {}; start {} first, or lower --shards or --replicas. For a mere restart, run `almandine failover NODE` if the node is a primary, and then stop it",
                self.size(),
                count(missing, "more node")
            );
        }
        Ok(())
    }

    /// A standby that has no node for a new shard stops following the shards that give slots to it.
    fn check_standby(&self, deployment: &Deployment) -> Result<()> {
        let Some(site) = deployment
            .site()
            .filter(|site| self.shards > site.shards().count())
        else {
            return Ok(());
        };
        let needed = self.shards - site.shards().count() + site.unpaired_shards();
        match site.peer_spare_nodes() {
            Some(spares) => ensure!(
                spares >= needed,
                "the standby has {} for {}; at the site of {}, first start a node for each, and one for each of their replicas",
                count(spares, "spare node"),
                count(needed, "new shard"),
                site.peer()
            ),
            None => output::notice(format_args!(
                "warning: the standby does not answer; it will need spare nodes for {}",
                count(needed, "new shard")
            )),
        }
        Ok(())
    }

    fn size(&self) -> String {
        format!(
            "{} with {} each",
            count(self.shards, "shard"),
            count(self.replicas, "replica")
        )
    }

    fn missing_nodes(&self, deployment: &Deployment) -> usize {
        let is_usable = |node: &&Node| {
            node.role != Role::Witness
                && !node.is_suspected
                && !self.leaving.contains(node)
                && (!deployment.is_draining(node) || self.returning.contains(node))
        };
        (self.shards * (self.replicas + 1))
            .saturating_sub(deployment.nodes.iter().filter(is_usable).count())
    }

    /// Estimates the slots to move, assuming that the largest shards stay.
    fn slots_to_move(&self, deployment: &Deployment) -> usize {
        if deployment.standby().is_some() {
            return 0;
        }
        let mut owned: Vec<usize> = deployment
            .primaries()
            .map(|node| node.slots.len())
            .collect();
        owned.sort_by_key(|slots| Reverse(*slots));
        let quota = |rank| match rank < self.shards {
            true => SLOTS / self.shards + usize::from(rank < SLOTS % self.shards),
            false => 0,
        };
        owned
            .iter()
            .enumerate()
            .map(|(rank, slots)| slots.saturating_sub(quota(rank)))
            .sum()
    }

    pub(super) fn print(&self, deployment: &Deployment) {
        output::line(format_args!("Plan: {}.", self.size()));
        let (slots, missing, dataset) = (
            self.slots_to_move(deployment),
            self.missing_nodes(deployment),
            (self.placement.sharded_bytes).unwrap_or_else(|| dataset_bytes(deployment)),
        );
        for it in &self.placement.moves {
            output::line(format_args!("  Move {it}."));
        }
        let lines = [
            (
                deployment.standby().is_some(),
                "This is a standby, so its shards and slots follow the source.".to_owned(),
            ),
            (
                !self.leaving.is_empty(),
                format!("Move all roles off {}.", list(&self.leaving)),
            ),
            (
                !self.returning.is_empty(),
                format!("Use {} again.", list(&self.returning)),
            ),
            (
                missing > 0,
                format!(
                    "Wait for {} to join through cluster-seeds.",
                    count(missing, "more node")
                ),
            ),
            (
                slots > 0,
                format!(
                    "Move {}, about {}.",
                    count(slots, "slot"),
                    output::bytes(dataset / SLOTS as u64 * slots as u64)
                ),
            ),
            (
                self.placement.evicts,
                "Evict keys: the data does not fit the remaining maxmemory.".to_owned(),
            ),
            (
                deployment.plan("paused").eq(["1"]),
                "Resume the paused planner.".to_owned(),
            ),
            (
                deployment.layout.is_none(),
                "From then on, the cluster maintains this layout by itself.".to_owned(),
            ),
        ];
        for (_, line) in lines.iter().filter(|(applies, _)| *applies) {
            output::line(format_args!("  {line}"));
        }
    }

    pub(super) fn declare(&self, operation: &mut Operation) -> Result<()> {
        for it in &self.placement.moves {
            it.run(operation)?;
        }
        let (shards, replicas) = (self.shards.to_string(), self.replicas.to_string());
        // The planner must not choose the shards to remove before it knows which nodes leave.
        operation.commit(&[
            "CLUSTER", "LAYOUT", "SET", "SHARDS", &shards, "REPLICAS", &replicas, "PAUSED",
        ])?;
        for (verb, nodes) in [("UNDRAIN", &self.returning), ("DRAIN", &self.leaving)] {
            if !nodes.is_empty() {
                let request: Vec<&str> = ["CLUSTER", "LAYOUT", verb]
                    .into_iter()
                    .chain(nodes.iter().map(|node| node.id.as_str()))
                    .collect();
                operation.commit(&request)?;
            }
        }
        operation.commit(&["CLUSTER", "LAYOUT", "RESUME"])
    }

    pub(super) fn wait(&self, operation: &mut Operation) -> Result<()> {
        let total = self.slots_to_move(&operation.deployment) as u64;
        let bar = match total {
            0 => output::spinner("Moving roles"),
            _ => output::progress("Moving", total, Unit::Slots),
        };
        let (mut reported, mut was_declared) = (BTreeSet::new(), false);
        let was_standby = operation.deployment.standby().is_some();
        operation.poll(&self.size(), |deployment| {
            ensure!(
                was_standby || deployment.standby().is_none(),
                "a switch or promotion has made this site the standby before all slots had moved; repeat the command at the active site"
            );
            // The planner moves no slots during a switch, which may still be aborted.
            if !was_standby && deployment.site().is_some_and(|site| site.is_switching()) {
                return Ok(false);
            }
            let is_declared = deployment.plan("shards").eq([self.shards.to_string()])
                && deployment.plan("replicas").eq([self.replicas.to_string()]);
            ensure!(
                is_declared || !was_declared,
                "another client has changed or cancelled the layout"
            );
            was_declared = is_declared;
            bar.set_position(total.saturating_sub(self.slots_to_move(deployment) as u64));
            bar.set_message(output::printable(
                deployment.plan("step").next().unwrap_or_default(),
            ));
            // Without a terminal, the steps take the place of the bar.
            let steps = deployment
                .plan("step")
                .filter(|_| bar.is_hidden())
                .map(|step| format!("step: {step}"));
            let blockers = deployment
                .plan("blocked")
                .filter(|_| deployment.plan("state").eq(["blocked"]))
                .map(|reason| format!("blocked: {reason}"));
            let outage = deployment
                .lacks_quorum()
                .then(|| "blocked: the Raft quorum is lost".to_owned());
            for line in steps
                .chain(blockers)
                .chain(outage)
                .filter(|line| reported.insert(line.clone()))
            {
                bar.suspend(|| output::line(line));
            }
            Ok(is_declared && self.is_reached(deployment))
        })?;
        drop(bar);
        let deployment = &operation.deployment;
        let shards = count(deployment.primaries().count(), "shard");
        match deployment.plan("blocked").next() {
            None => output::line(format_args!("Done: the cluster has {shards}.")),
            Some(reason) => output::line(format_args!("The cluster has {shards}, but {reason}.")),
        }
        let spares = list(
            deployment
                .nodes
                .iter()
                .filter(|node| node.role == Role::Spare && !self.leaving.contains(node)),
        );
        if !spares.is_empty() {
            output::line(format_args!(
                "Spares: {spares}. Keep them, or run `almandine remove`."
            ));
        }
        Ok(())
    }

    /// A plan that is blocked only on something else, such as a better placement, has done what was asked.
    fn is_reached(&self, deployment: &Deployment) -> bool {
        let has_left = |node: &Node| !deployment.by_id(&node.id).is_some_and(Node::is_in_shard);
        let has_size = || {
            (deployment.primaries().count() == self.shards || deployment.standby().is_some())
                && self.slots_to_move(deployment) == 0
                && deployment.primaries().all(|primary| {
                    deployment.is_up(primary)
                        && deployment.synced_replicas(primary).count() >= self.replicas
                })
        };
        let releases_spares_only =
            !self.leaving.is_empty() && !self.leaving.iter().any(Node::is_in_shard);
        matches!(
            deployment.plan("state").next(),
            Some("converged" | "blocked")
        ) && self.leaving.iter().all(has_left)
            && (releases_spares_only || has_size())
    }
}
