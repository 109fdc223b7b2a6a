//! The sessions of one link. They last only while the node acts as the primary without interruption.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};

use almandine_cluster::id::ShardId;
use almandine_cluster::planted::Bug;
use almandine_engine::clients::session::Session;
use almandine_engine::clients::{AfterDelivery, Mailbox, Payload};
use almandine_engine::execution::Requests;
use almandine_engine::execution::requests::forwarded::Step;
use almandine_engine::node::Node;
use almandine_engine::stats::bump;
use almandine_forwarding::wire::{
    Access, Answer, Attach, AttachmentId, Batch, End, Event, Obstacle, Outcome, REVISION,
    REVISION_QUERY, Request, Response, Status,
};
use almandine_journal::journal::WriteBarrier;
use almandine_protocol::{Limits, Parser};
use bytes::Bytes;
use tokio::sync::mpsc;
use tokio_util::either::Either;

use super::outbox::{Held, Outbox};
use super::transport::{Delivery, InTransit};
use crate::actors::connection::{wait_for_fetch, wait_for_unpause, yield_to_runtime};
use crate::actors::shard::YIELDS_PER_TURN;
use crate::actors::shard::handle::LocalEngine;
use crate::actors::task::{self, AbortOnDrop};

/// Requests handled before other tasks get a turn.
const REQUESTS_PER_TURN: usize = 256;
/// A larger reply closes its client, because it might not fit into a message.
const REPLIES_MAX: usize = 2 << 30;
/// A message closes its receiver if the link has this many unsent bytes.
const BACKLOG_MAX: usize = 512 << 20;

pub(super) struct Sessions {
    node: Arc<Node>,
    engine: LocalEngine,
    sessions: BTreeMap<AttachmentId, Hosted>,
    requests: VecDeque<Request>,
    requests_charge: InTransit,
    parsed: almandine_protocol::Batch,
    outbox: Outbox,
    signaller: mpsc::UnboundedSender<(AttachmentId, Signal)>,
    signals: mpsc::UnboundedReceiver<(AttachmentId, Signal)>,
    waker: Waker,
    /// The shard and the acknowledgement epoch that the sessions belong to.
    acting_primary: Option<(ShardId, u64)>,
    /// The journal offset at the end of the last turn.
    offset: u64,
    /// The attachments with a long request, each with a journal offset before its batch.
    running: BTreeMap<AttachmentId, u64>,
    /// The attachments that have ended in this turn. The entry node hears of them at the end of the turn, so that a batch
    /// which is read meanwhile is not left in doubt.
    dropped: BTreeMap<AttachmentId, Dropped>,
    /// The last status sent. `None` if the entry node waits for one.
    reported: Option<Option<Status>>,
    is_status_due: bool,
    is_closed: bool,
    /// The iterations of the event loop that are still left to other tasks, after a batch has run for a whole turn.
    yields_left: u8,
    /// Whether the entry node belongs to the other site.
    is_remote: bool,
}

struct Hosted {
    session: Box<Session>,
    waiting: Option<Waiting>,
    /// Messages that wait for a long request, because an invalidation must not overtake the earlier replies of its batch.
    deferred: Vec<Signal>,
}

/// A batch that has not started.
struct Waiting {
    batch: Batch,
    /// It waits for cold values or a token check otherwise.
    is_paused: bool,
    /// Signals when to try again.
    _retry: AbortOnDrop,
}

#[derive(Default)]
struct Dropped {
    has_unstarted_batch: bool,
    obstacle: Option<Obstacle>,
}

#[derive(Debug)]
enum Signal {
    Deliver(Payload, AfterDelivery, Option<WriteBarrier>),
    Kill,
    Retry,
}

#[derive(Debug)]
struct Signaller(AttachmentId, mpsc::UnboundedSender<(AttachmentId, Signal)>);

impl Signaller {
    fn send(&self, signal: Signal) {
        // A closed link has no sessions.
        let _ = self.1.send((self.0, signal));
    }
}

impl Mailbox for Signaller {
    fn deliver(&self, bytes: Payload, next: AfterDelivery, barrier: Option<WriteBarrier>) {
        self.send(Signal::Deliver(bytes, next, barrier));
    }

    fn kill(&self) {
        self.send(Signal::Kill);
    }

    /// A forwarded session stays on the command thread.
    fn relocate(&self, _: usize) {}
}

impl Sessions {
    pub(super) fn new(node: Arc<Node>, requests: Vec<Request>, is_remote: bool) -> Sessions {
        let (signaller, signals) = mpsc::unbounded_channel();
        Sessions {
            offset: node.journal.offset(),
            node,
            engine: LocalEngine::current().expect("`OwnerActor` runs on the command thread"),
            sessions: BTreeMap::new(),
            requests: requests.into(),
            requests_charge: InTransit::default(),
            parsed: almandine_protocol::Batch::default(),
            outbox: Outbox::default(),
            signaller,
            signals,
            waker: Waker::noop().clone(),
            acting_primary: None,
            running: BTreeMap::new(),
            dropped: BTreeMap::new(),
            reported: None,
            is_status_due: false,
            is_closed: false,
            yields_left: 0,
            is_remote,
        }
    }

    /// Does what can be done without waiting. Returns `Ready` when the link has closed.
    pub(super) fn turn(
        &mut self,
        receiver: &mut mpsc::Receiver<Delivery<Request>>,
        task: &mut Context<'_>,
    ) -> Poll<()> {
        if self.is_closed || (receiver.is_closed() && self.outbox.is_full()) {
            return Poll::Ready(());
        }
        self.waker.clone_from(task.waker());
        self.release();
        let served = self.check_acting_primary();
        if let Poll::Ready(Some((attachment, signal))) = self.signals.poll_recv(task) {
            self.on_signal(attachment, signal);
            // The waker is registered only while the queue is empty.
            task.waker().wake_by_ref();
        }
        self.handle_signals();
        for handled in 0.. {
            if self.outbox.is_full() {
                break;
            } else if handled == REQUESTS_PER_TURN || self.yields_left > 0 {
                self.yields_left = self.yields_left.saturating_sub(1);
                yield_to_runtime(task);
                break;
            } else if let Some(request) = self.requests.pop_front() {
                self.on_request(request);
                // An invalidation must not arrive after the reply to a later read.
                self.handle_signals();
            } else {
                self.requests_charge.set(0);
                match receiver.poll_recv(task) {
                    Poll::Ready(Some(Delivery { messages, charge })) => {
                        (self.requests, self.requests_charge) = (messages.into(), charge);
                    }
                    Poll::Ready(None) => return Poll::Ready(()),
                    Poll::Pending => break,
                }
            }
        }
        self.release();
        // The status must come later, because it vouches for the batches of all attachments that have not ended.
        if !self.dropped.is_empty() {
            self.report_dropped(served.is_some());
        }
        self.offset = self.node.journal.offset();
        self.report_status(served);
        Poll::Pending
    }

    /// Drops the sessions if the node has stopped acting as their primary. Returns its shard and epoch if it is one.
    fn check_acting_primary(&mut self) -> Option<(ShardId, u64)> {
        let ((served, ack_epoch), _) = self
            .engine
            .in_batch(|engine| (engine.core.served_shard(), engine.core.ack_epoch()));
        let acting_primary = served.map(|(shard, _)| (shard, ack_epoch));
        if std::mem::replace(&mut self.acting_primary, acting_primary) != acting_primary {
            // A node that is still the primary has given up on its replicas.
            self.drop_all(Some(Obstacle::Replicas));
            self.offset = self.offset.min(self.node.journal.offset());
        }
        served
    }

    fn report_dropped(&mut self, is_primary: bool) {
        for request in &self.requests {
            if let Request::Batch(attachment, _) = request
                && let Some(dropped) = self.dropped.get_mut(attachment)
            {
                dropped.has_unstarted_batch = true;
            }
        }
        for (attachment, dropped) in std::mem::take(&mut self.dropped) {
            let obstacle = dropped.obstacle.filter(|_| is_primary);
            let end = obstacle.map_or(Event::Dropped, Event::Unconfirmed);
            self.outbox
                .send(attachment, dropped.has_unstarted_batch.then(not_run));
            self.outbox.send(attachment, Some(end));
        }
    }

    fn report_status(&mut self, served: Option<(ShardId, u64)>) {
        let known = self
            .reported
            .map(|status| status.map(|status| (status.shard, status.epoch)));
        if std::mem::take(&mut self.is_status_due) || known != Some(served) {
            let answered = self
                .running
                .values()
                .copied()
                .chain(self.outbox.oldest())
                .fold(self.offset, u64::min);
            let status = served.map(|(shard, epoch)| Status {
                shard,
                epoch,
                answered,
            });
            if self.reported.replace(status) != Some(status) {
                self.outbox.ready.push(Response::Status(status));
            }
        }
    }

    fn on_request(&mut self, request: Request) {
        match request {
            Request::Hello(_) | Request::Probe => self.reported = None,
            Request::Attach(attachment, attach) => self.attach(attachment, *attach),
            Request::Batch(attachment, batch) => match self.dropped.get_mut(&attachment) {
                Some(dropped) => dropped.has_unstarted_batch = true,
                None => self.run(attachment, batch),
            },
            request if request == REVISION_QUERY => {
                self.outbox.ready.push(Response::Revision(REVISION));
            }
            Request::Interrupt(attachment) => {
                if let Some(Hosted {
                    session, waiting, ..
                }) = self.sessions.get(&attachment)
                    && (waiting.as_ref().is_some_and(|it| it.is_paused)
                        || self
                            .engine
                            .with(|engine| engine.core.withdraw_forwarded(session.id()))
                            .0)
                {
                    self.disconnect(attachment);
                }
            }
            Request::Detach(attachment) => {
                self.remove(attachment);
                self.outbox.discard(attachment);
            }
        }
    }

    fn attach(&mut self, attachment: AttachmentId, mut attach: Attach) {
        // The other site can vouch for the certificate of a client only if the sites use TLS.
        if self.is_remote && !self.node.params().standby_tls {
            attach.identity.tls.iter_mut().for_each(Vec::clear);
        }
        if self.acting_primary.is_none() || self.sessions.contains_key(&attachment) {
            return self.drop_session(attachment, None);
        }
        let mailbox = Box::new(Signaller(attachment, self.signaller.clone()));
        let (Some(session), _) = self
            .engine
            .with(|engine| engine.core.attach_forwarded(attach, mailbox))
        else {
            return self.disconnect(attachment);
        };
        self.sessions.insert(
            attachment,
            Hosted {
                session: Box::new(session),
                waiting: None,
                deferred: Vec::new(),
            },
        );
        self.queue(
            attachment,
            Some(Event::Attached(self.node.journal.history().id())),
            None,
        );
    }

    fn run(&mut self, attachment: AttachmentId, mut batch: Batch) {
        let Some(Hosted {
            session, waiting, ..
        }) = self.sessions.get_mut(&attachment)
        else {
            return;
        };
        if let Some(extras) = batch
            .extras
            .as_mut()
            .filter(|_| Bug::IgnoredReceipt.is_planted())
        {
            extras.doubt = None;
        }
        let buffer = batch.requests.clone();
        if Parser::default()
            .parse(&buffer, &Limits::STREAM, &mut self.parsed)
            .is_err()
        {
            return self.disconnect(attachment);
        }
        let requests = Requests {
            buffer: &buffer,
            batch: &self.parsed,
        };
        let (step, barrier) = self.engine.run_forwarded(&mut batch, requests, session);
        let ready = match step {
            Step::Answered {
                answer,
                is_turn_over,
            } => {
                if is_turn_over {
                    self.yields_left = YIELDS_PER_TURN;
                }
                let read = (0..answer.outcome.count.min(requests.len())).map(|i| requests.size(i));
                bump(&session.client.bytes_in, read.sum::<usize>() as u64);
                if batch.extras.is_some() {
                    // The messages that a restored session has missed precede its replies.
                    self.handle_signals();
                }
                return self.answer(attachment, answer, barrier);
            }
            Step::Blocked(streams) => {
                if streams.is_none() {
                    self.running.insert(attachment, self.offset);
                }
                return self.queue(attachment, streams.map(Event::Blocked), barrier);
            }
            Step::Busy => {
                self.running.insert(attachment, self.offset);
                self.outbox.send(attachment, Some(Event::Busy));
                return self.queue(attachment, None, barrier);
            }
            Step::Paused => Either::Left(wait_for_unpause(self.node.clone(), session.id())),
            Step::Fetching => Either::Right(wait_for_fetch(session)),
        };
        let signaller = Signaller(attachment, self.signaller.clone());
        let is_paused = matches!(ready, Either::Left(_));
        let retry = task::spawn(async move {
            ready.await;
            signaller.send(Signal::Retry);
        });
        *waiting = Some(Waiting {
            batch,
            is_paused,
            _retry: AbortOnDrop(retry),
        });
    }

    fn answer(&mut self, attachment: AttachmentId, answer: Answer, barrier: Option<WriteBarrier>) {
        let Some(Hosted {
            session, deferred, ..
        }) = self.sessions.get_mut(&attachment)
        else {
            return;
        };
        let deferred = std::mem::take(deferred);
        if answer.outcome.replies.len() > REPLIES_MAX {
            return self.disconnect(attachment);
        }
        bump(
            &session.client.bytes_out,
            answer.outcome.replies.len() as u64,
        );
        if matches!(answer.end, End::Close | End::Refused) {
            self.remove(attachment);
        }
        self.queue(attachment, Some(Event::Answer(answer)), barrier);
        self.running.remove(&attachment);
        deferred
            .into_iter()
            .for_each(|signal| self.on_signal(attachment, signal));
    }

    fn handle_signals(&mut self) {
        while let Ok((attachment, signal)) = self.signals.try_recv() {
            self.on_signal(attachment, signal);
        }
    }

    fn on_signal(&mut self, attachment: AttachmentId, signal: Signal) {
        let Some(Hosted {
            session,
            waiting,
            deferred,
        }) = self.sessions.get_mut(&attachment)
        else {
            return;
        };
        let (bytes, next, barrier) = match signal {
            Signal::Deliver(_, AfterDelivery::Nothing, _)
                if self.running.contains_key(&attachment) =>
            {
                return deferred.push(signal);
            }
            Signal::Deliver(bytes, next, barrier) => (bytes, next, barrier),
            Signal::Kill => return self.disconnect(attachment),
            Signal::Retry => {
                return self.requests.extend(
                    waiting
                        .take()
                        .map(|it| Request::Batch(attachment, it.batch)),
                );
            }
        };
        // The entry node counts the output against `maxmemory-clients`.
        session.client.buffer_memory.store(0, Ordering::Relaxed);
        let offset = barrier.map_or_else(|| self.node.journal.offset(), |barrier| barrier.offset);
        match next {
            AfterDelivery::Nothing if self.outbox.bytes() > BACKLOG_MAX => {
                self.disconnect(attachment)
            }
            AfterDelivery::Nothing => {
                bump(&session.client.bytes_out, bytes.len() as u64);
                self.queue(
                    attachment,
                    Some(Event::Push(offset, Bytes::from_owner(bytes))),
                    barrier,
                );
            }
            AfterDelivery::Resume => match self
                .engine
                .with(|engine| engine.core.complete_forwarded(session, &bytes, offset))
                .0
            {
                Some(answer) => self.answer(attachment, answer, barrier),
                None => self.drop_session(attachment, None),
            },
            AfterDelivery::Close => self.drop_session(attachment, None),
        }
    }

    fn queue(
        &mut self,
        attachment: AttachmentId,
        event: Option<Event>,
        barrier: Option<WriteBarrier>,
    ) {
        let since = self
            .running
            .get(&attachment)
            .copied()
            .unwrap_or(self.offset);
        self.outbox.push(
            Held {
                attachment,
                event,
                barrier,
                since,
            },
            &self.waker,
        );
    }

    fn release(&mut self) {
        while let Some((unconfirmed, obstacle)) = self.outbox.release(&self.node) {
            self.drop_session(unconfirmed, Some(obstacle));
        }
    }

    fn remove(&mut self, attachment: AttachmentId) -> Option<Hosted> {
        self.running.remove(&attachment);
        let hosted = self.sessions.remove(&attachment)?;
        self.engine
            .with(|engine| engine.core.detach_forwarded(hosted.session.id()));
        Some(hosted)
    }

    /// Closes the client after its pending output.
    fn disconnect(&mut self, attachment: AttachmentId) {
        self.remove(attachment);
        self.queue(attachment, Some(Event::Closed), None);
    }

    /// Makes the entry node attach the session again, here or elsewhere.
    fn drop_session(&mut self, attachment: AttachmentId, obstacle: Option<Obstacle>) {
        let has_unstarted_batch = self
            .remove(attachment)
            .is_some_and(|it| it.waiting.is_some());
        self.outbox.discard(attachment);
        self.dropped.insert(
            attachment,
            Dropped {
                has_unstarted_batch,
                obstacle,
            },
        );
    }

    fn drop_all(&mut self, obstacle: Option<Obstacle>) {
        while let Some((&attachment, _)) = self.sessions.first_key_value() {
            self.drop_session(attachment, obstacle);
        }
    }

    /// Ends the link. None of its requests runs after this.
    pub(super) fn close(&mut self) {
        self.is_closed = true;
        self.drop_all(None);
        self.waker.wake_by_ref();
    }

    pub(super) fn request_status(&mut self) {
        self.is_status_due = true;
    }

    pub(super) fn has_responses(&self) -> bool {
        !self.outbox.ready.is_empty()
    }

    pub(super) fn take_responses(&mut self, task: &mut Context<'_>) -> Delivery<Response> {
        if self.outbox.is_full() {
            yield_to_runtime(task);
        }
        self.outbox.take()
    }
}

/// The answer to a batch whose session has ended before it could start.
fn not_run() -> Event {
    Event::Answer(Answer {
        outcome: Outcome::default(),
        end: End::Unavailable,
        offset: 0,
        has_written: false,
        access: Access::None,
    })
}
