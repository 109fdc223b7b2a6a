//! The engine's handle to the actor that owns a connection.

use actix::dev::ToEnvelope;
use actix::{Actor, Addr, Handler, Recipient};
use almandine_engine::clients::{Mailbox, Next, Payload};
use almandine_engine::journal::Awaited;

use super::ConnectionActor;
use super::messages::{Deliver, Kill, Move};

/// Implements [`Mailbox`] with actor messages.
#[derive(Debug)]
pub struct Mail {
    deliver: Recipient<Deliver>,
    kill: Recipient<Kill>,
    /// `None` for replication links, which do not move between threads.
    relocate: Option<Recipient<Move>>,
}

impl Mail {
    /// Creates the mailbox of a client connection.
    pub fn of_client(client: &Addr<ConnectionActor>) -> Box<dyn Mailbox> {
        Box::new(Mail {
            deliver: client.clone().recipient(),
            kill: client.clone().recipient(),
            relocate: Some(client.clone().recipient()),
        })
    }

    /// Creates the mailbox of a replication link.
    pub fn of_link<A>(link: &Addr<A>) -> Box<dyn Mailbox>
    where
        A: Actor + Handler<Deliver> + Handler<Kill>,
        A::Context: ToEnvelope<A, Deliver> + ToEnvelope<A, Kill>,
    {
        Box::new(Mail {
            deliver: link.clone().recipient(),
            kill: link.clone().recipient(),
            relocate: None,
        })
    }
}

impl Mailbox for Mail {
    fn deliver(&self, bytes: Payload, next: Next, awaits: Option<Awaited>) {
        self.deliver.do_send(Deliver::new(bytes, next, awaits));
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
