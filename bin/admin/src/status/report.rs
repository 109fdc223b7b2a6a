//! The assessment of a deployment. Its serialized form is the output of `status --json`.

use std::fmt;

pub(crate) use almandine_health::Health;
use almandine_health::{Assessment, Facts, Region};
use serde::Serialize;

use super::site::{self, SiteReport};
use super::tolerance::Tolerance;
use super::warnings::{self, Warning};
use crate::client::Address;
use crate::deployment::{DatabaseRow, Deployment, Mode, Node, Role, State, Vote};
use crate::output::count;

#[derive(Debug, Serialize)]
pub(crate) struct Report {
    pub(crate) health: Health,
    /// The size of the deployment, preceded by its worst problem.
    pub(crate) summary: String,
    pub(crate) mode: Mode,
    pub(crate) tolerance: Tolerance,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) source: Option<Source>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) site: Option<SiteReport>,
    /// The planner's current steps, and a switch of sites.
    pub(crate) activity: Vec<String>,
    /// The most severe first.
    pub(crate) warnings: Vec<Warning>,
    /// In the order of [`Deployment::nodes`].
    pub(crate) nodes: Vec<NodeRow>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) databases: Vec<DatabaseRow>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) regions: Vec<Region>,
    #[serde(skip)]
    pub(crate) is_moving_home: bool,
}

#[derive(Debug, Serialize)]
pub(crate) struct NodeRow {
    pub(crate) address: Address,
    pub(crate) id: Option<String>,
    pub(crate) role: Role,
    pub(crate) state: State,
    #[serde(rename = "draining")]
    pub(crate) is_draining: bool,
    #[serde(rename = "drained")]
    pub(crate) is_drained: bool,
    pub(crate) primary: Option<Address>,
    pub(crate) slots: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) region: Option<String>,
    pub(crate) zone: Option<String>,
    pub(crate) version: Option<String>,
    pub(crate) lag_bytes: Option<u64>,
    pub(crate) keys: Option<u64>,
    pub(crate) memory_bytes: Option<u64>,
    pub(crate) max_memory_bytes: Option<u64>,
    pub(crate) container_memory_bytes: Option<u64>,
    pub(crate) tier_bytes: Option<u64>,
    pub(crate) tier_capacity_bytes: Option<u64>,
    /// `None` if the node stores nothing.
    pub(crate) disk_free_bytes: Option<u64>,
    pub(crate) disk_needed_bytes: Option<u64>,
    /// `None` if the node has no endpoint.
    pub(crate) endpoint_clients: Option<u64>,
    pub(crate) vote: Option<Vote>,
}

/// The server that a group follows.
#[derive(Debug, Serialize)]
pub(crate) struct Source {
    address: String,
    linked: bool,
    /// Seconds since the last data, or since the link went down. An idle source pings every few seconds.
    silent_seconds: Option<u64>,
}

impl Source {
    fn of(primary: &Node) -> Option<Source> {
        primary.get("group_state").filter(|it| *it == "following")?;
        Some(Source {
            address: format!(
                "{}:{}",
                primary.get("master_host")?,
                primary.get("master_port")?
            ),
            linked: primary.get("master_link_status") == Some("up"),
            silent_seconds: (primary.number("master_last_io_seconds_ago"))
                .or(primary.number("master_link_down_since_seconds")),
        })
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (address, seconds) = (&self.address, self.silent_seconds.unwrap_or(0));
        match self.linked {
            true => write!(
                f,
                "Follows {address}, which last sent data {seconds} s ago."
            ),
            false => write!(
                f,
                "Follows {address}, but the link has been down for {seconds} s."
            ),
        }
    }
}

impl Report {
    /// `facts` are those of `deployment`.
    pub(crate) fn new(deployment: &Deployment, facts: &Facts) -> Report {
        let assessment = Assessment::of(facts);
        let (health, size) = (assessment.health, size(deployment));
        let summary = match assessment.findings.first() {
            Some(worst) if health != Health::Healthy => format!("{} ({size})", worst.text),
            _ => size,
        };
        let warnings = warnings::collect(deployment, assessment);
        let is_paused = deployment.plan("paused").eq(["1"]);
        Report {
            health,
            summary,
            mode: deployment.mode,
            tolerance: Tolerance::of(deployment, facts),
            source: deployment
                .primaries()
                .find_map(Source::of)
                .filter(|_| deployment.site().is_none()),
            site: deployment.site().map(SiteReport::new),
            activity: deployment
                .plan("step")
                .filter(|_| !is_paused)
                .map(str::to_owned)
                .chain(deployment.site().and_then(site::activity))
                .collect(),
            warnings,
            databases: deployment.databases_in_use(),
            regions: Region::all(facts),
            is_moving_home: facts.is_moving_home(),
            nodes: deployment
                .nodes
                .iter()
                .map(|node| row(deployment, node))
                .collect(),
        }
    }
}

fn size(deployment: &Deployment) -> String {
    let kind = match deployment.mode {
        Mode::Standalone => "standalone".to_owned(),
        Mode::Group => "replication group".to_owned(),
        Mode::Cluster => format!(
            "cluster of {}",
            count(deployment.primaries().count(), "shard")
        ),
    };
    let running = deployment
        .nodes
        .iter()
        .filter(|node| node.info.is_ok())
        .count();
    let keys = deployment
        .primaries()
        .map(Node::keys)
        .sum::<Option<u64>>()
        .map(|keys| format!(", {}", count(keys, "key")));
    let role = deployment
        .site()
        .map(|site| format!("{} ", site.role))
        .unwrap_or_default();
    format!(
        "{role}{kind}, {running} of {} running{}",
        count(deployment.nodes.len(), "node"),
        keys.unwrap_or_default()
    )
}

fn row(deployment: &Deployment, node: &Node) -> NodeRow {
    NodeRow {
        address: node.address.clone(),
        id: node.vote.map(|_| node.id.clone()),
        role: node.role,
        state: deployment.state(node),
        is_draining: deployment.is_draining(node),
        is_drained: deployment
            .plan("drained")
            .any(|it| it.starts_with(&node.id)),
        primary: deployment
            .primary_of(node)
            .map(|primary| primary.address.clone()),
        slots: (deployment.mode == Mode::Cluster && node.role == Role::Primary)
            .then(|| node.slots.len()),
        region: node.region().map(str::to_owned),
        zone: node.zone.clone(),
        version: node.get("almandine_version").map(str::to_owned),
        lag_bytes: deployment.lag(node),
        keys: node.keys(),
        memory_bytes: node.number("used_memory"),
        max_memory_bytes: node.number("maxmemory").filter(|limit| *limit > 0),
        container_memory_bytes: node
            .number("cgroup_memory_limit")
            .filter(|limit| *limit > 0),
        tier_bytes: node.number("tier_used_bytes"),
        tier_capacity_bytes: node.number("tier_capacity_bytes"),
        disk_free_bytes: node.health.vitals.disk.map(|it| it.free),
        disk_needed_bytes: node.health.vitals.disk.map(|it| it.needed),
        endpoint_clients: node.number("endpoint_clients"),
        vote: node.vote,
    }
}
