//! The problems that `status` detects, and their remedies.

use std::collections::BTreeSet;
use std::fmt;

use almandine_cluster::slot::SLOTS;
use serde::Serialize;

use crate::deployment::{Deployment, Mode, Node, State};
use crate::output::{count, list};

/// The share of `maxmemory` or `maxclients`, in percent, above which a node is reported.
const NEARLY_FULL: u64 = 90;
const CERTIFICATE_MARGIN_S: u64 = 14 * 24 * 3600;
/// Automatic failover needs this many voters.
const VOTERS_MIN: usize = 3;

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

/// A condition that is reported once for all nodes that have it.
struct NodeRule {
    severity: Severity,
    message: &'static str,
    remedy: &'static str,
    applies: fn(&Node) -> bool,
}

const NODE_RULES: &[NodeRule] = &[
    NodeRule {
        severity: Severity::Warning,
        message: "memory is nearly full, and keys are not evicted,",
        remedy: "Raise maxmemory, or add a shard with `almandine scale`.",
        applies: |node| {
            node.get("maxmemory_policy") == Some("noeviction")
                && is_nearly_full(node, "used_memory", "maxmemory")
        },
    },
    NodeRule {
        severity: Severity::Warning,
        message: "the connection limit is nearly reached",
        remedy: "Raise maxclients, or look for leaked connections with CLIENT LIST.",
        applies: |node| is_nearly_full(node, "connected_clients", "maxclients"),
    },
    NodeRule {
        severity: Severity::Warning,
        message: "the last snapshot or AOF rewrite failed",
        remedy: "Check the node's log and its free disk space.",
        applies: |node| {
            [
                node.get("rdb_last_bgsave_status"),
                node.get("aof_last_bgrewrite_status"),
            ]
            .contains(&Some("err"))
        },
    },
    NodeRule {
        severity: Severity::Warning,
        message: "cluster-wide settings cannot be applied",
        remedy: "The node's log names the setting and the reason.",
        applies: |node| node.number("settings_unapplied") > Some(0),
    },
    NodeRule {
        severity: Severity::Warning,
        message: "the last verification found data that differs from the primary's",
        remedy: "Run `almandine verify` to see which keys differ.",
        applies: |node| node.get("replica_mismatch") == Some("contents"),
    },
    NodeRule {
        severity: Severity::Note,
        message: "a certificate expires within 14 days",
        remedy: "Replace the files; INFO tls shows which certificate it is.",
        applies: has_expiring_certificate,
    },
    NodeRule {
        severity: Severity::Note,
        message: "there are quarantined writes",
        remedy: "Inspect them with CLUSTER QUARANTINE LIST, then apply or drop them.",
        applies: |node| node.quarantined > Some(0),
    },
    NodeRule {
        severity: Severity::Note,
        message: "keys are not saved to disk",
        remedy: "Set `appendonly yes`, unless the data is a cache.",
        applies: |node| {
            node.is_in_shard()
                && node.number("aof_enabled") == Some(0)
                && node.param("save") == Some("")
        },
    },
    NodeRule {
        severity: Severity::Note,
        message: "some checks were skipped, because CONFIG GET is denied",
        remedy: "Allow this user to run CONFIG GET.",
        applies: |node| node.info.is_ok() && node.config.is_none(),
    },
];

fn is_nearly_full(node: &Node, used: &str, limit: &str) -> bool {
    node.number(used)
        .zip(node.number(limit))
        .and_then(|(used, limit)| used.saturating_mul(100).checked_div(limit))
        >= Some(NEARLY_FULL)
}

fn has_expiring_certificate(node: &Node) -> bool {
    ["server", "client", "ca"].iter().any(|kind| {
        node.number(&format!("tls_{kind}_cert_expires_in_seconds"))
            .is_some_and(|left| (1..CERTIFICATE_MARGIN_S).contains(&left))
    })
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
    let mut checks = Checks {
        deployment,
        found: Vec::new(),
    };
    checks.availability();
    deployment
        .nodes
        .iter()
        .for_each(|node| checks.node_state(node));
    checks.redundancy();
    checks.consistency();
    for rule in NODE_RULES {
        let nodes = list(deployment.nodes.iter().filter(|node| (rule.applies)(node)));
        if !nodes.is_empty() {
            checks.add(
                rule.severity,
                format!("{} on {nodes}", rule.message),
                rule.remedy,
            );
        }
    }
    checks.found.sort_by_key(|warning| warning.severity);
    checks.found
}

struct Checks<'a> {
    deployment: &'a Deployment,
    found: Vec<Warning>,
}

impl Checks<'_> {
    fn add(&mut self, severity: Severity, message: String, remedy: &'static str) {
        self.found.push(Warning {
            severity,
            message,
            remedy,
        });
    }

    fn availability(&mut self) {
        let deployment = self.deployment;
        if deployment.lacks_quorum() {
            self.add(
                Severity::Critical,
                "the Raft quorum is lost".to_owned(),
                "Start the missing voters. If they are gone for good, run `almandine recover`.",
            );
        }
        let unowned =
            SLOTS.saturating_sub(deployment.primaries().map(|node| node.slots.len()).sum());
        if unowned > 0 {
            self.add(
                Severity::Critical,
                format!("no node is assigned to {}", count(unowned, "slot")),
                "Start all nodes of a new cluster, or run `almandine scale` or CLUSTER ADDSLOTS.",
            );
        }
    }

    fn node_state(&mut self, node: &Node) {
        let (deployment, owns_keys) = (self.deployment, !node.slots.is_empty());
        let (problem, remedy) = match deployment.state(node) {
            State::Up => return,
            State::NoQuorum if deployment.lacks_quorum() => return,
            State::NoQuorum => (
                "is cut off from the quorum",
                "Check the network between the nodes' bus ports.",
            ),
            State::Loading => (
                "is loading its data",
                "Wait; INFO persistence shows the progress.",
            ),
            State::Syncing => (
                "is syncing",
                "Wait until it is up before you stop another node.",
            ),
            State::Disconnected => (
                "has no link to its primary",
                "If the primary is up, check masterauth and the replica's log.",
            ),
            State::Differs => (
                "cannot be promoted, because its number of keys differs from the primary's",
                "Run `almandine verify` to see which keys differ.",
            ),
            State::Waiting => (
                "is waiting for other nodes",
                "Start the nodes that its log names, or run `almandine recover`.",
            ),
            State::NoReplicas => (
                "has too few replicas to accept writes",
                "Start a replica, or lower min-insync or min-replicas-to-write.",
            ),
            State::Impaired => (
                "has a failing disk or a stuck command",
                "Check its log and its free disk space.",
            ),
            State::Unreachable => (
                "cannot be queried",
                "Check that it runs, and that this host and user may connect to it.",
            ),
            State::Down if owns_keys => (
                "is down",
                "Start it. If it is gone for good, run `almandine recover`.",
            ),
            State::Down => (
                "is down",
                "Start it. If it is gone for good, replace it and run `almandine remove`.",
            ),
        };
        let mut message = format!("{} {node} {problem}", node.role);
        if let (State::Unreachable, Err(reason)) = (deployment.state(node), &node.info) {
            message += &format!(": {reason}");
        } else if owns_keys && deployment.mode == Mode::Cluster {
            message += &format!(", which affects {}", count(node.slots.len(), "slot"));
        }
        self.add(
            if owns_keys {
                Severity::Critical
            } else {
                Severity::Warning
            },
            message,
            remedy,
        );
    }

    fn redundancy(&mut self) {
        let deployment = self.deployment;
        let wanted = deployment.wanted_replicas().unwrap_or(0);
        let short = list(
            deployment
                .primaries()
                .filter(|primary| deployment.replicas_of(primary).count() < wanted),
        );
        if !short.is_empty() {
            self.add(
                Severity::Warning,
                format!("a replica is missing for {short}"),
                "Start a node and run `almandine rebalance`, or run `almandine scale --replicas`.",
            );
        }
        if deployment.spare_voters(|_| false) != Some(0) {
            return;
        }
        match deployment.nodes.len() < VOTERS_MIN {
            true => self.add(
                Severity::Note,
                "automatic failover needs three nodes".to_owned(),
                "Add a node. With --witness it holds no data.",
            ),
            false => self.add(
                Severity::Warning,
                "the quorum cannot lose another voter".to_owned(),
                "Stop no node until more voters are up.",
            ),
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
                Severity::Note,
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
                Severity::Note,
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
                Severity::Note,
                "users, functions or parameters differ between nodes".to_owned(),
                "Share them with CLUSTER SETTINGS, so that a failover does not change them.",
            );
        }
        if deployment.plan("paused").eq(["1"]) {
            self.add(
                Severity::Note,
                "the planner is paused".to_owned(),
                "Run `almandine rebalance` to resume it.",
            );
        }
        for reason in deployment.plan("blocked") {
            self.add(
                Severity::Note,
                reason.to_owned(),
                "Add what is missing, or change the layout with `almandine scale`.",
            );
        }
        let slots = || deployment.primaries().map(|node| node.slots.len());
        if deployment.layout.is_none()
            && slots().max() > slots().min().map(|fewest| fewest + fewest / 4)
        {
            self.add(
                Severity::Note,
                "the slots are divided unevenly".to_owned(),
                "Run `almandine rebalance`, unless that is intended.",
            );
        }
    }
}
