//! Messages for `ReplyGateActor`, which holds replies until writes are durable.

use actix::Message;

/// The written, fsynced or replicated offset has advanced, or the durability requirement has changed. Sent by
/// [`ReplyGates::notify`](super::ReplyGates::notify).
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Advanced;
