//! Bugs that the whole-node simulator switches on, to prove that it would find them. A release build has none of them.

use std::sync::OnceLock;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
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
    UnreadableFrame,
    UnleasedEviction,
    ForgottenDatabase,
    ForgottenRestart,
    IgnoredStaleness,
    IgnoredStop,
    DistrustedFinalSnapshot,
    EndlessWait,
    ShortGrant,
    IgnoredRegionDelay,
}

/// The bug of all nodes in this process.
pub static PLANTED: OnceLock<Bug> = OnceLock::new();

impl Bug {
    #[inline]
    pub fn is_planted(self) -> bool {
        cfg!(debug_assertions) && PLANTED.get() == Some(&self)
    }
}
