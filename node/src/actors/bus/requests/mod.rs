//! Concurrent requests over a channel, with bounded queues and cancellation. Requests and answers are opaque bytes.
//!
//! The caller cancels a request by dropping the receiver of its answer; the peer's handler then sees its own sender
//! cancelled. A request that is lost or over a limit has its sender dropped, or gets an answer without chunks.

mod wire;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use futures_channel::oneshot;
use tokio::sync::mpsc;
use tracing::debug;

use self::wire::{KEEPALIVE, read, write};
use super::channel::{Bus, Incoming, Service};
use super::messages::DialOnce;
use crate::actors::task::{self, AbortOnDrop};

/// The interval of keepalives, and of cancelling the requests that no task waits for.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// The most entries in each queue of a channel: unsent requests, unanswered requests and unsent answers.
pub(super) const QUEUE_MAX: usize = 16_384;

pub type Chunks = Vec<Vec<u8>>;

pub struct Request {
    /// Must not be empty, which means cancellation on the wire.
    pub body: Vec<u8>,
    pub answer: oneshot::Sender<Chunks>,
}

/// Sends the requests of one service, over one channel for each peer.
pub struct Client {
    bus: Bus,
    service: Service,
    queues: BTreeMap<DialOnce, mpsc::Sender<Request>>,
}

impl Client {
    pub fn new(bus: Bus, service: Service) -> Client {
        Client {
            bus,
            service,
            queues: BTreeMap::new(),
        }
    }

    /// Queues a request, and dials the peer if it has no channel.
    pub fn send(&mut self, to: DialOnce, request: Request) {
        self.queues.retain(|_, queue| !queue.is_closed());
        let queue = self.queues.entry(to).or_insert_with_key(|to| {
            let (queue, requests) = mpsc::channel(QUEUE_MAX);
            let sending = send_all(self.bus.clone(), self.service, to.clone(), requests);
            spawn(self.service, sending);
            queue
        });
        // A full queue drops the request, which notifies the caller.
        let _ = queue.try_send(request);
    }
}

/// Passes each request of an inbound channel to `handler`, and sends the answers in the order that they finish.
pub fn serve(incoming: Incoming, handler: impl Fn(Request) + 'static) {
    spawn(incoming.service, answer_all(incoming, handler));
}

fn spawn(service: Service, connection: impl Future<Output = io::Result<()>> + 'static) {
    task::spawn(async move {
        if let Err(error) = connection.await {
            debug!(%error, "{service:?} connection closed");
        }
    });
}

async fn send_all(
    bus: Bus,
    service: Service,
    to: DialOnce,
    mut requests: mpsc::Receiver<Request>,
) -> io::Result<()> {
    let mut channel = bus.dial(service, to).await?;
    let waiting = RefCell::new(BTreeMap::new());
    let sending = async {
        let mut ticket = KEEPALIVE;
        let mut sweeps = tokio::time::interval(SWEEP_INTERVAL);
        loop {
            tokio::select! {
                Some(Request { body, answer }) = requests.recv() => {
                    if !answer.is_canceled() && waiting.borrow().len() < QUEUE_MAX {
                        ticket += 1;
                        waiting.borrow_mut().insert(ticket, answer);
                        write(&mut channel.writer, ticket, vec![body]).await?;
                    }
                }
                _ = sweeps.tick() => {
                    let cancelled = take_cancelled(&mut waiting.borrow_mut());
                    for ticket in cancelled.into_iter().chain([KEEPALIVE]) {
                        write(&mut channel.writer, ticket, Vec::new()).await?;
                    }
                }
            }
        }
    };
    let receiving = async {
        loop {
            let (ticket, chunks) = read(&mut channel.reader).await?;
            if let Some(answer) = waiting.borrow_mut().remove(&ticket) {
                // The caller may have cancelled since the last sweep.
                let _ = answer.send(chunks);
            }
        }
    };
    tokio::select! {
        result = sending => result,
        result = receiving => result,
    }
}

fn take_cancelled(waiting: &mut BTreeMap<u64, oneshot::Sender<Chunks>>) -> Vec<u64> {
    let cancelled = waiting.extract_if(.., |_, answer| answer.is_canceled());
    cancelled.map(|(ticket, _)| ticket).collect()
}

async fn answer_all(incoming: Incoming, handler: impl Fn(Request)) -> io::Result<()> {
    let mut channel = incoming.open()?;
    let (finished, mut answers) = mpsc::channel(QUEUE_MAX);
    // Dropping an entry cancels its request.
    let running = RefCell::new(BTreeMap::new());
    let receiving = async {
        loop {
            let (ticket, mut chunks) = read(&mut channel.reader).await?;
            running.borrow_mut().remove(&ticket);
            let Some(body) = chunks.pop().filter(|_| running.borrow().len() < QUEUE_MAX) else {
                let queued = finished.send((ticket, Vec::new())).await;
                queued.map_err(io::Error::other)?;
                continue;
            };
            let (answer, answered) = oneshot::channel();
            handler(Request { body, answer });
            let finished = finished.clone();
            let task = task::spawn(async move {
                let chunks = answered.await.unwrap_or_default();
                finished.send((ticket, chunks)).await
            });
            running.borrow_mut().insert(ticket, AbortOnDrop(task));
        }
    };
    let sending = async {
        while let Some((ticket, chunks)) = answers.recv().await {
            running.borrow_mut().remove(&ticket);
            write(&mut channel.writer, ticket, chunks).await?;
        }
        Ok(())
    };
    tokio::select! {
        result = sending => result,
        result = receiving => result,
    }
}
