//! The messages of `PubSubActor`.

use actix::{Message, Recipient};
use almandine_engine::cluster::publish_queue::Publish;
use almandine_engine::cluster::publish_queue::Reservation;

/// Clients of this node have published these messages. The `Reservation` counts them toward the queue limit. Sent by
/// the command thread.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Broadcast(pub Vec<Publish>, pub Reservation);

/// Clients of another node have published these messages. Sent to the command thread, which has the
/// subscriptions.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Published(pub Vec<Publish>);

/// The command thread has loaded its files. Sent by `ConfigActor`.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct DeliverTo(pub Recipient<Published>);
