//! Reads of records, in the background or on the spot.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use almandine_platform::fs::read_exact_at;
use foldhash::HashMap;

use super::buffer::{Buffer, PAGE};
use super::cold::RecordId;
use super::{Cold, lock, record};
use crate::Value;

/// A record cannot be read, or is damaged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a value in the tier is unreadable: {0}")]
pub struct Unreadable(String);

impl Unreadable {
    pub(crate) fn new(reason: &str) -> Unreadable {
        Unreadable(reason.to_owned())
    }
}

/// The read of one record.
#[derive(Debug)]
pub struct Read {
    cold: Cold,
    /// The bytes, and where the record starts in them.
    result: OnceLock<Result<(Vec<u8>, usize), Unreadable>>,
    progress: Arc<Progress>,
}

#[derive(Debug, Default)]
struct Progress {
    pending: AtomicUsize,
    waker: Mutex<Option<Waker>>,
}

impl Cold {
    /// Returns about how much memory the record takes once it has been read.
    pub fn read_memory(&self) -> usize {
        self.size() + 2 * size_of::<Read>()
    }
}

impl Read {
    /// The read is complete already if the block has not been written yet.
    fn start(cold: &Cold, progress: Arc<Progress>) -> Read {
        let read = Read {
            cold: cold.clone(),
            result: OnceLock::new(),
            progress,
        };
        cold.tier().counters.staged.add(cold.read_memory());
        if let Some(copy) = cold.block.copy_unwritten(cold.range()) {
            read.result.get_or_init(|| Ok((copy, 0)));
        } else {
            cold.tier().counters.reads.started.add(1);
            read.progress.pending.fetch_add(1, Ordering::Relaxed);
        }
        read
    }

    fn pages(&self) -> Range<usize> {
        let Range { start, end } = self.cold.range();
        start - start % PAGE..end.next_multiple_of(PAGE)
    }

    /// Returns a position in the file and a buffer to fill from there, unless the record is in several extents.
    pub fn as_one_operation(&self) -> Option<(u64, Buffer)> {
        let (position, contiguous) = self.cold.block.locate(self.pages().start);
        (self.pages().len() <= contiguous).then(|| (position, Buffer::zeroed(self.pages().len())))
    }

    /// Reads with blocking calls, and finishes.
    pub fn perform(&self, file: &File) {
        self.finish(
            self.cold
                .block
                .read(self.pages(), |buffer, at| read_exact_at(file, buffer, at)),
        );
    }

    /// Like [`Read::perform`], with the tier's own handle.
    pub(super) fn perform_on_device(&self) {
        let device = &self.cold.tier().file.device;
        self.finish(
            self.cold
                .block
                .read(self.pages(), |buffer, at| device.read_at(buffer, at)),
        );
    }

    /// Verifies the pages that were read, and wakes the requester after the last of its reads.
    pub fn finish(&self, pages: io::Result<Buffer>) {
        let (cold, start) = (&self.cold, self.cold.range().start % PAGE);
        let result = match pages {
            Ok(pages) if cold.matches(&pages[start..start + cold.size()]) => {
                Ok(pages.into_part(start..start + cold.size()))
            }
            Ok(_) => Err(Unreadable("wrong checksum".to_owned())),
            Err(error) => Err(Unreadable(error.to_string())),
        };
        match &result {
            Ok(_) => cold.tier().forget_damage(cold),
            Err(_) => cold.tier().counters.errors.add(1),
        }
        self.result.get_or_init(|| result);
        cold.tier().counters.reads.finished.add(1);
        if self.progress.pending.fetch_sub(1, Ordering::AcqRel) == 1
            && let Some(waker) = lock(&self.progress.waker).take()
        {
            waker.wake();
        }
        if cold.is_block() {
            cold.tier().completions.notify();
        }
    }

    fn bytes(&self) -> Option<Result<&[u8], Unreadable>> {
        Some(match self.result.get()? {
            Ok((pages, start)) => Ok(&pages[*start..start + self.cold.size()]),
            Err(error) => Err(error.clone()),
        })
    }

    /// Reads on the spot if that has not happened yet.
    fn value(&self) -> Result<Value, Unreadable> {
        let Some(bytes) = self.bytes() else {
            self.cold.tier().counters.blocking_reads.add(1);
            self.perform_on_device();
            return self.value();
        };
        record::decode(bytes?, &self.cold.block)
            .ok_or_else(|| Unreadable("invalid encoding".to_owned()))
    }
}

impl Drop for Read {
    fn drop(&mut self) {
        self.cold
            .tier()
            .counters
            .staged
            .subtract(self.cold.read_memory());
    }
}

/// The records that one client or task is about to need.
#[derive(Debug, Clone, Default)]
pub struct Reads(Option<Box<Requested>>);

#[derive(Debug, Clone, Default)]
struct Requested {
    reads: HashMap<RecordId, Arc<Read>>,
    progress: Arc<Progress>,
}

impl Reads {
    /// For reading on the spot.
    pub const NONE: &Reads = &Reads(None);

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Starts reading the `wanted` records together, except those requested before, and forgets all others.
    pub fn request<'a>(&mut self, wanted: impl IntoIterator<Item = &'a Cold>) {
        let (mut wanted, requested) = (wanted.into_iter().peekable(), self.0.take());
        let Some(tier) = wanted.peek().map(|it| it.tier()) else {
            return;
        };
        let Requested { reads, progress } = &mut **self.0.insert(requested.unwrap_or_default());
        let (mut old, mut new) = (std::mem::take(reads), Vec::new());
        for cold in wanted {
            let start = || {
                let read = Arc::new(Read::start(cold, progress.clone()));
                new.extend(read.result.get().is_none().then(|| read.clone()));
                read
            };
            reads
                .entry(cold.id())
                .or_insert_with(|| old.remove(&cold.id()).unwrap_or_else(start));
        }
        match tier.driver.get() {
            Some(driver) if !new.is_empty() => driver.read(new),
            _ => new.iter().for_each(|read| read.perform_on_device()),
        }
    }

    fn finished(&self, cold: &Cold) -> Option<&Read> {
        let read = self.0.as_ref()?.reads.get(&cold.id())?;
        read.result.get().map(|_| &**read)
    }

    /// Whether [`Reads::value`] would not block.
    pub fn has(&self, cold: &Cold) -> bool {
        self.finished(cold).is_some()
    }

    /// Whether all reads have finished.
    pub fn are_done(&self) -> bool {
        self.0
            .as_ref()
            .is_none_or(|it| it.progress.pending.load(Ordering::Acquire) == 0)
    }

    /// Completes when all reads have finished.
    pub fn done(&self) -> impl Future<Output = ()> + use<> {
        let progress = self.0.as_ref().map(|it| it.progress.clone());
        std::future::poll_fn(move |task| {
            let Some(progress) = &progress else {
                return Poll::Ready(());
            };
            *lock(&progress.waker) = Some(task.waker().clone());
            match progress.pending.load(Ordering::Acquire) {
                0 => Poll::Ready(()),
                _ => Poll::Pending,
            }
        })
    }

    /// Blocks until all reads have finished. Returns `false` after the timeout.
    pub fn wait(&self, timeout: Duration) -> bool {
        struct Unpark(Thread);

        impl Wake for Unpark {
            fn wake(self: Arc<Self>) {
                self.0.unpark();
            }
        }

        let started = Instant::now();
        let waker = Waker::from(Arc::new(Unpark(thread::current())));
        let mut done = std::pin::pin!(self.done());
        while done
            .as_mut()
            .poll(&mut Context::from_waker(&waker))
            .is_pending()
        {
            let Some(left) = timeout.checked_sub(started.elapsed()) else {
                return false;
            };
            thread::park_timeout(left);
        }
        true
    }

    pub(super) fn bytes(&self, cold: &Cold) -> Option<Result<&[u8], Unreadable>> {
        self.finished(cold)?.bytes()
    }

    /// Decodes a value. One that has not been read yet is read on the spot.
    ///
    /// # Errors
    /// Fails if the record is damaged. The tier remembers that if `cold` belongs to a key.
    pub fn value(&self, cold: &Cold) -> Result<Value, Unreadable> {
        let result = match self.finished(cold) {
            Some(read) => read.value(),
            None => Read::start(cold, Arc::default()).value(),
        };
        result.inspect_err(|_| cold.tier().record_damage(cold))
    }
}

/// Bounds how far a requester reads ahead.
#[derive(Debug, Default)]
pub struct Window {
    records: usize,
    bytes: usize,
}

impl Window {
    const RECORDS_MAX: usize = 256;
    const BYTES_MAX: usize = 2 << 20;

    pub fn is_full(&self) -> bool {
        self.records >= Self::RECORDS_MAX || self.bytes >= Self::BYTES_MAX
    }

    /// Counts a record. Returns whether the window was still open.
    pub fn admit(&mut self, cold: &Cold) -> bool {
        let was_open = !self.is_full();
        self.records += 1;
        self.bytes += cold.size();
        was_open
    }
}
