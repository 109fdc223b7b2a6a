//! The nodes of a deployment and their state at one moment.

mod databases;
mod discovery;
mod foreign;
mod lookup;
mod ownership;
mod release;
mod reports;
mod retry;
mod settings;
mod site;
mod state;
#[cfg(test)]
mod testing;
mod usage;

use std::fmt;
use std::time::Duration;

use almandine_cluster::slot::{SLOTS, SlotSet};
use almandine_health::NodeHealth;
pub(crate) use almandine_health::{Mode, Role, Vote};
use anyhow::{Result, bail, ensure};

pub(crate) use self::databases::{DatabaseRow, homes_in};
pub(crate) use self::discovery::optional;
pub(crate) use self::ownership::Ownership;
pub(crate) use self::release::TooOld;
pub(crate) use self::retry::Retry;
pub(crate) use self::settings::{assign, read_settings};
pub(crate) use self::site::Site;
pub(crate) use self::state::State;
pub(crate) use self::usage::{Usage, Usages};
use crate::client::{Address, Fields};

/// The interval at which a task that waits for a change reads the state again.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Clone)]
pub(crate) struct Node {
    /// The node ID. A standalone node has none, so its address is used.
    pub(crate) id: String,
    pub(crate) address: Address,
    pub(crate) role: Role,
    /// The ID of a replica's primary.
    pub(crate) primary: Option<String>,
    /// The slots of a primary. Outside a cluster it has all of them.
    pub(crate) slots: SlotSet,
    /// Its region as the first node that was contacted knows it; see [`Node::region`].
    announced_region: Option<String>,
    pub(crate) zone: Option<String>,
    /// `None` on a standalone node.
    pub(crate) vote: Option<Vote>,
    /// Whether its peers consider the node to be down.
    pub(crate) is_suspected: bool,
    /// The node's reply to INFO, or why there is none.
    pub(crate) info: Result<Fields, String>,
    /// The parameters that affect availability, if the user may read them.
    pub(crate) config: Option<Fields>,
    /// The number of quarantine files, if the user may list them.
    pub(crate) quarantined: Option<usize>,
    /// Empty if the node does not reply, or has refused HEALTH REPORT.
    pub(crate) health: NodeHealth,
    /// The error reply to HEALTH REPORT; see [`Deployment::require_reports`].
    report_refusal: Option<String>,
    /// Whether the user may not request a rehearsal, so that `health` has the results of the last regular one.
    pub(crate) refuses_rehearsal: bool,
}

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.address.fmt(f)
    }
}

impl PartialEq for Node {
    fn eq(&self, other: &Node) -> bool {
        self.id == other.id
    }
}

impl Node {
    /// Returns the region from the node's report, or else the last one that it has announced.
    pub(crate) fn region(&self) -> Option<&str> {
        let reported = self
            .health
            .region
            .as_ref()
            .and_then(|it| it.name.as_deref());
        reported.or(self.announced_region.as_deref())
    }

    /// Whether INFO shows another server, such as Redis.
    pub(crate) fn is_foreign(&self) -> bool {
        self.info.is_ok() && self.get("almandine_version").is_none()
    }

    /// Returns an INFO field.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.info.as_ref().ok()?.get(name)
    }

    /// Returns a numeric INFO field.
    pub(crate) fn number(&self, name: &str) -> Option<u64> {
        self.info.as_ref().ok()?.number(name)
    }

    /// Returns the bytes of the data in memory and in the tier.
    pub(crate) fn dataset_bytes(&self) -> Option<u64> {
        Some(
            self.number("used_memory_dataset")?
                .saturating_add(self.number("tier_used_bytes").unwrap_or(0)),
        )
    }

    pub(crate) fn compresses_values(&self) -> bool {
        self.get("value_compression") == Some("yes")
    }

    /// Returns the bytes that memory and the tier can hold, if there is a limit.
    pub(crate) fn capacity(&self) -> Option<u64> {
        let memory = self.number("maxmemory").filter(|limit| *limit > 0)?;
        Some(memory.saturating_add(self.number("tier_capacity_bytes").unwrap_or(0)))
    }

    /// Names what sets [`Node::capacity`].
    pub(crate) fn capacity_name(&self) -> &'static str {
        self.get("tier_capacity_bytes")
            .map_or("maxmemory", |_| "maxmemory plus tier")
    }

    pub(crate) fn param(&self, name: &str) -> Option<&str> {
        self.config.as_ref()?.get(name)
    }

    pub(crate) fn numeric_param(&self, name: &str) -> Option<usize> {
        self.param(name)?.parse().ok()
    }

    fn has_latest_data(&self) -> bool {
        self.info.as_ref().is_ok_and(has_latest_data)
    }

    pub(crate) fn is_voter(&self) -> bool {
        matches!(self.vote, Some(Vote::Leader | Vote::Voter))
    }

    pub(crate) fn is_in_shard(&self) -> bool {
        matches!(self.role, Role::Primary | Role::Replica)
    }

    /// Returns the number of keys in all databases.
    pub(crate) fn keys(&self) -> Option<u64> {
        Some(
            self.info
                .as_ref()
                .ok()?
                .numbered("db")
                .filter_map(|(_, db)| db.number("keys"))
                .sum(),
        )
    }
}

fn is_following(info: &Fields) -> bool {
    info.get("shard_state").or(info.get("group_state")) == Some("following")
}

/// Whether a primary with this INFO acts as one, or receives the stream from another server or site.
fn has_latest_data(info: &Fields) -> bool {
    info.get("role") == Some("master") || is_following(info)
}

/// Created by [`Deployment::discover`].
#[derive(Debug, Clone)]
pub(crate) struct Deployment {
    pub(crate) mode: Mode,
    /// In slot order, each primary followed by its replicas; then the nodes without data.
    pub(crate) nodes: Vec<Node>,
    /// The reply to CLUSTER LAYOUT SHOW, if a layout is declared and the user may read it.
    pub(crate) layout: Option<Fields>,
}

impl Deployment {
    /// Returns the number of keys on the reachable primaries.
    pub(crate) fn keys(&self) -> u64 {
        self.primaries().filter_map(Node::keys).sum()
    }

    /// Returns the primaries that own keys.
    pub(crate) fn primaries(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| !node.slots.is_empty())
    }

    /// Returns the reachable nodes that have the latest data of a shard. One that is listed as a spare may just have
    /// received slots.
    pub(crate) fn possible_owners(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| {
            matches!(node.role, Role::Primary | Role::Spare) && node.has_latest_data()
        })
    }

    /// Fails unless every slot belongs to a reachable node that acts as a primary.
    pub(crate) fn check_all_slots_served(&self) -> Result<()> {
        if let Some(site) = self.standby() {
            ensure!(
                site.peer_kind() == "almandine",
                "this site is a read-only standby of {}; `almandine standby detach` makes it writable",
                site.peer()
            );
            bail!(
                "this site is a read-only standby; use the active site, {}",
                site.peer()
            );
        }
        ensure!(
            !self.follows_external_primary(),
            "the group replicates from another server; run REPLICAOF NO ONE on its primary first"
        );
        self.check_all_slots_readable()
    }

    pub(crate) fn follows_external_primary(&self) -> bool {
        let mut infos = self.primaries().flat_map(|node| &node.info);
        infos.any(is_following)
    }

    /// Like [`Deployment::check_all_slots_served`], but accepts a standby, or a group that replicates from another server.
    pub(crate) fn check_all_slots_readable(&self) -> Result<()> {
        let missing = self.standby().map_or(0, Site::missing_slots);
        ensure!(
            missing == 0,
            "the standby has no complete copy of {missing} of {SLOTS} slots"
        );
        for primary in self.primaries() {
            if let Err(reason) = &primary.info {
                bail!("a primary is unreachable: {reason}");
            }
            ensure!(
                primary.has_latest_data(),
                "{} is not acting as a primary",
                primary.address
            );
        }
        let served: usize = self.primaries().map(|node| node.slots.len()).sum();
        ensure!(
            served == SLOTS,
            "only {served} of {SLOTS} slots have a primary"
        );
        Ok(())
    }

    pub(crate) fn replicas_of(&self, primary: &Node) -> impl Iterator<Item = &Node> {
        self.nodes
            .iter()
            .filter(|node| node.primary.as_ref() == Some(&primary.id))
    }

    /// Returns the values of a field of CLUSTER LAYOUT SHOW.
    pub(crate) fn plan(&self, name: &str) -> impl Iterator<Item = &str> {
        self.layout.iter().flat_map(|layout| layout.all(name))
    }

    pub(crate) fn is_draining(&self, node: &Node) -> bool {
        self.plan("draining")
            .chain(self.plan("drained"))
            .any(|line| line.starts_with(&node.id))
    }

    pub(crate) fn by_id(&self, id: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| node.id == id)
    }
}
