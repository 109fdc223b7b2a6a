//! Where a node's data comes from: the primary that it last synced with, and the replication IDs of its data files.
//! [`crate::dataset`] keeps this record up to date.

pub mod replication_ids;

use serde::{Deserialize, Serialize};

use self::replication_ids::{History, Id};
use crate::id::{ClusterId, NodeId, ShardId};
use crate::topology::Topology;

/// Where a node's data comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Provenance {
    /// The metadata store has no record. The node may have served, and its data counts as that of epoch 0.
    #[default]
    Unrecorded,
    /// The node has neither served as a primary nor completed a sync.
    Unsynced,
    /// The node last served as, or replicated from, this primary.
    Synced(Lineage),
}

/// A shard under one primary, as of the last time the node had that primary's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    pub cluster: ClusterId,
    pub shard: ShardId,
    pub primary: NodeId,
    pub epoch: u64,
    /// [`Shard::revision`](crate::topology::Shard::revision), which every promotion raises. Slot migrations raise only the epoch.
    pub revision: u64,
    /// A replication ID in the history of the data files.
    pub replid: Id,
    /// The replication ID of a full resync that is replacing the data files. The metadata store and those files cannot
    /// change atomically, so files with either ID count. It is stored under a separate key.
    #[serde(skip)]
    pub incoming: Option<Id>,
}

impl Provenance {
    /// Returns [`Lineage::incoming`].
    pub fn incoming(self) -> Option<Id> {
        match self {
            Provenance::Synced(lineage) => lineage.incoming,
            Provenance::Unrecorded | Provenance::Unsynced => None,
        }
    }

    /// Returns the lineage if it belongs to the shard that `node` is in.
    pub fn in_shard_of(self, node: NodeId, topology: &Topology) -> Option<Lineage> {
        let key = (topology.cluster, topology.member(node)?.shard);
        match self {
            Provenance::Synced(lineage) if (lineage.cluster, lineage.shard) == key => Some(lineage),
            _ => None,
        }
    }
}

impl Lineage {
    /// Returns the recorded replication ID that `history` has, if any.
    pub(crate) fn id_in(self, history: &History) -> Option<Id> {
        let mut ids = [self.replid].into_iter().chain(self.incoming);
        ids.find(|&id| history.has(id))
    }
}

/// What a node that restarted without an AOF knows about the snapshot that it has loaded.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LoadedSnapshot {
    /// The node had synced with the current primary, so it lacks only its latest writes.
    pub has_lost_tail: bool,
    /// The snapshot has writes from after the last promotion that the node has seen.
    pub follows_promotion: bool,
}
