//! The shutdown message of `NodeActor`.

use actix::Message;
use almandine_engine::node::effects::Shutdown;

/// Starts or aborts a graceful shutdown. Sent by signal handlers and SHUTDOWN.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct ShutdownRequest(pub Shutdown);
