//! The message handlers of `ConnectionActor`.

use std::mem;
use std::sync::atomic::Ordering;

use actix::{ActorContext, Context, Handler};
use almandine_engine::clients::{AfterDelivery, Payload};
use almandine_resources::moment::now_ms;

use super::messages::{Deliver, Kill, Move};
use super::{ConnectionActor, State, consumed_bytes};
use crate::actors::shard::messages::{BatchReply, RemoteBatch};

impl ConnectionActor {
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
        // A batch may return later than a message that the shard sent after it. Its replies must not be lost.
        let closes_early = self.state == State::InFlight && message.next == AfterDelivery::Close;
        if self.state == State::Moved || closes_early {
            return self.late_messages.push(message);
        }
        match message.next {
            AfterDelivery::Nothing => self.push_message(message.bytes, message.barrier),
            AfterDelivery::Resume | AfterDelivery::Close => {
                self.reply(&message.bytes, message.barrier)
            }
        }
        self.publish_buffer_sizes();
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
        let RemoteBatch {
            mut buffers,
            mut session,
            progress,
            barrier,
            ..
        } = done;
        self.client.active_ms.store(now_ms(), Ordering::Relaxed);
        let (large, spliced) = (session.large_request.take(), session.spliced.take());
        self.session = Some(session);
        self.reply_all(&mut buffers.out, spliced, barrier);
        let used = consumed_bytes(&buffers.batch, progress.done);
        let end = consumed_bytes(&buffers.batch, buffers.batch.requests.len());
        if used < end {
            // Put the requests that did not run back into the query buffer. A large argument is stored ahead of the
            // rest of its request, so the original byte order must be restored if that request did not run.
            let rest = match large {
                Some(large) if used == 0 => large.to_wire_order(end),
                Some(large) => large.block[used..end].to_vec(),
                None => buffers.buffer[used..end].to_vec(),
            };
            self.query_buf.splice(..0, rest);
            self.parser.reset();
        }
        if self.state == State::InFlight {
            self.after_batch(progress, ctx);
        }
        self.needs_parse = !self.query_buf.is_empty();
        self.shard.recycle(buffers);
        for message in mem::take(&mut self.late_messages) {
            self.handle(message, ctx);
        }
        if self.is_killed {
            ctx.stop();
        }
        self.wake();
    }
}

impl Handler<Kill> for ConnectionActor {
    type Result = ();

    fn handle(&mut self, _: Kill, ctx: &mut Context<Self>) {
        if self.state == State::InFlight {
            self.is_killed = true;
            return;
        }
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
