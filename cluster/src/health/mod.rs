//! Judges the health of a deployment, for `almandine status` and the console.

mod disk;
mod losses;
mod site;
mod successor;
#[cfg(test)]
mod tests;
mod text;
mod tolerance;

use std::fmt;

use serde::{Deserialize, Serialize};

pub use self::disk::{DiskUsage, DiskVitals};
pub use self::losses::{Copies, FatalLoss, Redundancy, StopCause};
pub use self::site::{FENCE_REMEDY, LinkFacts, SiteFacts, SiteLink};
pub use self::successor::{
    Capabilities, Parameter, Relation, UserLogins, shortfalls, shortfalls_without_report,
};
pub use self::text::count;
pub use self::tolerance::{Place, Tolerance};
use crate::defect::{Defect, DefectKind};
use crate::id::NodeId;

/// The share of `maxmemory` or `maxclients`, in percent, above which a node is reported.
const NEARLY_FULL: u64 = 90;
/// Automatic failover needs this many voters.
pub const VOTERS_MIN: usize = 3;

/// The values are exit codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    Healthy = 0,
    /// All keys are served, but something needs attention.
    Degraded = 1,
    /// Some keys cannot be written.
    Unavailable = 2,
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// Whether a node can do the job of its role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    /// For a primary, serving; for a replica, in sync.
    Up,
    Loading,
    /// A replica in a full resync, or one that has yet to join the in-sync set.
    Syncing,
    /// A replica without a link to its primary.
    Disconnected,
    /// A replica whose key counts differ from its primary's.
    Differs,
    /// A primary without a lease.
    Waiting,
    /// A primary that refuses writes because it has too few replicas.
    NoReplicas,
    NoQuorum,
    /// Its disk or its command thread has failed.
    Impaired,
    /// It does not reply to this program, but its peers reach it.
    Unreachable,
    Down,
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// What a node reports about its limits and its background work.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Vitals {
    /// The amount in use and its limit, which is 0 if there is none.
    pub memory: (u64, u64),
    pub clients: (u64, u64),
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tier: Option<TierVitals>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<DiskVitals>,
    /// `maxmemory-policy noeviction`.
    pub refuses_when_full: bool,
    pub has_failed_save: bool,
    pub has_unapplied_settings: bool,
    pub has_failed_verification: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_healed_mismatch: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub refuses_source: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<EndpointVitals>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub defects: Vec<Defect>,
    /// Why the other site does not answer this node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub site_error: Option<String>,
    /// Why a switch could not stop the writes of a Redis or Valkey source.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fence_obstacle: Option<String>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub enum EndpointVitals {
    /// The node could become a primary, and would then accept no forwarded requests.
    Missing,
    Clients(u64),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TierVitals {
    pub usage: (u64, u64),
    /// Nothing that is left in memory can move.
    pub is_exhausted: bool,
    pub has_damage: bool,
}

pub struct NodeFacts {
    /// `None` on a standalone node.
    pub id: Option<NodeId>,
    pub name: String,
    pub state: State,
    pub owns_keys: bool,
    pub lacks_replica: bool,
    pub link: Option<LinkFacts>,
    pub vitals: Vitals,
}

impl NodeFacts {
    /// Returns the error that explains why the node is impaired, if it has found one.
    pub fn failing_directory(&self) -> Option<&Defect> {
        let mut defects = self.vitals.defects.iter();
        defects.find(|it| self.state == State::Impaired && it.kind == DefectKind::Directory)
    }
}

pub struct Facts {
    pub lacks_quorum: bool,
    pub spare_voters: Option<usize>,
    pub unowned_slots: usize,
    pub site: Option<SiteFacts>,
    pub nodes: Vec<NodeFacts>,
}

impl Facts {
    /// Returns each defect with the index of its node. Those that follow from a node being down are left out.
    pub fn defects(&self) -> impl Iterator<Item = (usize, &Defect)> {
        let is_running = |peer| {
            let mut nodes = self.nodes.iter();
            nodes.any(|it| it.id == Some(peer) && it.state != State::Down)
        };
        let nodes = self.nodes.iter().enumerate();
        let all = nodes.flat_map(|(at, it)| it.vitals.defects.iter().map(move |it| (at, it)));
        all.filter(move |(_, defect)| defect.peer.is_none_or(is_running))
    }

    /// Returns why the node at `index` is a bad choice for a primary, if it is.
    pub fn unfitness(&self, index: usize) -> Option<String> {
        let (reporter, defect) = self.defects().find(|&(reporter, defect)| {
            (reporter == index && defect.kind.impairs_reporter())
                || (defect.peer.is_some() && defect.peer == self.nodes[index].id)
        })?;
        Some(format!("{} {}", self.nodes[reporter].name, defect.text))
    }

    /// Returns why the standby could not do the job of the active site, as far as this site knows.
    pub fn standby_unfitness(&self) -> Vec<String> {
        let is_standby = self.site.as_ref().is_some_and(|it| it.is_standby);
        self.describe_defects(|node, kind| {
            kind == DefectKind::Standby || (is_standby && node.owns_keys && kind.impairs_standby())
        })
    }

    /// Describes the defects that `is_wanted` selects, each with the name of its node.
    pub fn describe_defects(
        &self,
        is_wanted: impl Fn(&NodeFacts, DefectKind) -> bool,
    ) -> Vec<String> {
        let defects = self.defects().map(|(at, defect)| (&self.nodes[at], defect));
        defects
            .filter(|(node, defect)| is_wanted(node, defect.kind))
            .map(|(node, defect)| format!("{} {}", node.name, defect.text))
            .collect()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subject {
    Quorum,
    Slots,
    /// The index of the node that the text continues from.
    Node(usize),
    /// The text starts with the name of a node.
    Defect,
    Deployment,
}

/// Joins the names of nodes.
pub type ListNames = fn(Vec<&str>) -> String;

pub struct Finding {
    /// `Healthy` marks a note.
    pub health: Health,
    pub subject: Subject,
    pub text: String,
    pub remedy: &'static str,
}

/// A condition that is reported once for all nodes that have it, with its text and its remedy.
type Risk = (fn(&NodeFacts) -> bool, &'static str, &'static str);

const RISKS: &[Risk] = &[
    (
        |node| node.vitals.refuses_source,
        "replication has stopped, because the external primary lacks data that is on",
        "To keep the data and accept writes, run REPLICAOF NO ONE on that node. To replace it, repeat REPLICAOF host port.",
    ),
    (
        |it| it.vitals.tier.is_some_and(|it| it.has_damage),
        "values in the tier are unreadable on",
        "Check the disk of tier-dir. A node with a healthy peer resyncs by itself; restart any other from its AOF.",
    ),
    (
        |it| it.lacks_replica,
        "a replica is missing for",
        "Start a node and run `almandine rebalance`, or run `almandine scale --replicas`.",
    ),
    (
        |it| {
            it.vitals.refuses_when_full && it.vitals.tier.is_some_and(|it| is_nearly_full(it.usage))
        },
        "the tier is nearly full, and keys are not evicted, on",
        "Raise tier-size, free space on its volume, or add a shard with `almandine scale`.",
    ),
    (
        |it| {
            it.vitals.refuses_when_full
                && is_nearly_full(it.vitals.memory)
                && it.vitals.tier.is_none_or(|it| it.is_exhausted)
        },
        "memory is nearly full, and keys are not evicted, on",
        "Raise maxmemory, or add a shard with `almandine scale`.",
    ),
    (
        |it| is_nearly_full(it.vitals.clients),
        "the connection limit is nearly reached on",
        "Raise maxclients, or look for leaked connections with CLIENT LIST.",
    ),
    (
        |it| it.vitals.has_failed_save,
        "the last snapshot or AOF rewrite failed on",
        "Check the node's log and its free disk space.",
    ),
    (
        |it| it.vitals.has_unapplied_settings,
        "cluster-wide settings cannot be applied on",
        "The node's log names the setting and the reason.",
    ),
    (
        |it| it.vitals.has_failed_verification,
        "the last verification found data that differs from the primary's on",
        "Run `almandine verify` to see which keys differ.",
    ),
    (
        |it| it.vitals.has_healed_mismatch,
        "the data differed from the primary's, and is equal again, on",
        "Check the node's quarantine for keys that the primary lacks, then run REPLCONF VERIFY DISMISS on it.",
    ),
];

/// Counts only while the endpoint has clients, so that it can be turned on by a rolling restart.
const MISSING_ENDPOINT: Risk = (
    |it| matches!(it.vitals.endpoint, Some(EndpointVitals::Missing)),
    "the clients of the endpoint cannot be served by",
    "Restart that node with an endpoint-port.",
);

pub fn is_nearly_full((used, limit): (u64, u64)) -> bool {
    used.saturating_mul(100).checked_div(limit) >= Some(NEARLY_FULL)
}

/// Returns the findings, the worst first.
pub fn assess(facts: &Facts, list: ListNames) -> Vec<Finding> {
    let mut found = Vec::new();
    let mut add = |health, subject, text: &str, remedy| {
        found.push(Finding {
            health,
            subject,
            text: text.to_owned(),
            remedy,
        })
    };
    if facts.lacks_quorum {
        let text = "the Raft quorum is lost";
        let remedy =
            "Start the missing voters. If they are gone for good, run `almandine recover`.";
        add(Health::Unavailable, Subject::Quorum, text, remedy);
    }
    if facts.unowned_slots > 0 {
        let text = "no node is assigned to";
        let remedy =
            "Start all nodes of a new cluster, or run `almandine scale` or CLUSTER ADDSLOTS.";
        add(Health::Unavailable, Subject::Slots, text, remedy);
    }
    for (index, node) in facts.nodes.iter().enumerate() {
        if let Some((text, remedy)) = diagnose(node, facts.lacks_quorum) {
            let health = if node.owns_keys {
                Health::Unavailable
            } else {
                Health::Degraded
            };
            add(health, Subject::Node(index), text, remedy);
        }
    }
    let endpoint_is_used = facts
        .nodes
        .iter()
        .any(|it| matches!(it.vitals.endpoint, Some(EndpointVitals::Clients(1..))));
    found.extend(check(&MISSING_ENDPOINT, facts, list).filter(|_| endpoint_is_used));
    found.extend(
        facts
            .site
            .iter()
            .flat_map(|it| site::assess(it, &facts.nodes, list)),
    );
    found.extend(defects_and_disks(facts));
    found.extend(RISKS.iter().filter_map(|it| check(it, facts, list)));
    if facts.spare_voters == Some(0) && facts.nodes.len() >= VOTERS_MIN {
        found.push(Finding {
            health: Health::Degraded,
            subject: Subject::Deployment,
            text: "the quorum cannot lose another voter".to_owned(),
            remedy: "Stop no node until more voters are up.",
        });
    }
    found.sort_by_key(|it| std::cmp::Reverse(it.health));
    found
}

fn check(&(applies, text, remedy): &Risk, facts: &Facts, list: ListNames) -> Option<Finding> {
    let nodes = facts.nodes.iter().filter(|it| applies(it));
    let names = Vec::from_iter(nodes.map(|it| it.name.as_str()));
    (!names.is_empty()).then(|| Finding {
        health: Health::Degraded,
        subject: Subject::Deployment,
        text: format!("{text} {}", list(names)),
        remedy,
    })
}

fn defects_and_disks(facts: &Facts) -> impl Iterator<Item = Finding> {
    let defects = facts
        .defects()
        // `diagnose` has reported that one.
        .filter(|&(at, it)| facts.nodes[at].failing_directory() != Some(it))
        .map(|(at, it)| (&facts.nodes[at], it.text.clone(), it.kind.remedy()));
    let disks = facts.nodes.iter().filter_map(|node| {
        let disk = node.vitals.disk.filter(|it| it.shortfall > 0)?;
        let text = disk.describe();
        // A replica that has less space than its primary reports that as a defect.
        let is_reported = node.vitals.defects.iter().any(|it| it.text == text);
        (!is_reported).then_some((node, text, DefectKind::Disk.remedy()))
    });
    defects.chain(disks).map(|(node, text, remedy)| Finding {
        health: Health::Degraded,
        subject: Subject::Defect,
        text: format!("{} {text}", node.name),
        remedy,
    })
}

fn diagnose(node: &NodeFacts, lacks_quorum: bool) -> Option<(&str, &'static str)> {
    Some(match node.state {
        State::Up => return None,
        State::NoQuorum if lacks_quorum => return None,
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
            "If the primary is up, the replica's log has the reason.",
        ),
        State::Differs => (
            "cannot be promoted, because its number of keys differs from the primary's",
            "If it does not resync by itself, check its log and replica-auto-heal, and run `almandine verify`.",
        ),
        State::Waiting => (
            "is waiting for other nodes",
            "Start the nodes that its log names, or run `almandine recover`.",
        ),
        State::NoReplicas => (
            "has too few replicas to accept writes",
            "Start a replica, or lower min-insync or min-replicas-to-write.",
        ),
        State::Impaired if let Some(defect) = node.failing_directory() => {
            (&defect.text, defect.kind.remedy())
        }
        State::Impaired if node.owns_keys => (
            "has a failing disk or a stuck command, or no replica reaches it",
            "Check its log and its free disk space, and the logs of its replicas.",
        ),
        State::Impaired => (
            "has a failing disk or a stuck command",
            "Check its log and its free disk space.",
        ),
        State::Unreachable => (
            "cannot be queried",
            "Check that it runs, and that this host and user may connect to it.",
        ),
        State::Down if node.owns_keys => (
            "is down",
            "Start it. If it is gone for good and no replica takes over, run `almandine recover`.",
        ),
        State::Down => (
            "is down",
            "Start it. If it is gone for good, replace it and run `almandine remove`.",
        ),
    })
}
