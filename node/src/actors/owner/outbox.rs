//! The responses of one link. Like the replies of a connection, events wait for the writes that they reveal.

use std::collections::{BTreeMap, VecDeque};
use std::task::Waker;

use almandine_engine::node::Node;
use almandine_forwarding::wire::{AttachmentId, Event, Obstacle, Response};
use almandine_journal::journal::{ReplyStatus, WriteBarrier};

use super::ready::Ready;
use super::transport::{Delivery, InTransit};
use crate::actors::reply_gate;

/// No batch runs while this many bytes wait.
const BYTES_MAX: usize = 32 << 20;
/// Nor while this many wait only for the link.
const READY_BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub(super) struct Outbox {
    pub(super) ready: Ready,
    held: VecDeque<Queued>,
    held_bytes: usize,
    charge: InTransit,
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

struct Queued {
    held: Held,
    /// The reply gate's tick when it began to wait.
    tick: u64,
    bytes: usize,
}

/// Whether both are the same allocation of a message.
fn is_shared(event: Option<&Event>, other: Option<&Event>) -> bool {
    matches!((event, other), (Some(Event::Push(_, a)), Some(Event::Push(_, b))) if a.as_ptr() == b.as_ptr())
}

impl Outbox {
    /// Queues an event. [`Outbox::release`] must follow, because its barrier may be confirmed already.
    pub(super) fn push(&mut self, held: Held, waker: &Waker) {
        let tick = held.barrier.map(|it| reply_gate::wait(it, Some(waker)));
        if tick.is_none() && !self.counts.contains_key(&held.attachment) {
            return self.send(held.attachment, held.event);
        }
        *self.counts.entry(held.attachment).or_default() += 1;
        let last = self.held.back().and_then(|last| last.held.event.as_ref());
        let own = (held.event.as_ref()).filter(|&event| !is_shared(Some(event), last));
        let bytes = size_of::<Queued>() + own.map_or(0, Event::memory);
        self.held_bytes += bytes;
        let tick = tick.unwrap_or_default();
        self.held.push_back(Queued { held, tick, bytes });
        self.charge.set(self.bytes());
    }

    /// Sends an event at once, ahead of any that are held.
    pub(super) fn send(&mut self, attachment: AttachmentId, event: Option<Event>) {
        if let Some(event) = event {
            self.ready.push_event(attachment, event);
        }
        self.charge.set(self.bytes());
    }

    /// Discards the attachment's held events.
    pub(super) fn discard(&mut self, attachment: AttachmentId) {
        self.counts.remove(&attachment);
    }

    /// Releases the confirmed events. Stops at one that can never be confirmed or has waited for `ack-timeout`, and
    /// returns its attachment.
    pub(super) fn release(&mut self, node: &Node) -> Option<(AttachmentId, Obstacle)> {
        self.held.front()?;
        let params = node.params();
        let oldest = match node.journal.awaits_replicas() {
            true => reply_gate::timeout_cutoff(params.ack_timeout),
            false => 0,
        };
        loop {
            let Queued { held, tick, .. } = self.held.front()?;
            let attachment = held.attachment;
            let count = self.counts.get_mut(&attachment);
            match (held.barrier)
                .filter(|_| count.is_some())
                .map(|barrier| node.journal.reply_status(params.durability(), barrier))
            {
                Some(ReplyStatus::Pending) if *tick >= oldest => return None,
                Some(ReplyStatus::Pending | ReplyStatus::Uncertain) => {
                    return Some((attachment, Obstacle::Replicas));
                }
                Some(ReplyStatus::DiskFull) => return Some((attachment, Obstacle::FullDisk)),
                Some(ReplyStatus::Safe) | None => {}
            }
            let Queued { held, bytes, .. } = self.held.pop_front()?;
            self.held_bytes -= bytes;
            let event = held.event.filter(|_| count.is_some());
            if let Some(count) = count {
                *count -= 1;
                if *count == 0 {
                    self.counts.remove(&attachment);
                }
            }
            self.send(attachment, event);
        }
    }

    pub(super) fn oldest(&self) -> Option<u64> {
        self.held.iter().map(|queued| queued.held.since).min()
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes() > BYTES_MAX || self.ready.bytes() > READY_BYTES_MAX
    }

    pub(super) fn bytes(&self) -> usize {
        self.ready.bytes() + self.held_bytes
    }

    pub(super) fn take(&mut self) -> Delivery<Response> {
        let mut charge = InTransit::default();
        charge.set(self.ready.bytes());
        let messages = self.ready.take();
        self.charge.set(self.bytes());
        Delivery { messages, charge }
    }
}
