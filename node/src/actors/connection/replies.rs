//! The reply path: holds replies until their writes are confirmed, sends them, and enforces output buffer limits.

use std::io;
use std::sync::atomic::Ordering;
use std::task::Context as Task;

use almandine_catalog::params::{Demand, OutputLimit};
use almandine_engine::clients::Payload;
use almandine_engine::cluster::Cluster;
use almandine_engine::journal::{Awaited, Verdict};
use almandine_engine::process::moment::now_ms;
use almandine_engine::stats::bump;
use almandine_protocol::Limits;
use almandine_storage::Shared;
use tracing::debug;

use super::held::Released;
use super::outbox::{Chunk, Part};
use super::uncertain::{self, Messages};
use super::{ConnectionActor, State};
use crate::actors::gate;

/// A reply buffer larger than this many bytes is moved to the outbox instead of being copied.
const OWN_FROM: usize = 1 << 20;

impl ConnectionActor {
    /// Sends replies once `barrier` is confirmed, after any that are already held.
    pub(super) fn reply(&mut self, bytes: &[u8], awaits: Option<Awaited>) {
        if bytes.is_empty() {
            return;
        }
        let demand = self.demand(awaits);
        if self.may_send(demand, awaits) {
            return self.send(bytes);
        }
        self.hold(vec![Chunk::Own(bytes.to_vec())], demand, awaits);
    }

    /// Sends a pub/sub message. Like a reply, it waits for earlier output, the AOF and the replicas.
    pub(super) fn pass_on(&mut self, message: Payload, awaits: Option<Awaited>) {
        let is_over =
            awaits.is_some_and(|awaited| awaited.ack_epoch != self.node.journal.ack_epoch());
        let is_exempt = is_over && self.unconfirmed_messages() == Messages::Delivered;
        let awaits = awaits.filter(|_| !is_exempt);
        let demand = self.demand(awaits);
        match message {
            _ if !self.may_send(demand, awaits) => {
                self.hold(vec![Chunk::Message(message)], demand, awaits)
            }
            Payload::Own(bytes) => self.send(&bytes),
            Payload::Shared(_) => self.send_parts(vec![Part::Own(Chunk::Message(message))]),
        }
    }

    /// Returns whether the Raft log names this node as the primary of a durable shard. Such a node also abandons writes
    /// when too few replicas remain in sync, but its clients have no other primary to reconnect to.
    fn is_durable_primary(&self) -> bool {
        let view = self.node.cluster.as_ref().map(Cluster::cluster_view);
        view.is_some_and(|view| view.in_sync_count.is_some() && view.topology.leads(view.myself))
    }

    fn unconfirmed_messages(&self) -> Messages {
        let cluster = self.node.cluster.as_ref();
        match cluster.and_then(|cluster| cluster.cluster_view().in_sync_count) {
            Some(_) => Messages::Withheld,
            None => Messages::Delivered,
        }
    }

    /// Like [`ConnectionActor::reply`], but splices large values into a batch's replies without copying them.
    pub(super) fn reply_all(
        &mut self,
        bytes: &mut Vec<u8>,
        attached: Vec<(usize, Shared)>,
        awaits: Option<Awaited>,
    ) {
        let demand = self.demand(awaits);
        let may_send = self.may_send(demand, awaits);
        if may_send && attached.is_empty() && bytes.len() <= OWN_FROM {
            return self.send(bytes);
        }
        let last = attached.last().map_or(0, |(position, _)| *position);
        let long_end = (bytes.len() - last > OWN_FROM).then(|| match last {
            0 => std::mem::take(bytes),
            _ => bytes.split_off(last),
        });
        let mut parts = Vec::with_capacity(2 * attached.len() + 1);
        let mut taken = 0;
        for (position, value) in attached {
            parts.push(Part::Lent(&bytes[taken..position]));
            parts.push(Part::Own(Chunk::Shared(value)));
            taken = position;
        }
        parts.push(match long_end {
            Some(end) => Part::Own(Chunk::Own(end)),
            None => Part::Lent(&bytes[taken..]),
        });
        parts.retain(|part| !part.is_empty());
        match may_send {
            _ if parts.is_empty() => {}
            true => self.send_parts(parts),
            false => {
                let chunks = parts.into_iter().map(Part::into_chunk).collect();
                self.hold(chunks, demand, awaits);
            }
        }
    }

    fn demand(&self, awaits: Option<Awaited>) -> Demand {
        match awaits {
            Some(_) => self.node.params().durability(),
            None => Demand::Nothing,
        }
    }

    fn may_send(&self, demand: Demand, awaits: Option<Awaited>) -> bool {
        let is_safe = |awaited| self.node.journal.verdict(demand, awaited) == Verdict::Safe;
        self.held.is_empty() && awaits.is_none_or(is_safe)
    }

    fn hold(&mut self, chunks: Vec<Chunk>, demand: Demand, awaits: Option<Awaited>) {
        // Without a barrier, the replies wait only for earlier ones.
        let now = Awaited {
            offset: 0,
            ack_epoch: self.node.journal.ack_epoch(),
        };
        let since = gate::wait(awaits.unwrap_or(now), self.waker.as_ref());
        self.held.push(chunks, demand, awaits, since);
        // The barrier may have been confirmed before the waker was registered.
        if self.held.may_go(&self.node.journal) {
            self.wake();
        }
        self.bound_replies();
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
            true => gate::oldest(self.node.params().ack_timeout),
            false => 0,
        };
        loop {
            let is_given_up = self.held.is_given_up(&self.node.journal);
            if is_given_up && self.node.mode().is_in_group() && !self.is_durable_primary() {
                return self.break_off();
            }
            let chunks = match self.held.pop(&self.node.journal, oldest) {
                None => return,
                Some(Released::Safe(chunks)) => Some(chunks),
                Some(Released::Uncertain(chunks, error)) => {
                    uncertain::instead_of(chunks, error, self.unconfirmed_messages())
                }
            };
            let Some(chunks) = chunks else {
                debug!(
                    client = self.client.id,
                    "closing client: a message for it cannot be confirmed"
                );
                return self.break_off();
            };
            self.send_parts(chunks.into_iter().map(Part::Own).collect());
        }
    }

    /// Writes immediately, or queues the bytes behind earlier output.
    pub(super) fn send(&mut self, bytes: &[u8]) {
        if bytes.is_empty() || self.state == State::Broken {
            return;
        }
        self.count_written(bytes.len());
        let is_whole = self.outbox.send(&mut self.socket, bytes);
        self.look_at_outbox(is_whole);
    }

    /// Like [`ConnectionActor::send`], but with one vectored write and without copying owned parts.
    fn send_parts(&mut self, parts: Vec<Part<'_>>) {
        if self.state == State::Broken {
            return;
        }
        self.count_written(parts.iter().map(|part| part.len()).sum());
        let is_whole = self.outbox.send_parts(&mut self.socket, parts);
        self.look_at_outbox(is_whole);
    }

    fn count_written(&self, bytes: usize) {
        bump(&self.client.bytes_out, bytes as u64);
        self.traffic().wrote(bytes as u64);
    }

    fn look_at_outbox(&mut self, is_whole: bool) {
        if !is_whole {
            self.break_off();
        } else if !self.outbox.is_empty() {
            self.bound_replies();
            self.wake();
        }
    }

    /// Closes the client if its unsent and held replies exceed the output buffer limit.
    fn bound_replies(&mut self) {
        let waiting = (self.outbox.len() + self.held.len()) as u64;
        self.show_buffers();
        if self.exceeds_limits(waiting) {
            debug!(
                client = self.client.id,
                bytes = waiting,
                "closing client that does not read its replies"
            );
            self.traffic().output_too_long();
            self.break_off();
        }
    }

    /// Discards all pending output and closes the connection.
    fn break_off(&mut self) {
        self.outbox.clear();
        self.held.clear();
        self.state = State::Broken;
        self.wake();
    }

    /// Writes queued output.
    pub(super) fn flush(&mut self, task: &mut Task<'_>) -> io::Result<()> {
        let before = self.outbox.len();
        self.outbox.flush(&mut self.socket, task)?;
        if self.outbox.len() < before {
            self.client.active_ms.store(now_ms(), Ordering::Relaxed);
            self.note_backlog(self.output_limit());
        }
        Ok(())
    }

    /// Returns whether `waiting` bytes of output exceed a hard limit.
    fn exceeds_limits(&self, waiting: u64) -> bool {
        let limit = self.output_limit();
        self.note_backlog(limit);
        (limit.hard > 0 && waiting > limit.hard)
            || (!self.is_authenticated() && waiting > Limits::UNAUTHENTICATED_OUTPUT)
    }

    fn output_limit(&self) -> OutputLimit {
        let is_subscribed = self.client.profile().is_subscribed();
        self.node.params().output_limit(is_subscribed)
    }

    /// Records when the soft limit was first exceeded. The listener closes clients that exceed it for too long.
    fn note_backlog(&self, limit: OutputLimit) {
        let is_over = limit.soft > 0 && self.outbox.len() as u64 > limit.soft;
        let since = &self.client.backlog_since_ms;
        match (is_over, since.load(Ordering::Relaxed)) {
            (true, 0) => since.store(now_ms(), Ordering::Relaxed),
            (true, _) | (false, 0) => {}
            (false, _) => since.store(0, Ordering::Relaxed),
        }
    }
}
