//! The journal: a single ordered stream of writes that feeds the AOF and the replicas. Replies to writes are held until
//! its watermarks, the offsets that each stage has reached, have passed them.
//!
//! ```text
//!   writes ──append──▶ offset ──▶ backlog     the most recent bytes, for replicas
//!                          └────▶ unwritten   bytes pending for the AOF, split where the file is rotated
//!
//!   AOF watermarks:                             offset ≥ written ≥ synced
//!   replica watermarks, if replies use them:    offset ≥ sent ≥ confirmed
//! ```
//! Offsets count bytes of the Redis replication stream: offset `n` is the position after `n` bytes. A command thread
//! appends once per batch and holds the lock only for the copy; all slow work happens elsewhere.
//!
//! Readers (replica links) pull. Each registers the next offset that it needs, so that the backlog retains it, and a
//! waker for new data. A reader that is far behind reads the AOF instead (files.rs).

mod acks;
mod backlog;
mod checkpoints;
mod files;
pub mod import;
mod readers;
mod sample_times;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Waker;

use almandine_catalog::params::{AofDurability, JournalLimits};
pub use almandine_cluster::replication_ids::{History, Id};
use almandine_storage::formats::aof::StartPosition;

pub use acks::{ReplyStatus, WriteBarrier};
use almandine_resources::buffers::Account;
pub use backlog::Backlog;
pub use checkpoints::Checkpoint;
use checkpoints::Checkpoints;
pub use files::{AofSegment, FileCursor, PLACE_INTERVAL};
pub use readers::OffsetUnavailable;
use readers::Readers;
pub use sample_times::SampleTimes;

/// The stream of writes that feeds the AOF and the replicas.
#[derive(Debug)]
pub struct Journal {
    inner: Mutex<Inner>,
    /// A copy of the history (current and previous replication IDs) for the heartbeat thread, which must not block
    /// while a large write is appended.
    published_history: Mutex<History>,
    files: files::Files,
    /// Whether writes are recorded at all: the AOF is enabled, or a replica has attached.
    is_enabled: AtomicBool,
    aof_enabled: AtomicBool,
    /// Whether a restart would load the AOF. One that is turned on at run time first needs its base.
    aof_has_base: AtomicBool,
    /// The offset from which the next [`Checkpoint`] is wanted.
    next_checkpoint: AtomicU64,
    offset: AtomicU64,
    written: AtomicU64,
    synced: AtomicU64,
    /// Whether the next append must be fsynced; see [`Journal::force_fsync`].
    forces_fsync: AtomicBool,
    /// The end of the last such append.
    forced_offset: AtomicU64,
    /// See [`Journal::require_fsync`].
    requires_fsync: AtomicBool,
    /// Whether the AOF has yet to store the dataset, after a full resync or while it is replaced in place.
    is_dataset_unstored: AtomicBool,
    /// Whether the AOF's disk has been full for so long that replies have stopped waiting for it.
    is_disk_full: AtomicBool,
    /// Offset written to the sockets of all caught-up replicas, or `u64::MAX` if there are none.
    sent: AtomicU64,
    /// Offset acknowledged by all replicas that replies wait for, or `u64::MAX` if they wait for none.
    confirmed: AtomicU64,
    /// The highest offset that output waits for, or would have to. Only heartbeats follow it.
    awaited: AtomicU64,
    /// Incremented when replies give up waiting for replicas, as on demotion; see [`Journal::ack_epoch`].
    ack_epoch: AtomicU64,
    /// Whether the AOF writer has a pending wakeup.
    writer_notified: AtomicBool,
    /// Incremented when a reader starts mid-stream, so that the next write is preceded by SELECT.
    reselections: AtomicU64,
    /// Number of times that the replication IDs have changed.
    id_changes: AtomicU64,
    /// Whether a reader has registered a waker since the last [`Journal::wake_readers`].
    has_waiting_readers: AtomicBool,
    /// Whether a task is waiting for AOF progress.
    has_aof_waiters: AtomicBool,
}

#[derive(Debug)]
struct Inner {
    backlog: Backlog,
    unwritten: Vec<u8>,
    /// Capacity of the buffer held by the AOF writer.
    writer_capacity: usize,
    /// Position in `unwritten` where a new incremental AOF file starts, and the database selected there.
    rotation: Option<(usize, usize)>,
    history: History,
    checkpoints: Checkpoints,
    readers: Readers,
    wakers: Vec<Waker>,
    /// Tasks waiting for AOF progress.
    aof_wakers: Vec<Waker>,
    last_write: acks::LastWrite,
}

/// Maximum capacity that the AOF buffer retains between writes.
const RETAINED_CAPACITY: usize = 1 << 20;

/// The next unit of work for the AOF writer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AofChunk {
    /// The buffer, which may be empty, holds the stream up to this offset.
    Bytes(u64),
    /// A new incremental file starts here.
    Rotate(StartPosition),
}

/// Allows a call of [`Journal::append`].
#[derive(Debug)]
pub struct Permit(());

impl Permit {
    /// Only the engine's table of restrictions may call this, which a tidy test enforces.
    pub fn grant() -> Permit {
        Permit(())
    }
}

impl Journal {
    /// Creates an empty journal with replication ID `id`.
    pub fn new(id: Id, limits: JournalLimits) -> Self {
        Journal {
            inner: Mutex::new(Inner {
                backlog: Backlog::new(limits.backlog, 0),
                unwritten: Vec::new(),
                writer_capacity: 0,
                rotation: None,
                history: History::new(id),
                checkpoints: Checkpoints::starting_at(0),
                readers: Readers::new(limits.reader),
                wakers: Vec::new(),
                aof_wakers: Vec::new(),
                last_write: acks::LastWrite::default(),
            }),
            published_history: Mutex::new(History::new(id)),
            files: files::Files::default(),
            is_enabled: AtomicBool::new(false),
            aof_enabled: AtomicBool::new(false),
            aof_has_base: AtomicBool::new(false),
            next_checkpoint: AtomicU64::new(0),
            offset: AtomicU64::new(0),
            written: AtomicU64::new(0),
            synced: AtomicU64::new(0),
            forces_fsync: AtomicBool::new(false),
            forced_offset: AtomicU64::new(0),
            requires_fsync: AtomicBool::new(false),
            is_dataset_unstored: AtomicBool::new(false),
            is_disk_full: AtomicBool::new(false),
            sent: AtomicU64::new(u64::MAX),
            confirmed: AtomicU64::new(u64::MAX),
            awaited: AtomicU64::new(0),
            ack_epoch: AtomicU64::new(0),
            writer_notified: AtomicBool::new(false),
            reselections: AtomicU64::new(0),
            id_changes: AtomicU64::new(0),
            has_waiting_readers: AtomicBool::new(false),
            has_aof_waiters: AtomicBool::new(false),
        }
    }

    /// Returns whether the command thread records its writes.
    #[inline]
    pub fn is_enabled(&self) -> bool {
        self.is_enabled.load(Ordering::Acquire)
    }

    /// Starts recording writes.
    pub fn enable(&self) {
        self.is_enabled.store(true, Ordering::Release);
    }

    /// Stops recording writes, unless the AOF is enabled or a reader is attached. Unrecorded writes leave a gap, so the
    /// stream gets the new replication ID `id`.
    pub fn disable(&self, id: Id) {
        let mut inner = self.lock();
        if self.aof_enabled.load(Ordering::Acquire) || !inner.readers.is_empty() {
            return;
        }
        self.is_enabled.store(false, Ordering::Release);
        inner.history = History::new(id);
        self.publish_history(&inner);
        let offset = inner.backlog.end();
        inner.backlog.restart(offset);
    }

    /// Starts or stops buffering writes for the AOF. Stopping discards pending bytes.
    pub fn set_aof_enabled(&self, aof_enabled: bool) {
        let mut inner = self.lock();
        self.aof_enabled.store(aof_enabled, Ordering::Release);
        self.aof_has_base.store(aof_enabled, Ordering::Release);
        if aof_enabled {
            self.start_aof(self.offset());
        } else {
            inner.unwritten = Vec::new();
            inner.rotation = None;
        }
    }

    /// Starts a new incremental AOF file at the current offset, where `db` is selected, and returns that offset.
    /// Enables the AOF if needed. The caller must snapshot the dataset at this same point.
    pub fn rotate_aof(&self, db: usize) -> u64 {
        let mut inner = self.lock();
        let offset = self.offset();
        inner.rotation = Some((inner.unwritten.len(), db));
        if !self.aof_enabled.swap(true, Ordering::AcqRel) {
            self.start_aof(offset);
        }
        offset
    }

    /// Returns whether the AOF writer has yet to reach the offset of [`Journal::rotate_aof`].
    pub fn has_pending_rotation(&self) -> bool {
        self.lock().rotation.is_some()
    }

    /// Records that the AOF which [`Journal::rotate_aof`] enabled has its base.
    pub fn complete_aof(&self) {
        self.aof_has_base.store(true, Ordering::Release);
        self.wake_aof_waiters();
    }

    /// Starts the AOF watermarks at `offset`, so that no reply waits for earlier writes.
    fn start_aof(&self, offset: u64) {
        self.enable();
        self.written.store(offset, Ordering::Release);
        self.synced.store(offset, Ordering::Release);
    }

    /// Appends the writes of a batch and returns the new end offset.
    pub fn append(&self, _: &Permit, writes: &[u8]) -> u64 {
        let mut inner = self.lock();
        let end = inner.backlog.end() + writes.len() as u64;
        let floor = self.floor(&mut inner, end);
        inner.backlog.append(writes, floor);
        if self.aof_enabled.load(Ordering::Acquire) {
            inner.unwritten.extend_from_slice(writes);
        }
        let offset = inner.backlog.end();
        // Replicas resume by offset, so a skipped or repeated one would corrupt their data.
        assert_eq!(offset, end, "the journal's offset must count every byte");
        if self.forces_fsync.load(Ordering::Relaxed) {
            self.forces_fsync.store(false, Ordering::Relaxed);
            self.forced_offset.store(offset, Ordering::Release);
        }
        self.offset.store(offset, Ordering::Release);
        drop(inner);
        self.validate();
        offset
    }

    /// In a debug build, asserts that `synced <= written <= offset`.
    #[inline]
    fn validate(&self) {
        if cfg!(debug_assertions) {
            // The lock excludes a restart. The AOF writer raises `written` first, so that is read second.
            let _inner = self.lock();
            let synced = self.synced.load(Ordering::Acquire);
            let (written, offset) = (self.written.load(Ordering::Acquire), self.offset());
            assert!(
                synced <= written && written <= offset,
                "the journal's offsets are out of order: synced {synced}, written {written}, end {offset}"
            );
        }
    }

    /// Treats the current batch of writes as with `appendfsync always`.
    pub fn force_fsync(&self) {
        self.forces_fsync.store(true, Ordering::Relaxed);
    }

    /// Sets whether replies and acknowledgements wait for an fsync whatever the parameters say, because a record on
    /// disk promises that.
    pub fn require_fsync(&self, is_required: bool) {
        self.requires_fsync.store(is_required, Ordering::SeqCst);
    }

    /// Returns the durability that is in effect while the parameters ask for `configured`.
    #[inline]
    pub fn durability(&self, configured: AofDurability) -> AofDurability {
        match self.requires_fsync.load(Ordering::SeqCst) {
            true => AofDurability::Synced,
            false => configured,
        }
    }

    /// Returns whether a batch of [`Journal::force_fsync`] is not fsynced yet.
    #[inline]
    pub fn awaits_forced_fsync(&self) -> bool {
        self.forced_offset.load(Ordering::Acquire) > self.synced.load(Ordering::Acquire)
    }

    /// Returns `true` if the caller must wake the AOF writer: the AOF is enabled and no wakeup was pending.
    #[inline]
    pub fn claim_writer_wakeup(&self) -> bool {
        self.aof_enabled.load(Ordering::Acquire)
            && !self.writer_notified.swap(true, Ordering::AcqRel)
    }

    /// Clears the pending wakeup. The writer must then take everything appended so far.
    pub fn clear_writer_wakeup(&self) {
        self.writer_notified.store(false, Ordering::Release);
    }

    /// Replaces the contents of `into` with the bytes pending for the AOF, up to the next rotation.
    ///
    /// The buffer's capacity is exempt from `maxmemory` until the next call. The caller must not shrink it: the freed
    /// bytes would still be subtracted from the memory usage, letting the dataset exceed `maxmemory`.
    pub fn take_unwritten(&self, into: &mut Vec<u8>) -> AofChunk {
        into.clear();
        let mut inner = self.lock();
        if into.capacity() > RETAINED_CAPACITY {
            *into = Vec::with_capacity(RETAINED_CAPACITY);
        }
        let chunk = match inner.rotation {
            None => {
                std::mem::swap(into, &mut inner.unwritten);
                AofChunk::Bytes(inner.backlog.end())
            }
            Some((0, db)) => {
                inner.rotation = None;
                let offset = inner.backlog.end() - inner.unwritten.len() as u64;
                AofChunk::Rotate(StartPosition { offset, db })
            }
            Some((position, db)) => {
                let rest = inner.unwritten.split_off(position);
                std::mem::swap(into, &mut inner.unwritten);
                inner.unwritten = rest;
                inner.rotation = Some((0, db));
                AofChunk::Bytes(inner.backlog.end() - inner.unwritten.len() as u64)
            }
        };
        inner.writer_capacity = into.capacity();
        chunk
    }

    /// Returns the number of bytes not yet written to the AOF.
    pub fn unwritten_len(&self) -> usize {
        let (written, _) = self.aof_written_and_synced();
        match self.has_aof() {
            true => self.offset().saturating_sub(written) as usize,
            false => 0,
        }
    }

    /// Returns the bytes allocated by the process, and the part held only for the AOF and lagging replicas, which is
    /// exempt from `maxmemory`. Both are read under the lock, so that the AOF writer cannot free a buffer in between.
    pub fn used_and_exempt(&self) -> (usize, usize) {
        let inner = self.lock();
        let exempt =
            inner.unwritten.capacity() + inner.writer_capacity + inner.backlog.excess_bytes();
        // `charged` is the size of the exempt buffers outside the journal.
        let (used, charged) = Account::process_used_and_exempt();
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
    pub fn resize(&self, limits: JournalLimits) {
        let mut inner = self.lock();
        inner.readers.limit = limits.reader;
        let end = inner.backlog.end();
        let floor = self.floor(&mut inner, end);
        inner.backlog.resize(limits.backlog, floor);
    }

    /// Records that the AOF is written up to `offset`, and also fsynced if `is_synced`.
    pub fn advance(&self, offset: u64, is_synced: bool) {
        self.written.fetch_max(offset, Ordering::AcqRel);
        if is_synced {
            self.synced.fetch_max(offset, Ordering::AcqRel);
        }
        self.validate();
        self.wake_aof_waiters();
    }

    /// Sets whether replies give up waiting for AOF writes because the disk is full.
    pub fn set_disk_full(&self, is_disk_full: bool) {
        self.is_disk_full.store(is_disk_full, Ordering::Release);
    }

    /// Returns whether the stream up to `offset` is confirmed, sent to all caught-up replicas, and in the AOF (if
    /// enabled) as `durability` requires.
    #[inline]
    pub fn is_durable_up_to(&self, durability: AofDurability, offset: u64) -> bool {
        let has_reached = |mark: &AtomicU64| mark.load(Ordering::Acquire) >= offset;
        if !has_reached(&self.confirmed) || !has_reached(&self.sent) {
            return false;
        }
        let mark = match self.durability(durability) {
            AofDurability::Nothing => return true,
            AofDurability::Written if self.awaits_forced_fsync() => &self.synced,
            AofDurability::Written => &self.written,
            AofDurability::Synced => &self.synced,
        };
        has_reached(mark) || !self.has_aof()
    }

    /// Returns the lowest offset that any reader needs when the stream ends at `end`.
    fn floor(&self, inner: &mut Inner, end: u64) -> u64 {
        let (floor, evicted_reader) = inner.readers.floor(end);
        if evicted_reader {
            // A reader was dropped for lagging too far, so replies stop waiting for it. No wakeup is needed here: held
            // replies are checked again when this append reaches the AOF.
            self.update_sent(inner);
        }
        floor
    }

    /// Returns whether writes are buffered for the AOF.
    pub fn has_aof(&self) -> bool {
        self.aof_enabled.load(Ordering::Acquire)
    }

    /// Returns the offset up to which a restart after a power loss would load the AOF, if it would load it at all.
    pub fn synced_offset(&self) -> Option<u64> {
        let has_base = self.aof_has_base.load(Ordering::Acquire);
        if has_base && self.is_dataset_unstored.load(Ordering::Acquire) {
            return Some(0);
        }
        has_base.then(|| self.synced.load(Ordering::Acquire))
    }

    /// Returns whether the AOF is complete and fsynced up to `offset`.
    pub fn is_synced(&self, offset: u64) -> bool {
        self.synced_offset() >= Some(offset)
    }

    /// Returns the written and fsynced offsets of the AOF.
    pub fn aof_written_and_synced(&self) -> (u64, u64) {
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
    pub fn id_changes(&self) -> u64 {
        self.id_changes.load(Ordering::Acquire)
    }

    fn publish_history(&self, inner: &Inner) {
        let published = self.published_history.lock();
        *published.unwrap_or_else(PoisonError::into_inner) = inner.history.clone();
        self.id_changes.fetch_add(1, Ordering::AcqRel);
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
        inner.rotation = None;
        inner.readers.clear();
        inner.checkpoints = Checkpoints::starting_at(offset);
        self.next_checkpoint.store(offset, Ordering::Relaxed);
        self.update_sent(&inner);
        self.files.restart();
        self.unconfirm_after(&mut inner, offset);
        self.publish_history(&inner);
        for mark in [
            &self.offset,
            &self.written,
            &self.synced,
            &self.forced_offset,
            &self.awaited,
        ] {
            mark.store(offset, Ordering::Release);
        }
    }

    /// Switches to replication ID `id` at the current offset. This node is the source of the stream from here on.
    pub fn switch_id(&self, id: Id) {
        let mut inner = self.lock();
        let offset = inner.backlog.end();
        if id != inner.history.id() {
            inner.history.switch_id(id, offset);
            self.publish_history(&inner);
        }
    }

    /// Adopts the history of a primary whose stream contains this one.
    pub fn adopt_history(&self, history: History) {
        let mut inner = self.lock();
        if inner.history != history {
            inner.history = history;
            self.publish_history(&inner);
        }
    }

    /// Replaces all replication IDs with `id`, so that no replica can do a partial resync.
    pub fn reset_id(&self, id: Id) {
        let mut inner = self.lock();
        inner.history = History::new(id);
        self.publish_history(&inner);
    }

    /// Refills the backlog with `bytes` from disk, which end at the current offset, so that replicas can do a partial
    /// resync.
    pub fn restore_backlog(&self, bytes: &[u8]) {
        let mut inner = self.lock();
        let offset = inner.backlog.end();
        let floor = self.floor(&mut inner, offset);
        let start = offset.checked_sub(bytes.len() as u64);
        inner
            .backlog
            .restart(start.expect("the restored bytes precede the current offset"));
        inner.backlog.append(bytes, floor);
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        // Every update is a single call, so a panic cannot leave partial data behind.
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;
