//! Mutation switches for the simulator. Each disables one safety rule, and the simulator must detect the result.
//!
//! In a release build every rule is on, and the checks compile away. A Cargo feature would make the tests build the
//! server a second time.

use std::cell::Cell;

/// A safety rule that the simulator can disable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// No message is sent before the state that it depends on is durable.
    PersistThenSend,
    /// Raft votes are persisted.
    VotesArePersisted,
    /// A new generation (Raft restarted by a failover forced without a quorum) keeps the entire log, including entries
    /// not known to be committed.
    TailsAreKept,
    /// FORCE starts a generation only if no committed entry can be missing.
    ForceLosesNothing,
    /// A node that has lost its log gets a new Raft ID.
    RaftIdsAreFresh,
    /// A request is applied at most once.
    RequestsApplyOnce,
    /// Frames from another generation do not affect the log.
    GenerationsAreIsolated,
    /// A new log is announced only once it is durable.
    LogsAreDurable,
    /// A failover raises the epoch of its shard.
    PromotionsRaiseEpochs,
    /// A promotion proposed for an older epoch is refused.
    PromotionsCheckEpochs,
    /// In durable mode only in-sync replicas are promoted.
    SuccessorsAreInSync,
    /// Compaction keeps unapplied entries.
    CompactionKeepsUnapplied,
    /// A node considers itself up to date only after a ReadIndex.
    FreshnessNeedsReadIndex,
    /// A change that appears to be applied already is confirmed with a quorum, since it may have been reverted.
    NoOpsAreConfirmed,
    /// A primary stops serving when its lease expires.
    LeasesExpire,
    /// A lease, the time-limited permission for a primary to serve, is granted by a majority.
    LeasesNeedMajorities,
    /// A voter extends one node's lease of a shard at a time.
    LeasesAreExclusive,
    /// A restarted voter waits until any lease that it may have granted has expired before it grants another.
    RestartsDelayGrants,
    /// A voter acknowledges a fence (a request to stop renewing a primary's lease) only after the lease that it granted
    /// has expired.
    FencesOutlastLeases,
    /// A primary is replaced when a majority no longer extends its lease.
    FencesNeedMajorities,
    /// With two voters, a primary stops serving as soon as its log contains its demotion, committed or not.
    PendingDemotionStopsPrimary,
    /// A restarted primary waits for every replica that a forgotten proposal may add to the in-sync set.
    RestartsAwaitAllReplicas,
    /// A demoted primary never acknowledges its pending writes.
    DemotionAbandonsWrites,
    /// A node that has lost data is not primary while another member has that data.
    PrimariesHaveCompleteData,
    /// A switchover (CLUSTER FAILOVER without FORCE) waits until the replica has caught up.
    SwitchoversCatchUp,
    /// A lost link is not taken as proof that the peer has exited.
    LostLinksProveNothing,
    /// A replica is not promoted before its first sync has completed.
    ReplicasSyncFirst,
    /// A sync with an earlier primary does not make a replica eligible.
    SyncsMatchPrimary,
    /// A restarted primary compares its offset with those of its replicas.
    RestartsCompareOffsets,
    /// A node whose keys exist nowhere else does not join a group as a replica.
    JoinersHaveNoKeys,
    /// A new group accepts no write before all nodes in `cluster-seeds` are members.
    NewGroupsAwaitSeeds,
    /// Before a resync, a node saves to `quarantine/` any data that its primary's history does not contain.
    ReplacedDataIsKept,
    /// A second process with a member's node ID is not let in.
    DuplicatesAreRefused,
    /// A dead voter loses its vote.
    DeadVotersAreReplaced,
    /// Voters are spread over zones and hosts.
    VotersAreSpread,
    /// A node does not pass its readiness check before the quorum can survive another failure.
    ReadinessNeedsQuorum,
    /// When two clusters merge, a replica joins the other cluster after its primary.
    PrimariesMoveFirst,
    /// A primary that cannot serve steps down.
    ImpairedPrimariesStepDown,
    /// Only the running attempt can finish a slot migration.
    MigrationsCheckAttempts,
    /// A failover of the source or the target ends the running attempt of a slot migration.
    FailoversEndAttempts,
    /// A node with keys keeps its slots when it meets a node or a cluster that claims them too.
    KeysKeepTheirSlots,
    /// When two clusters merge, the first member to move is one with slots.
    SlotOwnersMoveFirst,
}

/// Every [`Rule`].
pub const RULES: [Rule; 42] = [
    Rule::PersistThenSend,
    Rule::VotesArePersisted,
    Rule::TailsAreKept,
    Rule::ForceLosesNothing,
    Rule::RaftIdsAreFresh,
    Rule::RequestsApplyOnce,
    Rule::GenerationsAreIsolated,
    Rule::LogsAreDurable,
    Rule::PromotionsRaiseEpochs,
    Rule::PromotionsCheckEpochs,
    Rule::SuccessorsAreInSync,
    Rule::CompactionKeepsUnapplied,
    Rule::FreshnessNeedsReadIndex,
    Rule::NoOpsAreConfirmed,
    Rule::LeasesExpire,
    Rule::LeasesNeedMajorities,
    Rule::LeasesAreExclusive,
    Rule::RestartsDelayGrants,
    Rule::FencesOutlastLeases,
    Rule::FencesNeedMajorities,
    Rule::PendingDemotionStopsPrimary,
    Rule::RestartsAwaitAllReplicas,
    Rule::DemotionAbandonsWrites,
    Rule::PrimariesHaveCompleteData,
    Rule::SwitchoversCatchUp,
    Rule::LostLinksProveNothing,
    Rule::ReplicasSyncFirst,
    Rule::SyncsMatchPrimary,
    Rule::RestartsCompareOffsets,
    Rule::JoinersHaveNoKeys,
    Rule::NewGroupsAwaitSeeds,
    Rule::ReplacedDataIsKept,
    Rule::DuplicatesAreRefused,
    Rule::DeadVotersAreReplaced,
    Rule::VotersAreSpread,
    Rule::ReadinessNeedsQuorum,
    Rule::PrimariesMoveFirst,
    Rule::ImpairedPrimariesStepDown,
    Rule::MigrationsCheckAttempts,
    Rule::FailoversEndAttempts,
    Rule::KeysKeepTheirSlots,
    Rule::SlotOwnersMoveFirst,
];

/// Overrides for the state machines on this thread.
#[derive(Debug, Clone, Copy, Default)]
pub struct Switches {
    pub off: Option<Rule>,
    /// The compaction threshold, in entries.
    pub log_max: Option<usize>,
}

thread_local! {
    static SWITCHES: Cell<Switches> = const { Cell::new(Switches { off: None, log_max: None }) };
}

/// Sets the overrides for this thread.
///
/// # Panics
/// If a rule is to be disabled in a release build.
pub fn set(switches: Switches) {
    assert!(
        cfg!(debug_assertions) || switches.off.is_none(),
        "only a debug build can disable a rule"
    );
    SWITCHES.set(switches);
}

pub(crate) fn test_disables(rule: Rule) -> bool {
    cfg!(debug_assertions) && SWITCHES.get().off == Some(rule)
}

pub(crate) fn log_max(default: usize) -> usize {
    SWITCHES.get().log_max.unwrap_or(default)
}
