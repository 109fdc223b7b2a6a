//! The decisions that keep two sites in step. [`crate::topology::Site`] is the state that they change.
//!
//! Every node polls the other site, and passes each [`PollResult`] to its [`Coordinator`]. The Raft leader then proposes what
//! concerns the whole site, and each primary what concerns its shard. All proposals follow from the log and the latest
//! poll result, so any node can die at any step.

mod coordinator;
pub mod foreign;
mod lag;
mod marker;
mod pairing;
mod report;
mod settings;
mod settled;
mod switch;
#[cfg(test)]
mod tests;

pub use self::coordinator::{Coordinator, Local, SiteStatus};
pub use self::marker::Marker;
pub use self::report::{Mismatch, Position, Report, Summary};
pub use self::settings::parse_users;
use crate::id::ShardId;
use crate::replication_ids::History;
use crate::slot::SlotSet;
use crate::topology::{ExternalPrimary, PeerKind, PeerNode};

/// Starts the reason of a link that the other site rejects during the handshake.
pub const REFUSES_LINK: &str = "the other site refuses the link";
/// The error of a link whose source cannot be followed, even with an operator's consent.
pub const REUSED_ID: &str = "the source has resumed an older state under the same replication ID; it can be followed only after DEBUG CHANGE-REPL-ID on its primary";

/// What one poll has shown of the other site.
#[derive(Debug, Clone, Default)]
pub struct PollResult {
    /// When the poll started, on the monotonic clock.
    pub at_ms: u64,
    /// [`Site::next_claim_version`](crate::topology::Site::next_claim_version) at that time.
    pub claim_version: u64,
    /// The shards that have keys. `None` if the polled node's view may be stale.
    pub shards: Option<Vec<PeerShard>>,
    /// Set if the polled node is the primary of this shard's counterpart.
    pub sample: Option<Sample>,
    /// Set if the peer is Almandine. The remaining fields are for foreign sources.
    pub report: Option<Box<Report>>,
    pub kind: Option<PeerKind>,
    pub sentinels: Vec<ExternalPrimary>,
    /// The nodes that are in none of `shards`.
    pub idle_nodes: Vec<PeerNode>,
    /// Whether the counterpart's primary waits for its replicas in order to shut down.
    pub is_stopping: bool,
    /// The reply to ACL LIST.
    pub users: Option<Vec<Vec<u8>>>,
    /// The state that the counterpart's nodes were brought into before the sample was taken, or why they were not.
    pub fence: Option<Result<foreign::Fence, String>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerShard {
    pub id: ShardId,
    pub slots: SlotSet,
    /// The primary comes first.
    pub nodes: Vec<PeerNode>,
}

/// The state of a counterpart's primary.
#[derive(Debug, Clone)]
pub struct Sample {
    pub history: History,
    pub offset: u64,
    /// The slots of which it has all keys at `offset`.
    pub slots: SlotSet,
    /// Known for a foreign cluster.
    pub imports: Option<foreign::Imports>,
}

impl Sample {
    fn config_epoch(&self) -> Option<u64> {
        self.imports.map(|imports| imports.config_epoch)
    }

    /// Whether a stream that ends at `offset` has everything that was sampled.
    fn is_within(&self, history: &History, offset: u64) -> bool {
        offset >= self.offset
            && history.common_offset(offset, &self.history, self.offset) >= Some(self.offset)
    }

    fn contains(&self, history: &History, offset: u64) -> bool {
        self.offset >= offset
            && history.common_offset(offset, &self.history, self.offset) >= Some(offset)
    }
}
