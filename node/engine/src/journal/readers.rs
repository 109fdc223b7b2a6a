//! Journal readers, which are replica links. The backlog retains the bytes that they need, up to a limit, so that a
//! slow replica cannot grow memory without bound.
//!
//! A reader requests more bytes only after writing the previous ones to its socket, and the kernel delivers those even
//! if the process is killed. Replies wait for this on all caught-up readers, which also keeps reads on replicas fresh.

use std::collections::BTreeMap;
use std::sync::atomic::{Ordering, fence};
use std::task::Waker;

use super::backlog::NO_FLOOR;
use super::{Id, Inner, Journal};

/// The reason that a reader cannot resume at its offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetUnavailable {
    /// The reader's stream is a different one, or is ahead of this one.
    Stranger,
    /// The offset is no longer in the backlog.
    Gone,
}

/// A reader within this many bytes of the end counts as caught up.
const NEAR: u64 = 64 << 10;

#[derive(Debug)]
struct Reader {
    /// The next offset to read, or `None` if the reader was evicted for lagging too far.
    needed: Option<u64>,
    /// End of the stream when the reader caught up, or `None` while it lags. Replies to earlier writes do not wait for
    /// it: some may be about to be sent, and nothing would wake them again.
    keeps_up_from: Option<u64>,
}

/// Positions of the attached readers.
#[derive(Debug)]
pub(super) struct Readers {
    /// By reader ID.
    all: BTreeMap<u64, Reader>,
    /// Maximum bytes retained for one reader.
    pub(super) limit: u64,
}

impl Readers {
    pub(super) fn new(limit: u64) -> Self {
        Readers {
            all: BTreeMap::new(),
            limit,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn clear(&mut self) {
        self.all.clear();
    }

    /// Evicts readers more than `limit` bytes behind `end`. Returns the lowest offset still needed and whether a reader
    /// was evicted.
    pub(super) fn floor(&mut self, end: u64) -> (u64, bool) {
        let (mut floor, mut lets_go) = (NO_FLOOR, false);
        for reader in self.all.values_mut() {
            let needed = reader.needed;
            if needed.is_some_and(|offset| end.saturating_sub(offset) > self.limit) {
                reader.needed = None;
                lets_go = true;
            }
            floor = floor.min(reader.needed.unwrap_or(NO_FLOOR));
        }
        (floor, lets_go)
    }

    /// Returns the offset sent by all caught-up readers, or `u64::MAX` if there are none.
    pub(super) fn handed(&self) -> u64 {
        let marks = self.all.values();
        let marks = marks.filter_map(|reader| Some(reader.needed?.max(reader.keeps_up_from?)));
        marks.min().unwrap_or(u64::MAX)
    }

    /// Registers a reader at `offset`.
    pub(super) fn attach(&mut self, reader: u64, offset: u64) {
        let fresh = Reader {
            needed: Some(offset),
            keeps_up_from: None,
        };
        self.all.insert(reader, fresh);
    }

    /// Returns the reader unless it was detached or evicted.
    fn kept(&mut self, reader: u64) -> Result<&mut Reader, OffsetUnavailable> {
        let reader = self
            .all
            .get_mut(&reader)
            .ok_or(OffsetUnavailable::Stranger)?;
        match reader.needed {
            Some(_) => Ok(reader),
            None => Err(OffsetUnavailable::Gone),
        }
    }

    /// Records that the reader has sent everything before `offset`; the stream ends at `end`.
    fn go_on(&mut self, reader: u64, offset: u64, end: u64) -> Result<(), OffsetUnavailable> {
        let reader = self.kept(reader)?;
        reader.needed = Some(offset);
        if end.saturating_sub(offset) <= NEAR {
            reader.keeps_up_from.get_or_insert(end);
        }
        Ok(())
    }
}

impl Journal {
    /// Attaches a reader at `offset` of stream `id` for a partial resync. Returns the current replication ID.
    pub fn attach(&self, reader: u64, id: Id, offset: u64) -> Result<Id, OffsetUnavailable> {
        let mut inner = self.lock();
        if !self.is_on() || !inner.history.allows(id, offset) || offset > inner.backlog.end() {
            return Err(OffsetUnavailable::Stranger);
        }
        if offset < inner.backlog.start() {
            return Err(OffsetUnavailable::Gone);
        }
        inner.readers.attach(reader, offset);
        Ok(inner.history.id())
    }

    /// Attaches a reader at the current offset, enables the journal and forces a SELECT. Returns the replication ID and
    /// the offset.
    pub fn attach_here(&self, reader: u64) -> (Id, u64) {
        let mut inner = self.lock();
        self.turn_on();
        self.reselections.fetch_add(1, Ordering::AcqRel);
        let offset = inner.backlog.end();
        inner.readers.attach(reader, offset);
        (inner.history.id(), offset)
    }

    /// Detaches a reader, which may unblock replies.
    pub fn detach(&self, reader: u64) {
        let mut inner = self.lock();
        inner.readers.all.remove(&reader);
        self.look_at_handed(&inner);
    }

    /// Frees the backlog before `offset` for a reader that does not stream yet. Replies do not start to wait for it.
    ///
    /// # Errors
    /// See [`Journal::read_next`].
    pub fn release_before(&self, reader: u64, offset: u64) -> Result<(), OffsetUnavailable> {
        self.lock().readers.kept(reader)?.needed = Some(offset);
        Ok(())
    }

    /// Marks a reader whose socket is full as lagging. Replies do not wait for it until it catches up.
    pub fn falls_behind(&self, reader: u64) {
        let mut inner = self.lock();
        if let Some(reader) = inner.readers.all.get_mut(&reader) {
            reader.keeps_up_from = None;
        }
        self.look_at_handed(&inner);
    }

    /// Publishes the `sent` watermark. Returns whether this may unblock replies.
    pub(super) fn look_at_handed(&self, inner: &Inner) -> bool {
        let handed = inner.readers.handed();
        let before = self.handed.load(Ordering::Relaxed);
        self.handed.store(handed, Ordering::Release);
        // Ensures that a thread advancing another watermark sees this store, or that we see theirs.
        fence(Ordering::SeqCst);
        before < handed && before < inner.backlog.end()
    }

    /// Like [`Journal::read`], for an attached reader that has sent everything before `offset`. Returns whether this
    /// may unblock replies.
    ///
    /// # Errors
    /// Fails if the reader was evicted or the stream has restarted.
    pub fn read_on(
        &self,
        reader: u64,
        offset: u64,
        max: usize,
        into: &mut Vec<u8>,
    ) -> Result<bool, OffsetUnavailable> {
        let mut inner = self.lock();
        let end = inner.backlog.end();
        inner.readers.go_on(reader, offset, end)?;
        let is_news = self.look_at_handed(&inner);
        match inner.backlog.read(offset, max, into) {
            true => Ok(is_news),
            false => Err(OffsetUnavailable::Stranger),
        }
    }

    /// Checks that the reader is still attached.
    ///
    /// # Errors
    /// See [`Journal::read_next`].
    pub fn keeps_for(&self, reader: u64) -> Result<(), OffsetUnavailable> {
        self.lock().readers.kept(reader).map(drop)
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
        self.is_awaited.store(true, Ordering::Release);
        false
    }

    /// Returns whether `condition` holds. If not, `waker` is woken when the AOF advances.
    pub fn is_so_or_wakes(&self, waker: &Waker, is_so: impl Fn() -> bool) -> bool {
        if is_so() {
            return true;
        }
        let mut inner = self.lock();
        inner.file_wakers.push(waker.clone());
        self.is_file_awaited.store(true, Ordering::SeqCst);
        drop(inner);
        // Check again: the condition may have become true before the waker was visible.
        fence(Ordering::SeqCst);
        is_so()
    }

    /// Wakes the tasks that wait for AOF progress.
    pub(super) fn wake_for_file(&self) {
        fence(Ordering::SeqCst);
        if self.is_file_awaited.load(Ordering::Relaxed) {
            let mut inner = self.lock();
            self.is_file_awaited.store(false, Ordering::Relaxed);
            inner.file_wakers.drain(..).for_each(Waker::wake);
        }
    }

    /// Wakes the readers that wait for data. The appender calls this once for many appends.
    #[inline]
    pub fn wake_readers(&self) {
        if self.is_awaited.load(Ordering::Acquire) {
            let mut inner = self.lock();
            self.is_awaited.store(false, Ordering::Release);
            inner.wakers.drain(..).for_each(Waker::wake);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;

    use almandine_catalog::params::{Bounds, Demand};

    use super::*;

    /// Creates a journal with a 64-byte backlog and a 300-byte reader limit.
    fn journal() -> Journal {
        let bounds = Bounds {
            backlog: 64,
            reader: 300,
        };
        Journal::new(Id::new(1), bounds)
    }

    #[test]
    fn a_reader_goes_on_where_it_was_and_what_it_needs_is_kept() {
        let journal = journal();
        assert_eq!(
            journal.attach(1, Id::new(1), 0),
            Err(OffsetUnavailable::Stranger),
            "nothing was collected"
        );
        journal.turn_on();
        journal.append(&[b'a'; 100]);
        assert_eq!(
            journal.attach(1, Id::new(1), 35),
            Err(OffsetUnavailable::Gone)
        );
        assert_eq!(
            journal.attach(1, Id::new(1), 101),
            Err(OffsetUnavailable::Stranger)
        );
        assert_eq!(
            journal.attach(1, Id::new(2), 100),
            Err(OffsetUnavailable::Stranger)
        );
        assert_eq!(journal.attach(1, Id::new(1), 36), Ok(Id::new(1)));
        journal.append(&[b'b'; 100]);
        let mut bytes = Vec::new();
        assert!(journal.read_on(1, 36, 1000, &mut bytes).is_ok());
        assert_eq!(bytes.len(), 164);
        journal.detach(1);
        journal.append(b"c");
        assert_eq!(journal.backlog(), (137, 64));
        let detached = journal.read_on(1, 200, 1000, &mut bytes);
        assert_eq!(detached, Err(OffsetUnavailable::Stranger));
    }

    #[test]
    fn replies_wait_for_readers_that_keep_up() {
        let (journal, nothing) = (journal(), &mut Vec::new());
        journal.set_written(true);
        let (_, first) = journal.attach_here(1);
        let end = journal.append(&[b'a'; 10]);
        journal.advance(end, false);
        let is_safe = |offset| journal.meets(Demand::Written, offset);
        assert!(is_safe(end), "it may be busy with a copy");
        assert_eq!(journal.read_on(1, first, 10, nothing), Ok(false));
        assert!(is_safe(end), "what may leave is never held back again");
        let end = journal.append(b"b");
        journal.advance(end, false);
        assert!(!is_safe(end), "it is near, and has not handed this on");
        assert_eq!(journal.read_on(1, end, 10, nothing), Ok(true));
        assert!(is_safe(end));
        let end = journal.append(b"b");
        assert!(!journal.meets(Demand::Nothing, end), "also without an AOF");
        journal.advance(end, false);
        assert!(!is_safe(end));
        journal.falls_behind(1);
        assert!(is_safe(end));
        assert_eq!(journal.read_on(1, end, 10, nothing), Ok(false));
        let end = journal.append(b"c");
        journal.advance(end, false);
        assert!(!is_safe(end));
        journal.detach(1);
        assert!(is_safe(end));
    }

    #[test]
    fn nobody_waits_for_a_reader_that_is_let_go() {
        let journal = journal();
        journal.set_written(true);
        let (_, first) = journal.attach_here(1);
        assert!(journal.read_on(1, first, 10, &mut Vec::new()).is_ok());
        let end = journal.append(&[b'a'; 301]);
        journal.advance(end, false);
        assert!(journal.meets(Demand::Written, end));
    }

    #[test]
    fn readers_hear_of_more_once() {
        struct Bell(AtomicU64);
        impl std::task::Wake for Bell {
            fn wake(self: std::sync::Arc<Self>) {
                self.0.fetch_add(1, Ordering::Relaxed);
            }
        }
        let bell = std::sync::Arc::new(Bell(AtomicU64::new(0)));
        let waker = Waker::from(bell.clone());
        let journal = journal();
        let (_, offset) = journal.attach_here(1);
        assert!(!journal.has_more(offset, &waker));
        journal.append(b"a");
        journal.wake_readers();
        journal.wake_readers();
        assert_eq!(bell.0.load(Ordering::Relaxed), 1);
        assert!(journal.has_more(offset, &waker));
    }

    #[test]
    fn whoever_needs_too_much_is_let_go_and_hears_why() {
        let journal = journal();
        let (_, first) = journal.attach_here(1);
        journal.append(&[b'a'; 200]);
        let (_, second) = journal.attach_here(2);
        journal.append(&[b'b'; 100]);
        assert_eq!(journal.backlog(), (0, 300), "all of it is needed");
        let nothing = &mut Vec::new();
        assert!(journal.read_on(1, first, 0, nothing).is_ok());
        journal.append(b"c");
        assert_eq!(journal.keeps_for(1), Err(OffsetUnavailable::Gone));
        assert_eq!(journal.backlog(), (200, 101), "the other one needs no more");
        assert_eq!(journal.keeps_for(2), Ok(()));
        journal.resize(Bounds {
            backlog: 64,
            reader: 100,
        });
        let gone = journal.read_on(2, second, 1000, nothing);
        assert_eq!(gone, Err(OffsetUnavailable::Gone));
        assert_eq!(journal.backlog(), (237, 64));
        journal.detach(1);
        assert_eq!(journal.keeps_for(1), Err(OffsetUnavailable::Stranger));
    }
}
