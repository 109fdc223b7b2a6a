//! Replica acknowledgements and the replies that wait for them.
//!
//! The replies to a batch of pipelined requests are held until replicas acknowledge the offset at which its writes end.
//! That must happen in the acknowledgement epoch in which the batch started. The epoch is a local counter, unrelated to
//! Raft terms; an epoch ends when the node stops being primary or has too few replicas. Writes still unconfirmed at
//! that point are never confirmed, whatever arrives later.
//!
//! A durable primary is one with `ack-mode durable`, which holds replies in this way. A write is confirmed once all
//! required replicas have acknowledged it.

use std::sync::atomic::Ordering;

use almandine_catalog::params::{AofDurability, Fsync};

use super::{Inner, Journal};

/// Value of `confirmed` while replies do not wait for replicas.
const NO_ACKS_REQUIRED: u64 = u64::MAX;

/// The journal position that a batch's replies wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WriteBarrier {
    /// The journal must be durable up to this offset.
    pub offset: u64,
    /// The acknowledgement epoch in which the batch started.
    pub ack_epoch: u64,
}

/// The status of a held reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplyStatus {
    /// The reply can be sent.
    Safe,
    /// The reply must keep waiting.
    Pending,
    /// The epoch has ended, so the write may or may not survive.
    Uncertain,
    /// The write is not in the AOF because the disk is full.
    DiskFull,
}

/// Tracks whether the dataset holds writes whose acknowledgement epoch ended before they were confirmed.
#[derive(Debug, Default)]
pub(super) struct LastWrite {
    /// The offset after the last write.
    offset: u64,
    /// The epoch in which it was executed; `None` if that was before this process started.
    ack_epoch: Option<u64>,
    /// The highest offset confirmed in past epochs.
    confirmed: u64,
}

impl Journal {
    /// Records a client's write on a durable primary.
    pub fn record_write(&self, write: WriteBarrier) {
        let last = &mut self.lock().last_write;
        if write.offset >= last.offset {
            (last.offset, last.ack_epoch) = (write.offset, Some(write.ack_epoch));
        }
    }

    /// Records everything up to the current offset as written by an earlier process.
    pub fn record_loaded_writes(&self) {
        self.lock().last_write = LastWrite {
            offset: self.offset(),
            ..LastWrite::default()
        };
    }

    /// Clears the record, because the node is no longer a durable primary.
    pub fn clear_last_write(&self) {
        self.lock().last_write = LastWrite::default();
    }

    /// Whether the last write belongs to an epoch that ended without confirming it. No reply waits for such a write any more,
    /// yet a replica that lacks it may still be promoted.
    pub fn has_abandoned_writes(&self) -> bool {
        let last = &self.lock().last_write;
        last.ack_epoch != Some(self.ack_epoch()) && last.offset > last.confirmed
    }

    /// Whether the replicas have confirmed every write of a client, including those that this primary inherited.
    pub fn are_writes_confirmed(&self) -> bool {
        let promoted_at = self.promoted_at();
        let last = &self.lock().last_write;
        let confirmed = last.confirmed.max(self.confirmed().unwrap_or(0));
        confirmed >= last.offset.max(promoted_at)
    }

    /// Records that a reply or a message waits for `offset`, or would have to.
    #[inline]
    pub fn record_awaited(&self, offset: u64) {
        self.awaited.fetch_max(offset, Ordering::AcqRel);
    }

    /// Whether a reply or a message waits for the replicas, or would have to. Heartbeats do not count, whereas inherited
    /// and loaded writes do. It takes no lock.
    pub fn has_unconfirmed_writes(&self) -> bool {
        self.confirmed.load(Ordering::Acquire) < self.awaited.load(Ordering::Acquire)
    }

    /// Whether the replicas confirmed `offset` in an epoch that has ended, and the local copy satisfies `durability`.
    pub fn was_confirmed(&self, durability: AofDurability, offset: u64) -> bool {
        offset <= self.locally_durable_offset(durability)
            && offset <= self.lock().last_write.confirmed
    }

    /// The offset at which the current replication ID starts.
    fn promoted_at(&self) -> u64 {
        self.history().previous().map_or(0, |(_, end)| end)
    }

    /// Returns the current acknowledgement epoch.
    #[inline]
    pub fn ack_epoch(&self) -> u64 {
        self.ack_epoch.load(Ordering::Acquire)
    }

    /// Whether replies wait for replicas.
    #[inline]
    pub fn awaits_replicas(&self) -> bool {
        self.confirmed.load(Ordering::Acquire) != NO_ACKS_REQUIRED
    }

    /// Ends the epoch. Its unconfirmed writes will never be confirmed.
    pub fn end_ack_epoch(&self) {
        let mut inner = self.lock();
        // Bump the epoch first, so that a thread that sees a later `confirmed` also sees the new epoch.
        self.ack_epoch.fetch_add(1, Ordering::AcqRel);
        let confirmed = self.confirmed.swap(0, Ordering::AcqRel);
        if confirmed != NO_ACKS_REQUIRED {
            inner.last_write.confirmed = inner.last_write.confirmed.max(confirmed);
        }
    }

    /// Makes replies wait for replicas from now on. Earlier writes may already have been acknowledged to clients.
    pub fn await_replicas(&self) {
        let inner = self.lock();
        let end = inner.backlog.end();
        // Done under the lock, so that no later append can still see `NO_ACKS_REQUIRED`.
        let _ = self.confirmed.compare_exchange(
            NO_ACKS_REQUIRED,
            end,
            Ordering::AcqRel,
            Ordering::Acquire,
        );
    }

    /// Stops making replies wait for replicas.
    pub fn stop_awaiting_replicas(&self) {
        self.confirmed.store(NO_ACKS_REQUIRED, Ordering::Release);
    }

    /// Records that all required replicas have reached `offset`. Returns whether the confirmed offset advanced.
    pub fn confirm(&self, offset: u64) -> bool {
        self.confirmed.fetch_max(offset, Ordering::AcqRel) < offset
    }

    /// Keeps the confirmations of a replaced stream from counting for later writes at the same offsets.
    pub(super) fn unconfirm_after(&self, inner: &mut Inner, offset: u64) {
        inner.last_write.confirmed = inner.last_write.confirmed.min(offset);
        let lower =
            |confirmed: u64| (confirmed != NO_ACKS_REQUIRED).then_some(confirmed.min(offset));
        // It fails if replies do not wait for replicas.
        let _ = self
            .confirmed
            .try_update(Ordering::AcqRel, Ordering::Acquire, lower);
    }

    /// Returns the confirmed offset, or `None` if replies do not wait for replicas.
    pub fn confirmed(&self) -> Option<u64> {
        let confirmed = self.confirmed.load(Ordering::Acquire);
        (confirmed != NO_ACKS_REQUIRED).then_some(confirmed)
    }

    /// Returns the status of a reply that waits for `barrier`.
    #[inline]
    pub fn reply_status(&self, durability: AofDurability, barrier: WriteBarrier) -> ReplyStatus {
        let is_met = self.is_durable_up_to(durability, barrier.offset);
        match barrier.ack_epoch == self.ack_epoch() {
            false => ReplyStatus::Uncertain,
            true if is_met => ReplyStatus::Safe,
            true if self.is_blocked_by_full_disk(barrier.offset) => ReplyStatus::DiskFull,
            true => ReplyStatus::Pending,
        }
    }

    /// Whether replies have stopped waiting for the AOF, because its disk is full.
    #[inline]
    pub fn is_disk_full(&self) -> bool {
        self.is_disk_full.load(Ordering::Acquire)
    }

    fn is_blocked_by_full_disk(&self, offset: u64) -> bool {
        self.is_disk_full() && self.written.load(Ordering::Acquire) < offset
    }

    /// On a primary, returns the offset up to which the AOF has every acknowledged write, if there is a complete AOF.
    pub fn stored_offset(&self, fsync: Fsync) -> Option<u64> {
        let (written, synced) = (self.written.load(Ordering::Acquire), self.synced_offset()?);
        let stored = if fsync == Fsync::No { written } else { synced };
        // Writes that this primary executed and could not append were not acknowledged. Those of an earlier one were.
        let is_rest_unacknowledged = self.is_disk_full.load(Ordering::Acquire)
            && stored == written
            && self.promoted_at() <= stored;
        Some(if is_rest_unacknowledged {
            self.offset()
        } else {
            stored
        })
    }

    /// Records whether the AOF has yet to store the dataset, after a full resync or while it is replaced in place.
    pub fn set_dataset_unstored(&self, is_unstored: bool) {
        self.is_dataset_unstored
            .store(is_unstored, Ordering::Release);
        self.wake_aof_waiters();
    }

    /// Returns the offset that a replica may confirm to a primary that waits for it.
    pub fn confirmable_offset(&self, durability: AofDurability) -> u64 {
        let is_unstored = self.is_dataset_unstored.load(Ordering::Acquire);
        if is_unstored && durability == AofDurability::Synced {
            return 0;
        }
        self.locally_durable_offset(durability)
    }

    /// Returns the offset up to which this node's local copy satisfies `durability`.
    pub fn locally_durable_offset(&self, durability: AofDurability) -> u64 {
        let offset = self.offset();
        let mark = match self.durability(durability) {
            AofDurability::Nothing => return offset,
            _ if !self.has_aof() => return offset,
            AofDurability::Written => &self.written,
            AofDurability::Synced => &self.synced,
        };
        mark.load(Ordering::Acquire).min(offset)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::journal;
    use super::*;

    fn reply_status(journal: &Journal, ack_epoch: u64, offset: u64) -> ReplyStatus {
        journal.reply_status(AofDurability::Nothing, WriteBarrier { offset, ack_epoch })
    }

    #[test]
    fn replies_wait_only_while_acks_are_required() {
        let journal = journal();
        journal.push(b"12345");
        assert!(!journal.awaits_replicas());
        assert_eq!(reply_status(&journal, 0, 5), ReplyStatus::Safe);
        journal.await_replicas();
        journal.push(b"678");
        assert_eq!(journal.confirmed(), Some(5));
        assert_eq!(
            reply_status(&journal, 0, 5),
            ReplyStatus::Safe,
            "the reply may already have been sent"
        );
        assert_eq!(reply_status(&journal, 0, 8), ReplyStatus::Pending);
        assert!(journal.confirm(8) && !journal.confirm(7));
        assert_eq!(reply_status(&journal, 0, 8), ReplyStatus::Safe);
        journal.push(b"9");
        journal.stop_awaiting_replicas();
        assert_eq!(reply_status(&journal, 0, 9), ReplyStatus::Safe);
    }

    #[test]
    fn unconfirmed_write_stays_uncertain_after_epoch_ends() {
        let journal = journal();
        journal.await_replicas();
        journal.push(b"12345");
        journal.end_ack_epoch();
        assert_eq!(reply_status(&journal, 0, 5), ReplyStatus::Uncertain);
        assert_eq!(
            reply_status(&journal, 1, 5),
            ReplyStatus::Pending,
            "nothing was confirmed"
        );
        journal.stop_awaiting_replicas();
        assert_eq!(reply_status(&journal, 0, 5), ReplyStatus::Uncertain);
        assert_eq!(reply_status(&journal, 1, 5), ReplyStatus::Safe);
    }

    #[test]
    fn a_write_is_abandoned_if_its_epoch_ends_before_it_is_confirmed() {
        let journal = journal();
        journal.await_replicas();
        let write = || {
            let (offset, ack_epoch) = (journal.push(b"123"), journal.ack_epoch());
            journal.record_write(WriteBarrier { offset, ack_epoch });
            offset
        };
        journal.confirm(write());
        journal.push(b"PING");
        journal.end_ack_epoch();
        assert!(!journal.has_abandoned_writes(), "only PING is unconfirmed");
        write();
        assert!(!journal.has_abandoned_writes(), "it is still awaited");
        journal.end_ack_epoch();
        assert!(journal.has_abandoned_writes());
        journal.clear_last_write();
        assert!(!journal.has_abandoned_writes());
        journal.record_loaded_writes();
        assert!(journal.has_abandoned_writes());
    }

    #[test]
    fn a_heartbeat_is_no_unconfirmed_write() {
        let journal = journal();
        journal.record_awaited(journal.push(b"123"));
        assert!(!journal.has_unconfirmed_writes(), "no replica is awaited");
        journal.await_replicas();
        journal.push(b"PING");
        assert!(!journal.has_unconfirmed_writes());
        let offset = journal.push(b"456");
        journal.record_awaited(offset);
        assert!(journal.has_unconfirmed_writes());
        journal.confirm(offset);
        assert!(!journal.has_unconfirmed_writes());
    }

    #[test]
    fn a_confirmation_outlasts_its_epoch_but_not_its_stream() {
        let journal = journal();
        let was_confirmed = |offset| journal.was_confirmed(AofDurability::Nothing, offset);
        journal.await_replicas();
        journal.confirm(journal.push(b"12345"));
        journal.push(b"678");
        journal.end_ack_epoch();
        assert!(was_confirmed(5) && !was_confirmed(8));
        journal.restart(journal.history(), 2);
        journal.push(b"abc");
        assert!(was_confirmed(2) && !was_confirmed(5));
        assert!(journal.has_unconfirmed_writes(), "the loaded writes count");
    }

    #[test]
    fn replies_stop_waiting_when_disk_stays_full() {
        let journal = journal();
        journal.set_aof_enabled(true);
        journal.push(b"12345");
        journal.advance(5, false);
        journal.push(b"678");
        let reply_status = |offset| {
            let barrier = WriteBarrier {
                offset,
                ack_epoch: 0,
            };
            journal.reply_status(AofDurability::Written, barrier)
        };
        assert_eq!(reply_status(8), ReplyStatus::Pending);
        journal.set_disk_full(true);
        assert_eq!(reply_status(8), ReplyStatus::DiskFull);
        assert_eq!(
            reply_status(5),
            ReplyStatus::Safe,
            "written before the disk filled up"
        );
        journal.set_disk_full(false);
        assert_eq!(reply_status(8), ReplyStatus::Pending);
        journal.set_disk_full(true);
        journal.await_replicas();
        journal.push(b"9");
        journal.advance(9, false);
        assert_eq!(
            reply_status(9),
            ReplyStatus::Pending,
            "written locally, still waiting for replicas"
        );
    }

    #[test]
    fn a_replica_that_fsyncs_confirms_nothing_until_its_resync_is_stored() {
        let journal = journal();
        journal.push(b"12345");
        journal.set_dataset_unstored(true);
        assert_eq!(journal.confirmable_offset(AofDurability::Synced), 0);
        assert_eq!(journal.confirmable_offset(AofDurability::Written), 5);
        journal.set_dataset_unstored(false);
        assert_eq!(journal.confirmable_offset(AofDurability::Synced), 5);
    }

    #[test]
    fn an_aof_that_holds_another_dataset_has_fsynced_nothing() {
        let journal = journal();
        journal.push(b"12345");
        journal.set_aof_enabled(true);
        journal.set_dataset_unstored(true);
        assert_eq!(journal.synced_offset(), Some(0));
        journal.set_dataset_unstored(false);
        assert_eq!(journal.synced_offset(), Some(5));
    }

    #[test]
    fn locally_durable_offset_respects_durability_level() {
        let journal = journal();
        journal.push(b"12345");
        assert_eq!(
            journal.locally_durable_offset(AofDurability::Written),
            5,
            "the AOF is disabled"
        );
        journal.set_aof_enabled(true);
        journal.push(b"678");
        assert_eq!(journal.locally_durable_offset(AofDurability::Nothing), 8);
        assert_eq!(journal.locally_durable_offset(AofDurability::Written), 5);
        journal.advance(8, false);
        assert_eq!(journal.locally_durable_offset(AofDurability::Written), 8);
        assert_eq!(journal.locally_durable_offset(AofDurability::Synced), 5);
    }
}
