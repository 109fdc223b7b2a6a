//! What one node reports about itself. It travels as JSON in which unknown fields are ignored and missing fields have
//! defaults, in the reply to HEALTH REPORT and between consoles.

use std::fmt;
use std::num::NonZero;

use serde::{Deserialize, Serialize};

use super::{DiskVitals, LinkFacts, RegionReport, SiteFacts};
use crate::defect::Defect;
use crate::promise::Promise;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeHealth {
    pub state: State,
    /// Why a write would fail now.
    pub write_refusal: Option<WriteRefusal>,
    /// The cause of the state or the refusal, if the node knows more than their names say.
    pub cause: Option<String>,
    /// Whether the node replicates from another node of its deployment.
    pub is_replica: bool,
    /// The epoch of its shard. Of two primaries, the one with the higher epoch stays.
    pub epoch: u64,
    pub vitals: Vitals,
    /// `None` if the node has not reported.
    pub failover: Option<FailoverSettings>,
    /// `None` if the node has not reported one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub promise: Option<Promise>,
    /// Whether it could take the place of its primary. `None` unless it is a replica that may be promoted.
    pub successor: Option<Fitness>,
    /// Whether its shard at the standby could take over. `None` unless it is a primary at one of two sites.
    pub standby: Option<Fitness>,
    /// What its promotion would lose.
    pub recency: Recency,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub site: Option<SiteFacts>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub site_link: Option<LinkFacts>,
    /// `None` unless the node has a region or a home region.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<RegionReport>,
    /// The replicas that each shard of a cluster should have, if an operator has set that.
    pub wanted_replicas: Option<usize>,
    /// The data nodes that a new cluster waits for, or the members that a group had before it removed a dead one.
    pub wanted_nodes: Option<usize>,
    /// The seeds that a new group waits for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing_seeds: Option<String>,
}

/// Whether a node can do the job of its role.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    /// For a primary, acting as one; for a replica, in sync.
    Up,
    Loading,
    /// A replica in a full resync, or one that has yet to join the in-sync set.
    Syncing,
    /// A linked replica that is too far behind.
    Lagging,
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
    /// It has not reported yet, or has reported a state of a later release.
    #[default]
    #[serde(other)]
    Unknown,
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// Why a write to one of the node's slots gets an error, or waits for longer than a switchover takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WriteRefusal {
    Loading,
    /// The node is a replica, a witness or a spare.
    NotPrimary,
    /// The node is the primary of a shard that replicates from another site or server, and is read-only by design.
    Following,
    NoLease,
    /// Its disk fails, its command thread is stuck, or no replica reaches it.
    Impaired,
    /// `min-insync` or `min-replicas-to-write` is not met.
    NoReplicas,
    /// The durable primary of a pair has lost its replica, and has no quorum to take it out of the in-sync set.
    Unconfirmed,
    /// Another shard is down, and `cluster-require-full-coverage` stops this one too.
    ClusterDown,
    /// The other site may have been promoted.
    OtherSite,
    OutOfMemory,
    Restore,
    /// CLIENT PAUSE.
    Paused,
    /// Reported by a later release.
    #[serde(other)]
    Unknown,
}

impl WriteRefusal {
    /// Returns a phrase that continues from the name of the node.
    pub fn describe(self) -> &'static str {
        match self {
            WriteRefusal::Loading => "is loading its data",
            WriteRefusal::NotPrimary => "is not the primary",
            WriteRefusal::Following => "replicates from another site or server",
            WriteRefusal::NoLease => "is waiting for other nodes",
            WriteRefusal::Impaired => {
                "has a failing disk or a stuck command, or no replica reaches it"
            }
            WriteRefusal::NoReplicas => "has too few replicas to accept writes",
            WriteRefusal::Unconfirmed => "cannot confirm writes without its replica",
            WriteRefusal::ClusterDown => "replies CLUSTERDOWN, because other slots are not served",
            WriteRefusal::OtherSite => {
                "holds writes back, because the other site may have been promoted"
            }
            WriteRefusal::OutOfMemory => {
                "refuses writes, because its memory is full and no key can be evicted"
            }
            WriteRefusal::Restore => "refuses writes during a restore",
            WriteRefusal::Paused => "holds writes back because of CLIENT PAUSE",
            WriteRefusal::Unknown => "refuses writes",
        }
    }

    /// Whether only a client can end the refusal, by deleting keys or finishing its work. A load balancer must then keep
    /// sending clients to the node.
    pub fn needs_clients(self) -> bool {
        use WriteRefusal::{OutOfMemory, Paused, Restore};
        matches!(self, OutOfMemory | Paused | Restore)
    }
}

/// The result of comparing a node with the one whose place it could take.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Fitness {
    /// The two have not been compared, so the lack of defects says nothing.
    #[default]
    Unknown,
    Fit,
    Unfit(Vec<Defect>),
}

impl Fitness {
    /// `defects` are those that would harm clients after the promotion.
    pub fn new<'a>(defects: impl Iterator<Item = &'a Defect>, is_compared: bool) -> Fitness {
        let defects = Vec::from_iter(defects.cloned());
        match (defects.is_empty(), is_compared) {
            (false, _) => Fitness::Unfit(defects),
            (true, true) => Fitness::Fit,
            (true, false) => Fitness::Unknown,
        }
    }

    pub fn defects(&self) -> &[Defect] {
        match self {
            Fitness::Unfit(defects) => defects,
            Fitness::Unknown | Fitness::Fit => &[],
        }
    }
}

/// How recent a node's data is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Recency {
    #[default]
    Unknown,
    /// It is in the in-sync set of a durable shard, as far as its copy of the Raft log says.
    Complete,
    /// It had all writes `age_ms` ago, and last heard from its primary `silence_ms` ago.
    Measured { age_ms: u64, silence_ms: u64 },
    /// It has not synced since it loaded files of this age. Their data may be older still.
    Loaded { file_age_ms: u64 },
}

/// The settings of one node that decide what its shard survives.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct FailoverSettings {
    /// Whether its configuration allows an automatic promotion.
    pub is_promotable: bool,
    pub is_durable: bool,
    /// How many replicas it needs to accept writes as a primary, however small its shard becomes.
    pub required_replicas: usize,
    /// How many replicas must be in sync at the shard's present size.
    pub in_sync_replicas: usize,
    /// Whether it would continue without its replica as the durable primary of a pair.
    pub continues_alone: bool,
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
    /// The policy is `noeviction`, or no key may be evicted under it.
    pub refuses_when_full: bool,
    pub has_failed_save: bool,
    /// The node stays loading until another member has a complete copy.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_damaged_files: bool,
    pub has_failed_index: bool,
    pub has_unapplied_settings: bool,
    pub has_failed_verification: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_healed_mismatch: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub refuses_source: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<EndpointVitals>,
    /// The keys that a primary has in slots of other shards.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stray_keys: Option<NonZero<u64>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub defects: Vec<Defect>,
    /// Why the other site does not answer this node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub site_error: Option<String>,
    /// Why a switch could not stop the writes of a Redis or Valkey source.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fence_obstacle: Option<String>,
    /// The age of the oldest write that this replica lacks. A standalone primary gives that of its slowest replica,
    /// which has no heartbeats to measure it by.
    pub lag_ms: u64,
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

impl Vitals {
    /// Whether writes will soon get OOM errors.
    pub fn is_short_of_memory(&self) -> bool {
        self.refuses_when_full
            && super::is_nearly_full(self.memory)
            && self.tier.is_none_or(|it| it.is_exhausted)
    }
}

impl NodeHealth {
    /// Returns the state in the role that the list of members gives the node, which it may not have taken yet.
    pub fn state_in_role(&self, is_replica: bool, owns_keys: bool) -> State {
        use State::{Disconnected, Lagging, NoReplicas, Up, Waiting};
        match self.state {
            Up | Lagging | Disconnected
                if owns_keys && self.write_refusal == Some(WriteRefusal::NotPrimary) =>
            {
                Waiting
            }
            Up | Waiting | NoReplicas if is_replica && !self.is_replica => Disconnected,
            state => state,
        }
    }

    /// Whether the node, as a primary, does what its clients expect.
    pub fn serves(&self) -> bool {
        match self.write_refusal {
            None => true,
            Some(WriteRefusal::Following) => self.state == State::Up,
            Some(_) => false,
        }
    }
}
