//! Computes the failures after which all keys would still be writable, without an operator.

use std::collections::BTreeSet;
use std::fmt;

use serde::Serialize;

use super::{Copies, Facts, Mode, NodeFacts, Promise, Redundancy, Role, State, count};
use crate::defect::DefectKind;

#[derive(Debug, Serialize)]
pub struct Tolerance {
    /// How many nodes can fail at once, whichever they are.
    pub nodes: usize,
    /// Why that number is not higher.
    limit: String,
    /// Whether all nodes with one IP address can fail.
    host: bool,
    /// Whether any one zone can fail; `None` without zones.
    zone: Option<bool>,
    /// Whether a failover keeps all acknowledged writes.
    durable: bool,
    /// The weakest promise of the nodes that have replied, if all of them state one.
    #[serde(skip_serializing_if = "Option::is_none")]
    promise: Option<Promise>,
}

impl Tolerance {
    /// `redundancy` is that of `facts`.
    pub fn of(facts: &Facts, redundancy: &Redundancy) -> Tolerance {
        let (nodes, limit) = node_limit(facts, redundancy);
        let hosts = Vec::from_iter(facts.nodes.iter().map(NodeFacts::host));
        let zones = Vec::from_iter(facts.nodes.iter().map(|it| (&it.region, &it.zone)));
        let has_zones = facts.nodes.iter().any(|it| it.zone.is_some());
        Tolerance {
            nodes,
            limit,
            host: nodes > 0 && survives_any(redundancy, &hosts),
            zone: has_zones.then(|| nodes > 0 && survives_any(redundancy, &zones)),
            durable: redundancy.shards.iter().map(|it| it.is_durable).min() == Some(true),
            promise: promise(facts),
        }
    }
}

fn promise(facts: &Facts) -> Option<Promise> {
    // A standalone replica acknowledges nothing, and a spare has no keys.
    let has_data = |it: &&NodeFacts| match it.role {
        Role::Primary => true,
        Role::Replica => facts.mode != Mode::Standalone,
        Role::Spare | Role::Witness => false,
    };
    let nodes = facts.nodes.iter().filter(|it| it.error.is_none());
    let promises = nodes.filter(has_data).map(|it| it.report.promise);
    promises.reduce(|one, other| Some(one?.weaker(other?)))?
}

fn node_limit(facts: &Facts, redundancy: &Redundancy) -> (usize, String) {
    if facts.mode == Mode::Standalone {
        let reason = "standalone nodes do not fail over automatically";
        return (0, reason.to_owned());
    }
    if facts.rival_primaries().is_some() {
        return (0, "the deployment has split".to_owned());
    }
    // An automatic failover prefers the replica with the most data, and cannot know about all defects.
    let mut successors = redundancy.shards.iter().flat_map(|it| &it.successors);
    if let Some(reason) = successors.find_map(|&it| facts.unfitness(it)) {
        let harm = "a failover would still happen, but could promote an unfit replica";
        return (0, format!("{harm}: {reason}"));
    }
    // Two nodes without heartbeats may be all that is left of a quorum, and clients need a working address.
    let fatal = facts.describe_defects(&[DefectKind::Bus, DefectKind::Address]);
    if let Some(reason) = fatal.into_iter().next() {
        return (0, reason);
    }
    let (needed, running) = (redundancy.quorum(), redundancy.running_voters.len());
    let voters = count(redundancy.voters as u64, "voter");
    let quorum = (
        running.saturating_sub(needed),
        format!("the quorum needs {needed} of {voters}, and has {running}"),
    );
    let shards = redundancy.shards.iter().map(|it| shard_limit(facts, it));
    let worst = shards.min_by_key(|(nodes, _)| *nodes);
    let worst = worst.unwrap_or((0, "no node has slots".to_owned()));
    std::cmp::min_by_key(worst, quorum, |(nodes, _)| *nodes)
}

fn shard_limit(facts: &Facts, shard: &Copies) -> (usize, String) {
    let (primary, promotable) = (&facts.nodes[shard.primary], shard.successors.len());
    let surplus = (shard.replicas().count()).saturating_sub(shard.required_replicas);
    let name = &primary.name;
    if primary.state() != State::Up || !primary.report.serves() {
        (0, format!("{name} is not serving"))
    } else if surplus < promotable {
        let required = count(shard.required_replicas as u64, "replica");
        (surplus, format!("{name} needs {required} to accept writes"))
    } else {
        let replicas = count(promotable as u64, "replica");
        (
            promotable,
            format!("{name} has {replicas} that can take over"),
        )
    }
}

/// Tries the loss of each failure domain. `domains` has that of each node.
fn survives_any<D: Ord>(redundancy: &Redundancy, domains: &[D]) -> bool {
    let mut each = BTreeSet::from_iter(domains).into_iter();
    each.all(|lost| redundancy.survives(|node| domains[node] == *lost))
}

impl fmt::Display for Tolerance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.describe_failures(f)?;
        self.promise.map_or(Ok(()), |it| write!(f, " {it}."))
    }
}

impl Tolerance {
    fn describe_failures(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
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
        let nodes = count(self.nodes as u64, "node");
        write!(f, "Survives the loss of any {nodes}{domains}.")
    }
}
