//! The journal: a single ordered stream of writes that feeds the AOF, the replicas and the reply gate.
//!
//! ```text
//!   shards ──append──▶ offset ──▶ backlog     the most recent bytes, for replicas
//!                          └────▶ unwritten   bytes pending for the AOF, split where the file is rotated
//!
//!   AOF watermarks:                             offset ≥ written ≥ synced
//!   replica watermarks, if replies use them:    offset ≥ sent ≥ confirmed
//! ```
//! Offsets count bytes of the Redis replication stream: offset `n` is the position after `n` bytes. A shard appends
//! once per batch and holds the lock only for the copy; all slow work happens elsewhere.
//!
//! Readers (replica links) pull. Each registers the next offset that it needs, so that the backlog retains it, and a
//! waker for new data. A reader that is far behind reads the AOF instead (files.rs).

mod backlog;
pub mod changes;
mod confirming;
mod files;
pub mod import;
mod readers;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Waker;

use almandine_catalog::params::{Bounds, Demand};
pub use almandine_cluster::history::{History, Id};
use almandine_storage::aof::Beginning;
pub use backlog::Backlog;
pub use confirming::{Awaited, Verdict};
pub use files::{FileCursor, Place};
pub use readers::OffsetUnavailable;
use readers::Readers;

pub use self::changes::Changes;
use crate::process::buffers::Account;

#[derive(Debug)]
pub struct Journal {
    inner: Mutex<Inner>,
    /// A copy of the history for the heartbeat thread, which must not block while a large write is appended.
    published_history: Mutex<History>,
    files: files::Files,
    /// Whether writes are recorded at all: the AOF is enabled, or a replica has attached.
    is_on: AtomicBool,
    is_written: AtomicBool,
    offset: AtomicU64,
    written: AtomicU64,
    synced: AtomicU64,
    /// Whether the AOF's disk has been full for so long that replies have stopped waiting for it.
    is_stuck: AtomicBool,
    /// Offset written to the sockets of all caught-up replicas, or `u64::MAX` if there are none.
    handed: AtomicU64,
    /// Offset acknowledged by all replicas that replies wait for, or `u64::MAX` if they wait for none.
    confirmed: AtomicU64,
    /// See [`Journal::ack_epoch`].
    ack_epoch: AtomicU64,
    /// Whether the AOF writer has a pending wakeup.
    is_called: AtomicBool,
    /// Incremented when a reader starts mid-stream, so that the next write is preceded by SELECT.
    reselections: AtomicU64,
    /// Number of times that the replication IDs have changed.
    term_changes: AtomicU64,
    /// Whether a reader has registered a waker since the last [`Journal::wake_readers`].
    is_awaited: AtomicBool,
    /// Whether a task is waiting for AOF progress.
    is_file_awaited: AtomicBool,
}

#[derive(Debug)]
struct Inner {
    backlog: Backlog,
    unwritten: Vec<u8>,
    /// Capacity of the buffer held by the AOF writer.
    taken: usize,
    /// Position in `unwritten` where a new incremental AOF file starts, and the database selected there.
    cut: Option<(usize, usize)>,
    history: History,
    readers: Readers,
    wakers: Vec<Waker>,
    /// Tasks waiting for AOF progress.
    file_wakers: Vec<Waker>,
    last_write: confirming::LastWrite,
}

/// Maximum capacity that the AOF buffer retains between writes.
const BUFFER_KEPT: usize = 1 << 20;

/// The next unit of work for the AOF writer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Taken {
    /// The buffer, which may be empty, holds the stream up to this offset.
    Bytes(u64),
    /// A new incremental file starts here.
    Cut(Beginning),
}

impl Journal {
    /// Creates an empty journal with replication ID `id`.
    pub fn new(id: Id, bounds: Bounds) -> Self {
        Journal {
            inner: Mutex::new(Inner {
                backlog: Backlog::new(bounds.backlog, 0),
                unwritten: Vec::new(),
                taken: 0,
                cut: None,
                history: History::new(id),
                readers: Readers::new(bounds.reader),
                wakers: Vec::new(),
                file_wakers: Vec::new(),
                last_write: confirming::LastWrite::default(),
            }),
            published_history: Mutex::new(History::new(id)),
            files: files::Files::default(),
            is_on: AtomicBool::new(false),
            is_written: AtomicBool::new(false),
            offset: AtomicU64::new(0),
            written: AtomicU64::new(0),
            synced: AtomicU64::new(0),
            is_stuck: AtomicBool::new(false),
            handed: AtomicU64::new(u64::MAX),
            confirmed: AtomicU64::new(u64::MAX),
            ack_epoch: AtomicU64::new(0),
            is_called: AtomicBool::new(false),
            reselections: AtomicU64::new(0),
            term_changes: AtomicU64::new(0),
            is_awaited: AtomicBool::new(false),
            is_file_awaited: AtomicBool::new(false),
        }
    }

    /// Returns whether shards record their writes.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Acquire)
    }

    /// Starts recording writes.
    pub fn turn_on(&self) {
        self.is_on.store(true, Ordering::Release);
    }

    /// Stops recording writes, unless the AOF is enabled or a reader is attached. Unrecorded writes leave a gap, so the
    /// stream gets the new replication ID `id`.
    pub fn turn_off(&self, id: Id) {
        let mut inner = self.lock();
        if self.is_written.load(Ordering::Acquire) || !inner.readers.is_empty() {
            return;
        }
        self.is_on.store(false, Ordering::Release);
        inner.history = History::new(id);
        self.note_term_change(&inner);
        let offset = inner.backlog.end();
        inner.backlog.restart(offset);
    }

    /// Starts or stops buffering writes for the AOF. Stopping discards pending bytes.
    pub fn set_written(&self, is_written: bool) {
        let mut inner = self.lock();
        self.is_written.store(is_written, Ordering::Release);
        if is_written {
            self.begin_log(self.offset());
        } else {
            inner.unwritten = Vec::new();
            inner.cut = None;
        }
    }

    /// Starts a new incremental AOF file at the current offset, where `db` is selected, and returns that offset.
    /// Enables the AOF if needed. The caller must snapshot the dataset at this same point.
    pub fn cut(&self, db: usize) -> u64 {
        let mut inner = self.lock();
        let offset = self.offset();
        inner.cut = Some((inner.unwritten.len(), db));
        if !self.is_written.swap(true, Ordering::AcqRel) {
            self.begin_log(offset);
        }
        offset
    }

    /// Starts the AOF watermarks at `offset`, so that no reply waits for earlier writes.
    fn begin_log(&self, offset: u64) {
        self.turn_on();
        self.written.store(offset, Ordering::Release);
        self.synced.store(offset, Ordering::Release);
    }

    /// Appends the writes of a batch and returns the new end offset.
    pub fn append(&self, effects: &[u8]) -> u64 {
        let mut inner = self.lock();
        let end = inner.backlog.end() + effects.len() as u64;
        let floor = self.floor(&mut inner, end);
        inner.backlog.append(effects, floor);
        if self.is_written.load(Ordering::Acquire) {
            inner.unwritten.extend_from_slice(effects);
        }
        let offset = inner.backlog.end();
        self.offset.store(offset, Ordering::Release);
        offset
    }

    /// Returns `true` if the caller must wake the AOF writer: the AOF is enabled and no wakeup was pending.
    #[inline]
    pub fn calls_writer(&self) -> bool {
        self.is_written.load(Ordering::Acquire) && !self.is_called.swap(true, Ordering::AcqRel)
    }

    /// Clears the pending wakeup. The writer must then take everything appended so far.
    pub fn answer_call(&self) {
        self.is_called.store(false, Ordering::Release);
    }

    /// Replaces the contents of `into` with the bytes pending for the AOF, up to the next rotation.
    ///
    /// The buffer's capacity is exempt from `maxmemory` until the next call. The caller must not shrink it, or keys
    /// would use the freed memory.
    pub fn take_unwritten(&self, into: &mut Vec<u8>) -> Taken {
        into.clear();
        let mut inner = self.lock();
        if into.capacity() > BUFFER_KEPT {
            *into = Vec::with_capacity(BUFFER_KEPT);
        }
        let taken = match inner.cut {
            None => {
                std::mem::swap(into, &mut inner.unwritten);
                Taken::Bytes(inner.backlog.end())
            }
            Some((0, db)) => {
                inner.cut = None;
                let offset = inner.backlog.end() - inner.unwritten.len() as u64;
                Taken::Cut(Beginning { offset, db })
            }
            Some((cut, db)) => {
                let rest = inner.unwritten.split_off(cut);
                std::mem::swap(into, &mut inner.unwritten);
                inner.unwritten = rest;
                inner.cut = Some((0, db));
                Taken::Bytes(inner.backlog.end() - inner.unwritten.len() as u64)
            }
        };
        inner.taken = into.capacity();
        taken
    }

    /// Returns the number of bytes not yet written to the AOF.
    pub fn unwritten_len(&self) -> usize {
        let (written, _) = self.watermarks();
        match self.has_log() {
            true => self.offset().saturating_sub(written) as usize,
            false => 0,
        }
    }

    /// Returns the bytes allocated by the process, and the part held only for the AOF and lagging replicas. Both are
    /// read under the lock, because the disk thread frees buffers.
    pub fn used_and_exempt(&self) -> (usize, usize) {
        let inner = self.lock();
        let exempt = inner.unwritten.capacity() + inner.taken + inner.backlog.surplus();
        let (used, charged) = Account::Replication.with_used();
        (used, exempt + charged)
    }

    /// Appends up to `max` bytes from `offset` to `into`. Returns `false` if `offset` is outside the backlog.
    pub fn read(&self, offset: u64, max: usize, into: &mut Vec<u8>) -> bool {
        self.lock().backlog.read(offset, max, into)
    }

    /// The offset after the last byte.
    #[inline]
    pub fn offset(&self) -> u64 {
        self.offset.load(Ordering::Acquire)
    }

    /// Returns the start offset and length of the backlog.
    pub fn backlog(&self) -> (u64, usize) {
        let inner = self.lock();
        (inner.backlog.start(), inner.backlog.len())
    }

    /// Applies new size limits.
    pub fn resize(&self, bounds: Bounds) {
        let mut inner = self.lock();
        inner.readers.limit = bounds.reader;
        let end = inner.backlog.end();
        let floor = self.floor(&mut inner, end);
        inner.backlog.resize(bounds.backlog, floor);
    }

    /// Records that the AOF is written up to `offset`, and also fsynced if `is_synced`.
    pub fn advance(&self, offset: u64, is_synced: bool) {
        self.written.fetch_max(offset, Ordering::AcqRel);
        if is_synced {
            self.synced.fetch_max(offset, Ordering::AcqRel);
        }
        self.wake_for_file();
    }

    /// Sets whether replies give up waiting for AOF writes because the disk is full.
    pub fn set_stuck(&self, is_stuck: bool) {
        self.is_stuck.store(is_stuck, Ordering::Release);
    }

    /// Returns whether the stream up to `offset` is confirmed, sent to all caught-up replicas, and in the AOF (if
    /// enabled) as `demand` requires.
    #[inline]
    pub fn meets(&self, demand: Demand, offset: u64) -> bool {
        let is_in = |mark: &AtomicU64| mark.load(Ordering::Acquire) >= offset;
        if !is_in(&self.confirmed) || !is_in(&self.handed) {
            return false;
        }
        let mark = match demand {
            Demand::Nothing => return true,
            Demand::Written => &self.written,
            Demand::Synced => &self.synced,
        };
        is_in(mark) || !self.has_log()
    }

    /// Returns the lowest offset that any reader needs when the stream ends at `end`.
    fn floor(&self, inner: &mut Inner, end: u64) -> u64 {
        let (floor, lets_go) = inner.readers.floor(end);
        if lets_go {
            // Replies that waited for the evicted reader are woken once this append reaches the AOF.
            self.look_at_handed(inner);
        }
        floor
    }

    /// Returns whether writes are buffered for the AOF.
    pub fn has_log(&self) -> bool {
        self.is_written.load(Ordering::Acquire)
    }

    /// Returns whether the AOF is enabled and fsynced up to `offset`.
    pub fn is_synced(&self, offset: u64) -> bool {
        self.is_written.load(Ordering::Acquire) && self.synced.load(Ordering::Acquire) >= offset
    }

    /// Returns the written and fsynced offsets of the AOF.
    pub fn watermarks(&self) -> (u64, u64) {
        (
            self.written.load(Ordering::Acquire),
            self.synced.load(Ordering::Acquire),
        )
    }

    /// Forces a SELECT before the next write, for a reader that starts here. Returns the current offset.
    pub fn reselect(&self) -> u64 {
        let _inner = self.lock();
        self.reselections.fetch_add(1, Ordering::AcqRel);
        self.offset()
    }

    /// Returns the number of times that a SELECT was forced; see [`Journal::reselect`].
    #[inline]
    pub fn reselections(&self) -> u64 {
        self.reselections.load(Ordering::Acquire)
    }

    /// Returns the number of times that the replication IDs have changed.
    pub fn term_changes(&self) -> u64 {
        self.term_changes.load(Ordering::Acquire)
    }

    fn note_term_change(&self, inner: &Inner) {
        let published = self.published_history.lock();
        *published.unwrap_or_else(PoisonError::into_inner) = inner.history.clone();
        self.term_changes.fetch_add(1, Ordering::AcqRel);
    }

    /// Returns the current and previous replication IDs.
    pub fn history(&self) -> History {
        let published = self.published_history.lock();
        published.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Restarts the stream at `offset` under `history`, with an empty backlog. Detaches the readers of the old stream.
    pub fn restart(&self, history: History, offset: u64) {
        let mut inner = self.lock();
        inner.history = history;
        inner.backlog.restart(offset);
        inner.unwritten.clear();
        inner.cut = None;
        inner.readers.clear();
        self.look_at_handed(&inner);
        self.files.restart();
        self.note_term_change(&inner);
        for mark in [&self.offset, &self.written, &self.synced] {
            mark.store(offset, Ordering::Release);
        }
    }

    /// Starts a new term with replication ID `id` at the current offset. This node is the source of the stream from
    /// here on.
    pub fn begin_term(&self, id: Id) {
        let mut inner = self.lock();
        let offset = inner.backlog.end();
        if id != inner.history.id() {
            inner.history.begin(id, offset);
            self.note_term_change(&inner);
        }
    }

    /// Adopts the history of a primary whose stream contains this one.
    pub fn adopt_history(&self, history: History) {
        let mut inner = self.lock();
        if inner.history != history {
            inner.history = history;
            self.note_term_change(&inner);
        }
    }

    /// Replaces all replication IDs with `id`, so that no replica can do a partial resync.
    pub fn rename(&self, id: Id) {
        let mut inner = self.lock();
        inner.history = History::new(id);
        self.note_term_change(&inner);
    }

    /// Refills the backlog with `bytes` from disk, which end at the current offset, so that replicas can do a partial
    /// resync.
    pub fn recall(&self, bytes: &[u8]) {
        let mut inner = self.lock();
        let offset = inner.backlog.end();
        let floor = self.floor(&mut inner, offset);
        inner
            .backlog
            .restart(offset.saturating_sub(bytes.len() as u64));
        inner.backlog.append(bytes, floor);
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        // Every update is a single call, so a panic cannot leave partial data behind.
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn journal() -> Journal {
        let bounds = Bounds {
            backlog: 64,
            reader: 300,
        };
        Journal::new(Id::new(1), bounds)
    }

    #[test]
    fn watermarks_follow_the_offset() {
        let journal = journal();
        journal.set_written(true);
        assert_eq!(journal.append(b"12345"), 5);
        assert!(!journal.meets(Demand::Written, 5));
        let mut bytes = b"old".to_vec();
        assert_eq!(journal.take_unwritten(&mut bytes), Taken::Bytes(5));
        assert_eq!(bytes, b"12345");
        journal.advance(5, false);
        assert!(journal.meets(Demand::Written, 5));
        assert!(!journal.meets(Demand::Synced, 5));
        journal.advance(5, true);
        assert!(journal.meets(Demand::Synced, 5));
        assert!(!journal.meets(Demand::Written, 6));
    }

    #[test]
    fn nothing_is_kept_for_a_file_that_is_not_there() {
        let journal = journal();
        journal.append(b"12345");
        let mut bytes = Vec::new();
        assert_eq!(journal.take_unwritten(&mut bytes), Taken::Bytes(5));
        assert_eq!(bytes, b"");
        assert!(
            journal.meets(Demand::Synced, 99),
            "nobody would ever write it"
        );
        journal.set_written(true);
        assert!(
            journal.meets(Demand::Synced, 5),
            "what was before is not waited for"
        );
    }

    #[test]
    fn an_increment_ends_at_the_cut_and_the_next_one_begins_there() {
        let (journal, mut bytes) = (journal(), Vec::new());
        journal.set_written(true);
        journal.append(b"12345");
        assert_eq!(journal.cut(3), 5);
        journal.append(b"678");
        assert_eq!(journal.take_unwritten(&mut bytes), Taken::Bytes(5));
        assert_eq!(bytes, b"12345");
        journal.append(b"9");
        let beginning = Beginning { offset: 5, db: 3 };
        assert_eq!(journal.take_unwritten(&mut bytes), Taken::Cut(beginning));
        assert_eq!(bytes, b"");
        assert_eq!(journal.take_unwritten(&mut bytes), Taken::Bytes(9));
        assert_eq!(bytes, b"6789");
    }

    #[test]
    fn a_file_that_begins_in_the_middle_holds_what_follows_its_cut() {
        let (journal, mut bytes) = (journal(), Vec::new());
        journal.append(b"12345");
        assert!(!journal.has_log());
        assert_eq!(journal.cut(0), 5);
        assert!(journal.has_log() && journal.is_on());
        journal.append(b"678");
        assert!(journal.meets(Demand::Written, 5) && !journal.meets(Demand::Written, 8));
        let beginning = Beginning { offset: 5, db: 0 };
        assert_eq!(journal.take_unwritten(&mut bytes), Taken::Cut(beginning));
        assert_eq!(journal.take_unwritten(&mut bytes), Taken::Bytes(8));
        assert_eq!(bytes, b"678");
    }

    #[test]
    fn what_was_not_collected_is_in_no_stream() {
        let journal = journal();
        journal.turn_on();
        journal.append(b"abc");
        journal.turn_off(Id::new(9));
        assert!(!journal.is_on());
        assert_eq!(journal.history(), History::new(Id::new(9)));
        assert_eq!(journal.backlog(), (3, 0));
    }

    #[test]
    fn bytes_found_on_the_disk_come_before_the_present_offset() {
        let journal = journal();
        journal.restart(History::new(Id::new(1)), 10);
        journal.turn_on();
        journal.recall(b"abc");
        let mut bytes = Vec::new();
        assert!(journal.read(7, 10, &mut bytes));
        assert_eq!((bytes.as_slice(), journal.offset()), (&b"abc"[..], 10));
    }

    #[test]
    fn a_term_begins_where_the_last_one_ends() {
        let journal = journal();
        journal.append(b"12345");
        journal.begin_term(Id::new(2));
        let history = journal.history();
        assert_eq!(history.id(), Id::new(2));
        assert!(history.allows(Id::new(1), 5));
        assert!(!history.allows(Id::new(1), 6));
    }
}
