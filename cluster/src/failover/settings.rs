//! The parameters that govern failure detection and failover.

use super::SWITCHOVER_TIMEOUT_MS;
use crate::id::ShardId;
use crate::topology::{AckMode, Topology};

/// The behaviour of a primary that starts while the other of two voters is down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TwoNodePolicy {
    /// The primary resumes serving if its dataset is complete.
    PrimarySurvives,
    /// The primary waits for the other voter, or for an operator.
    Consistent,
}

/// How `cluster-node-timeout` applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Timeout {
    /// The parameter has its default value, which caps a timeout that adapts to the network.
    Adaptive,
    /// The operator has set the parameter, and it is used as is.
    Fixed,
}

/// How many nodes a shard is meant to have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShardSize {
    /// A cluster whose roles are assigned by CLUSTER commands.
    Undeclared,
    /// A cluster started with `cluster-primaries`; holds `cluster-replicas`.
    Replicas(usize),
    /// A replication group.
    Group,
}

/// `min-insync`: with fewer in-sync nodes (those that have every acknowledged write), counting the primary, pending
/// writes are not acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MinInSync {
    /// Two copies, if that leaves a data node to spare.
    Auto,
    Fixed(usize),
}

impl MinInSync {
    /// Returns the number of nodes that `shard` needs. Without a shard, `Auto` asks for one.
    pub fn nodes(self, shard: Option<(&Topology, ShardId)>) -> usize {
        match (self, shard) {
            (MinInSync::Fixed(nodes), _) => nodes,
            (MinInSync::Auto, Some((topology, id))) if topology.replicas(id).count() >= 2 => 2,
            (MinInSync::Auto, _) => 1,
        }
    }
}

/// Runtime configuration of failure detection and failover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// `cluster-node-timeout`: silence after which a node is suspected, however slow the network usually is.
    pub node_timeout_ms: u64,
    pub timeout: Timeout,
    /// `cluster-stall-timeout`: how long a primary may be running but unable to serve before it asks a replica to take
    /// over.
    pub stall_timeout_ms: Option<u64>,
    /// `cluster-dead-member-timeout`: how long a member must be down before it is removed, provided that its shard has
    /// enough nodes without it.
    pub dead_member_timeout_ms: Option<u64>,
    /// `cluster-replica-validity-factor`: by how many node timeouts a replica may be behind its primary and still be
    /// promoted. `None` is no limit. The settings of the primary and of the Raft leader both apply.
    pub replica_validity_factor: Option<u64>,
    /// `cluster-return-timeout`: how long a shard waits for a member that may have more data. `None` is no limit.
    pub return_timeout_ms: Option<u64>,
    /// `cluster-manual-failover-timeout`: how long a replica tries to catch up for a client's CLUSTER FAILOVER.
    pub manual_failover_timeout_ms: u64,
    /// `cluster-region-failover-delay`: how long a shard is down before a replica in another region is promoted.
    pub region_failover_delay_ms: u64,
    /// `cluster-region-return-delay`: how long the home region must be ready before a primary returns. `None` is never.
    pub region_return_delay_ms: Option<u64>,
    pub shard_size: ShardSize,
    pub two_node_policy: TwoNodePolicy,
    pub ack_mode: AckMode,
    /// Whether the operator has set `ack-mode`.
    pub is_ack_mode_explicit: bool,
    pub min_insync: MinInSync,
    /// `min-replicas-to-write`.
    pub min_replicas: usize,
    /// `isr-timeout`: how long an in-sync replica may lag.
    pub isr_timeout_ms: u64,
    /// `cluster-migration-barrier`: how many working replicas a shard must keep when it donates one. `None` disables
    /// migration (`cluster-allow-replica-migration`). The Raft leader's setting applies.
    pub migration_barrier: Option<u32>,
}

impl Settings {
    /// The validity limit: how far a replica may be behind its primary and still be promoted.
    pub(super) fn replica_validity_ms(&self) -> u64 {
        let factor = self.replica_validity_factor;
        factor.map_or(u64::MAX, |it| it.saturating_mul(self.node_timeout_ms))
    }

    pub(super) fn is_durable_by_default(&self) -> bool {
        self.ack_mode == AckMode::Durable && !self.is_ack_mode_explicit
    }

    /// How many nodes a shard needs to accept writes.
    pub(super) fn write_quorum(&self, shard: Option<(&Topology, ShardId)>) -> usize {
        let in_sync = match self.ack_mode {
            AckMode::Durable => self.min_insync.nodes(shard),
            AckMode::Async => 1,
        };
        in_sync.max(1 + self.min_replicas)
    }
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            node_timeout_ms: 2000,
            timeout: Timeout::Adaptive,
            stall_timeout_ms: Some(7000),
            dead_member_timeout_ms: Some(300_000),
            replica_validity_factor: Some(10),
            return_timeout_ms: Some(60_000),
            manual_failover_timeout_ms: SWITCHOVER_TIMEOUT_MS,
            region_failover_delay_ms: 10_000,
            region_return_delay_ms: Some(60_000),
            shard_size: ShardSize::Undeclared,
            two_node_policy: TwoNodePolicy::PrimarySurvives,
            ack_mode: AckMode::Async,
            is_ack_mode_explicit: true,
            min_insync: MinInSync::Fixed(1),
            min_replicas: 0,
            isr_timeout_ms: 1000,
            migration_barrier: Some(1),
        }
    }
}

/// Returns the time that a replica or a disk gets for `bytes` of writes, on top of its timeout.
pub fn size_allowance_ms(bytes: u64) -> u64 {
    const BYTES_PER_SECOND: u64 = 10 << 20;
    bytes.saturating_mul(1000) / BYTES_PER_SECOND
}
