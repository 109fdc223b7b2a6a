//! The reply path: holds replies until their writes are confirmed, sends them, and enforces output buffer limits.
//!
//! A barrier is stale once `ack_epoch` has changed, which happens when the node gives up on its unconfirmed writes.

use std::sync::atomic::Ordering;
use std::task::Context as Task;

use almandine_catalog::params::{AofDurability, OutputLimit};
use almandine_engine::clients::Payload;
use almandine_engine::cluster::Cluster;
use almandine_engine::stats::bump;
use almandine_journal::journal::{ReplyStatus, WriteBarrier};
use almandine_protocol::Limits;
use almandine_resources::moment::now_ms;
use almandine_storage::SharedBytes;
use tracing::debug;

use super::held::Released;
use super::outbox::{Chunk, Part};
use super::uncertain::{self, MessagePolicy};
use super::{ConnectionActor, State};
use crate::actors::reply_gate;

/// A reply buffer larger than this many bytes is moved to the outbox instead of being copied.
const COPY_MAX: usize = 1 << 20;

impl ConnectionActor {
    /// Sends replies once `barrier` is confirmed, after any that are already held.
    pub(super) fn reply(&mut self, bytes: &[u8], barrier: Option<WriteBarrier>) {
        if bytes.is_empty() {
            return;
        }
        let durability = self.durability(barrier);
        if self.may_send(durability, barrier) {
            return self.send(bytes);
        }
        self.hold(vec![Chunk::Owned(bytes.to_vec())], durability, barrier);
    }

    /// Sends a pub/sub message. Like a reply, it waits for earlier output, the AOF and the replicas.
    pub(super) fn push_message(&mut self, message: Payload, barrier: Option<WriteBarrier>) {
        let is_stale =
            barrier.is_some_and(|barrier| barrier.ack_epoch != self.node.journal.ack_epoch());
        let is_exempt = is_stale && self.message_policy() == MessagePolicy::Delivered;
        let barrier = barrier.filter(|_| !is_exempt);
        let durability = self.durability(barrier);
        match message {
            _ if !self.may_send(durability, barrier) => {
                self.hold(vec![Chunk::Message(message)], durability, barrier)
            }
            Payload::Owned(bytes) => self.send(&bytes),
            Payload::Shared(_) => self.send_parts(vec![Part::Owned(Chunk::Message(message))]),
        }
    }

    /// Returns whether the Raft log names this node as the primary of a shard with `ack-mode durable`. Such a node
    /// gives up on unconfirmed writes when too few replicas remain in sync. That is not a demotion, so its clients stay
    /// connected: there is no other primary to reconnect to.
    fn is_durable_primary(&self) -> bool {
        let view = self.node.cluster.as_ref().map(Cluster::cluster_view);
        view.is_some_and(|view| {
            view.in_sync_count.is_some() && view.topology.is_primary(view.myself)
        })
    }

    /// Returns what happens to pub/sub messages after an unconfirmed write. `in_sync_count` is set only if writes wait
    /// for replicas.
    fn message_policy(&self) -> MessagePolicy {
        let cluster = self.node.cluster.as_ref();
        match cluster.and_then(|cluster| cluster.cluster_view().in_sync_count) {
            Some(_) => MessagePolicy::Withheld,
            None => MessagePolicy::Delivered,
        }
    }

    /// Like [`ConnectionActor::reply`], but splices large values into a batch's replies without copying them.
    pub(super) fn reply_all(
        &mut self,
        bytes: &mut Vec<u8>,
        spliced: Vec<(usize, SharedBytes)>,
        barrier: Option<WriteBarrier>,
    ) {
        let durability = self.durability(barrier);
        let may_send = self.may_send(durability, barrier);
        if may_send && spliced.is_empty() && bytes.len() <= COPY_MAX {
            return self.send(bytes);
        }
        let last = spliced.last().map_or(0, |(position, _)| *position);
        let large_suffix = (bytes.len() - last > COPY_MAX).then(|| match last {
            0 => std::mem::take(bytes),
            _ => bytes.split_off(last),
        });
        let mut parts = Vec::with_capacity(2 * spliced.len() + 1);
        let mut taken = 0;
        for (position, value) in spliced {
            parts.push(Part::Borrowed(&bytes[taken..position]));
            parts.push(Part::Owned(Chunk::Shared(value)));
            taken = position;
        }
        parts.push(match large_suffix {
            Some(end) => Part::Owned(Chunk::Owned(end)),
            None => Part::Borrowed(&bytes[taken..]),
        });
        parts.retain(|part| !part.is_empty());
        match may_send {
            _ if parts.is_empty() => {}
            true => self.send_parts(parts),
            false => {
                let chunks = parts.into_iter().map(Part::into_chunk).collect();
                self.hold(chunks, durability, barrier);
            }
        }
    }

    fn durability(&self, barrier: Option<WriteBarrier>) -> AofDurability {
        match barrier {
            Some(_) => self.node.params().durability(),
            None => AofDurability::Nothing,
        }
    }

    fn may_send(&self, durability: AofDurability, barrier: Option<WriteBarrier>) -> bool {
        let is_safe =
            |barrier| self.node.journal.reply_status(durability, barrier) == ReplyStatus::Safe;
        self.held.is_empty() && barrier.is_none_or(is_safe)
    }

    fn hold(
        &mut self,
        chunks: Vec<Chunk>,
        durability: AofDurability,
        barrier: Option<WriteBarrier>,
    ) {
        // Without a barrier, the replies wait only for earlier ones.
        let empty_barrier = WriteBarrier {
            offset: 0,
            ack_epoch: self.node.journal.ack_epoch(),
        };
        let since = reply_gate::wait(barrier.unwrap_or(empty_barrier), self.waker.as_ref());
        self.held.push(chunks, durability, barrier, since);
        // The barrier may have been confirmed before the waker was registered.
        if self.held.is_ready(&self.node.journal) {
            self.wake();
        }
        self.enforce_output_limit();
    }

    /// Sends the held replies that are now confirmed, and replaces those that have timed out with UNCERTAIN errors.
    ///
    /// Clients of a replication group do not know that error, and some applications crash on unknown errors. After a
    /// demotion they are therefore disconnected without a reply, as if the node had crashed, which all clients handle.
    pub(super) fn release(&mut self) {
        if self.held.is_empty() {
            return;
        }
        let oldest = match self.node.journal.awaits_replicas() {
            true => reply_gate::timeout_cutoff(self.node.params().ack_timeout),
            false => 0,
        };
        loop {
            let is_abandoned = self.held.is_abandoned(&self.node.journal);
            if is_abandoned && self.node.mode().is_in_group() && !self.is_durable_primary() {
                return self.abort();
            }
            let chunks = match self.held.pop(&self.node.journal, oldest) {
                None => return,
                Some(Released::Safe(chunks)) => Some(chunks),
                Some(Released::Uncertain(chunks, error)) => {
                    uncertain::replace_replies(chunks, error, self.message_policy())
                }
            };
            let Some(chunks) = chunks else {
                debug!(
                    client = self.client.id,
                    "Closing client because a message for it cannot be confirmed"
                );
                return self.abort();
            };
            self.send_parts(chunks.into_iter().map(Part::Owned).collect());
        }
    }

    /// Writes immediately, or queues the bytes behind earlier output.
    pub(super) fn send(&mut self, bytes: &[u8]) {
        if bytes.is_empty() || !self.admit_output(bytes.len()) {
            return;
        }
        self.count_written(bytes.len());
        let is_ok = self.outbox.send(&mut self.socket, bytes);
        self.after_write(is_ok);
    }

    /// Like [`ConnectionActor::send`], but with one vectored write and without copying owned parts.
    fn send_parts(&mut self, parts: Vec<Part<'_>>) {
        let length = parts.iter().map(|part| part.len()).sum();
        if !self.admit_output(length) {
            return;
        }
        self.count_written(length);
        let is_ok = self.outbox.send_parts(&mut self.socket, parts);
        self.after_write(is_ok);
    }

    /// Whether `length` more bytes may be sent. Closes the client if they exceed its hard limit, however fast it reads.
    #[inline]
    fn admit_output(&mut self, length: usize) -> bool {
        if self.state == State::Broken || self.is_output_lost {
            return false;
        }
        let is_over = length > Limits::UNCHECKED_OUTPUT
            && (1..length as u64).contains(&self.output_limit().hard);
        if is_over {
            self.close_over_limit(length as u64);
        }
        !is_over
    }

    fn count_written(&self, bytes: usize) {
        bump(&self.client.bytes_out, bytes as u64);
        self.traffic().wrote(bytes as u64);
    }

    fn after_write(&mut self, is_ok: bool) {
        if !is_ok {
            self.lose_output();
        } else if !self.outbox.is_empty() {
            self.enforce_output_limit();
            self.wake();
        }
    }

    /// A client may send a pipeline and close its socket, and the replies of the first turn then reset the connection.
    /// Only the output is discarded, so that the result does not depend on where a turn ends.
    #[cold]
    fn lose_output(&mut self) {
        self.outbox.clear();
        self.is_output_lost = true;
        self.wake();
    }

    /// Closes the client if its unsent and held replies exceed the output buffer limit.
    fn enforce_output_limit(&mut self) {
        let waiting = (self.outbox.len() + self.held.len()) as u64;
        self.publish_buffer_sizes();
        if self.exceeds_limits(waiting) {
            self.close_over_limit(waiting);
        }
    }

    #[cold]
    fn close_over_limit(&mut self, waiting: u64) {
        debug!(
            client = self.client.id,
            bytes = waiting,
            "Closing client that exceeded its output buffer limit"
        );
        self.traffic().output_too_long();
        self.abort();
    }

    /// Discards all pending output and closes the connection.
    pub(super) fn abort(&mut self) {
        self.outbox.clear();
        self.held.clear();
        self.state = State::Broken;
        self.wake();
    }

    /// Writes queued output.
    pub(super) fn flush(&mut self, task: &mut Task<'_>) {
        let before = self.outbox.len();
        if self.outbox.flush(&mut self.socket, task).is_err() {
            return self.lose_output();
        }
        if self.outbox.len() < before {
            self.client.active_ms.store(now_ms(), Ordering::Relaxed);
            self.track_soft_limit(self.output_limit());
        }
    }

    /// Returns whether `waiting` bytes of output exceed a hard limit.
    fn exceeds_limits(&self, waiting: u64) -> bool {
        let limit = self.output_limit();
        self.track_soft_limit(limit);
        (limit.hard > 0 && waiting > limit.hard)
            || (!self.is_authenticated() && waiting > Limits::UNAUTHENTICATED_OUTPUT)
    }

    fn output_limit(&self) -> OutputLimit {
        let is_subscribed = self.client.profile().is_subscribed();
        self.node.params().output_limit(is_subscribed)
    }

    /// Records when the soft limit was first exceeded. The listener closes clients that exceed it for too long.
    fn track_soft_limit(&self, limit: OutputLimit) {
        let is_over = limit.soft > 0 && self.outbox.len() as u64 > limit.soft;
        let since = &self.client.over_soft_limit_since_ms;
        match (is_over, since.load(Ordering::Relaxed)) {
            (true, 0) => since.store(now_ms(), Ordering::Relaxed),
            (true, _) | (false, 0) => {}
            (false, _) => since.store(0, Ordering::Relaxed),
        }
    }
}
