//! A backup: the append-only file as it was at one moment, in a directory of its own (BACKUP, as in Redis 8.10).
//!
//! ```text
//!   Idle ─START─▶ Pending ──▶ Snapshotting ──▶ Incrementing ─SEAL─▶ Sealing ──▶ Sealed ─CLEANUP─▶ Idle
//!                    └─────────────┴── ABORT, an error ─┴───────────────┴──────▶ Failed ─START, CLEANUP─▶
//! ```

use std::path::PathBuf;

/// See the module.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Stage {
    /// There is none.
    #[default]
    Idle,
    /// Another snapshot is being taken.
    Pending,
    /// Its snapshot is being taken.
    Snapshotting,
    /// The snapshot is there; what changes since is in the append-only file.
    Incrementing,
    /// That is about to be added.
    Sealing,
    /// It is whole.
    Sealed,
    /// It was given up.
    Failed,
}

/// What is known of the backup.
#[derive(Debug, Clone, Default)]
pub struct Backup {
    /// How far it is.
    pub stage: Stage,
    /// Why it has failed.
    pub error: String,
    /// When it began, Unix time in seconds; 0 = it has not.
    pub began_s: i64,
    /// When it was whole.
    pub ended_s: i64,
    /// Its files, which do not change any more.
    pub files: Vec<PathBuf>,
}

impl Stage {
    /// What BACKUP STATUS says.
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
    /// Whether it has begun and is neither whole nor given up.
    pub fn is_under_way(&self) -> bool {
        !matches!(self.stage, Stage::Idle | Stage::Sealed | Stage::Failed)
    }

    /// Whether the append-only file must go on from the snapshot of the backup: it is neither ended nor written anew.
    pub fn needs_log(&self) -> bool {
        self.is_under_way() && self.stage != Stage::Pending
    }

    /// It is given up.
    pub fn fail(&mut self, reason: &str) {
        self.stage = Stage::Failed;
        reason.clone_into(&mut self.error);
        self.files.clear();
    }
}
