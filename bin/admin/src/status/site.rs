//! The part of `status` about the other site.

use std::fmt;

use serde::Serialize;

use super::warnings::{Severity, Warning};
use crate::client::Address;
use crate::deployment::{Deployment, Node, Site};
use crate::output::{self, count, list, seconds};

/// A standby that is further behind is reported.
const LAG_MAX_MS: u64 = 10_000;

#[derive(Debug, Serialize)]
pub(crate) struct SiteReport {
    role: String,
    epoch: u64,
    peer: String,
    peer_kind: String,
    peer_error: Option<String>,
    /// The time since the other site last answered any node.
    silent_seconds: Option<f64>,
    missing_slots: usize,
    unpaired_shards: usize,
    switch: String,
    switch_problem: Option<String>,
    shards: Vec<ShardRow>,
}

#[derive(Debug, Serialize)]
struct ShardRow {
    primary: Address,
    peer: Option<String>,
    link: Option<String>,
    link_problem: Option<String>,
    lag_seconds: Option<f64>,
}

impl SiteReport {
    pub(super) fn new(site: Site<'_>) -> SiteReport {
        let in_seconds = |ms: u64| ms as f64 / 1000.0;
        let row = |node: &Node| ShardRow {
            primary: node.address.clone(),
            peer: node.get("site_peer").map(str::to_owned),
            link: node.site_link().map(str::to_owned),
            link_problem: node.site_link_problem().map(str::to_owned),
            lag_seconds: node.number("site_lag_ms").map(in_seconds),
        };
        SiteReport {
            role: site.role.to_owned(),
            epoch: site.epoch,
            peer: site.peer().to_owned(),
            peer_kind: site.peer_kind().to_owned(),
            peer_error: site.peer_error().map(str::to_owned),
            silent_seconds: site.silence_ms().map(in_seconds),
            missing_slots: site.missing_slots(),
            unpaired_shards: site.unpaired_shards(),
            switch: site.switch_stage().to_owned(),
            switch_problem: site.switch_problem().map(str::to_owned),
            shards: site.shards().map(row).collect(),
        }
    }
}

impl fmt::Display for SiteReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SiteReport {
            role, peer, epoch, ..
        } = self;
        writeln!(
            f,
            "This is the {role} site, paired with {peer} (site epoch {epoch})."
        )?;
        let rows = self.shards.iter().map(|row| {
            let lag = row.lag_seconds.map(|lag| format!("{lag:.1} s"));
            let cells = [
                Some(row.primary.to_string()),
                row.peer.clone(),
                row.link.clone(),
                lag,
            ];
            cells
                .map(|cell| cell.unwrap_or_else(|| "-".to_owned()))
                .into()
        });
        f.write_str(&output::table(
            &["SHARD OF", "OTHER SITE", "LINK", "LAG"],
            rows,
        ))
    }
}

/// Describes a running switch.
pub(super) fn activity(site: Site<'_>) -> Option<String> {
    let text = format!("switch the sites ({})", site.switch_stage());
    site.is_switching()
        .then(|| with_reason(text, site.switch_problem()))
}

fn with_reason(text: String, reason: Option<&str>) -> String {
    match reason {
        Some(reason) => format!("{text}: {reason}"),
        None => text,
    }
}

/// A problem that is reported once for all nodes that have it.
struct Rule {
    severity: Severity,
    message: &'static str,
    remedy: &'static str,
    applies: fn(&Node) -> bool,
    /// The INFO field that has the reason.
    reason: Option<&'static str>,
}

/// These are left out while the other site is unreachable, because they follow from that.
const LINK_RULES: &[Rule] = &[
    Rule {
        severity: Severity::Warning,
        message: "replication has stopped, because the source lacks data that is on",
        remedy: "To keep the data, run `almandine standby promote`. To quarantine and replace it, repeat `almandine standby follow`.",
        applies: |node| node.site_link() == Some("refused"),
        reason: None,
    },
    Rule {
        severity: Severity::Warning,
        message: "the other site is unreachable from",
        remedy: "Check the network and the standby-* parameters of those nodes.",
        applies: |node| node.get("site_peer_error").is_some(),
        reason: Some("site_peer_error"),
    },
    Rule {
        severity: Severity::Warning,
        message: "the link between the sites is down for",
        remedy: "Run `almandine status` at the other site. The log of the standby's primary has the reason.",
        applies: |node| node.site_link() == Some("down") && node.get("site_peer_error").is_none(),
        reason: Some("site_link_problem"),
    },
    Rule {
        severity: Severity::Warning,
        message: "the standby is syncing the shard of",
        remedy: "Wait until the link is up before you switch or promote.",
        applies: |node| node.site_link() == Some("syncing"),
        reason: Some("site_link_problem"),
    },
    // Every slot migration holds a stream for a moment. If that lasts, the lag is reported.
    Rule {
        severity: Severity::Note,
        message: "the stream from the source is held on",
        remedy: "It resumes by itself. If that lasts, check the links of the other shards, and stop moving slots at the source.",
        applies: |node| node.site_link() == Some("held"),
        reason: Some("site_link_problem"),
    },
];

impl Rule {
    fn check(&self, deployment: &Deployment) -> Option<Warning> {
        let nodes = Vec::from_iter(deployment.nodes.iter().filter(|it| (self.applies)(it)));
        let first = nodes.first()?;
        let reason = self.reason.and_then(|name| first.get(name));
        Some(Warning {
            severity: self.severity,
            message: with_reason(format!("{} {}", self.message, list(&nodes)), reason),
            remedy: self.remedy,
        })
    }
}

const MEMORY_RULE: Rule = Rule {
    severity: Severity::Warning,
    message: "the copy exceeds maxmemory on",
    remedy: "Raise maxmemory. A standby evicts nothing, but once active it would evict keys or refuse writes.",
    applies: |node| {
        node.get("site_role") == Some("standby")
            && node.site_link().is_some()
            && node
                .capacity()
                .is_some_and(|limit| node.dataset_bytes() > Some(limit))
    },
    reason: None,
};

pub(super) fn warnings(deployment: &Deployment) -> Vec<Warning> {
    let Some(site) = deployment.site() else {
        return Vec::new();
    };
    let mut found = Vec::from_iter(unreachable_peer(site));
    if site.unpaired_shards() > 0 {
        found.push(warning(
            format!(
                "the standby has no node for {}",
                count(site.unpaired_shards(), "shard")
            ),
            "Start spare nodes at the standby.",
        ));
    }
    if site.peer_error().is_none() {
        found.extend(LINK_RULES.iter().filter_map(|rule| rule.check(deployment)));
        found.extend(high_lag(site));
    }
    if site.missing_slots() > 0 {
        found.push(warning(
            format!(
                "the standby has no complete copy of {}",
                count(site.missing_slots(), "slot")
            ),
            "Wait for the sync. Until then, a switch is refused and a promotion needs --force.",
        ));
    }
    found.extend(MEMORY_RULE.check(deployment));
    if site.switch_stage() == "aborted" {
        found.push(Warning {
            severity: Severity::Note,
            message: with_reason(
                "the last switch was aborted".to_owned(),
                site.switch_problem(),
            ),
            remedy: "Repair that, and run `almandine standby switch` again.",
        });
    }
    found
}

fn warning(message: String, remedy: &'static str) -> Warning {
    Warning {
        severity: Severity::Warning,
        message,
        remedy,
    }
}

fn unreachable_peer(site: Site<'_>) -> Option<Warning> {
    let error = site.peer_error()?;
    let (peer, remedy) = match (site.is_standby(), site.epoch) {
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
            "Check the network and the standby-* parameters. If that site is gone for good, run `almandine standby detach`.",
        ),
    };
    Some(warning(
        format!("the {peer} is unreachable: {error}"),
        remedy,
    ))
}

fn high_lag(site: Site<'_>) -> Option<Warning> {
    let linked = site.with_link("up").chain(site.with_link("held"));
    let lags = linked.filter_map(|node| Some((node.number("site_lag_ms")?, node)));
    let (lag_ms, node) = lags.max_by_key(|(lag_ms, _)| *lag_ms)?;
    (lag_ms > LAG_MAX_MS).then(|| {
        warning(
            format!(
                "the standby is {} behind in the shard of {node}",
                seconds(lag_ms)
            ),
            "Check the bandwidth between the sites, and the standby's CPU and disks.",
        )
    })
}
