//! Log messages that report damage to the data, or a broken protocol. The simulator fails a trial that logs one, even if the nodes recover.

use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Alarm {
    AofGap,
    /// A replica has found that it differs from its primary.
    Mismatch,
    /// A primary has learned that of a replica.
    ReplicaMismatch,
    /// A peer has sent a frame that this release does not know.
    UnreadableFrame,
}

impl Alarm {
    pub const ALL: [Alarm; 4] = [
        Alarm::AofGap,
        Alarm::Mismatch,
        Alarm::ReplicaMismatch,
        Alarm::UnreadableFrame,
    ];
}

impl fmt::Display for Alarm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Alarm::AofGap => {
                "The AOF lacks the writes before this file; the dataset is incomplete and cannot resume replication"
            }
            Alarm::Mismatch => "This replica differs from its primary",
            Alarm::ReplicaMismatch => "A replica differs from its primary in its key counts",
            Alarm::UnreadableFrame => "Dropping a frame that cannot be decoded",
        })
    }
}
