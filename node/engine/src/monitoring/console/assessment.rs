//! The health of the whole deployment, as seen from this node.

use almandine_cluster::slot::SlotSet;
use serde::Serialize;

use super::NodeStatus;
use crate::monitoring::shards::State;
use crate::report::NodeReport;

/// Ordered from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Health {
    Healthy,
    /// All keys are served, but a node is down or cannot do the work of its role.
    Degraded,
    /// Some slots or the quorum are down.
    Unavailable,
}

#[derive(Debug, Serialize)]
pub(super) struct Assessment {
    pub(super) health: Health,
    /// The worst first.
    pub(super) problems: Vec<Problem>,
}

#[derive(Debug, Serialize)]
pub(super) struct Problem {
    health: Health,
    pub(super) text: String,
    remedy: Option<&'static str>,
}

const RESTORE_QUORUM: &str =
    "Restart or reconnect the voters. If they are lost for good, run almandine recover.";
const ASSIGN_SLOTS: &str =
    "Start the remaining nodes, or assign the slots with CLUSTER ADDSLOTSRANGE.";
const RESTORE_PRIMARY: &str = "Restart or reconnect the primary, unless a replica takes over.";
const ALLOW_PARTIAL: &str = "With cluster-require-full-coverage no, the other shards would serve.";
const RESTORE_NODE: &str =
    "Restart or reconnect the node. If it is lost for good, run almandine remove.";

pub(super) fn assess(report: &NodeReport, nodes: &[NodeStatus]) -> Assessment {
    let mut problems = Vec::new();
    if let Some(members) = &report.members {
        let mut unavailable = |text, remedy| {
            problems.push(Problem {
                health: Health::Unavailable,
                text,
                remedy: Some(remedy),
            })
        };
        if !members.has_quorum {
            let text = "This node cannot reach a quorum of voters, so its view may be out of date";
            unavailable(text.to_owned(), RESTORE_QUORUM);
        }
        let assigned = members.shards.iter().map(|shard| shard.slots).sum();
        let unassigned = (SlotSet::full().len() as u64).saturating_sub(assigned);
        if report.server.is_cluster && unassigned > 0 {
            unavailable(format!("No shard owns {}", slots(unassigned)), ASSIGN_SLOTS);
        }
    }
    problems.extend(nodes.iter().filter_map(problem));
    let is_cluster_down = report.members.as_ref().is_some_and(|it| {
        it.has_quorum && !it.is_up && (it.may_act_as_primary || !it.topology.is_primary(it.myself))
    });
    if report.server.is_cluster && is_cluster_down && report.params.cluster_require_full_coverage {
        problems.push(Problem {
            health: Health::Unavailable,
            text: "All slots reply CLUSTERDOWN".to_owned(),
            remedy: Some(ALLOW_PARTIAL),
        });
    }
    problems.sort_by_key(|problem| std::cmp::Reverse(problem.health));
    Assessment {
        health: problems
            .first()
            .map_or(Health::Healthy, |worst| worst.health),
        problems,
    }
}

fn problem(node: &NodeStatus) -> Option<Problem> {
    let (member, address) = (&node.member, &node.member.address);
    let reported = node.summary.as_ref().and_then(|it| it.problem.as_ref());
    let cause = match (reported, member.state) {
        (Some(problem), _) => format!("{address} reports: {problem}"),
        (None, State::Down) => format!("{address} is down"),
        (None, State::Suspected) => format!("{address} is unreachable"),
        (None, State::Copying) => format!("{address} is in a full resync"),
        (None, State::Up) => return None,
    };
    let (health, text, remedy) = match (member.is_primary, node.slots) {
        (false, _) | (true, Some(0)) => (Health::Degraded, cause, RESTORE_NODE),
        (true, Some(count)) => (
            Health::Unavailable,
            format!("No primary serves {}. {cause}", slots(count)),
            RESTORE_PRIMARY,
        ),
        (true, None) => (
            Health::Unavailable,
            format!("No primary accepts writes. {cause}"),
            RESTORE_PRIMARY,
        ),
    };
    let is_lost = reported.is_none() && !member.state.is_reachable();
    Some(Problem {
        health,
        text,
        remedy: is_lost.then_some(remedy),
    })
}

/// Formats a number of slots.
pub(super) fn slots(count: u64) -> String {
    match count {
        1 => "1 slot".to_owned(),
        1000.. => format!("{},{:03} slots", count / 1000, count % 1000),
        _ => format!("{count} slots"),
    }
}
