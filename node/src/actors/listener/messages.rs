//! The messages that `NodeActor` sends to `ListenerActor` to replace its sockets.

use std::io;

use actix::Message;

use super::Sockets;

/// Closes the listener's copies of the sockets.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct StopAccepting;

/// Starts accepting on these sockets. If they could not be duplicated, the listener exits and is restarted.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Accept(pub io::Result<Sockets>);
