//! The health of the whole deployment, as seen from this node.

pub(super) use almandine_cluster::health::Health;
use almandine_cluster::health::{self, Facts, NodeFacts, Subject};
use almandine_cluster::slot::SLOTS;
use almandine_cluster::view::Verdict;
use almandine_engine::report::NodeReport;
use serde::Serialize;

use super::{NodeStatus, site, tolerance};
use crate::console::shards::State;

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
    remedy: Option<String>,
}

const NO_QUORUM: &str = "This node cannot reach a quorum of voters, so its view may be out of date";
const ALLOW_PARTIAL: &str = "With cluster-require-full-coverage no, the other shards would serve.";

pub(super) fn assess(report: &NodeReport, nodes: &[NodeStatus]) -> Assessment {
    let facts = facts(report, nodes);
    let found = health::assess(&facts, |names| names.join(", ")).into_iter();
    let found = found.filter(|it| it.health != Health::Healthy);
    let mut problems = Vec::from_iter(found.map(|it| Problem {
        health: it.health,
        // A node's own report is more specific than the remedy for its state.
        remedy: match it.subject {
            Subject::Node(index)
                if reported(&nodes[index]).is_some()
                    && facts.nodes[index].failing_directory().is_none() =>
            {
                None
            }
            _ => Some(it.remedy.replace('`', "")),
        },
        text: match it.subject {
            Subject::Quorum => NO_QUORUM.to_owned(),
            Subject::Slots => format!("No shard owns {}", slots(facts.unowned_slots as u64)),
            Subject::Node(index) => match facts.nodes[index].failing_directory() {
                Some(defect) => format!("{}. It {}", describe(&nodes[index]), defect.text),
                None => describe(&nodes[index]),
            },
            Subject::Defect => it.text,
            Subject::Deployment => it.text[..1].to_uppercase() + &it.text[1..],
        },
    }));
    let is_cluster_down = report.members.as_ref().is_some_and(|it| {
        it.has_quorum && !it.is_up && (it.may_act_as_primary || !it.topology.is_primary(it.myself))
    });
    if report.server.is_cluster && is_cluster_down && report.params.cluster_require_full_coverage {
        problems.push(Problem {
            health: Health::Unavailable,
            text: "All slots reply CLUSTERDOWN".to_owned(),
            remedy: Some(ALLOW_PARTIAL.to_owned()),
        });
    }
    problems.sort_by_key(|problem| std::cmp::Reverse(problem.health));
    Assessment {
        health: problems
            .first()
            .map_or(Health::Healthy, |worst| worst.health),
        problems,
        tolerance: tolerance::of(&facts, nodes).map(|it| it.to_string()),
    }
}

fn facts(report: &NodeReport, nodes: &[NodeStatus]) -> Facts {
    let (members, params) = (report.members.as_ref(), &report.params);
    let cluster = members.filter(|_| report.server.is_cluster);
    let wanted = cluster.and_then(|it| match it.topology.goal() {
        Some(goal) => Some(goal.layout.replicas as usize),
        None => (params.cluster_primaries > 0).then_some(params.cluster_replicas as usize),
    });
    let node_facts = |node: &NodeStatus| {
        let owns_keys = node.member.is_primary && node.slots != Some(0);
        let in_shard = || nodes.iter().filter(|it| it.shard == node.shard).count();
        let vitals = node.summary.as_ref().and_then(|it| it.vitals.clone());
        NodeFacts {
            id: node.member.id,
            name: node.member.address.clone(),
            state: match node.member.state {
                _ if reported(node).is_some() => health::State::Impaired,
                State::Down | State::Suspected => health::State::Down,
                State::Syncing => health::State::Syncing,
                State::Up => health::State::Up,
            },
            owns_keys,
            lacks_replica: owns_keys && Some(in_shard() - 1) < wanted,
            link: node
                .summary
                .as_ref()
                .and_then(|it| it.site_link.as_ref()?.facts()),
            vitals: vitals.unwrap_or_default(),
        }
    };
    // A standby gets its slots by syncing, and refuses the commands that assign them.
    let owned = cluster
        .filter(|it| it.topology.standby().is_none())
        .map(|it| it.shards.iter().map(|it| it.slots as usize).sum());
    Facts {
        lacks_quorum: members.is_some_and(|it| !it.has_quorum),
        spare_voters: members.and_then(|it| {
            let (voters, data) = (
                &it.voters.voters,
                it.shards.iter().flat_map(|it| &it.members),
            );
            let all = data.chain(&it.witnesses);
            let up = all.filter(|it| it.verdict == Verdict::Reachable && voters.contains(&it.id));
            up.count().checked_sub(voters.len() / 2 + 1)
        }),
        unowned_slots: SLOTS.saturating_sub(owned.unwrap_or(SLOTS)),
        site: site::facts(report),
        nodes: nodes.iter().map(node_facts).collect(),
    }
}

fn reported(node: &NodeStatus) -> Option<&String> {
    node.summary.as_ref()?.problem.as_ref()
}

fn describe(node: &NodeStatus) -> String {
    let (member, address) = (&node.member, &node.member.address);
    let cause = match (reported(node), member.state) {
        (Some(problem), _) => format!("{address} reports: {problem}"),
        (None, State::Down) => format!("{address} is down"),
        (None, State::Syncing) => format!("{address} is in a full resync"),
        (None, _) => format!("{address} is unreachable"),
    };
    match (member.is_primary, node.slots) {
        (false, _) | (true, Some(0)) => cause,
        (true, Some(count)) => format!("No primary serves {}. {cause}", slots(count)),
        (true, None) => format!("No primary accepts writes. {cause}"),
    }
}

/// Formats a number of slots.
pub(super) fn slots(count: u64) -> String {
    health::count(count, "slot")
}
