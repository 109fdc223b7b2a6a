//! Bugs that the simulators switch on, to prove that they would find real ones.
//!
//! In a release build the checks compile away. A Cargo feature would make the tests build the server a second time.

use std::cell::Cell;

/// Defines [`Bug`], with a list for each simulator.
macro_rules! bugs {
    ($($(#[$list_doc:meta])* $list:ident { $($(#[$doc:meta])* $name:ident,)* })*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Bug {
            $($($(#[$doc])* $name,)*)*
        }

        impl Bug {
            $($(#[$list_doc])* pub const $list: &[Bug] = &[$(Bug::$name,)*];)*
        }
    };
}

bugs! {
    /// The bugs that the simulator of the control plane must find.
    CONTROL_PLANE {
        /// A message is sent before the state that it depends on is durable.
        EarlySend,
        /// Raft votes are not persisted.
        ForgottenVote,
        /// A new generation drops the entries that are not known to be committed.
        DroppedTail,
        /// FORCE starts a generation although a committed entry may be missing.
        LossyForce,
        /// A node that has lost its log keeps its Raft ID.
        ReusedRaftId,
        /// A request is applied more than once.
        RepeatedRequest,
        /// Frames from another generation affect the log.
        MixedGenerations,
        /// A new log is announced before it is durable.
        EarlyLog,
        /// A failover leaves the epoch of its shard unchanged.
        UnraisedEpoch,
        /// A promotion that was proposed for an older epoch is applied.
        UncheckedEpoch,
        /// In durable mode, a replica outside the in-sync set is promoted.
        LaggingSuccessor,
        /// Compaction removes unapplied entries.
        EarlyCompaction,
        /// A node considers itself up to date without a ReadIndex.
        SkippedReadIndex,
        /// A change that appears to be applied already succeeds without a quorum, although it may have been reverted.
        UnconfirmedNoOp,
        /// A primary serves after its lease has expired.
        EndlessLease,
        /// One voter's grant counts as a lease.
        MinorityLease,
        /// A voter extends the leases of two nodes of a shard at once.
        SharedLease,
        /// A restarted voter does not wait for the leases that it may have granted.
        ForgottenGrant,
        /// A voter acknowledges a fence before the lease that it has granted expires.
        EarlyFence,
        /// A primary is replaced although a majority still extends its lease.
        MinorityFence,
        /// With two voters, a primary serves although its log contains its demotion.
        IgnoredDemotion,
        /// A restarted primary does not wait for replicas that a forgotten proposal may add to the in-sync set.
        ForgottenProposal,
        /// A demoted primary acknowledges its pending writes.
        LateAcknowledgement,
        /// A node that has lost data is primary although another member has that data.
        IncompletePrimary,
        /// A switchover does not wait until the replica has caught up.
        EarlySwitchover,
        /// A lost link is taken as proof that the peer has exited.
        AssumedExit,
        /// A replica is promoted before its first sync has completed.
        UnsyncedSuccessor,
        /// A sync with an earlier primary makes a replica eligible.
        OutdatedSync,
        /// A restarted primary does not compare its offset with those of its replicas.
        UncomparedOffset,
        /// A node whose keys exist nowhere else joins a group as a replica.
        JoinWithKeys,
        /// A new group accepts writes before all nodes in `cluster-seeds` are members.
        IgnoredSeeds,
        /// A node that is about to resync overlooks data that its primary's history does not contain.
        IgnoredDivergence,
        /// A second process with a member's node ID is admitted.
        AdmittedDuplicate,
        /// A dead voter keeps its vote.
        KeptDeadVoter,
        /// Voters are chosen without regard to zones and hosts.
        CrowdedVoters,
        /// A node passes its readiness check before the quorum can survive another failure.
        EarlyReadiness,
        /// When two clusters merge, a replica joins the other cluster before its primary.
        ReplicaMovesFirst,
        /// A primary that cannot serve keeps its role.
        SkippedStepDown,
        /// An attempt that no longer runs finishes a slot migration.
        UncheckedAttempt,
        /// The attempt of a slot migration outlives a failover of the source or the target.
        SurvivingAttempt,
        /// A node with keys loses its slots when it meets a node or a cluster that claims them too.
        SurrenderedSlots,
        /// When two clusters merge, the first member to move has no slots.
        SpareMovesFirst,
    }
    /// The bugs that the whole-node simulator must find.
    WHOLE_NODE {
        MissingFsync,
        EarlyPosition,
        SkippedQuarantine,
        EarlyDeletion,
        EarlyAcknowledgement,
        IgnoredReceipt,
        UnheldStream,
        EarlyYield,
        UncheckedRestart,
        UnrecordedResync,
        LeakedPause,
        UnleasedEviction,
        ForgottenDatabase,
        ForgottenRestart,
        IgnoredStaleness,
        IgnoredStop,
        DistrustedFinalSnapshot,
        EndlessWait,
        ShortGrant,
        IgnoredRegionDelay,
        UnsyncedDefault,
        DistrustedAof,
        FlagChoosesFiles,
        IgnoredChecksum,
        UnconfirmedRead,
    }
}

thread_local! {
    /// The bug of all code on this thread. Schedules with different bugs can therefore run in one process.
    pub static PLANTED: Cell<Option<Bug>> = const { Cell::new(None) };
}

impl Bug {
    #[inline]
    pub fn is_planted(self) -> bool {
        cfg!(debug_assertions) && PLANTED.get() == Some(self)
    }

    /// Parses the value of a simulator's `--plant` flag.
    pub fn parse(name: &str, known: &[Bug]) -> Result<Bug, String> {
        if !cfg!(debug_assertions) {
            return Err("only a debug build has planted bugs".to_owned());
        }
        let found = known.iter().find(|bug| format!("{bug:?}") == name);
        found
            .copied()
            .ok_or_else(|| format!("expected one of {known:?}"))
    }
}
