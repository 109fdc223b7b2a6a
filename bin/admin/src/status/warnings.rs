//! The findings that `status` prints: those of the verdict, and notes about what harms no client.

use std::collections::BTreeSet;
use std::fmt;

use almandine_health::{Assessment, Health};
use serde::Serialize;

use crate::deployment::{Deployment, Node, Role};
use crate::output::list;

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
        remedy: "Raise maxmemory, delete keys, or fail back. Setting maxmemory applies it, and can evict keys.",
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

/// Returns all findings, the most severe first.
pub(super) fn collect(deployment: &Deployment, assessment: Assessment) -> Vec<Warning> {
    let found = Vec::from_iter(assessment.findings.into_iter().map(|it| Warning {
        severity: match it.health {
            Health::Unavailable => Severity::Critical,
            Health::Degraded => Severity::Warning,
            Health::Healthy => Severity::Note,
        },
        message: it.text,
        remedy: it.remedy,
    }));
    if assessment.is_conclusive {
        return found;
    }
    let mut checks = Checks { deployment, found };
    checks.consistency();
    checks.zones();
    for rule in NODE_RULES {
        let nodes = list(deployment.nodes.iter().filter(|node| (rule.applies)(node)));
        if !nodes.is_empty() {
            checks.add(format!("{} on {nodes}", rule.message), rule.remedy);
        }
    }
    checks.found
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
            let has_replicas = deployment.replicas_of(primary).next().is_some();
            let all_share_zone = deployment
                .replicas_of(primary)
                .all(|it| it.zone == primary.zone && it.region() == primary.region());
            zones.len() > 1 && primary.zone.is_some() && has_replicas && all_share_zone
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
                "users or function libraries differ between nodes".to_owned(),
                "CLUSTER SETTINGS DIFF names the nodes. Share them with CLUSTER SETTINGS, so that all nodes have the same.",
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
                "Repair the findings above, add the missing nodes, or change the layout with `almandine scale`.",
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
