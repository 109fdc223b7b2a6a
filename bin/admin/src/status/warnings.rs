//! The problems that `status` detects, and their remedies.

use std::collections::BTreeSet;
use std::fmt;

use almandine_cluster::health::{Health, Subject, VOTERS_MIN, assess};
use serde::Serialize;

use crate::deployment::{Deployment, Mode, Node, Role, State};
use crate::output::{count, list};

const CERTIFICATE_MARGIN_S: u64 = 14 * 24 * 3600;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Severity {
    Critical,
    Warning,
    /// Does not affect the health.
    Note,
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct Warning {
    pub(crate) severity: Severity,
    pub(crate) message: String,
    pub(crate) remedy: &'static str,
}

/// A note that is reported once for all nodes that have it.
struct NodeRule {
    message: &'static str,
    remedy: &'static str,
    applies: fn(&Node) -> bool,
}

const NODE_RULES: &[NodeRule] = &[
    NodeRule {
        message: "a certificate expires within 14 days",
        remedy: "Replace the files; INFO tls shows which certificate it is.",
        applies: has_expiring_certificate,
    },
    NodeRule {
        message: "there are quarantined writes",
        remedy: "Review them with `almandine quarantine list`, and then apply or drop them.",
        applies: |node| node.quarantined > Some(0),
    },
    NodeRule {
        message: "keys are not saved to disk",
        remedy: "Set `appendonly yes`, unless the data is a cache.",
        applies: |node| {
            node.is_in_shard()
                && node.number("aof_enabled") == Some(0)
                && node.param("save") == Some("")
        },
    },
    NodeRule {
        message: "maxmemory does not keep the node below its container's memory limit",
        remedy: "Set maxmemory to two thirds of the limit, or the kernel will kill or throttle the node.",
        applies: |node| {
            node.role != Role::Witness
                && node.number("cgroup_memory_limit").is_some_and(|limit| {
                    limit > 0 && !(1..limit).contains(&node.number("maxmemory").unwrap_or(0))
                })
        },
    },
    NodeRule {
        message: "the data exceeds maxmemory, so a higher limit has applied since the promotion",
        remedy: "Raise maxmemory, delete keys, or fail back. Setting maxmemory, or a crash, applies it and can evict keys.",
        applies: |node| node.number("maxmemory_inherited") > Some(0),
    },
    NodeRule {
        message: "a defect can take 15 s to show, because HEALTH REHEARSE is denied",
        remedy: "Allow this user to run HEALTH.",
        applies: |node| node.refuses_rehearsal,
    },
    NodeRule {
        message: "some checks were skipped, because CONFIG GET is denied",
        remedy: "For all checks, use a user that may run CONFIG GET, which also reveals passwords.",
        applies: |node| node.info.is_ok() && node.config.is_none(),
    },
];

fn has_expiring_certificate(node: &Node) -> bool {
    let times = node
        .number("certificate_expiry_time")
        .zip(node.number("server_time_usec"));
    times.is_some_and(|(expiry, now_us)| expiry < now_us / 1_000_000 + CERTIFICATE_MARGIN_S)
}

/// This can also be true for a moment when slots change owner.
fn has_diverged(deployment: &Deployment, replica: &Node) -> bool {
    deployment.primary_of(replica).is_some_and(|primary| {
        deployment.is_up(replica)
            && replica.offset() == primary.offset()
            && replica.keys() != primary.keys()
    })
}

/// Returns all problems, the most severe first.
pub(super) fn collect(deployment: &Deployment) -> Vec<Warning> {
    if let Some(warning) = two_primaries(deployment).or_else(|| still_forming(deployment)) {
        return vec![warning];
    }
    let mut checks = Checks {
        deployment,
        found: findings(deployment),
    };
    if deployment.spare_voters(|_| false) == Some(0) && deployment.nodes.len() < VOTERS_MIN {
        let message = "automatic failover needs three nodes".to_owned();
        checks.add(message, "Add a node. With --witness it holds no data.");
    }
    checks.consistency();
    checks.zones();
    for rule in NODE_RULES {
        let nodes = list(deployment.nodes.iter().filter(|node| (rule.applies)(node)));
        if !nodes.is_empty() {
            checks.add(format!("{} on {nodes}", rule.message), rule.remedy);
        }
    }
    checks.found.sort_by_key(|warning| warning.severity);
    checks.found
}

/// Reports a deployment that has split. The seed's view of the other nodes means nothing then.
fn two_primaries(deployment: &Deployment) -> Option<Warning> {
    let [old, new] = deployment.rival_primaries()?;
    Some(Warning {
        severity: Severity::Critical,
        message: format!(
            "two primaries accept writes, {new} and {old}; those to {old} will be quarantined when the nodes meet"
        ),
        remedy: "Keep clients away from the side whose writes will be quarantined, or stop its nodes. Then repair the network.",
    })
}

/// Names what a new deployment waits for. All other symptoms follow from that.
fn still_forming(deployment: &Deployment) -> Option<Warning> {
    let message = if let Some(primary) = deployment.primaries().next() {
        let seeds = primary
            .get("group_missing_seeds")
            .filter(|_| deployment.state(primary) == State::Waiting)?;
        format!("the new group is waiting for these seeds: {seeds}")
    } else {
        let size = |it: &Node| {
            Some(
                it.numeric_param("cluster-primaries")?
                    * (it.numeric_param("cluster-replicas")? + 1),
            )
        };
        let joined = deployment
            .nodes
            .iter()
            .filter(|it| it.role != Role::Witness)
            .count();
        let wanted = deployment
            .nodes
            .iter()
            .find_map(size)
            .filter(|&it| it > joined)?;
        format!(
            "the new cluster is waiting for {}",
            count(wanted - joined, "more node")
        )
    };
    let remedy = "Start the missing nodes. If they are running, compare their cluster-seeds and cluster-secret, and check the bus ports.";
    Some(Warning {
        severity: Severity::Critical,
        message,
        remedy,
    })
}

fn findings(deployment: &Deployment) -> Vec<Warning> {
    let (nodes, facts) = (&deployment.nodes, deployment.facts());
    let describe = |node: &Node, problem| {
        let mut message = format!("{} {node} {problem}", node.role);
        if let (State::Unreachable, Err(reason)) = (deployment.state(node), &node.info) {
            message += &format!(": {reason}");
        } else if !node.slots.is_empty() && deployment.mode == Mode::Cluster {
            message += &format!(", which affects {}", count(node.slots.len(), "slot"));
        }
        message
    };
    let found = assess(&facts, |names| list(names)).into_iter();
    Vec::from_iter(found.map(|it| Warning {
        severity: match it.health {
            Health::Unavailable => Severity::Critical,
            Health::Degraded => Severity::Warning,
            Health::Healthy => Severity::Note,
        },
        message: match it.subject {
            Subject::Node(index) => describe(&nodes[index], it.text),
            Subject::Slots => format!("{} {}", it.text, count(facts.unowned_slots, "slot")),
            Subject::Quorum | Subject::Defect | Subject::Deployment => it.text,
        },
        remedy: match it.subject {
            Subject::Slots if deployment.standby().is_some() => {
                "A standby receives its slots as its shards sync with the source."
            }
            _ => it.remedy,
        },
    }))
}

struct Checks<'a> {
    deployment: &'a Deployment,
    found: Vec<Warning>,
}

impl Checks<'_> {
    fn add(&mut self, message: String, remedy: &'static str) {
        self.found.push(Warning {
            severity: Severity::Note,
            message,
            remedy,
        });
    }

    fn zones(&mut self) {
        let deployment = self.deployment;
        let zones = BTreeSet::from_iter(
            deployment
                .nodes
                .iter()
                .filter(|it| it.is_in_shard())
                .map(|it| &it.zone),
        );
        let confined = list(deployment.primaries().filter(|primary| {
            let shares_zone = deployment
                .replicas_of(primary)
                .map(|it| it.zone == primary.zone);
            zones.len() > 1 && primary.zone.is_some() && shares_zone.min() == Some(true)
        }));
        if !confined.is_empty() {
            self.add(
                format!("all nodes are in one zone in the shard of {confined}"),
                "Start a node in another zone, and run `almandine rebalance`.",
            );
        }
    }

    fn consistency(&mut self) {
        let deployment = self.deployment;
        let diverged = list(
            deployment
                .nodes
                .iter()
                .filter(|node| has_diverged(deployment, node)),
        );
        if !diverged.is_empty() {
            self.add(
                format!(
                    "the number of keys differs from the primary's, without lag, on {diverged}"
                ),
                "If that lasts, look for unreplicated writes before you fail over.",
            );
        }
        let versions: BTreeSet<_> = deployment
            .nodes
            .iter()
            .filter_map(|node| node.get("almandine_version"))
            .collect();
        if versions.len() > 1 {
            self.add(
                format!("the nodes run different versions: {}", list(versions)),
                "Finish the upgrade.",
            );
        }
        if deployment
            .nodes
            .iter()
            .any(|node| node.number("settings_differing_nodes") > Some(0))
        {
            self.add(
                "users, functions or parameters differ between nodes".to_owned(),
                "Share them with CLUSTER SETTINGS, so that a failover does not change them.",
            );
        }
        if deployment.plan("paused").eq(["1"]) {
            self.add(
                "the planner is paused".to_owned(),
                "Run `almandine rebalance` to resume it.",
            );
        }
        for reason in deployment.plan("blocked") {
            self.add(
                reason.to_owned(),
                "Add what is missing, or change the layout with `almandine scale`.",
            );
        }
        let slots = || deployment.primaries().map(|node| node.slots.len());
        if deployment.layout.is_none()
            && deployment.standby().is_none()
            && slots().max() > slots().min().map(|fewest| fewest + fewest / 4)
        {
            self.add(
                "the slots are divided unevenly".to_owned(),
                "Run `almandine rebalance`, unless that is intended.",
            );
        }
    }
}
