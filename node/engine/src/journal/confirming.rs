//! Replica acknowledgements and the replies that wait for them.
//!
//! A reply waits for the offset after its batch, within the acknowledgement epoch in which the batch started. An epoch
//! ends when the node stops being primary or has too few replicas. Writes still unconfirmed at that point are never
//! confirmed, whatever arrives later.

use std::sync::atomic::Ordering;

use almandine_catalog::params::Demand;

use super::Journal;

/// Value of `confirmed` while replies do not wait for replicas.
const NOBODY: u64 = u64::MAX;

/// The journal position that a batch's replies wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Awaited {
    /// The journal must be durable up to this offset.
    pub offset: u64,
    /// The acknowledgement epoch in which the batch started.
    pub ack_epoch: u64,
}

/// The status of a held reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The reply can be sent.
    Safe,
    /// The reply must keep waiting.
    Waits,
    /// The epoch has ended, so the write may or may not survive.
    Uncertain,
    /// The write is not in the AOF because the disk is full.
    Unwritten,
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
    pub fn record_write(&self, write: Awaited) {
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
    pub fn forget_last_write(&self) {
        self.lock().last_write = LastWrite::default();
    }

    /// Whether the last write belongs to an epoch that ended without confirming it. No reply waits for such a write any more,
    /// yet a replica that lacks it may still be promoted.
    pub fn has_abandoned_writes(&self) -> bool {
        let last = &self.lock().last_write;
        last.ack_epoch != Some(self.ack_epoch()) && last.offset > last.confirmed
    }

    /// Returns the current acknowledgement epoch.
    #[inline]
    pub fn ack_epoch(&self) -> u64 {
        self.ack_epoch.load(Ordering::Acquire)
    }

    /// Whether replies wait for replicas.
    #[inline]
    pub fn awaits_replicas(&self) -> bool {
        self.confirmed.load(Ordering::Acquire) != NOBODY
    }

    /// Ends the epoch. Its unconfirmed writes will never be confirmed.
    pub fn end_ack_epoch(&self) {
        let mut inner = self.lock();
        // Bump the epoch first, so that a thread that sees a later `confirmed` also sees the new epoch.
        self.ack_epoch.fetch_add(1, Ordering::AcqRel);
        let confirmed = self.confirmed.swap(0, Ordering::AcqRel);
        if confirmed != NOBODY {
            inner.last_write.confirmed = inner.last_write.confirmed.max(confirmed);
        }
    }

    /// Makes replies wait for replicas from now on. Earlier writes may already have been acknowledged to clients.
    pub fn await_replicas(&self) {
        let inner = self.lock();
        let end = inner.backlog.end();
        // Done under the lock, so that no later append can still see `NO_ACKS_REQUIRED`.
        let _ = self
            .confirmed
            .compare_exchange(NOBODY, end, Ordering::AcqRel, Ordering::Acquire);
    }

    /// Stops making replies wait for replicas.
    pub fn await_nobody(&self) {
        self.confirmed.store(NOBODY, Ordering::Release);
    }

    /// Records that all required replicas have reached `offset`. Returns whether the watermark advanced.
    pub fn confirm(&self, offset: u64) -> bool {
        self.confirmed.fetch_max(offset, Ordering::AcqRel) < offset
    }

    /// Returns the confirmed offset, or `None` if replies do not wait for replicas.
    pub fn confirmed(&self) -> Option<u64> {
        let confirmed = self.confirmed.load(Ordering::Acquire);
        (confirmed != NOBODY).then_some(confirmed)
    }

    /// Returns the status of a reply that waits for `awaited`.
    #[inline]
    pub fn verdict(&self, demand: Demand, awaited: Awaited) -> Verdict {
        let is_met = self.meets(demand, awaited.offset);
        match awaited.ack_epoch == self.ack_epoch() {
            false => Verdict::Uncertain,
            true if is_met => Verdict::Safe,
            true if self.lacks_room_for(awaited.offset) => Verdict::Unwritten,
            true => Verdict::Waits,
        }
    }

    fn lacks_room_for(&self, offset: u64) -> bool {
        self.is_stuck.load(Ordering::Acquire) && self.written.load(Ordering::Acquire) < offset
    }

    /// Returns the offset up to which this node's local copy is as durable as `demand` requires.
    pub fn safe_offset(&self, demand: Demand) -> u64 {
        let offset = self.offset();
        let mark = match demand {
            Demand::Nothing => return offset,
            _ if !self.has_log() => return offset,
            Demand::Written => &self.written,
            Demand::Synced => &self.synced,
        };
        mark.load(Ordering::Acquire).min(offset)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::journal;
    use super::*;

    fn verdict(journal: &Journal, ack_epoch: u64, offset: u64) -> Verdict {
        journal.verdict(Demand::Nothing, Awaited { offset, ack_epoch })
    }

    #[test]
    fn replies_wait_for_replicas_while_there_are_some_to_wait_for() {
        let journal = journal();
        journal.append(b"12345");
        assert!(!journal.awaits_replicas());
        assert_eq!(verdict(&journal, 0, 5), Verdict::Safe);
        journal.await_replicas();
        journal.append(b"678");
        assert_eq!(journal.confirmed(), Some(5));
        assert_eq!(verdict(&journal, 0, 5), Verdict::Safe, "it may have left");
        assert_eq!(verdict(&journal, 0, 8), Verdict::Waits);
        assert!(journal.confirm(8) && !journal.confirm(7));
        assert_eq!(verdict(&journal, 0, 8), Verdict::Safe);
        journal.append(b"9");
        journal.await_nobody();
        assert_eq!(verdict(&journal, 0, 9), Verdict::Safe);
    }

    #[test]
    fn what_was_not_confirmed_in_its_ack_epoch_never_is() {
        let journal = journal();
        journal.await_replicas();
        journal.append(b"12345");
        journal.end_ack_epoch();
        assert_eq!(verdict(&journal, 0, 5), Verdict::Uncertain);
        assert_eq!(
            verdict(&journal, 1, 5),
            Verdict::Waits,
            "nothing was confirmed"
        );
        journal.await_nobody();
        assert_eq!(verdict(&journal, 0, 5), Verdict::Uncertain);
        assert_eq!(verdict(&journal, 1, 5), Verdict::Safe);
    }

    #[test]
    fn a_write_is_abandoned_if_its_epoch_ends_before_it_is_confirmed() {
        let journal = journal();
        journal.await_replicas();
        let write = || {
            let (offset, ack_epoch) = (journal.append(b"123"), journal.ack_epoch());
            journal.record_write(Awaited { offset, ack_epoch });
            offset
        };
        journal.confirm(write());
        journal.append(b"PING");
        journal.end_ack_epoch();
        assert!(!journal.has_abandoned_writes(), "only PING is unconfirmed");
        write();
        assert!(!journal.has_abandoned_writes(), "it is still awaited");
        journal.end_ack_epoch();
        assert!(journal.has_abandoned_writes());
        journal.forget_last_write();
        assert!(!journal.has_abandoned_writes());
        journal.record_loaded_writes();
        assert!(journal.has_abandoned_writes());
    }

    #[test]
    fn nobody_waits_for_room_on_the_disk_for_long() {
        let journal = journal();
        journal.set_written(true);
        journal.append(b"12345");
        journal.advance(5, false);
        journal.append(b"678");
        let verdict = |offset| {
            let awaited = Awaited {
                offset,
                ack_epoch: 0,
            };
            journal.verdict(Demand::Written, awaited)
        };
        assert_eq!(verdict(8), Verdict::Waits);
        journal.set_stuck(true);
        assert_eq!(verdict(8), Verdict::Unwritten);
        assert_eq!(verdict(5), Verdict::Safe, "the file had it before");
        journal.set_stuck(false);
        assert_eq!(verdict(8), Verdict::Waits);
        journal.set_stuck(true);
        journal.await_replicas();
        journal.append(b"9");
        journal.advance(9, false);
        assert_eq!(verdict(9), Verdict::Waits, "replicas have room");
    }

    #[test]
    fn a_replica_has_for_good_what_its_own_replies_would_wait_for() {
        let journal = journal();
        journal.append(b"12345");
        assert_eq!(journal.safe_offset(Demand::Written), 5, "nobody writes it");
        journal.set_written(true);
        journal.append(b"678");
        assert_eq!(journal.safe_offset(Demand::Nothing), 8);
        assert_eq!(journal.safe_offset(Demand::Written), 5);
        journal.advance(8, false);
        assert_eq!(journal.safe_offset(Demand::Written), 8);
        assert_eq!(journal.safe_offset(Demand::Synced), 5);
    }
}
