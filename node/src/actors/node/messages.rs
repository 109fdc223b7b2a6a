//! What the `NodeActor` is told.

use actix::Message;
use almandine_engine::node::orders::Shutdown;

/// Stop the node in order, or do not after all. Sent by signals and by SHUTDOWN.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct End(pub Shutdown);
