//! The life of the AOF. The state machine owns this state, and `Persistence::publish_aof` derives from it what other
//! threads see.
//!
//! ```text
//!   Off ──a rewrite starts──▶ Creating ──its base is written──▶ Open, or Temporary for a backup
//!    ▲                           │                                │
//!    └────── the rewrite fails ──┴──── closed or discarded ───────┘
//! ```

use super::lapse::Lapse;

/// `F` is the handle of the open files, which the state machine only holds.
#[derive(Debug)]
pub(super) enum AofState<F> {
    /// Turned off, closed or discarded.
    Off { lapse: Lapse },
    /// The files receive appends, but their first rewrite has not written the base yet.
    Creating {
        files: F,
        purpose: AofPurpose,
        lapse: Lapse,
    },
    /// Complete, but only for a backup. A restart does not load it.
    Temporary {
        files: F,
        base_size: u64,
        lapse: Lapse,
    },
    /// Complete, and loaded by a restart.
    Open { files: F, base_size: u64 },
}

/// The reason for which an AOF is created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AofPurpose {
    Appendonly,
    Backup,
}

impl<F> Default for AofState<F> {
    /// The state of a process that has had no AOF.
    fn default() -> Self {
        AofState::Off {
            lapse: Lapse::new(0),
        }
    }
}

impl<F> AofState<F> {
    pub(super) fn files(&self) -> Option<&F> {
        match self {
            Self::Off { .. } => None,
            Self::Creating { files, .. }
            | Self::Temporary { files, .. }
            | Self::Open { files, .. } => Some(files),
        }
    }

    pub(super) fn files_mut(&mut self) -> Option<&mut F> {
        match self {
            Self::Off { .. } => None,
            Self::Creating { files, .. }
            | Self::Temporary { files, .. }
            | Self::Open { files, .. } => Some(files),
        }
    }

    pub(super) fn lapse_mut(&mut self) -> Option<&mut Lapse> {
        match self {
            Self::Open { .. } => None,
            Self::Off { lapse } | Self::Creating { lapse, .. } | Self::Temporary { lapse, .. } => {
                Some(lapse)
            }
        }
    }

    /// Returns the size from which growth is measured, if the AOF is complete.
    pub(super) fn base_size(&self) -> Option<u64> {
        match self {
            Self::Off { .. } | Self::Creating { .. } => None,
            Self::Temporary { base_size, .. } | Self::Open { base_size, .. } => Some(*base_size),
        }
    }

    /// Returns whether the AOF exists only for a backup.
    pub(super) fn is_temporary(&self) -> bool {
        matches!(
            self,
            Self::Temporary { .. }
                | Self::Creating {
                    purpose: AofPurpose::Backup,
                    ..
                }
        )
    }

    /// Returns whether a restart would load the AOF.
    pub(super) fn is_open(&self) -> bool {
        matches!(self, Self::Open { .. })
    }

    pub(super) fn created(self, files: F, purpose: AofPurpose) -> Self {
        let Self::Off { lapse } = self else {
            panic!("a new AOF would replace one that is in use");
        };
        Self::Creating {
            files,
            purpose,
            lapse,
        }
    }

    /// A rewrite or a full resync has installed a base, with which the files have `base_size` bytes.
    pub(super) fn rebased(self, base_size: u64) -> Self {
        match self {
            Self::Off { .. } => panic!("a base was installed without an AOF"),
            Self::Creating {
                files,
                purpose: AofPurpose::Backup,
                lapse,
            }
            | Self::Temporary { files, lapse, .. } => Self::Temporary {
                files,
                base_size,
                lapse,
            },
            Self::Creating {
                files,
                purpose: AofPurpose::Appendonly,
                ..
            }
            | Self::Open { files, .. } => Self::Open { files, base_size },
        }
    }

    /// Drops the files. `start_lapse` is called unless a lapse is already running.
    pub(super) fn closed(self, start_lapse: impl FnOnce() -> Lapse) -> Self {
        let lapse = match self {
            Self::Open { .. } => start_lapse(),
            Self::Off { lapse } | Self::Creating { lapse, .. } | Self::Temporary { lapse, .. } => {
                lapse
            }
        };
        Self::Off { lapse }
    }

    /// A rewrite has ended without a base. If it was to create the AOF, its incremental file is useless.
    pub(super) fn abandoned(self) -> Self {
        match self {
            Self::Creating { lapse, .. } => Self::Off { lapse },
            unchanged => unchanged,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn creating(purpose: AofPurpose) -> AofState<()> {
        AofState::default().created((), purpose)
    }

    #[test]
    fn only_a_complete_aof_for_appendonly_ends_the_lapse() {
        let mut aof = creating(AofPurpose::Appendonly);
        assert!(aof.lapse_mut().is_some() && aof.base_size().is_none());
        let mut aof = aof.rebased(5);
        assert!(aof.is_open() && aof.lapse_mut().is_none());
        let mut aof = creating(AofPurpose::Backup).rebased(5).rebased(7);
        assert!(aof.is_temporary() && !aof.is_open() && aof.lapse_mut().is_some());
        assert_eq!(aof.base_size(), Some(7));
    }

    #[test]
    fn closing_an_aof_that_no_restart_would_load_continues_the_lapse() {
        let temporary = creating(AofPurpose::Backup).rebased(5);
        for aof in [creating(AofPurpose::Appendonly), temporary] {
            let aof = aof.closed(|| panic!("a second lapse has started"));
            assert!(aof.files().is_none());
        }
    }

    #[test]
    fn a_failed_rewrite_drops_only_an_aof_without_a_base() {
        let new = || creating(AofPurpose::Appendonly);
        assert!(new().abandoned().files().is_none());
        assert_eq!(new().rebased(5).abandoned().base_size(), Some(5));
    }

    #[test]
    #[should_panic(expected = "in use")]
    fn a_new_aof_cannot_replace_an_open_one() {
        creating(AofPurpose::Appendonly).created((), AofPurpose::Backup);
    }
}
