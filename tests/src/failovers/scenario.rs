//! The failover scenarios and the nodes that each needs.

use std::fmt;
use std::str::FromStr;

use almandine_cluster::topology::AckMode;

use super::Plan;
use crate::cluster::ClusterMode;

/// The fault injected in every round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scenario {
    /// The primary of a pair is killed, and CLUSTER FAILOVER FORCE promotes the replica. The old primary returns as a
    /// replica, and is forced in the next round. In durable mode the nodes have no settings.
    ReverseFailover,
    /// A primary is killed and replaced by automatic failover.
    Automatic,
    /// Like `Automatic`, with two nodes and a witness (a Raft voter without data).
    Witness,
    /// A planned failover with CLUSTER FAILOVER.
    Planned,
    /// A primary is frozen until a replica is promoted, then resumed.
    Frozen,
    /// A replica is frozen, its primary is killed, and the replica is resumed.
    FrozenReplica,
    /// The primary is partitioned from its peers but not from clients.
    Partition,
    /// A primary is killed and restarts at once with its identity but no data.
    RestartEmpty,
    /// A primary is killed during a replica's full resync.
    FullSync,
    /// A primary is killed while it saves a snapshot.
    Snapshot,
    /// A primary is killed during an AOF rewrite.
    Rewrite,
    /// A primary is killed, then the next one, then both return.
    TwoPrimariesKilled,
    /// The primary's disk is temporarily full, and the primary may be killed meanwhile.
    FullPrimary,
    /// Like `FullPrimary`, but a replica's disk is full.
    FullReplica,
    /// The primary's fsyncs are temporarily slow, and the primary may be killed meanwhile.
    SlowPrimary,
    /// Like `SlowPrimary`, but a replica's disk is slow.
    SlowReplica,
}

/// The nodes of a scenario and their configuration.
#[derive(Debug, Default)]
pub(super) struct Layout {
    pub(super) mode: ClusterMode,
    pub(super) shards: usize,
    /// Replicas per shard.
    pub(super) replicas: usize,
    pub(super) witnesses: usize,
    pub(super) ack_mode: AckMode,
    /// Whether the nodes get no setting for their files or their mode.
    pub(super) has_own_defaults: bool,
    pub(super) has_tls: bool,
    pub(super) has_endpoints: bool,
    pub(super) breaks_links: bool,
    pub(super) fills_disks: bool,
    /// Whether to preload enough data for a snapshot to take a while.
    pub(super) has_large_dataset: bool,
    pub(super) args: &'static [&'static str],
    /// Log warnings expected in this scenario.
    pub(super) allowed_warnings: &'static [&'static str],
}

use Scenario::{
    Automatic, Frozen, FrozenReplica, FullPrimary, FullReplica, FullSync, Partition, Planned,
    RestartEmpty, ReverseFailover, Rewrite, SlowPrimary, SlowReplica, Snapshot, TwoPrimariesKilled,
    Witness,
};

impl Scenario {
    pub const ALL: [Scenario; 16] = [
        ReverseFailover,
        Automatic,
        Witness,
        Planned,
        Frozen,
        FrozenReplica,
        Partition,
        RestartEmpty,
        FullSync,
        Snapshot,
        Rewrite,
        TwoPrimariesKilled,
        FullPrimary,
        FullReplica,
        SlowPrimary,
        SlowReplica,
    ];

    /// Returns the command-line name.
    pub fn name(self) -> &'static str {
        match self {
            ReverseFailover => "reverse-failover",
            Automatic => "automatic",
            Witness => "witness",
            Planned => "planned",
            Frozen => "frozen",
            FrozenReplica => "frozen-replica",
            Partition => "partition",
            RestartEmpty => "restart-empty",
            FullSync => "full-sync",
            Snapshot => "snapshot",
            Rewrite => "rewrite",
            TwoPrimariesKilled => "double",
            FullPrimary => "full-primary",
            FullReplica => "full-replica",
            SlowPrimary => "slow-primary",
            SlowReplica => "slow-replica",
        }
    }

    /// Returns the number of replicas per shard.
    fn replicas(self, shards: usize) -> Result<usize, String> {
        match (self, shards) {
            (ReverseFailover | Witness, 1) => Ok(1),
            (_, 1) => Ok(2),
            (Automatic | Planned | Frozen | Partition | RestartEmpty, _) => Ok(1),
            _ => Err(format!("{self} supports only one shard")),
        }
    }

    /// Returns the layout for this scenario.
    ///
    /// # Errors
    /// Fails if the scenario does not support the plan's shard count.
    pub(super) fn layout(self, plan: &Plan) -> Result<Layout, String> {
        if plan.mode == ClusterMode::Group && plan.shards != 1 {
            return Err("a replication group has one shard".to_owned());
        }
        Ok(Layout {
            has_endpoints: false,
            mode: plan.mode,
            shards: plan.shards,
            replicas: self.replicas(plan.shards)?,
            witnesses: match self {
                Witness => 1,
                // Two of the three data nodes are down at once, so a Raft quorum takes five voters.
                TwoPrimariesKilled => 2,
                _ => 0,
            },
            ack_mode: plan.ack_mode,
            has_own_defaults: self == ReverseFailover && plan.ack_mode == AckMode::Durable,
            has_tls: plan.has_tls,
            breaks_links: self == Partition,
            fills_disks: matches!(self, FullPrimary | FullReplica),
            has_large_dataset: matches!(self, FullSync | Snapshot | Rewrite),
            args: self.args(),
            allowed_warnings: self.allowed_warnings(),
        })
    }

    /// Returns whether acknowledged but unreplicated writes may be lost.
    pub(super) fn may_lose(self, ack_mode: AckMode) -> bool {
        self != Planned && ack_mode == AckMode::Async
    }

    fn args(self) -> &'static [&'static str] {
        match self {
            // Fail writes to an isolated primary quickly.
            Partition => &["--ack-timeout", "1000"],
            SlowPrimary | SlowReplica => &["--appendfsync", "always"],
            _ => &[],
        }
    }

    fn allowed_warnings(self) -> &'static [&'static str] {
        match self {
            FullPrimary | FullReplica => &[
                "Cannot write to the AOF",
                "Cannot start the AOF rewrite",
                "Closing the AOF without the writes that did not fit on the disk",
            ],
            _ => &[],
        }
    }
}

impl FromStr for Scenario {
    type Err = String;

    fn from_str(name: &str) -> Result<Scenario, String> {
        let found = Scenario::ALL
            .into_iter()
            .find(|scenario| scenario.name() == name);
        found.ok_or_else(|| format!("unknown scenario {name}"))
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
