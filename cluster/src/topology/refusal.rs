//! Reasons why a cluster command fails. The command layer maps each to an error reply.
//!
//! A shard's *revision* counts the changes of its primary, acknowledgement mode and in-sync set.

use std::fmt;

use crate::id::{NodeId, ShardId};
use crate::slot::Slot;
use crate::topology::SiteRefusal;

/// Why a change failed, or why its outcome is unknown. Never stored or sent to another node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    // Slots
    /// The slot has an owner.
    SlotBusy(Slot),
    /// The slot has no owner.
    SlotUnassigned(Slot),
    /// One command names the slot twice.
    SlotRepeated(Slot),
    /// Only a slot's owner can mark it as migrating.
    NotOwner(Slot),
    /// A node cannot import a slot that it owns.
    AlreadyOwner(Slot),
    /// Both ends of a migration are one shard.
    TargetIsMyself,
    /// The other end of a migration is a replica.
    TargetIsReplica,
    /// The other end of a migration is unknown or a witness.
    UnknownTarget(NodeId),

    // Atomic migrations, CLUSTER LAYOUT and cluster-wide settings
    /// The slot is in an atomic migration.
    SlotInMigration(Slot),
    /// The slot is being migrated key by key.
    SlotOpen(Slot),
    /// A slot without an owner cannot be migrated.
    NoOwner(Slot),
    /// The slots of one migration must belong to one shard.
    SeveralOwners,
    /// A migration would exceed one of these limits.
    MigrationLimit { migrations: usize, ranges: usize },
    /// The entry refers to an attempt or a migration that has ended.
    AttemptEnded,
    /// The number is not below `cluster-databases`.
    NoDatabase,
    /// This database is changing its kind.
    DatabaseChanging(usize),
    /// A database cannot change its kind during a migration.
    SlotsMoving,
    /// The shard of this primary has no slot for a whole database.
    NoFreeSlot(NodeId),
    /// The slot is the home of this database, which cannot move key by key.
    WholeDatabase(Slot, usize),
    /// No target numbers of shards and replicas have been set with CLUSTER LAYOUT.
    NoLayout,
    /// The topology has changed since the next steps toward those numbers were computed.
    StalePlan,
    /// The cluster-wide settings have changed since the update was computed.
    StaleSettings,
    /// The cluster-wide settings would exceed this many bytes.
    SettingsTooLarge(usize),
    /// The given node may not support the cluster version of the entry.
    NeedsUpgrade(NodeId),
    /// The change conflicts with the pairing of two sites.
    Site(SiteRefusal),

    // Members
    /// The node is not a member, or is a witness, which clients cannot see.
    UnknownNode(NodeId),
    /// The topology has no such shard.
    UnknownShard(ShardId),
    /// This CLUSTER subcommand was sent to a node that is not a primary.
    OnlyPrimaries(&'static str),
    /// CLUSTER REPLICAS names a replica.
    NotPrimary,
    /// A node cannot replicate from itself.
    ReplicatesItself,
    /// A node cannot replicate from a replica.
    ReplicatesReplica,
    /// A primary with slots cannot become a replica.
    NotEmpty,
    /// A witness cannot be a replica or a primary.
    Witness,
    /// CLUSTER FORGET names the node that it was sent to.
    ForgetsItself,
    /// CLUSTER FORGET names the primary of the node that it was sent to.
    ForgetsPrimary,
    /// The last member cannot be removed.
    LastNode,
    /// Removing the node would leave its slots without an owner.
    OwnsSlots(NodeId),
    /// The host name of an external primary is too long.
    HostTooLong,
    /// A member's announced hostname is invalid.
    BadHostname,

    // Epochs
    /// The epoch exceeds the maximum.
    InvalidEpoch(u64),
    /// The epoch can only be set on a node that has no peers.
    EpochWithPeers,
    /// The node's epoch is already non-zero.
    EpochIsSet,
    /// The highest epoch is in use.
    EpochsExhausted,
    /// A promotion was proposed for another epoch.
    StaleEpoch {
        shard: ShardId,
        epoch: u64,
        expected: u64,
    },
    /// An in-sync set was proposed for another epoch and revision.
    StaleRevision {
        id: ShardId,
        known: (u64, u64),
        expected: (u64, u64),
    },
    /// The candidate of a promotion belongs to another shard.
    NotInShard(NodeId, ShardId),
    /// An in-sync set names a node that is not a replica of the shard.
    NotReplicaOf(NodeId, ShardId),
    /// An in-sync set was proposed for asynchronous replication.
    InSyncWithoutAcks,
    /// The candidate of a promotion is not in the in-sync set.
    CandidateNotInSync(NodeId, ShardId),

    // Planned failovers
    /// A failover was requested on a node that is not a replica.
    NotReplica,
    /// The replica's shard is not in its topology.
    UnknownPrimary,
    /// The primary is unreachable, or running but unable to serve.
    PrimaryDown,
    /// This replica is not in the in-sync set.
    NotInSync,
    /// This replica is already running a failover.
    FailoverInProgress,
    /// A replica that is shutting down cannot take over.
    ShuttingDown,
    /// The primary did not agree to pause.
    PrimaryDeclined,
    /// The primary has resumed writes.
    PrimaryAborted,
    /// CLUSTER FAILOVER ABORT was run on this replica.
    Aborted,
    /// A third node was promoted in the meantime.
    PrimaryChanged,
    /// The primary never reported its pause offset.
    PauseTimedOut,
    /// The replica never reached the primary's offset.
    CatchUpTimedOut,
    /// The promotion may still be committed.
    PromotionTimedOut,
    /// ABORT without a failover.
    NothingToAbort,
    /// ABORT came after the promotion was proposed.
    AlreadyProposed,
    /// ABORT came after the promotion was committed.
    AlreadyPromoted,

    // Forced failovers
    /// A forced failover is pending.
    AlreadyForcing,
    /// This node is not in its own topology.
    NotMember,
    /// The uncommitted end of the log removes this node.
    Removed,
    /// This node has not received the log yet.
    JustJoined,
    /// The shard has no slots, so a new generation is not justified.
    NoSlotsToTake,
    /// A later generation of the log is known to exist.
    Superseded,
    /// There are this many voters, so entries may have been committed without this node.
    NoQuorum(usize),
    /// A learner's log may be behind.
    NotVoter,
    /// FORCE would lose acknowledged writes.
    ForcedNotInSync,
    /// Some nodes listed in the imported Redis `nodes.conf` have not joined.
    AdoptionIncomplete,
    /// The forced promotion may still be committed.
    ForceUncommitted,
    /// A later version has written to the log.
    UnknownEntry,

    // Joining and leaving
    /// Cluster support is disabled.
    Disabled,
    /// Protected mode refuses bus connections from other hosts.
    BusProtected,
    /// The list of pending CLUSTER MEETs is full.
    TooManyMeets,
    /// The two nodes cannot be in one cluster.
    Incompatible(Obstacle),
    /// The joining node has keys, and one of its slots has an owner in the other cluster.
    JoinLosesSlots,
    /// Two clusters have a slot or a shard in common, or one of them is migrating slots.
    MergeConflict,
    /// A merge would discard the named cluster-wide setting.
    MergeLosesSetting(String),
    /// The keys of one side would be taken for those of another kind of database.
    MergeLosesDatabase,
    /// CLUSTER MEET names a host that does not resolve; holds `host:port`.
    UnknownHost(String),
    /// The other node responded, but its admission was not committed.
    JoinTimedOut,
    /// The other node never responded.
    BusUnreachable,
    /// A CLUSTER RESET is pending.
    AlreadyResetting,

    // The log
    /// The queue of proposals is full.
    TooManyChanges,
    /// Too many events wait for the disk.
    DiskBehind,
    /// The change timed out before it was proposed.
    NotProposed,
    /// The change timed out after it was proposed.
    Uncommitted,
    /// The proposal was processed, but its result is unknown because this node caught up from a snapshot.
    OutcomeUnknown,
    /// The change appears to be applied, but this node's state may be stale.
    Unconfirmed,
}

/// Why two nodes cannot merge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    /// The peer belongs to a different replication group; `None` means that it is in cluster mode.
    GroupMismatch { theirs: Option<String> },
    /// Both nodes have keys, and one node's keys would be lost.
    Keys,
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Obstacle::GroupMismatch { theirs: None } => f.write_str("it runs in cluster mode"),
            Obstacle::GroupMismatch {
                theirs: Some(group),
            } => write!(f, "it belongs to the replication group '{group}'"),
            Obstacle::Keys => f.write_str(
                "both have keys, and only those of one can stay. If one has a copy of the other's data, they join by themselves. If they are still apart after a minute, save both, and restart the node whose keys are not wanted without its data files",
            ),
        }
    }
}
