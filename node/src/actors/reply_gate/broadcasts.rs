//! Pub/sub messages for other nodes, held until the writes before them are confirmed.
//!
//! A barrier's `ack_epoch` counts how often the node has given up waiting for replicas, as on demotion; writes unconfirmed by
//! then are `Uncertain`.

use std::collections::VecDeque;

use almandine_engine::cluster::publish_queue::Publish;
use almandine_journal::journal::{ReplyStatus, WriteBarrier};
use tracing::warn;

/// The maximum number of bytes held. A publisher that waits for its replies is slowed down long before this.
const BYTES_MAX: usize = 256 << 20;

/// A queue in the order of publication.
#[derive(Debug, Default)]
pub(super) struct HeldBroadcasts {
    queue: VecDeque<(WriteBarrier, Publish)>,
    bytes: usize,
    /// The last message did not fit; the overflow has been logged.
    pub(super) is_overflowing: bool,
    /// Messages discarded by [`HeldBroadcasts::pop`] and not yet reported.
    pub(super) discarded: u64,
    /// A message was dropped or discarded, and the other nodes have not been told.
    pub(super) has_gap: bool,
}

fn size(publish: &Publish) -> usize {
    size_of::<(WriteBarrier, Publish)>() + publish.channel.len() + publish.message.len()
}

impl HeldBroadcasts {
    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Queues a message, or drops it if the queue is full.
    pub(super) fn push(&mut self, barrier: WriteBarrier, publish: Publish) {
        let is_full = self.bytes >= BYTES_MAX;
        if is_full && !self.is_overflowing {
            warn!(
                held_bytes = self.bytes,
                "Dropping pub/sub messages for other nodes: too many are waiting for replicas"
            );
        }
        self.is_overflowing = is_full;
        self.has_gap |= is_full;
        if !is_full {
            self.bytes += size(&publish);
            self.queue.push_back((barrier, publish));
        }
    }

    /// Returns the next confirmed message, discarding those that can no longer be confirmed.
    pub(super) fn pop(&mut self, status: impl Fn(WriteBarrier) -> ReplyStatus) -> Option<Publish> {
        loop {
            let is_confirmed = match status(self.queue.front()?.0) {
                ReplyStatus::Pending | ReplyStatus::DiskFull => return None,
                ReplyStatus::Safe => true,
                ReplyStatus::Uncertain => false,
            };
            let (_, publish) = self.queue.pop_front()?;
            self.bytes -= size(&publish);
            if is_confirmed {
                return Some(publish);
            }
            self.discarded += 1;
            self.has_gap = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(held: &mut HeldBroadcasts, offset: u64, message: Vec<u8>) {
        let publish = Publish {
            is_shard: false,
            is_delivered: false,
            channel: Vec::new(),
            message,
        };
        let ack_epoch = 0;
        held.push(WriteBarrier { offset, ack_epoch }, publish);
    }

    #[test]
    fn releases_confirmed_messages_in_order() {
        let mut held = HeldBroadcasts::default();
        for offset in 0..4 {
            push(&mut held, offset.into(), vec![offset]);
        }
        let statuses = [
            ReplyStatus::Uncertain,
            ReplyStatus::Safe,
            ReplyStatus::Pending,
            ReplyStatus::Safe,
        ];
        let status = |barrier: WriteBarrier| statuses[barrier.offset as usize];
        assert_eq!(held.pop(status).map(|it| it.message), Some(vec![1]));
        assert!(held.pop(status).is_none());
        assert!(held.pop(|_| ReplyStatus::Uncertain).is_none());
        assert!(held.is_empty() && held.bytes == 0);
        assert_eq!(held.discarded, 3);
    }

    #[test]
    fn a_full_queue_drops_new_messages() {
        let mut held = HeldBroadcasts::default();
        push(&mut held, 0, vec![0; BYTES_MAX]);
        push(&mut held, 1, vec![1]);
        assert!(held.pop(|_| ReplyStatus::Safe).is_some());
        assert!(held.is_empty());
    }
}
