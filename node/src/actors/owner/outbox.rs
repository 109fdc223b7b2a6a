//! The responses of one link. Like the replies of a connection, events wait for the writes that they reveal.

use std::collections::{BTreeMap, VecDeque};
use std::task::Waker;

use almandine_engine::journal::{ReplyStatus, WriteBarrier};
use almandine_engine::node::Node;
use almandine_forwarding::wire::{AttachmentId, Event, Response, Status};

use crate::actors::reply_gate;

/// No batch runs while this many bytes wait.
const BYTES_MAX: usize = 32 << 20;

#[derive(Default)]
pub(super) struct Outbox {
    ready: Vec<Response>,
    ready_bytes: usize,
    held: VecDeque<Held>,
    held_bytes: usize,
    /// The number of held events of each attachment, which its later events must not overtake.
    counts: BTreeMap<AttachmentId, usize>,
}

pub(super) struct Held {
    pub(super) attachment: AttachmentId,
    /// `None` only delays later events.
    pub(super) event: Option<Event>,
    pub(super) barrier: Option<WriteBarrier>,
    /// A journal offset before the writes of its batch.
    pub(super) since: u64,
}

fn size(event: Option<&Event>) -> usize {
    size_of::<Held>()
        + match event {
            Some(Event::Answer(answer)) => answer.outcome.replies.len(),
            Some(Event::Push(_, bytes)) => bytes.len(),
            _ => 0,
        }
}

impl Outbox {
    /// Queues an event. [`Outbox::release`] must follow, because its barrier may be confirmed already.
    pub(super) fn push(&mut self, held: Held, waker: &Waker) {
        if let Some(barrier) = held.barrier {
            reply_gate::wait(barrier, Some(waker));
        } else if !self.counts.contains_key(&held.attachment) {
            return self.send(held.attachment, held.event);
        }
        *self.counts.entry(held.attachment).or_default() += 1;
        self.held_bytes += size(held.event.as_ref());
        self.held.push_back(held);
    }

    /// Sends an event at once, ahead of any that are held.
    pub(super) fn send(&mut self, attachment: AttachmentId, event: Option<Event>) {
        self.ready_bytes += event.as_ref().map_or(0, |event| size(Some(event)));
        self.ready
            .extend(event.map(|event| Response::Event(attachment, event)));
    }

    /// Discards the attachment's held events.
    pub(super) fn discard(&mut self, attachment: AttachmentId) {
        self.counts.remove(&attachment);
    }

    pub(super) fn send_status(&mut self, status: Option<Status>) {
        self.ready.push(Response::Status(status));
    }

    /// Releases the confirmed events. Stops at one that can never be confirmed, and returns its attachment.
    pub(super) fn release(&mut self, node: &Node) -> Option<AttachmentId> {
        self.held.front()?;
        let durability = node.params().durability();
        loop {
            let &Held {
                attachment,
                barrier,
                ..
            } = self.held.front()?;
            let count = self.counts.get_mut(&attachment);
            match barrier
                .filter(|_| count.is_some())
                .map(|barrier| node.journal.reply_status(durability, barrier))
            {
                Some(ReplyStatus::Pending) => return None,
                Some(ReplyStatus::Uncertain | ReplyStatus::DiskFull) => return Some(attachment),
                Some(ReplyStatus::Safe) | None => {}
            }
            let event = self.held.pop_front()?.event;
            self.held_bytes -= size(event.as_ref());
            if let Some(count) = count {
                *count -= 1;
                if *count == 0 {
                    self.counts.remove(&attachment);
                }
                self.send(attachment, event);
            }
        }
    }

    pub(super) fn oldest(&self) -> Option<u64> {
        self.held.iter().map(|held| held.since).min()
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes() > BYTES_MAX
    }

    pub(super) fn bytes(&self) -> usize {
        self.ready_bytes + self.held_bytes
    }

    pub(super) fn has_responses(&self) -> bool {
        !self.ready.is_empty()
    }

    pub(super) fn take(&mut self) -> Vec<Response> {
        self.ready_bytes = 0;
        std::mem::take(&mut self.ready)
    }
}
