//! Computes the failures after which all keys would still be writable, without an operator.

use std::collections::BTreeSet;
use std::fmt;

use almandine_cluster::defect::DefectKind;
use serde::Serialize;

use super::losses::{self, Loss};
use crate::deployment::{Deployment, Mode, Node, Role};
use crate::output::{self, count};

const UNKNOWN_LIMITS: &str = "CONFIG GET is denied, so the following holds only with the default min-insync, \
    min-replicas-to-write and cluster-replica-no-failover. ";

#[derive(Debug, Serialize)]
pub(crate) struct Tolerance {
    /// How many nodes can fail at once, whichever they are.
    nodes: usize,
    /// Why that number is not higher.
    limit: String,
    /// Whether all nodes with one IP address can fail.
    host: bool,
    /// Whether any one zone can fail; `None` without zones.
    zone: Option<bool>,
    /// Whether a failover keeps all acknowledged writes.
    durable: bool,
    fatal_losses: Vec<Loss>,
    /// Whether a node has refused CONFIG GET, so that the other fields assume its defaults.
    assumes_defaults: bool,
}

impl Tolerance {
    pub(super) fn of(deployment: &Deployment) -> Tolerance {
        let (nodes, limit) = node_limit(deployment);
        let has_zones = deployment.nodes.iter().any(|node| node.zone.is_some());
        Tolerance {
            nodes,
            limit,
            host: nodes > 0 && survives_any(deployment, |node| Some(&node.address.host)),
            zone: has_zones
                .then(|| nodes > 0 && survives_any(deployment, |node| node.zone.as_ref())),
            durable: deployment.primaries().map(Node::is_durable).min() == Some(true),
            fatal_losses: losses::of(deployment),
            assumes_defaults: (deployment.nodes.iter())
                .any(|it| !is_silent(it) && it.param("min-insync").is_none()),
        }
    }

    pub(super) fn print_losses(&self) {
        /// Each shard can have its own.
        const SHOWN: usize = 4;
        if !self.fatal_losses.is_empty() {
            output::line("Even with a copy of every shard left, writes stop after the loss of:");
        }
        for loss in self.fatal_losses.iter().take(SHOWN) {
            output::line(format_args!("  {loss}"));
        }
        if let more @ 1.. = self.fatal_losses.len().saturating_sub(SHOWN) {
            output::line(format_args!("  --json lists {more} more."));
        }
    }
}

/// A node that has just died does not answer, but its peers do not suspect it yet.
fn is_silent(node: &Node) -> bool {
    node.info.is_err()
}

fn node_limit(deployment: &Deployment) -> (usize, String) {
    if deployment.mode == Mode::Standalone {
        return (
            0,
            "standalone nodes do not fail over automatically".to_owned(),
        );
    }
    if deployment.rival_primaries().is_some() {
        return (0, "the deployment has split".to_owned());
    }
    // A failover may choose any replica, and cannot know about all defects.
    let facts = deployment.facts();
    let mut replicas = deployment
        .nodes
        .iter()
        .filter(|it| it.role == Role::Replica && it.is_promotable());
    if let Some(reason) = replicas.find_map(|it| {
        deployment
            .unfitness(&facts, it)
            .filter(|_| deployment.is_up(it))
    }) {
        return (0, reason);
    }
    // Two nodes without heartbeats may be all that is left of a quorum, and clients need a working address.
    let fatal = [DefectKind::Bus, DefectKind::Address];
    if let Some((at, defect)) = facts.defects().find(|(_, it)| fatal.contains(&it.kind)) {
        return (0, format!("{} {}", deployment.nodes[at], defect.text));
    }
    let running = deployment
        .voters()
        .filter(|node| !node.is_suspected && !is_silent(node))
        .count();
    let quorum = (
        deployment.spare_voters(is_silent).unwrap_or(0),
        format!(
            "the quorum needs {} of {}, and has {running}",
            deployment.voters().count() / 2 + 1,
            count(deployment.voters().count(), "voter")
        ),
    );
    let shards = deployment
        .primaries()
        .map(|primary| shard_limit(deployment, primary))
        .min_by_key(|(nodes, _)| *nodes);
    std::cmp::min_by_key(
        shards.unwrap_or((0, "no node has slots".to_owned())),
        quorum,
        |(nodes, _)| *nodes,
    )
}

fn shard_limit(deployment: &Deployment, primary: &Node) -> (usize, String) {
    let synced = || deployment.synced_replicas(primary);
    let (promotable, required) = (
        synced().filter(|replica| replica.is_promotable()).count(),
        primary.required_replicas(),
    );
    match synced().count().saturating_sub(required) {
        _ if !deployment.is_up(primary) => (0, format!("{primary} is not serving")),
        surplus if surplus < promotable => (
            surplus,
            format!(
                "{primary} needs {} to accept writes",
                count(required, "replica")
            ),
        ),
        _ => (
            promotable,
            format!(
                "{primary} has {} that can take over",
                count(promotable, "replica")
            ),
        ),
    }
}

/// Tries the loss of each failure domain.
fn survives_any(deployment: &Deployment, domain_of: fn(&Node) -> Option<&String>) -> bool {
    let shards: Vec<(&Node, Vec<&Node>)> = deployment
        .primaries()
        .map(|primary| {
            (
                primary,
                deployment
                    .synced_replicas(primary)
                    .chain([primary])
                    .collect(),
            )
        })
        .collect();
    let domains: BTreeSet<_> = deployment.nodes.iter().map(domain_of).collect();
    domains.into_iter().all(|domain| {
        let is_lost = |node: &Node| domain_of(node) == domain;
        deployment
            .spare_voters(|node| is_lost(node) || is_silent(node))
            .is_some()
            && shards.iter().all(|(primary, copies)| {
                let left = || copies.iter().filter(|node| !is_lost(node));
                left().count() > primary.required_replicas()
                    && left().any(|node| node == primary || node.is_promotable())
            })
    })
}

impl fmt::Display for Tolerance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.nodes == 0 {
            return write!(f, "No failure is tolerated: {}.", self.limit);
        }
        let domains = match (self.host, self.zone) {
            (true, Some(true)) => ", any host or any zone",
            (true, Some(false)) => " or any host, but not always of a whole zone",
            (true, None) => " or any host",
            (false, Some(true)) => " or any zone, but not always of a whole host",
            (false, Some(false)) => ", but not always of a whole host or zone",
            (false, None) => ", but not always of a whole host",
        };
        if self.assumes_defaults {
            f.write_str(UNKNOWN_LIMITS)?;
        }
        write!(
            f,
            "Survives the loss of any {}{domains}. ",
            count(self.nodes, "node")
        )?;
        f.write_str(match self.durable {
            true => "Failover keeps acknowledged writes.",
            false => "Failover can lose the latest writes.",
        })
    }
}
