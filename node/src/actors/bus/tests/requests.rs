//! Requests between two buses.

use futures_channel::oneshot;

use super::*;
use crate::actors::bus::channel::{Accept, Incoming, Service};
use crate::actors::bus::requests::{Chunks, Client, QUEUE_MAX, Request, serve};

/// Forwards the requests that it receives to the test.
struct Server(UnboundedSender<Request>);

impl Actor for Server {
    type Context = Context<Self>;
}

impl Handler<Incoming> for Server {
    type Result = ();

    fn handle(&mut self, incoming: Incoming, _: &mut Context<Self>) {
        let received = self.0.clone();
        serve(incoming, move |request| drop(received.send(request)));
    }
}

struct Pair {
    client: Client,
    server: Node,
    received: UnboundedReceiver<Request>,
}

impl Pair {
    fn start() -> Pair {
        let server = Node::start(settings(B));
        let (sender, received) = unbounded_channel();
        server
            .bus
            .do_send(Accept(Service::Search, Server(sender).start().recipient()));
        let client = Client::new(Node::start(settings(A)).channels, Service::Search);
        Pair {
            client,
            server,
            received,
        }
    }

    fn send(&mut self, byte: u8) -> oneshot::Receiver<Chunks> {
        let (answer, answered) = oneshot::channel();
        let address = self.server.address.clone();
        let body = vec![byte];
        self.client
            .send(DialOnce { peer: B, address }, Request { body, answer });
        answered
    }
}

#[test]
fn answers_overtake_and_cancellation_reaches_the_peer() {
    let test = async {
        let mut pair = Pair::start();
        drop(pair.send(0));
        let slow = pair.send(1);
        let quick = pair.send(2);
        let mut first = pair.received.recv().await.unwrap();
        let second = pair.received.recv().await.unwrap();
        second.answer.send(vec![second.body]).unwrap();
        assert_eq!(quick.await.unwrap(), [[2]]);
        assert!(!first.answer.is_canceled());
        drop(slow);
        first.answer.cancellation().await;
    };
    run(async { timeout(TIMEOUT, test).await.unwrap() });
}

#[test]
fn a_full_queue_fails_only_the_excess_request() {
    run(async {
        let mut pair = Pair::start();
        let queued = Vec::from_iter((0..QUEUE_MAX).map(|_| pair.send(1)));
        assert!(pair.send(2).try_recv().is_err());
        assert!(
            queued
                .into_iter()
                .all(|mut answer| answer.try_recv() == Ok(None))
        );
    });
}
