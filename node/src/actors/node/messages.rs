//! The shutdown message of `NodeActor`.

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
