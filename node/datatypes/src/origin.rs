//! The source of a write.

/// Where the running commands come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// A client, or the node itself.
    Local,
    Primary,
    Aof,
    /// BACKUP REPLAY.
    Backup,
    /// The source of a slot migration. Clients cannot see these keys yet.
    Migration,
}

impl Origin {
    /// Whether the commands have run before, so that their nondeterministic parts are resolved.
    #[inline]
    pub fn is_replay(self) -> bool {
        self != Origin::Local
    }
}
