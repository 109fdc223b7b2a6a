//! The pairing of this deployment with another *site*, as the Raft log records it.
//!
//! An active site raises the site epoch by one to yield, and a promotion raises it to the time. A site that sees a higher
//! epoch takes the role that its peer has left to it.

mod change;
mod claims;
mod draft;
mod switch;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use self::change::{SiteChange, SiteRefusal};
pub use self::claims::Claim;
use self::claims::Claims;
pub(crate) use self::switch::has_moving_slots;
pub use self::switch::{Switch, SwitchStage};
use super::{ExternalPrimary, SettingKey, Shard, Topology};
use crate::id::{ClusterId, NodeId, ShardId};
use crate::slot::SlotSet;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Site {
    /// 0 until a new standby has reached its source.
    pub epoch: u64,
    /// When the source accepted the standby. It distinguishes the epochs of this pairing from those of earlier ones.
    pub paired_ms: u64,
    pub role: SiteRole,
    /// Why, and at which Unix time, the role last changed.
    pub cause: SiteCause,
    pub changed_ms: u64,
    pub peer: PeerKind,
    /// Where to look for the peer, besides the nodes of `peer_shards`.
    pub seeds: Vec<ExternalPrimary>,
    /// The nodes of the peer's shards, each with its primary first.
    pub peer_shards: BTreeMap<ShardId, Vec<PeerNode>>,
    /// By this site's shard. The standby chooses them, and the active site copies them.
    pub pairs: BTreeMap<ShardId, Pair>,
    pub switch: Switch,
    /// Rises whenever a shard of this site receives slots.
    pub slot_revision: u64,
    claims: Claims,
    /// The revision of the peer's settings that this standby has.
    pub copied_revision: Option<u64>,
    /// The users that came from Redis or Valkey, which keep no tombstones.
    pub copied_users: BTreeSet<SettingKey>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SiteRole {
    Active,
    Standby,
    /// The pairing has ended.
    Detached,
}

/// The operation that gave a site its role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SiteCause {
    Follow,
    Switch,
    Promote,
    Detach,
}

/// What runs at the other site. All but the first two are *foreign*: they do not know that they have a standby.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerKind {
    Unknown,
    Almandine(ClusterId),
    Cluster,
    /// The seeds are Sentinels that monitor a primary of this name.
    Sentinel(String),
    Server,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerNode {
    pub id: NodeId,
    pub address: ExternalPrimary,
    /// Whether a foreign source has declared it dead.
    pub is_failed: bool,
}

/// A shard's *counterpart* at the other site.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pair {
    pub peer: ShardId,
    pub state: MirrorState,
}

/// What a standby shard does if the history of its counterpart is unrelated to its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorState {
    /// It has no copy yet, so it quarantines its keys and syncs.
    Syncing,
    /// It keeps its copy.
    Synced,
    /// It has done so, and waits for an operator.
    Refusing,
}

impl SiteRole {
    pub fn name(self) -> &'static str {
        match self {
            SiteRole::Active => "active",
            SiteRole::Standby => "standby",
            SiteRole::Detached => "detached",
        }
    }
}

impl SiteCause {
    pub fn name(self) -> &'static str {
        match self {
            SiteCause::Follow => "follow",
            SiteCause::Switch => "switch",
            SiteCause::Promote => "promote",
            SiteCause::Detach => "detach",
        }
    }
}

impl PeerKind {
    pub fn name(&self) -> &'static str {
        match self {
            PeerKind::Unknown => "unknown",
            PeerKind::Almandine(_) => "almandine",
            PeerKind::Cluster => "cluster",
            PeerKind::Sentinel(_) => "sentinel",
            PeerKind::Server => "server",
        }
    }

    pub fn is_foreign(&self) -> bool {
        !matches!(self, PeerKind::Unknown | PeerKind::Almandine(_))
    }
}

impl Site {
    /// These limits bound the Raft snapshot.
    pub const SEEDS_MAX: usize = 16;
    pub const PEER_NODES_MAX: usize = 2048;

    fn new(role: SiteRole, peer: PeerKind, seeds: &[ExternalPrimary], at_ms: u64) -> Site {
        Site {
            epoch: u64::from(role == SiteRole::Active),
            role,
            cause: SiteCause::Follow,
            changed_ms: at_ms,
            paired_ms: at_ms,
            peer,
            seeds: seeds.to_vec(),
            peer_shards: BTreeMap::new(),
            pairs: BTreeMap::new(),
            switch: Switch::default(),
            slot_revision: 1,
            claims: Claims::default(),
            copied_revision: None,
            copied_users: BTreeSet::new(),
        }
    }

    /// Whether the source has accepted the standby.
    pub fn is_paired(&self) -> bool {
        self.epoch > 0
    }

    pub fn is_standby(&self) -> bool {
        self.role == SiteRole::Standby
    }

    /// Returns the salt for the digests by which the two sites compare their users.
    pub fn login_salt(&self) -> [u8; 8] {
        self.paired_ms.to_be_bytes()
    }

    /// Whether the shards of this site must not add to their replication streams.
    pub fn stops_writes(&self) -> bool {
        self.is_standby() || self.switch.stage == SwitchStage::Draining
    }

    /// Returns the nodes of a shard's counterpart, with the primary first.
    pub fn counterpart(&self, shard: ShardId) -> &[PeerNode] {
        let pair = self.pairs.get(&shard);
        let nodes = pair.and_then(|pair| self.peer_shards.get(&pair.peer));
        nodes.map_or(&[], Vec::as_slice)
    }

    /// Returns the shard whose counterpart is `peer`.
    pub fn shard_for(&self, peer: ShardId) -> Option<ShardId> {
        let found = self.pairs.iter().find(|(_, pair)| pair.peer == peer);
        found.map(|(&shard, _)| shard)
    }

    pub fn addresses(&self) -> impl Iterator<Item = &ExternalPrimary> {
        let nodes = self.peer_shards.values().flatten();
        nodes.map(|node| &node.address).chain(&self.seeds)
    }

    /// Returns the slots whose owner at this standby has a complete copy of them.
    pub fn synced_slots(&self) -> SlotSet {
        self.claims.since(0)
    }

    pub(super) fn has_disjoint_claims(&self) -> bool {
        self.claims.are_disjoint()
    }

    /// Fails if this is a standby that lacks a complete copy of the active site's data.
    pub fn require_synced_slots(&self) -> Result<(), SiteRefusal> {
        match SlotSet::full().without(&self.synced_slots()).len() {
            missing @ 1.. if self.is_standby() => Err(SiteRefusal::Unsynced(missing)),
            _ => Ok(()),
        }
    }

    /// Whether no operator or planner may move slots.
    pub fn has_fixed_slots(&self) -> bool {
        self.is_standby() || self.switch.is_running()
    }

    /// Returns a version that supersedes all claims so far.
    pub fn next_claim_version(&self) -> u64 {
        self.claims.latest().saturating_add(1)
    }

    /// Whether proposing `claim` would change nothing.
    pub fn has_recorded(&self, shard: ShardId, claim: &Claim) -> bool {
        let state = self.pairs.get(&shard).map(|pair| pair.state);
        state == Some(MirrorState::Synced) && self.claims.won_by(claim).is_empty()
    }
}

impl Topology {
    /// Returns the pairing, unless there is none or it has ended.
    pub fn site(&self) -> Option<&Site> {
        self.last_site()
            .filter(|site| site.role != SiteRole::Detached)
    }

    pub fn last_site(&self) -> Option<&Site> {
        self.managed.site.as_deref()
    }

    pub fn standby(&self) -> Option<&Site> {
        self.site().filter(|site| site.is_standby())
    }

    /// Whether `shard` replicates from a counterpart.
    pub fn is_mirror(&self, shard: ShardId) -> bool {
        self.standby()
            .is_some_and(|site| site.pairs.contains_key(&shard))
    }

    /// Returns the slots that `shard` owns and has all keys of.
    pub fn complete_slots(&self, shard: ShardId) -> SlotSet {
        let stable = self
            .shards
            .get(&shard)
            .map(Shard::stable_slots)
            .unwrap_or_default();
        match self.standby() {
            Some(site) => stable.intersection(&site.synced_slots()),
            None => stable,
        }
    }
}
