//! The health of the whole deployment, as seen from this node.

use almandine_cluster::slot::SLOTS;
use almandine_engine::report::NodeReport;
pub(super) use almandine_health::Health;
use almandine_health::{self as health, Facts, Mode, NodeFacts, NodeHealth, Role, Tolerance};
use serde::Serialize;

use super::NodeStatus;
use crate::console::shards::MemberState;

#[derive(Debug, Serialize)]
pub(super) struct Assessment {
    pub(super) health: Health,
    /// The worst first.
    pub(super) problems: Vec<Problem>,
    /// Says which failures the deployment survives, if that is known.
    tolerance: Option<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct Problem {
    health: Health,
    pub(super) text: String,
    remedy: String,
}

impl Assessment {
    pub(super) fn of(facts: &Facts) -> Assessment {
        let health::Assessment {
            health, findings, ..
        } = health::Assessment::of(facts);
        let problems = (findings.into_iter()).filter(|it| it.health != Health::Healthy);
        let problems = problems.map(|it| Problem {
            health: it.health,
            text: capitalized(&it.text),
            remedy: it.remedy.replace('`', ""),
        });
        Assessment {
            health,
            problems: problems.collect(),
            tolerance: None,
        }
    }

    /// Adds the tolerance, unless a reachable member has not reported yet.
    pub(super) fn with_tolerance(self, facts: &Facts) -> Assessment {
        let is_known = |it: &NodeFacts| it.error.is_some() || it.report.failover.is_some();
        let is_complete = facts.mode != Mode::Standalone && facts.nodes.iter().all(is_known);
        Assessment {
            tolerance: is_complete.then(|| Tolerance::of(facts, &facts.redundancy()).to_string()),
            ..self
        }
    }
}

fn capitalized(text: &str) -> String {
    let mut chars = text.chars();
    let first = chars.next().map(|it| it.to_ascii_uppercase());
    first.into_iter().chain(chars).collect()
}

pub(super) fn facts(report: &NodeReport, nodes: &[NodeStatus]) -> Facts {
    Facts {
        mode: match &report.members {
            None => Mode::Standalone,
            Some(_) if report.server.is_cluster => Mode::Cluster,
            Some(_) => Mode::Group,
        },
        nodes: nodes
            .iter()
            .map(|it| node_facts(report, it, nodes))
            .collect(),
    }
}

/// Whether a peer's report is from the other side of a failover than this node's list of members. Judged by that list,
/// the former primary would seem to accept writes until its next report.
fn is_of_other_epoch(report: &NodeReport, node: &NodeStatus, health: &NodeHealth) -> bool {
    let epoch = || {
        let topology = &report.members.as_ref()?.topology;
        let shard = topology.role(node.member.id?)?.shard()?;
        Some(topology.shards().get(&shard)?.epoch)
    };
    health.state == health::State::Up && epoch().is_some_and(|it| it != health.epoch)
}

fn node_facts(report: &NodeReport, node: &NodeStatus, nodes: &[NodeStatus]) -> NodeFacts {
    let member = &node.member;
    let in_shard = || nodes.iter().filter(|it| it.shard == node.shard).count();
    let role = match (node.shard, member.is_primary) {
        (None, _) => Role::Witness,
        (_, false) => Role::Replica,
        _ if node.slots == Some(0) && in_shard() == 1 => Role::Spare,
        _ => Role::Primary,
    };
    let is_its_primary = |it: &NodeStatus| it.shard == node.shard && it.member.is_primary;
    // A standalone replica counts itself as suspected while its link is down.
    let is_suspected = !member.state.is_reachable() && !member.is_self;
    NodeFacts {
        id: member.id,
        name: member.address.clone(),
        region: node.region.clone(),
        zone: node.zone.clone(),
        role,
        primary: (role == Role::Replica)
            .then(|| nodes.iter().position(is_its_primary))
            .flatten(),
        slots: match role {
            Role::Primary => node.slots.map_or(SLOTS, |it| it as usize),
            _ => 0,
        },
        vote: node.vote,
        is_suspected,
        error: is_suspected.then(String::new),
        report: match &node.summary {
            Some(summary) if is_of_other_epoch(report, node, &summary.health) => {
                NodeHealth::default()
            }
            Some(summary) => summary.health.clone(),
            None if member.state == MemberState::Syncing => NodeHealth {
                state: health::State::Syncing,
                ..NodeHealth::default()
            },
            None => NodeHealth::default(),
        },
    }
}

/// Formats a number of slots.
pub(super) fn slots(count: u64) -> String {
    health::count(count, "slot")
}
