//! The messages that `NodeActor` accepts from the engine and from signal handlers.

use actix::Message;
use almandine_engine::node::effects::{Rebind, Shutdown};

/// Starts or aborts a graceful shutdown. Sent by signal handlers and SHUTDOWN.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct ShutdownRequest(pub Shutdown);

/// Moves the client ports. Sent for CONFIG SET.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct RebindRequest(pub Rebind);

/// Stores the memory limit that the node has inherited, or that it has none any more.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct SaveInheritedLimit;
