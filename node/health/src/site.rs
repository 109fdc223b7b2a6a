//! Judges the pairing with another site.

use serde::{Deserialize, Serialize};

use super::{Finding, Health, LAG_MAX_MS, NodeFacts, count, list};

/// What to do after an aborted switch from Redis or Valkey.
pub const FENCE_REMEDY: &str = "A node of the source that the standby cannot reach may still refuse writes. If its min-replicas-to-write is 1000000 or more, subtract 1000000 with CONFIG SET.";

/// The pairing, as one node sees it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SiteFacts {
    pub is_standby: bool,
    /// Whether the source is Redis or Valkey.
    pub is_foreign: bool,
    /// Whether this site has its role from a promotion.
    pub is_promoted: bool,
    /// 0 until a new standby has reached its source.
    pub epoch: u64,
    /// Why the other site does not answer.
    pub peer_error: Option<String>,
    pub unpaired_shards: usize,
    /// The slots of which this standby has no complete copy.
    pub missing_slots: usize,
    /// Why the last switch was aborted.
    pub abort_reason: Option<String>,
}

/// A primary's link to its counterpart.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LinkFacts {
    pub state: SiteLink,
    pub problem: Option<String>,
    pub lag_ms: Option<u64>,
}

/// The state of the replication link between two counterparts. The active side sees only `Up`, `Syncing` and `Down`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SiteLink {
    Up,
    Syncing,
    /// The stream waits for another shard.
    Held,
    /// The source's history does not continue the standby's data.
    Refused,
    /// Also stands for a state of a later release.
    #[default]
    #[serde(other)]
    Down,
}

impl SiteLink {
    pub const ALL: [SiteLink; 5] = [
        SiteLink::Up,
        SiteLink::Syncing,
        SiteLink::Held,
        SiteLink::Refused,
        SiteLink::Down,
    ];

    pub fn name(self) -> &'static str {
        match self {
            SiteLink::Up => "up",
            SiteLink::Syncing => "syncing",
            SiteLink::Held => "held",
            SiteLink::Refused => "refused",
            SiteLink::Down => "down",
        }
    }
}

/// A problem that is reported once for all nodes that have it.
struct Rule {
    health: Health,
    text: &'static str,
    remedy: &'static str,
    applies: fn(&NodeFacts) -> bool,
    reason: fn(&NodeFacts) -> Option<&str>,
}

/// These are left out while the other site is unreachable, because they follow from that.
const LINK_RULES: &[Rule] = &[
    Rule {
        health: Health::Degraded,
        text: "the other site is unreachable from",
        remedy: "Check the network and the standby-* parameters of those nodes.",
        applies: |node| node.vitals().site_error.is_some(),
        reason: |node| node.vitals().site_error.as_deref(),
    },
    Rule {
        health: Health::Degraded,
        text: "the link between the sites is down for",
        remedy: "The log of the standby's primary has the reason. If the other site is Almandine, run `almandine status` there too.",
        applies: |node| has_link(node, SiteLink::Down) && node.vitals().site_error.is_none(),
        reason: link_problem,
    },
    Rule {
        health: Health::Degraded,
        text: "the standby is syncing the shard of",
        remedy: "Wait until the link is up before you switch or promote.",
        applies: |node| has_link(node, SiteLink::Syncing),
        reason: link_problem,
    },
    // Every slot migration holds a stream for a moment. If that lasts, the lag is reported.
    Rule {
        health: Health::Healthy,
        text: "the stream from the source is held on",
        remedy: "It resumes by itself. If that lasts, check the links of the other shards, and stop moving slots at the source.",
        applies: |node| has_link(node, SiteLink::Held),
        reason: link_problem,
    },
];

/// These outlast the contact with the other site.
const LASTING_RULES: &[Rule] = &[
    Rule {
        health: Health::Degraded,
        text: "replication has stopped, so as not to replace the data of",
        remedy: "Compare the two sites. To take the source's data, repeat `almandine standby follow`, which quarantines this copy. To keep this copy instead, run `almandine standby promote`.",
        applies: |node| has_link(node, SiteLink::Refused),
        reason: link_problem,
    },
    Rule {
        health: Health::Healthy,
        text: "a switch cannot fence the source of",
        remedy: "Repair that at the source. Otherwise stop its writers yourself, and run `almandine standby promote`.",
        applies: |node| node.vitals().fence_obstacle.is_some(),
        reason: |node| node.vitals().fence_obstacle.as_deref(),
    },
];

fn has_link(node: &NodeFacts, state: SiteLink) -> bool {
    node.report
        .site_link
        .as_ref()
        .is_some_and(|it| it.state == state)
}

fn link_problem(node: &NodeFacts) -> Option<&str> {
    node.report.site_link.as_ref()?.problem.as_deref()
}

impl Rule {
    fn check(&self, nodes: &[NodeFacts]) -> Option<Finding> {
        let nodes = Vec::from_iter(nodes.iter().filter(|it| (self.applies)(it)));
        let reason = (self.reason)(nodes.first()?);
        let names = list(nodes.iter().map(|it| &it.name));
        let mut text = format!("{} {names}", self.text);
        text.extend(reason.map(|it| format!(": {it}")));
        Some(Finding::new(self.health, text, self.remedy))
    }
}

/// Returns what keeps the standby from being a current copy.
pub(super) fn assess(site: &SiteFacts, nodes: &[NodeFacts]) -> Vec<Finding> {
    let mut found = Vec::from_iter(unreachable_peer(site));
    // The active site learns the pairs from the standby, so without contact it cannot know of any.
    if site.unpaired_shards > 0 && (site.is_standby || site.peer_error.is_none()) {
        let shards = count(site.unpaired_shards as u64, "shard");
        let text = format!("the standby has no node for {shards}");
        let remedy = "Start spare nodes at the standby.";
        found.push(Finding::new(Health::Degraded, text, remedy));
    }
    found.extend(LASTING_RULES.iter().filter_map(|it| it.check(nodes)));
    if site.peer_error.is_none() {
        found.extend(LINK_RULES.iter().filter_map(|it| it.check(nodes)));
        found.extend(high_lag(nodes));
    }
    if site.missing_slots > 0 {
        let slots = count(site.missing_slots as u64, "slot");
        let text = format!("the standby has no complete copy of {slots}");
        let remedy =
            "Wait for the sync. Until then, a switch is refused and a promotion needs --force.";
        found.push(Finding::new(Health::Degraded, text, remedy));
    }
    if let Some(reason) = &site.abort_reason {
        let text = format!("the last switch was aborted: {reason}");
        let remedy = match site.is_foreign {
            true => FENCE_REMEDY,
            false => "Repair that, and run `almandine standby switch` again.",
        };
        found.push(Finding::new(Health::Healthy, text, remedy));
    }
    found
}

fn unreachable_peer(site: &SiteFacts) -> Option<Finding> {
    let error = site.peer_error.as_ref()?;
    if site.is_promoted && !site.is_standby {
        let text = format!(
            "the other site is unreachable, and may still accept writes if it has not learned of the promotion: {error}"
        );
        let remedy = "Keep clients away from it. Check the network and the standby-* parameters of both sites. If it is gone for good, run `almandine standby detach`.";
        return Some(Finding::new(Health::Degraded, text, remedy));
    }
    let (peer, remedy) = match (site.is_standby, site.epoch) {
        (true, 0) => (
            "source",
            "Check the network and the standby-* parameters, or repeat `almandine standby follow` with another address.",
        ),
        (true, _) => (
            "active site",
            "Check the network and the standby-* parameters. If that site is gone, run `almandine standby promote`.",
        ),
        (false, _) => (
            "standby",
            "Check the network and the standby-* parameters. If that site was promoted while this one was down, run `almandine standby promote` here to keep the new writes. If it is gone for good, run `almandine standby detach`.",
        ),
    };
    let text = format!("the {peer} is unreachable: {error}");
    Some(Finding::new(Health::Degraded, text, remedy))
}

fn high_lag(nodes: &[NodeFacts]) -> Option<Finding> {
    let linked = nodes
        .iter()
        .filter(|it| has_link(it, SiteLink::Up) || has_link(it, SiteLink::Held));
    let lags =
        linked.filter_map(|node| Some((node.report.site_link.as_ref()?.lag_ms?, &node.name)));
    let (lag_ms, name) = lags.max_by_key(|(lag_ms, _)| *lag_ms)?;
    (lag_ms > LAG_MAX_MS).then(|| {
        let seconds = lag_ms.div_ceil(1000);
        let text = format!("the standby is {seconds} s behind in the shard of {name}");
        let remedy = "Check the bandwidth between the sites, and the standby's CPU and disks.";
        Finding::new(Health::Degraded, text, remedy)
    })
}
