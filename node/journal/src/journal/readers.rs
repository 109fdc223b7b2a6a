//! Journal readers, which are replica links. The backlog retains the bytes that they need, up to a limit, so that a
//! slow replica cannot grow memory without bound.
//!
//! A reader requests more bytes only after writing the previous ones to its socket, and the kernel delivers those even
//! if the process is killed. The reply to a write is held until all caught-up readers have written it to their sockets.
//! The write then survives a crash of this process, and reads on replicas stay fresh.

use std::collections::BTreeMap;
use std::sync::atomic::{Ordering, fence};
use std::task::Waker;

use super::backlog::NO_FLOOR;
use super::{Id, Inner, Journal};

/// The reason that a reader cannot resume at its offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetUnavailable {
    /// The reader's stream is a different one, or is ahead of this one.
    Diverged,
    /// The offset is no longer in the backlog.
    Trimmed,
}

/// A reader within this many bytes of the end counts as caught up.
const CAUGHT_UP_MAX_LAG: u64 = 64 << 10;

#[derive(Debug)]
struct Reader {
    /// The next offset to read, or `None` if the reader was evicted for lagging too far.
    needed: Option<u64>,
    /// End of the stream when the reader caught up, or `None` while it lags. Only replies to writes after this offset
    /// wait for the reader. The connection of an earlier write may already have been woken to send its reply; if that
    /// reply were held again, no second wakeup would follow.
    caught_up_at: Option<u64>,
}

/// Positions of the attached readers.
#[derive(Debug)]
pub(super) struct Readers {
    /// By reader ID.
    by_id: BTreeMap<u64, Reader>,
    /// Maximum bytes retained for one reader.
    pub(super) limit: u64,
}

impl Readers {
    pub(super) fn new(limit: u64) -> Self {
        Readers {
            by_id: BTreeMap::new(),
            limit,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub(super) fn clear(&mut self) {
        self.by_id.clear();
    }

    /// Evicts readers more than `limit` bytes behind `end`. Returns the lowest offset still needed and whether a reader
    /// was evicted.
    pub(super) fn floor(&mut self, end: u64) -> (u64, bool) {
        let (mut floor, mut evicted) = (NO_FLOOR, false);
        for reader in self.by_id.values_mut() {
            let needed = reader.needed;
            if needed.is_some_and(|offset| end.saturating_sub(offset) > self.limit) {
                reader.needed = None;
                evicted = true;
            }
            floor = floor.min(reader.needed.unwrap_or(NO_FLOOR));
        }
        (floor, evicted)
    }

    /// Returns the offset sent by all caught-up readers, or `u64::MAX` if there are none.
    pub(super) fn sent(&self) -> u64 {
        let marks = self.by_id.values();
        let marks = marks.filter_map(|reader| Some(reader.needed?.max(reader.caught_up_at?)));
        marks.min().unwrap_or(u64::MAX)
    }

    /// Registers a reader at `offset`.
    pub(super) fn attach(&mut self, reader: u64, offset: u64) {
        let fresh = Reader {
            needed: Some(offset),
            caught_up_at: None,
        };
        self.by_id.insert(reader, fresh);
    }

    /// Returns the reader unless it was detached or evicted.
    fn attached_mut(&mut self, reader: u64) -> Result<&mut Reader, OffsetUnavailable> {
        let reader = self
            .by_id
            .get_mut(&reader)
            .ok_or(OffsetUnavailable::Diverged)?;
        match reader.needed {
            Some(_) => Ok(reader),
            None => Err(OffsetUnavailable::Trimmed),
        }
    }

    /// Records that the reader has sent everything before `offset`; the stream ends at `end`.
    fn advance(&mut self, reader: u64, offset: u64, end: u64) -> Result<(), OffsetUnavailable> {
        let reader = self.attached_mut(reader)?;
        reader.needed = Some(offset);
        if end.saturating_sub(offset) <= CAUGHT_UP_MAX_LAG {
            reader.caught_up_at.get_or_insert(end);
        }
        Ok(())
    }
}

impl Journal {
    /// Attaches a reader at `offset` of stream `id` for a partial resync. Returns the current replication ID.
    pub fn attach(&self, reader: u64, id: Id, offset: u64) -> Result<Id, OffsetUnavailable> {
        let mut inner = self.lock();
        if !self.is_enabled()
            || !inner.history.has_prefix(id, offset)
            || offset > inner.backlog.end()
        {
            return Err(OffsetUnavailable::Diverged);
        }
        if offset < inner.backlog.start() {
            return Err(OffsetUnavailable::Trimmed);
        }
        inner.readers.attach(reader, offset);
        Ok(inner.history.id())
    }

    /// Attaches a reader at the current offset, enables the journal and forces a SELECT. Returns the replication ID and
    /// the offset.
    pub fn attach_at_end(&self, reader: u64) -> (Id, u64) {
        let mut inner = self.lock();
        self.enable();
        self.reselections.fetch_add(1, Ordering::AcqRel);
        let offset = inner.backlog.end();
        inner.readers.attach(reader, offset);
        (inner.history.id(), offset)
    }

    /// Detaches a reader, which may unblock replies.
    pub fn detach(&self, reader: u64) {
        let mut inner = self.lock();
        inner.readers.by_id.remove(&reader);
        self.update_sent(&inner);
    }

    /// Records that a reader still in a full resync no longer needs the backlog before `offset`. Unlike `read_next`,
    /// this never marks it as caught up, so replies do not wait for it.
    ///
    /// # Errors
    /// See [`Journal::read_next`].
    pub fn release_before(&self, reader: u64, offset: u64) -> Result<(), OffsetUnavailable> {
        self.lock().readers.attached_mut(reader)?.needed = Some(offset);
        Ok(())
    }

    /// Returns the number of readers that are at most `lag` bytes behind the end of the stream.
    pub fn readers_within(&self, lag: u64) -> usize {
        let oldest = Some(self.offset().saturating_sub(lag));
        self.lock()
            .readers
            .by_id
            .values()
            .filter(|reader| reader.needed >= oldest)
            .count()
    }

    /// Marks a reader whose socket is full, or that is a standby site, as lagging. Replies do not wait for it until it catches up.
    pub fn mark_lagging(&self, reader: u64) {
        let mut inner = self.lock();
        if let Some(reader) = inner.readers.by_id.get_mut(&reader) {
            reader.caught_up_at = None;
        }
        self.update_sent(&inner);
    }

    /// Publishes `sent`, the offset that all caught-up readers have written to their sockets. Returns whether this may
    /// unblock replies.
    pub(super) fn update_sent(&self, inner: &Inner) -> bool {
        let sent = inner.readers.sent();
        let before = self.sent.load(Ordering::Relaxed);
        self.sent.store(sent, Ordering::Release);
        // Replies also wait for the AOF and acknowledged offsets, which other threads advance. The fence ensures that
        // at least one of two concurrent threads sees both updates and releases the replies.
        fence(Ordering::SeqCst);
        before < sent && before < inner.backlog.end()
    }

    /// Like [`Journal::read`], for an attached reader that has sent everything before `offset`. Returns whether this
    /// may unblock replies.
    ///
    /// # Errors
    /// Fails if the reader was evicted or the stream has restarted.
    pub fn read_next(
        &self,
        reader: u64,
        offset: u64,
        max: usize,
        into: &mut Vec<u8>,
    ) -> Result<bool, OffsetUnavailable> {
        let mut inner = self.lock();
        let end = inner.backlog.end();
        inner.readers.advance(reader, offset, end)?;
        let may_unblock = self.update_sent(&inner);
        match inner.backlog.read(offset, max, into) {
            true => Ok(may_unblock),
            false => Err(OffsetUnavailable::Diverged),
        }
    }

    /// Checks that the reader is still attached.
    ///
    /// # Errors
    /// See [`Journal::read_next`].
    pub fn check_attached(&self, reader: u64) -> Result<(), OffsetUnavailable> {
        self.lock().readers.attached_mut(reader).map(drop)
    }

    /// Returns whether there is data after `offset`. If not, `waker` is woken when some arrives.
    pub fn has_more(&self, offset: u64, waker: &Waker) -> bool {
        if self.offset() > offset {
            return true;
        }
        let mut inner = self.lock();
        if inner.backlog.end() > offset {
            return true;
        }
        if !inner.wakers.iter().any(|known| known.will_wake(waker)) {
            inner.wakers.push(waker.clone());
        }
        self.has_waiting_readers.store(true, Ordering::Release);
        false
    }

    /// Returns whether `condition` holds. If not, `waker` is woken when the AOF advances.
    pub fn poll_aof(&self, waker: &Waker, condition: impl Fn() -> bool) -> bool {
        if condition() {
            return true;
        }
        let mut inner = self.lock();
        if !inner.aof_wakers.iter().any(|known| known.will_wake(waker)) {
            inner.aof_wakers.push(waker.clone());
        }
        self.has_aof_waiters.store(true, Ordering::SeqCst);
        drop(inner);
        // Check again: the condition may have become true before the waker was visible.
        fence(Ordering::SeqCst);
        condition()
    }

    /// Wakes the tasks that wait for AOF progress.
    pub(super) fn wake_aof_waiters(&self) {
        fence(Ordering::SeqCst);
        if self.has_aof_waiters.load(Ordering::Relaxed) {
            let mut inner = self.lock();
            self.has_aof_waiters.store(false, Ordering::Relaxed);
            inner.aof_wakers.drain(..).for_each(Waker::wake);
        }
    }

    /// Wakes the readers that wait for data. The appender calls this once for many appends.
    #[inline]
    pub fn wake_readers(&self) {
        if self.has_waiting_readers.load(Ordering::Acquire) {
            let mut inner = self.lock();
            self.has_waiting_readers.store(false, Ordering::Release);
            inner.wakers.drain(..).for_each(Waker::wake);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;

    use almandine_catalog::params::{AofDurability, JournalLimits};

    use super::*;

    /// Creates a journal with a 64-byte backlog and a 300-byte reader limit.
    fn journal() -> Journal {
        let limits = JournalLimits {
            backlog: 64,
            reader: 300,
        };
        Journal::new(Id::new(1), limits)
    }

    #[test]
    fn backlog_retains_bytes_for_attached_reader() {
        let journal = journal();
        assert_eq!(
            journal.attach(1, Id::new(1), 0),
            Err(OffsetUnavailable::Diverged),
            "the journal is disabled"
        );
        journal.enable();
        journal.push(&[b'a'; 100]);
        assert_eq!(
            journal.attach(1, Id::new(1), 35),
            Err(OffsetUnavailable::Trimmed)
        );
        assert_eq!(
            journal.attach(1, Id::new(1), 101),
            Err(OffsetUnavailable::Diverged)
        );
        assert_eq!(
            journal.attach(1, Id::new(2), 100),
            Err(OffsetUnavailable::Diverged)
        );
        assert_eq!(journal.attach(1, Id::new(1), 36), Ok(Id::new(1)));
        journal.push(&[b'b'; 100]);
        let mut bytes = Vec::new();
        assert!(journal.read_next(1, 36, 1000, &mut bytes).is_ok());
        assert_eq!(bytes.len(), 164);
        journal.detach(1);
        journal.push(b"c");
        assert_eq!(journal.backlog(), (137, 64));
        let detached = journal.read_next(1, 200, 1000, &mut bytes);
        assert_eq!(detached, Err(OffsetUnavailable::Diverged));
    }

    #[test]
    fn replies_wait_for_readers_that_keep_up() {
        let (journal, scratch) = (journal(), &mut Vec::new());
        journal.set_aof_enabled(true);
        let (_, first) = journal.attach_at_end(1);
        let end = journal.push(&[b'a'; 10]);
        journal.advance(end, false);
        let is_safe = |offset| journal.is_durable_up_to(AofDurability::Written, offset);
        assert!(is_safe(end), "the reader may still be in a full resync");
        assert_eq!(journal.read_next(1, first, 10, scratch), Ok(false));
        assert!(is_safe(end), "a released reply is never held again");
        let end = journal.push(b"b");
        journal.advance(end, false);
        assert!(
            !is_safe(end),
            "the reader is caught up but has not sent this write"
        );
        assert_eq!(journal.read_next(1, end, 10, scratch), Ok(true));
        assert!(is_safe(end));
        let end = journal.push(b"b");
        assert!(
            !journal.is_durable_up_to(AofDurability::Nothing, end),
            "also without an AOF"
        );
        journal.advance(end, false);
        assert!(!is_safe(end));
        journal.mark_lagging(1);
        assert!(is_safe(end));
        assert_eq!(journal.read_next(1, end, 10, scratch), Ok(false));
        let end = journal.push(b"c");
        journal.advance(end, false);
        assert!(!is_safe(end));
        journal.detach(1);
        assert!(is_safe(end));
    }

    #[test]
    fn replies_do_not_wait_for_evicted_reader() {
        let journal = journal();
        journal.set_aof_enabled(true);
        let (_, first) = journal.attach_at_end(1);
        assert!(journal.read_next(1, first, 10, &mut Vec::new()).is_ok());
        let end = journal.push(&[b'a'; 301]);
        journal.advance(end, false);
        assert!(journal.is_durable_up_to(AofDurability::Written, end));
    }

    #[test]
    fn wakes_readers_once() {
        struct WakeCounter(AtomicU64);
        impl std::task::Wake for WakeCounter {
            fn wake(self: std::sync::Arc<Self>) {
                self.0.fetch_add(1, Ordering::Relaxed);
            }
        }
        let counter = std::sync::Arc::new(WakeCounter(AtomicU64::new(0)));
        let waker = Waker::from(counter.clone());
        let journal = journal();
        let (_, offset) = journal.attach_at_end(1);
        assert!(!journal.has_more(offset, &waker));
        journal.push(b"a");
        journal.wake_readers();
        journal.wake_readers();
        assert_eq!(counter.0.load(Ordering::Relaxed), 1);
        assert!(journal.has_more(offset, &waker));
    }

    #[test]
    fn evicts_reader_over_limit() {
        let journal = journal();
        let (_, first) = journal.attach_at_end(1);
        journal.push(&[b'a'; 200]);
        let (_, second) = journal.attach_at_end(2);
        journal.push(&[b'b'; 100]);
        assert_eq!(journal.backlog(), (0, 300), "all of it is needed");
        let scratch = &mut Vec::new();
        assert!(journal.read_next(1, first, 0, scratch).is_ok());
        journal.push(b"c");
        assert_eq!(journal.check_attached(1), Err(OffsetUnavailable::Trimmed));
        assert_eq!(
            journal.backlog(),
            (200, 101),
            "only the second reader's bytes are retained"
        );
        assert_eq!(journal.check_attached(2), Ok(()));
        journal.resize(JournalLimits {
            backlog: 64,
            reader: 100,
        });
        let gone = journal.read_next(2, second, 1000, scratch);
        assert_eq!(gone, Err(OffsetUnavailable::Trimmed));
        assert_eq!(journal.backlog(), (237, 64));
        journal.detach(1);
        assert_eq!(journal.check_attached(1), Err(OffsetUnavailable::Diverged));
    }
}
