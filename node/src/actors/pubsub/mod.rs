//! The subscriptions of the node. Started by `NodeActor` on the shard's thread, whose commands borrow the table directly;
//! everybody else publishes by message.

pub mod messages;

use std::cell::RefCell;
use std::rc::Rc;

use actix::{Actor, Context, Handler};
use almandine_engine::clients::Next;
use almandine_engine::others::pubsub::Subscriptions;

use self::messages::Publish;
use super::exit_guard::ExitGuard;

/// Mailbox; bounds `send` only.
const MAILBOX: usize = 4096;

/// See the module.
pub struct PubSubActor {
    subscriptions: Rc<RefCell<Subscriptions>>,
    _exit_guard: ExitGuard,
}

impl PubSubActor {
    /// Nobody listens yet.
    pub fn new(exit_guard: ExitGuard) -> Self {
        PubSubActor {
            subscriptions: Rc::default(),
            _exit_guard: exit_guard,
        }
    }

    /// For the shard of this thread.
    pub fn local(&self) -> Rc<RefCell<Subscriptions>> {
        self.subscriptions.clone()
    }
}

impl Actor for PubSubActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.set_mailbox_capacity(MAILBOX);
    }
}

impl Handler<Publish> for PubSubActor {
    type Result = usize;

    fn handle(
        &mut self,
        Publish {
            kind,
            channel,
            message,
        }: Publish,
        _: &mut Context<Self>,
    ) -> usize {
        self.subscriptions
            .borrow()
            .publish(kind, &channel, &message, &mut |client, bytes| {
                client.deliver(bytes.to_vec(), Next::Nothing, None);
            })
    }
}
