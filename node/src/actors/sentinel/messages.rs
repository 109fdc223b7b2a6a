//! Messages that `SentinelActor` accepts.

use actix::Message;

/// The node's view of its replication group has changed. Sent by `ConfigActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct GroupViewChanged;
