//! Messages to and from `FailureDetectorActor`.

use actix::{Message, Recipient};
use almandine_cluster::driver::DetectorInput;
use almandine_cluster::failover::{Effect, ShutdownOutcome};

/// Sent by `ConfigActor` and `PrimaryLinkActor`. The former also sends the ticks, so that the thread wakes only once.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Detect(pub DetectorInput);

/// An effect that `ConfigActor` must carry out, or that changes the view which it publishes.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct DetectorReport(pub Effect);

/// Hands the primary role to another node before a shutdown. Sent by `NodeActor` through `ConfigActor`.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub enum PrepareShutdown {
    /// Starts the switchover, if this node is a primary.
    Start {
        /// Identifies the shutdown attempt in the reply.
        attempt: u64,
        /// The time limit for the switchover.
        timeout_ms: u64,
        reply_to: Recipient<ShutdownReady>,
    },
    /// Tells the peers that this node is about to exit, if it is still a primary.
    Announce {
        attempt: u64,
        /// The end of the replication stream. The node's files hold all writes before it.
        offset: u64,
        reply_to: Recipient<ShutdownReady>,
    },
    /// The shutdown was cancelled, so no reply is needed.
    Cancel,
}

/// The reply to [`PrepareShutdown`], with the result of that step.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct ShutdownReady {
    /// The shutdown attempt from the request.
    pub attempt: u64,
    pub outcome: ShutdownOutcome,
}
