//! One primary with its replicas and slots.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::copies::Copies;
use super::in_sync::AckMode;
use crate::id::{NodeId, ShardId};
use crate::slot::{Slot, SlotSet};

/// A shard's entry in the topology. Its replicas are the other members with its ID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shard {
    pub primary: NodeId,
    /// The config epoch. Increases on every change of primary and when slots move in from another shard. CLUSTER
    /// ADDSLOTS leaves it unchanged, as in Redis, so that SET-CONFIG-EPOCH works afterwards. Unique unless it is 0.
    pub epoch: u64,
    pub slots: SlotSet,
    /// Migrating slots and their targets. A target is a shard, not a node, so the state survives a failover.
    pub migrating: BTreeMap<Slot, ShardId>,
    /// Importing slots and their declared source shards.
    pub importing: BTreeMap<Slot, ShardId>,
    pub ack_mode: AckMode,
    /// The replicas that have every acknowledged write. Excludes the primary; empty with `ack-mode async`.
    pub in_sync: BTreeSet<NodeId>,
    /// Incremented on every update of `primary`, `ack_mode` or `in_sync`, and when a slot migration to this shard
    /// finishes before all of its replicas have the keys.
    pub revision: u64,
    /// Set in the single-node cluster of a removed replica, whose keys are only a copy of another shard's. Cleared when
    /// the shard gets a slot.
    #[serde(default)]
    pub holds_copy: bool,
    /// The external server that the shard replicates from; its primary then accepts no writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_primary: Option<ExternalPrimary>,
    /// Only Raft snapshots store it, by way of `encode_snapshot`.
    #[serde(skip)]
    pub copies: Copies,
}

/// The address of a server outside the deployment.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ExternalPrimary {
    /// A hostname or IP address.
    pub host: String,
    pub port: u16,
}

impl ExternalPrimary {
    /// Maximum length of `host` in bytes.
    pub const HOST_MAX: usize = 255;

    pub fn is_host(text: &str) -> bool {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:".contains(&byte);
        (1..=Self::HOST_MAX).contains(&text.len()) && text.bytes().all(is_allowed)
    }

    /// Parses `host:port`. An IPv6 address may be in brackets.
    pub fn parse(text: &str) -> Option<ExternalPrimary> {
        let (host, port) = text.rsplit_once(':')?;
        let host = host.trim_matches(['[', ']']).to_owned();
        let port = port.parse().ok().filter(|&port| port > 0)?;
        Self::is_host(&host).then_some(ExternalPrimary { host, port })
    }
}

impl fmt::Display for ExternalPrimary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

impl Shard {
    pub(super) fn new(primary: NodeId) -> Shard {
        Shard {
            primary,
            epoch: 0,
            slots: SlotSet::default(),
            migrating: BTreeMap::new(),
            importing: BTreeMap::new(),
            ack_mode: AckMode::Async,
            in_sync: BTreeSet::new(),
            revision: 0,
            holds_copy: false,
            external_primary: None,
            copies: Copies::default(),
        }
    }

    /// Returns the slots that are not leaving key by key.
    pub fn stable_slots(&self) -> SlotSet {
        self.slots
            .without(&self.migrating.keys().copied().collect())
    }

    /// Adds slots and clears their IMPORTING state.
    pub(super) fn add_slots(&mut self, slots: &SlotSet) {
        self.slots.union_with(slots);
        self.holds_copy &= slots.is_empty();
        self.importing.retain(|&slot, _| !slots.contains(slot));
    }

    /// Removes slots and clears their MIGRATING state.
    pub(super) fn remove_slots(&mut self, slots: &SlotSet) {
        self.slots.subtract(slots);
        self.migrating.retain(|&slot, _| !slots.contains(slot));
    }

    /// Clears the migrations to and from a removed shard.
    pub(super) fn clear_migrations_with(&mut self, other: ShardId) {
        self.migrating.retain(|_, shard| *shard != other);
        self.importing.retain(|_, shard| *shard != other);
    }
}
