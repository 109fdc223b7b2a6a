//! The message handlers of `ConnectionActor`.
//!
//! `shards` are the handles to the command threads. A write barrier is the replication offset that must be durable
//! before output is sent.

use std::mem;
use std::sync::atomic::Ordering;

use actix::{ActorContext, AsyncContext, Context, Handler};
use almandine_engine::clients::{AfterDelivery, Payload};
use almandine_engine::process::moment::now_ms;
use almandine_engine::shard::{Progress, Requests, Stop};
use almandine_protocol::Batch;

use super::messages::{Deliver, Kill, Move};
use super::{ConnectionActor, State, consumed_bytes};
use crate::actors::shard::handle::ShardHandle;
use crate::actors::shard::messages::{BatchDone, BatchReply, RemoteBatch};

/// A batch that has finished or cannot continue yet.
struct StoppedBatch {
    buffer: Vec<u8>,
    batch: Batch,
    out: Vec<u8>,
    progress: Progress,
}

impl ConnectionActor {
    /// Sends a batch's replies and routes its remaining requests. Returns `None` if the batch was sent to another
    /// thread.
    fn continue_batch(&mut self, done: BatchDone, ctx: &mut Context<Self>) -> Option<StoppedBatch> {
        let BatchDone {
            buffer,
            batch,
            first,
            session,
            mut out,
            mut progress,
            mut barrier,
        } = done;
        let mut start = first;
        self.session = Some(session);
        loop {
            let session = self.session.as_mut()?;
            let (large, spliced) = (session.large_request.clone(), session.spliced.take());
            self.reply_all(&mut out, spliced, barrier);
            if progress.stop != Stop::OtherCommandThread || self.state != State::InFlight {
                return Some(StoppedBatch {
                    buffer,
                    batch,
                    out,
                    progress,
                });
            }
            out.clear();
            let requests = Requests {
                buffer: large.as_ref().map_or(&buffer, |large| &large.block),
                batch: &batch,
            };
            // A thread that ran none of the requests has refused the next one, which then goes to the first thread.
            let is_refused = progress.done == start;
            start = progress.done;
            self.remote_thread = self.command_thread_for(requests, start, is_refused);
            let mut session = self.session.take()?;
            match self.shards.get(self.remote_thread) {
                ShardHandle::Remote(link) => {
                    link.post(RemoteBatch {
                        buffer,
                        batch,
                        first: start,
                        session,
                        out,
                        reply_to: ctx.address().recipient(),
                    });
                    return None;
                }
                ShardHandle::Local(shard) => {
                    (progress, barrier, _) = shard.run(requests, start, &mut session, &mut out);
                    self.session = Some(session);
                }
            }
        }
    }

    /// Forwards the messages that arrived after the connection moved to a new actor on another worker thread.
    pub(super) fn forward(&mut self) {
        for message in mem::take(&mut self.late_messages) {
            self.client
                .deliver(message.bytes, message.next, message.barrier);
        }
    }
}

impl Handler<Deliver> for ConnectionActor {
    type Result = ();

    fn handle(&mut self, message: Deliver, _: &mut Context<Self>) {
        if self.state == State::Moved {
            return self.late_messages.push(message);
        }
        match message.next {
            AfterDelivery::Nothing => self.push_message(message.bytes, message.barrier),
            AfterDelivery::Resume | AfterDelivery::Close => {
                self.reply(&message.bytes, message.barrier)
            }
        }
        if let (Some(barrier), Some(session)) = (message.barrier, &mut self.session)
            && message.next != AfterDelivery::Nothing
        {
            session.last_write_offset = session.last_write_offset.max(barrier.offset);
        }
        match message.next {
            AfterDelivery::Nothing => {}
            AfterDelivery::Resume => self.resume(State::Blocked),
            AfterDelivery::Close => {
                self.state = State::Closing;
                self.wake();
            }
        }
    }
}

impl Handler<BatchReply> for ConnectionActor {
    type Result = ();

    fn handle(&mut self, BatchReply(done): BatchReply, ctx: &mut Context<Self>) {
        let ShardHandle::Remote(link) = self.shards.get(self.remote_thread).clone() else {
            return;
        };
        self.client.active_ms.store(now_ms(), Ordering::Relaxed);
        let Some(done) = self.continue_batch(done, ctx) else {
            return;
        };
        let session = self.session.as_mut();
        let large = session.and_then(|session| session.large_request.take());
        let used = consumed_bytes(&done.batch, done.progress.done);
        let end = consumed_bytes(&done.batch, done.batch.requests.len());
        if used < end {
            // Put the requests that did not run back into the query buffer. A large argument is stored ahead of the
            // rest of its request, so the original byte order must be restored if that request did not run.
            let rest = match large {
                Some(large) if used == 0 => large.to_wire_order(end),
                Some(large) => large.block[used..end].to_vec(),
                None => done.buffer[used..end].to_vec(),
            };
            self.query_buf.splice(..0, rest);
            self.parser.reset();
        }
        if self.state == State::InFlight {
            self.after_batch(done.progress, ctx);
            if done.progress.stop == Stop::OutputFull {
                self.state = State::Reading;
            }
        }
        self.needs_parse = !self.query_buf.is_empty();
        link.recycle(done.buffer, done.batch, done.out);
        self.wake();
    }
}

impl Handler<Kill> for ConnectionActor {
    type Result = ();

    fn handle(&mut self, _: Kill, ctx: &mut Context<Self>) {
        if self.state != State::Moved {
            return ctx.stop();
        }
        self.late_messages.push(Deliver::new(
            Payload::Owned(Vec::new()),
            AfterDelivery::Close,
            None,
        ));
    }
}

impl Handler<Move> for ConnectionActor {
    type Result = ();

    fn handle(&mut self, request: Move, _: &mut Context<Self>) {
        if self.state != State::Detaching && self.state != State::Moved {
            self.pending_move = Some(request);
            self.wake();
        }
    }
}
