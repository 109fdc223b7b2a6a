//! The entry node's side of the endpoint, as one state machine for each client.
//!
//! ```text
//!   bytes ──▶ backlog.rs ──▶ plan.rs ──┬───────────────▶ lane.rs ──▶ Routes ──▶ owners
//!                                      └─▶ scatter.rs ──▶   │
//!   bytes ◀── relay/ ◀────────────────────── merge.rs ◀─────┴──▶ session.rs, scripts.rs
//! ```
//!
//! Architecture invariant: this crate has no socket, thread, clock or RNG, so the same events produce the same decisions.

mod backlog;
pub mod foreign;
mod lane;
mod maintenance;
mod merge;
mod messages;
mod output;
mod pending;
mod plan;
mod relay;
mod scatter;
mod scripts;
mod session;
mod stall;

use almandine_cluster::id::ShardId;
use almandine_cluster::slot::Slot;
use almandine_forwarding::wire::{Attach, AttachmentId, Batch};

pub use self::output::{Piece, SHARED_BYTES_MIN};
pub use self::pending::PendingChannels;
pub use self::relay::Relay;
pub use self::scripts::ScriptPool;
pub use self::stall::Timeouts;

/// The topology as the entry node knows it, and its links to the owners.
pub trait Routes {
    fn owner(&self, slot: Slot) -> Option<ShardId>;

    /// Returns the slot of all keys in `db`, if it is whole.
    fn whole_database(&self, db: usize) -> Option<Slot>;

    /// Whether each shard delivers the messages that are published on it, and its next primary fills a gap. Otherwise the
    /// home shard delivers all.
    fn journals_messages(&self) -> bool;

    /// Returns the shards that own slots, each with the digest of its slots. The owner of the lowest slot, called the
    /// *home* shard, comes first.
    fn layout(&self) -> &[(ShardId, u64)];

    /// Returns the shard's primary if it accepts batches, on `attachment` if there is one. Otherwise
    /// [`Relay::advance`] is called again once that may have changed, or the shard is found to be down.
    fn ready(&mut self, shard: ShardId, attachment: Option<AttachmentId>) -> Option<Owner>;

    /// Whether the shard is known to have no primary within reach. One that is being dialled is not down.
    fn is_down(&self, shard: ShardId) -> bool;

    /// Counts the primaries that were replaced without a switchover.
    fn lost_primaries(&self) -> u64;

    /// Attaches the session to a shard that is ready.
    fn attach(&mut self, shard: ShardId, attach: Attach) -> AttachmentId;

    fn send(&mut self, attachment: AttachmentId, batch: Batch);

    fn interrupt(&mut self, attachment: AttachmentId);

    fn count(&mut self, incident: Incident);
}

/// A primary that accepts batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Owner {
    pub epoch: u64,
    pub kind: OwnerKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OwnerKind {
    Almandine,
    /// The adapter for Redis and Valkey. Of the supplement of a batch it knows only the scripts.
    Foreign,
}

/// What operators can count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Incident {
    /// A batch of writes lost its owner.
    Retried,
    /// Such a batch was answered from a receipt.
    Replayed,
    /// Its result could not be found out.
    Uncertain,
    /// Requests failed after waiting for `endpoint-timeout`.
    TimedOut,
}
