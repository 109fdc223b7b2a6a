//! Status of BACKUP (as in Redis 8.10): a point-in-time copy of the AOF in a separate directory.
//!
//! ```text
//!   Idle ─START─▶ Pending ──▶ Snapshotting ──▶ Incrementing ─SEAL─▶ Sealing ──▶ Sealed ─CLEANUP─▶ Idle
//!                    └─────────────┴── ABORT, an error ─┴───────────────┴──────▶ Failed ─START, CLEANUP─▶
//! ```

use std::path::PathBuf;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Stage {
    /// No backup exists.
    #[default]
    Idle,
    /// Waiting for another snapshot to finish.
    Pending,
    /// Writing the base snapshot.
    Snapshotting,
    /// The base is complete, and later writes accumulate in the AOF.
    Incrementing,
    /// Adding those writes to the backup.
    Sealing,
    /// The backup is complete.
    Sealed,
    /// The backup failed or was aborted.
    Failed,
}

#[derive(Debug, Clone, Default)]
pub struct Backup {
    pub stage: Stage,
    /// The reason for the failure.
    pub error: String,
    /// Start time in Unix seconds, or 0 if not started.
    pub started_s: i64,
    /// Completion time in Unix seconds.
    pub ended_s: i64,
    /// The backup's files, which are immutable.
    pub files: Vec<PathBuf>,
}

impl Stage {
    /// Returns the stage as shown by BACKUP STATUS.
    pub fn name(self) -> &'static str {
        match self {
            Stage::Idle => "idle",
            Stage::Pending => "pending",
            Stage::Snapshotting => "snapshotting",
            Stage::Incrementing | Stage::Sealing => "incrementing",
            Stage::Sealed => "sealed",
            Stage::Failed => "failed",
        }
    }
}

impl Backup {
    pub fn is_in_progress(&self) -> bool {
        !matches!(self.stage, Stage::Idle | Stage::Sealed | Stage::Failed)
    }

    /// Returns whether the backup depends on the current AOF, which then must not be disabled or rewritten.
    pub fn needs_aof(&self) -> bool {
        self.is_in_progress() && self.stage != Stage::Pending
    }

    /// Marks the backup as failed.
    pub fn fail(&mut self, reason: &str) {
        self.stage = Stage::Failed;
        reason.clone_into(&mut self.error);
        self.files.clear();
    }
}
