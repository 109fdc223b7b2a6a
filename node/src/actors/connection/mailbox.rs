//! The engine's handle to the actor that owns a connection.

use actix::dev::ToEnvelope;
use actix::{Actor, Addr, Handler, Recipient};
use almandine_engine::clients::{AfterDelivery, Mailbox, Payload};
use almandine_journal::journal::WriteBarrier;

use super::ConnectionActor;
use super::messages::{Deliver, Kill, Move};

/// Implements [`Mailbox`] with actor messages.
#[derive(Debug)]
pub struct ActorMailbox {
    deliver: Recipient<Deliver>,
    kill: Recipient<Kill>,
    /// `None` for replication links, which do not move between threads.
    relocate: Option<Recipient<Move>>,
}

impl ActorMailbox {
    /// Creates the mailbox of a client connection.
    pub fn for_client(client: &Addr<ConnectionActor>) -> Box<dyn Mailbox> {
        Box::new(ActorMailbox {
            deliver: client.clone().recipient(),
            kill: client.clone().recipient(),
            relocate: Some(client.clone().recipient()),
        })
    }

    /// Creates the mailbox of a replication link.
    pub fn for_link<A>(link: &Addr<A>) -> Box<dyn Mailbox>
    where
        A: Actor + Handler<Deliver> + Handler<Kill>,
        A::Context: ToEnvelope<A, Deliver> + ToEnvelope<A, Kill>,
    {
        Box::new(ActorMailbox {
            deliver: link.clone().recipient(),
            kill: link.clone().recipient(),
            relocate: None,
        })
    }
}

impl Mailbox for ActorMailbox {
    fn deliver(&self, bytes: Payload, next: AfterDelivery, barrier: Option<WriteBarrier>) {
        self.deliver.do_send(Deliver::new(bytes, next, barrier));
    }

    fn kill(&self) {
        self.kill.do_send(Kill);
    }

    fn relocate(&self, worker: usize) {
        if let Some(relocate) = &self.relocate {
            relocate.do_send(Move { worker });
        }
    }
}
