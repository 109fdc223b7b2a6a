//! A shard's acknowledgement mode and in-sync set: the replicas that have every acknowledged write. In durable mode
//! only in-sync replicas may be promoted.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Change, Role, SettingKind, SettingValue, SettingsUpdate, Shard, Topology};
use crate::id::{NodeId, ShardId};
use crate::refusal::Refusal;

/// The name of the cluster-wide option that records a choice of async mode.
const CHOSEN_MODE: &[u8] = b"default-ack-mode";

/// When a primary acknowledges a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum AckMode {
    /// As soon as the primary has it.
    #[default]
    Async,
    /// Once every in-sync replica also has it.
    Durable,
}

impl AckMode {
    /// Returns the configuration value.
    pub fn name(self) -> &'static str {
        match self {
            AckMode::Async => "async",
            AckMode::Durable => "durable",
        }
    }
}

/// A primary's update of the mode and in-sync set, conditional on the shard's epoch and revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InSync {
    pub shard: ShardId,
    pub expected_epoch: u64,
    pub expected_revision: u64,
    pub ack_mode: AckMode,
    /// Must be empty in async mode.
    pub replicas: BTreeSet<NodeId>,
}

impl Shard {
    /// Returns whether promoting the replica preserves the guarantee of the acknowledgement mode.
    pub fn may_promote(&self, replica: NodeId) -> bool {
        self.ack_mode == AckMode::Async || self.in_sync.contains(&replica)
    }

    /// Returns whether the replica is known to be too far behind for an automatic promotion in async mode.
    pub fn is_stale(&self, replica: NodeId) -> bool {
        self.ack_mode == AckMode::Async && self.copies.stale.contains(&replica)
    }

    /// Makes the replica the primary.
    ///
    /// The other in-sync replicas still have every acknowledged write and stay in the set. The old primary may have
    /// unacknowledged writes and must resync first. If the new primary was not in sync, the set is cleared, since its
    /// members may have diverged from it.
    pub(super) fn promote(&mut self, replica: NodeId) {
        if !self.in_sync.remove(&replica) {
            self.in_sync.clear();
        }
        self.copies.stale.remove(&replica);
        self.primary = replica;
        self.revision += 1;
    }

    /// Removes a replica that has left, or may have lost data, from the in-sync set.
    pub(super) fn remove_from_in_sync(&mut self, replica: NodeId) {
        if self.in_sync.remove(&replica) {
            self.revision += 1;
        }
    }
}

impl Topology {
    /// Whether no shard with slots is durable.
    pub(crate) fn is_async(&self) -> bool {
        let mut shards = self.shards.values();
        shards.all(|it| it.ack_mode == AckMode::Async || it.slots.is_empty())
    }

    /// Whether nodes without an `ack-mode` leave their shards async. One durable shard voids that, so that a node which
    /// is a cache by mistake cannot weaken a whole cluster.
    pub fn has_chosen_async(&self) -> bool {
        let key = SettingKind::Option.key(CHOSEN_MODE);
        self.settings().get(&key).is_some() && self.is_async()
    }

    /// Whether an operator has set `ack-mode async` for all nodes.
    pub(crate) fn is_set_to_async(&self) -> bool {
        let value = self
            .settings()
            .get(&SettingKind::Parameter.key(b"ack-mode"));
        value.and_then(SettingValue::definition) == Some(AckMode::Async.name().as_bytes())
    }

    pub(crate) fn choice_of_async() -> Change {
        let value = SettingValue::Defined(AckMode::Async.name().into());
        Change::Settings(SettingsUpdate {
            entries: [(SettingKind::Option.key(CHOSEN_MODE), Some(value))].into(),
            ..SettingsUpdate::default()
        })
    }

    pub(super) fn set_in_sync(&mut self, update: &InSync) -> Result<(), Refusal> {
        let id = update.shard;
        let is_replica = |node: &NodeId| self.role(*node) == Some(Role::Replica(id));
        if let Some(non_replica) = update.replicas.iter().find(|node| !is_replica(node)) {
            return Err(Refusal::NotReplicaOf(*non_replica, id));
        }
        if update.ack_mode == AckMode::Async && !update.replicas.is_empty() {
            return Err(Refusal::InSyncWithoutAcks);
        }
        let replicas = BTreeSet::from_iter(self.replicas(id).map(|(node, _)| node));
        let shard = self.shards.get_mut(&id).ok_or(Refusal::UnknownShard(id))?;
        let (known, expected) = (
            (shard.epoch, shard.revision),
            (update.expected_epoch, update.expected_revision),
        );
        if known != expected {
            return Err(Refusal::StaleRevision {
                id,
                known,
                expected,
            });
        }
        if (shard.ack_mode, update.ack_mode) == (AckMode::Durable, AckMode::Async) {
            // Only the in-sync set has said so far which replicas are recent.
            shard.copies.stale = &replicas - &shard.in_sync;
        }
        shard.ack_mode = update.ack_mode;
        shard.in_sync.clone_from(&update.replicas);
        shard.revision += 1;
        Ok(())
    }
}
