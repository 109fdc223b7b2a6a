//! Messages that `ReplicationActor` accepts.

use actix::Message;
use almandine_engine::node::effects::Migrate;

/// The node has a different primary, or none. Sent by the command thread after it has changed the role.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct RoleChanged;

/// This node has taken its primary's replication ID in a resync, so its own replicas must reconnect. Sent by
/// `PrimaryLinkActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct ReplicationIdChanged;

/// Requests acknowledgements from the replicas. Sent by WAIT and during a shutdown.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct RequestAcks;

/// Moves keys to another server. Sent by the command thread that ran MIGRATE, which then receives
/// [`Migrated`](crate::actors::shard::messages::Migrated).
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct MoveKeys(pub Migrate);

/// A failover is waiting for its target to catch up. Sent by the command thread that ran FAILOVER.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct FailOver;

/// Notifies the primary immediately that this replica is shutting down. Sent by `NodeActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct AnnounceShutdown;

/// An operator has requested a comparison or a resync, or the known mismatch has changed. Sent by the command thread and
/// by `PrimaryLinkActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct VerificationChanged;
