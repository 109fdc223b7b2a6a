//! Runs queries and index builds between requests, and answers the search requests of a cluster's nodes.

use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Wake};

use actix::{Context, Handler, Message};
use almandine_engine::cluster::search::Inquiry;
use almandine_engine::execution::search::Outgoing;
use almandine_engine::node::Node;
use almandine_journal::journal::{ReplyStatus, WriteBarrier};
use almandine_resources::moment::Moment;
use tokio::sync::Notify;

use super::ShardActor;
use super::graph_cache::Signals;
use super::handle::LocalEngine;
use crate::actors::reply_gate;
use crate::actors::task;

/// `SearchActor` carries it to its node, and `ShardActor` answers it.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Inquire(pub Inquiry);

#[derive(Default)]
struct Signal(Notify);

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// Takes at most one turn in each iteration of the event loop.
pub(super) async fn run(local: LocalEngine, graph_cache: Rc<Signals>) {
    let signal = Arc::<Signal>::default();
    local.with(|engine| engine.set_search_waker(signal.clone().into()));
    loop {
        signal.0.notified().await;
        let (answers, barriers) = local.with_barriers(|engine| {
            engine.start_batch(Moment::now());
            engine.continue_search()
        });
        if !answers.is_empty() {
            task::spawn(send(
                local.0.node.clone(),
                barriers.written.or(barriers.observed),
                answers,
            ));
        }
        graph_cache.search_turn.notify_one();
        tokio::task::yield_now().await;
    }
}

/// Drops the answers unless the writes before them are confirmed.
async fn send(node: Arc<Node>, barrier: Option<WriteBarrier>, answers: Vec<Outgoing>) {
    let status = || {
        barrier.map_or(ReplyStatus::Safe, |it| {
            node.journal.reply_status(node.params().durability(), it)
        })
    };
    let mut unregistered = barrier.filter(|_| status() == ReplyStatus::Pending);
    let settled = std::future::poll_fn(|task| {
        unregistered
            .take()
            .map(|it| reply_gate::wait(it, Some(task.waker())));
        match status() {
            ReplyStatus::Pending if !answers.iter().all(|it| it.0.is_canceled()) => Poll::Pending,
            other => Poll::Ready(other),
        }
    });
    if settled.await == ReplyStatus::Safe {
        answers
            .into_iter()
            .for_each(|(sender, answer)| drop(sender.send(answer.encode())));
    }
}

impl Handler<Inquire> for ShardActor {
    type Result = ();

    fn handle(&mut self, Inquire(inquiry): Inquire, _: &mut Context<Self>) {
        self.engine
            .in_batch(|engine| engine.accept_inquiry(&inquiry.request, inquiry.answer));
    }
}
