//! Messages that `SentinelActor` accepts.
//!
//! A replication group is a primary and its replicas with automatic failover, outside cluster mode.

use actix::Message;

/// The node's view of its replication group has changed. Sent by `ConfigActor`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct GroupViewChanged;
