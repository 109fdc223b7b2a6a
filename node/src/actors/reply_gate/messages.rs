//! Messages that `ReplyGateActor` accepts.

use actix::Message;

/// A journal watermark has advanced, or the durability requirement has changed. Sent by
/// [`ReplyGates::notify`](super::ReplyGates::notify).
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Advanced;
