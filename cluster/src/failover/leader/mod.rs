//! The Raft leader: it replaces failed primaries and dead members, and moves the cluster toward its declared layout.

pub(super) mod candidate;
mod decision;
mod leadership;
mod orphans;
mod planning;
mod process_exit;
mod recency;
mod region_delay;
mod replacement;

use std::collections::BTreeMap;

use self::decision::FailedShard;
use self::orphans::ReplicaMigrations;
use self::planning::Planning;
use self::recency::Recency;
use crate::id::ShardId;

/// A node's state as the Raft leader. Every node has it, and each step checks whether this node leads.
#[derive(Debug, Default)]
pub(super) struct Leader {
    /// The failovers that this node is running.
    failovers: BTreeMap<ShardId, FailedShard>,
    /// Number of fencing attempts started.
    attempts: u64,
    /// When this node became responsible for failovers.
    leader_since: Option<u64>,
    /// Set when an input of the failover decisions has changed.
    needs_check: bool,
    recency: Recency,
    orphans: ReplicaMigrations,
    planning: Planning,
    next_replacement_at: u64,
    next_transfer_at: u64,
}
