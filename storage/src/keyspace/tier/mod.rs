//! The tier: scratch space on disk for values that do not fit into memory. It is never fsynced, and starts empty.
//!
//! ```text
//!   value ── spiller.rs ──▶ record.rs ──▶ open block ──▶ Driver::write ──▶ extents of one file
//!     ▲                                       ▲                                 │
//!     │                                  cleaner.rs ◀── sparse blocks ──────────┤
//!     └──────────────── reads.rs ◀── Driver::read ──────────────────────────────┘
//! ```
//!
//! A key whose value has been *spilled* holds a [`Cold`] instead, and *thawing* brings the value back. The key table is
//! the only index. A long list or stream stays in memory, and spills *parts* of its contents (`node_deque`).

mod block;
mod buffer;
mod cleaner;
mod cold;
mod completions;
mod device;
mod file;
mod part;
mod reads;
pub(super) mod record;
mod spiller;

use std::fs::File;
use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::{fmt, io};

use foldhash::HashMap;

pub use self::block::Block;
pub use self::buffer::Buffer;
pub(crate) use self::cleaner::Cleaner;
pub use self::cold::Cold;
use self::cold::{Contents, RecordId};
pub use self::completions::Completions;
use self::device::{Device, FileDevice};
use self::file::TierFile;
pub(crate) use self::part::PartRecord;
pub use self::part::{Overflow, PartError, PartReads, Waiting};
pub use self::reads::{Read, Reads, Unreadable, Window};
pub use self::spiller::Spill;
pub(crate) use self::spiller::Spiller;
use crate::Kind;

/// Spilling waits while this many bytes are not on the disk yet.
const UNWRITTEN_MAX: u64 = 8 << 20;
/// With more memory in reads, clients wait before they start any read.
pub const READ_MEMORY_MAX: u64 = 64 << 20;
/// Space that is left to other files on the volume.
const VOLUME_MARGIN: u64 = 32 << 20;
/// Dead bytes that are never worth reclaiming.
const GARBAGE_MIN: u64 = 4 << 20;
/// A larger record would keep the command thread busy for too long on its way out and back.
const RECORD_MAX: usize = 32 << 20;
/// Damaged records that are remembered.
const DAMAGED_MAX: usize = 256;

/// Performs the I/O on other threads. Without a driver, the caller does.
pub trait Driver: Send + Sync {
    /// Must finish every read.
    fn read(&self, reads: Vec<Arc<Read>>);
    /// Must call [`Block::write`] until it succeeds, on the thread that calls [`Tier::maintain`].
    fn write(&self, block: Arc<Block>);
}

/// A number that any thread may change.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    #[inline]
    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }

    fn add(&self, amount: usize) {
        self.0.fetch_add(amount as u64, Relaxed);
    }

    fn subtract(&self, amount: usize) {
        self.0.fetch_sub(amount as u64, Relaxed);
    }
}

/// Counts disk operations.
#[derive(Debug, Default)]
pub struct Operations {
    pub started: Counter,
    pub finished: Counter,
}

impl Operations {
    pub fn are_pending(&self) -> bool {
        self.started.get() > self.finished.get()
    }
}

#[derive(Debug, Default)]
pub struct Counters {
    /// Cold values, parts of values, and the bytes of their records.
    pub values: Counter,
    pub parts: Counter,
    pub live: Counter,
    /// The cold values that have an ETag.
    pub tagged: Counter,
    /// The bytes of all blocks.
    pub allocated: Counter,
    /// Memory of blocks and of reads.
    unwritten: Counter,
    pub staged: Counter,
    pub reads: Operations,
    /// Of blocks. A failed write is not finished.
    pub writes: Operations,
    /// The reads that were made on the spot.
    pub blocking_reads: Counter,
    /// Values that were spilled.
    pub spills: Counter,
    /// Bytes, including those that the cleaner has moved.
    pub written: Counter,
    /// Failed reads and writes.
    pub errors: Counter,
    /// Keys whose last read has failed.
    pub damaged: Counter,
}

/// The limit on the size of a tier's file.
#[derive(Debug, Clone, Copy)]
pub enum Size {
    Bytes(u64),
    /// Half of the free space, to which the bytes of the node's data files on the same volume are added.
    Default {
        own_files: u64,
    },
}

/// One node's tier.
pub struct Tier {
    file: TierFile,
    /// The configured limit on the file's size.
    size_max: u64,
    /// That limit, or less if the volume is short of space.
    size: AtomicU64,
    /// The block that takes new records.
    open: Mutex<Option<Arc<Block>>>,
    damaged: Mutex<HashMap<RecordId, Cold>>,
    driver: OnceLock<Box<dyn Driver>>,
    /// The most bytes of parts that one request may load.
    load_max: AtomicU64,
    pub completions: Completions,
    pub counters: Counters,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Tier {
    /// Creates an empty tier in `dir`.
    ///
    /// # Errors
    /// Another process uses the directory, or the file cannot be created.
    pub fn create(dir: &Path, size: Size) -> io::Result<Arc<Tier>> {
        let device = FileDevice::create(dir)?;
        let size = match size {
            Size::Bytes(size) => size,
            Size::Default { own_files } => device.default_size(own_files)?,
        };
        Tier::on_device(Box::new(device), size)
    }

    fn on_device(device: Box<dyn Device>, size: u64) -> io::Result<Arc<Tier>> {
        let tier = Tier {
            file: TierFile::new(device),
            load_max: u64::MAX.into(),
            completions: Completions::default(),
            size_max: size,
            size: size.into(),
            open: Mutex::default(),
            damaged: Mutex::default(),
            driver: OnceLock::new(),
            counters: Counters::default(),
        };
        tier.maintain()?;
        Ok(Arc::new(tier))
    }

    pub fn set_driver(&self, driver: Box<dyn Driver>) {
        self.driver.get_or_init(|| driver);
    }

    /// Opens the file for a reading thread. Windows performs one operation per handle at a time.
    pub fn open_file(&self) -> io::Result<File> {
        self.file.device.reopen()
    }

    /// Whether the file bypasses the page cache.
    pub fn is_direct(&self) -> bool {
        self.file.device.is_direct()
    }

    /// Whether any value or part is in the tier.
    #[inline]
    pub fn is_used(&self) -> bool {
        self.counters.live.get() > 0
    }

    /// Whether a client should wait before it reads. Finished reads alone are no reason, because a stalled snapshot or
    /// client may hold them for long.
    pub fn has_too_many_reads(&self) -> bool {
        self.counters.staged.get() > READ_MEMORY_MAX && self.counters.reads.are_pending()
    }

    /// Sets how many bytes of parts one request may load.
    pub fn limit_loads(&self, bytes: u64) {
        self.load_max.store(bytes, Relaxed);
    }

    /// Returns the size of the largest record.
    pub(crate) fn record_max(&self) -> usize {
        RECORD_MAX.min(self.size_max as usize / 16)
    }

    /// Returns how many live bytes fit. The rest of the file is for dead records, so that cleaning stays cheap.
    pub fn capacity(&self) -> u64 {
        self.size.load(Relaxed) / 3 * 2
    }

    /// Returns the memory of the I/O buffers.
    #[inline]
    pub fn buffer_memory(&self) -> usize {
        (self.counters.unwritten.get() + self.counters.staged.get()) as usize
    }

    /// Returns why no value can be spilled now.
    pub fn obstacle(&self) -> Option<Spill> {
        let Counters {
            live,
            allocated,
            unwritten,
            writes,
            ..
        } = &self.counters;
        let is_behind = unwritten.get() > UNWRITTEN_MAX && writes.are_pending();
        if live.get() >= self.capacity() {
            Some(Spill::Full)
        } else {
            (is_behind || allocated.get() > self.size.load(Relaxed) / 8 * 7).then_some(Spill::Busy)
        }
    }

    /// Whether the dead bytes exceed `percent` of the live ones.
    fn has_garbage(&self, percent: u64) -> bool {
        self.counters.allocated.get()
            > self.counters.live.get() / 100 * (100 + percent) + GARBAGE_MIN
    }

    /// Returns unused space to the file system, follows the volume's free space, and tries damaged records again.
    pub fn maintain(&self) -> io::Result<()> {
        let damaged = Vec::from_iter(lock(&self.damaged).values().cloned());
        let mut window = Window::default();
        if self.counters.reads.started.get()
            <= self.counters.reads.finished.get() + DAMAGED_MAX as u64
        {
            Reads::default().request(damaged.iter().take_while(|it| window.admit(it)));
        }
        self.file.trim()?;
        let reachable = self
            .file
            .reachable_size()
            .map(|it| it.saturating_sub(VOLUME_MARGIN));
        self.size
            .store(reachable.unwrap_or(u64::MAX).min(self.size_max), Relaxed);
        Ok(())
    }

    fn append(self: &Arc<Self>, record: &[u8], kind: Kind, contents: Contents) -> Cold {
        let mut open = lock(&self.open);
        self.submit(open.take_if(|block| block.ends_before(record.len())));
        let block = open.get_or_insert_with(|| Arc::new(Block::new(self.clone())));
        Cold::append(block, record, kind, contents)
    }

    /// Writes the open block, however little it holds.
    pub fn flush(&self) {
        self.submit(lock(&self.open).take());
    }

    fn submit(&self, block: Option<Arc<Block>>) {
        let Some(block) = block else { return };
        block.seal();
        self.counters.writes.started.add(1);
        match self.driver.get() {
            Some(driver) => driver.write(block),
            // The failure is counted, and the records stay in memory.
            None => drop(block.write()),
        }
    }

    /// Only a key's reference counts, because only its end can end the damage.
    fn record_damage(&self, cold: &Cold) {
        let mut damaged = lock(&self.damaged);
        if cold.is_owner()
            && damaged.len() < DAMAGED_MAX
            && damaged.insert(cold.id(), cold.clone()).is_none()
        {
            self.counters.damaged.add(1);
        }
    }

    fn forget_damage(&self, cold: &Cold) {
        if self.counters.damaged.get() > 0
            && !cold.is_block()
            && lock(&self.damaged).remove(&cold.id()).is_some()
        {
            self.counters.damaged.subtract(1);
        }
    }
}

impl fmt::Debug for Tier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.counters.fmt(f)
    }
}

#[cfg(test)]
pub(crate) mod tests;
