//! The entries of `almandine history`. Their JSON form is stored; see `docs/formats.md`.

use std::fmt;

use serde::{Deserialize, Serialize};

use almandine_cluster::failover::Cause;
use almandine_cluster::topology::{SiteCause, SiteRole};
use almandine_cluster::view::OVERDUE_PRIMARY;

const REMOVAL_MS: u64 = 60_000;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incident {
    /// Unix time.
    pub at_ms: u64,
    #[serde(flatten)]
    pub event: Event,
}

/// Nodes are named by the address that they had at the time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "lowercase")]
pub enum Event {
    Failover {
        /// The shard's epoch after the promotion.
        epoch: u64,
        from: String,
        to: String,
        cause: Cause,
        /// What was wrong with the old primary, if the recording node saw it.
        reason: Option<String>,
        took_ms: u64,
        /// Set if the role has moved to another region.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        regions: Option<RegionMove>,
    },
    Quarantine {
        node: String,
        file: String,
        bytes: u64,
        /// `None` for a file of keys.
        commands: Option<u64>,
    },
    /// The Raft leader has removed a member that stayed down.
    Removal { node: String },
    /// The process did not run, as on a suspended or overloaded host.
    Pause { node: String, took_ms: u64 },
    /// The role of the whole deployment has changed.
    Site { role: SiteRole, cause: SiteCause },
    /// A whole database has moved between the shards of these primaries.
    Move {
        database: usize,
        from: String,
        to: String,
    },
    /// A database has become whole or sharded.
    Kind {
        database: usize,
        is_whole: bool,
        /// Distinguishes the changes of a cluster, which each node records at its own time.
        revision: u64,
    },
    /// A client has requested a switchover or a promotion.
    Order(Author),
    /// A client has requested a change of parameters or users.
    Setting(Author),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionMove {
    pub from: String,
    pub to: String,
}

/// A request, and the client that sent it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Author {
    pub node: String,
    pub user: String,
    pub client: String,
    /// Without values and rules, which the readers of the history may have no right to see.
    pub command: String,
}

impl Incident {
    /// Whether both describe one event. Several nodes record each failover, and a primary that restarts right after its
    /// promotion may report it again with a later time.
    pub fn is_same(&self, other: &Incident) -> bool {
        match (&self.event, &other.event) {
            (
                Event::Failover { epoch, to, .. },
                Event::Failover {
                    epoch: their_epoch,
                    to: their_to,
                    ..
                },
            ) => epoch == their_epoch && (self.at_ms == other.at_ms || to == their_to),
            // The removal is proposed until it is committed, and possibly by several leaders.
            (Event::Removal { .. }, _) => {
                self.event == other.event && self.at_ms.abs_diff(other.at_ms) < REMOVAL_MS
            }
            (Event::Kind { .. }, _) => self.event == other.event,
            _ => self == other,
        }
    }
}

fn describe_site(cause: SiteCause, role: SiteRole) -> &'static str {
    match (cause, role) {
        (SiteCause::Follow, SiteRole::Standby) => "This site became a standby",
        (SiteCause::Follow, _) => "A standby began to follow this site",
        (SiteCause::Switch, SiteRole::Standby) => {
            "This site became the standby in a planned switch"
        }
        (SiteCause::Switch, _) => "This site became active in a planned switch",
        (SiteCause::Promote, SiteRole::Standby) => {
            "This site became the standby, because the other site was promoted"
        }
        (SiteCause::Promote, _) => "An operator promoted this site",
        (SiteCause::Detach, _) => "The pairing with the other site was ended",
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Event::Failover {
                from,
                to,
                cause,
                reason,
                took_ms,
                regions,
                ..
            } => {
                // A primary that steps down has been failing for a while, so this is not the length of an outage.
                let start = match cause {
                    Cause::Automatic => "the last contact",
                    _ => "the request",
                };
                // The successor has usually restarted during such a wait, and counts only from then.
                let is_overdue = reason.as_deref() == Some(OVERDUE_PRIMARY);
                let bound = if is_overdue { "at least " } else { "" };
                let cause = match (cause, reason) {
                    (Cause::Forced, _) => "forced by an operator",
                    (Cause::Takeover, _) => "takeover by an operator",
                    (_, Some(reason)) => reason,
                    (Cause::Automatic, None) => "automatic; only the nodes involved know the cause",
                    (Cause::Planned, None) => "planned switchover",
                    (Cause::Shutdown, None) => "primary shutdown",
                };
                match regions {
                    Some(it) => write!(
                        f,
                        "Failover from {from} in region {} to {to} in region {}",
                        it.from, it.to
                    )?,
                    None => write!(f, "Failover from {from} to {to}")?,
                }
                write!(f, ", {bound}{took_ms} ms after {start}: {cause}")
            }
            Event::Quarantine {
                node,
                file,
                bytes,
                commands,
            } => match commands {
                Some(count) => write!(f, "{node} quarantined {count} command(s) in {file}"),
                None => write!(f, "{node} quarantined {bytes} bytes of keys in {file}"),
            },
            Event::Site { role, cause } => f.write_str(describe_site(*cause, *role)),
            Event::Order(it) | Event::Setting(it) => write!(
                f,
                "User {} at {} requested {} on {}",
                it.user, it.client, it.command, it.node
            ),
            Event::Move { database, from, to } => {
                write!(f, "Database {database} moved from {from} to {to}")
            }
            Event::Kind {
                database, is_whole, ..
            } => {
                let kind = if *is_whole { "whole" } else { "sharded" };
                write!(f, "Database {database} became {kind}")
            }
            Event::Removal { node } => write!(f, "{node} was removed, because it stayed down"),
            Event::Pause { node, took_ms } => write!(
                f,
                "{node} did not run for {took_ms} ms: it was suspended, or its host was overloaded"
            ),
        }
    }
}
