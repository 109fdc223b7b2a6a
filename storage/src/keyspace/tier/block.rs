//! Blocks: consecutive records that are written, and freed, together.

use std::io;
use std::ops::Range;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, OnceLock, Weak};

use super::buffer::Buffer;
use super::file::{EXTENT, offset_of};
use super::{Cold, Tier, lock};
use crate::keyspace::compression::Dictionary;

/// A block may leave its size divided by this unused. Otherwise its next record crosses into another extent.
const WASTE_DIVISOR: usize = 8;

/// Its extents are free once no key, snapshot or read refers to it.
#[derive(Debug)]
pub struct Block {
    pub(super) tier: Arc<Tier>,
    /// The contents, until they are on the disk.
    unwritten: Mutex<Option<Arc<Buffer>>>,
    extents: OnceLock<Box<[usize]>>,
    /// The bytes of all records.
    pub(super) length: AtomicUsize,
    /// The bytes of the records that keys refer to.
    pub(super) live: AtomicUsize,
    /// `live` after the last attempt to empty the block, or `usize::MAX` before any.
    pub(super) left_behind: AtomicUsize,
    /// The records that belong to parts of values, which the cleaner cannot find through a key.
    pub(super) parts: Mutex<Vec<Weak<Mutex<Cold>>>>,
    /// Those that its compressed records need.
    dictionaries: Mutex<Vec<Arc<Dictionary>>>,
}

impl Block {
    pub(super) fn new(tier: Arc<Tier>) -> Block {
        Block {
            tier,
            unwritten: Mutex::new(Some(Arc::new(Buffer::with_capacity(0)))),
            extents: OnceLock::new(),
            length: AtomicUsize::new(0),
            live: AtomicUsize::new(0),
            left_behind: AtomicUsize::new(usize::MAX),
            parts: Mutex::default(),
            dictionaries: Mutex::default(),
        }
    }

    pub(super) fn dictionary(&self, id: u64) -> Option<Arc<Dictionary>> {
        let dictionaries = lock(&self.dictionaries);
        dictionaries.iter().find(|it| it.id == id).cloned()
    }

    /// Must follow the append of a record that needs `dictionary`.
    pub(super) fn keep_dictionary(&self, dictionary: &Arc<Dictionary>) {
        let mut dictionaries = lock(&self.dictionaries);
        if !dictionaries.iter().any(|it| it.id == dictionary.id) {
            dictionaries.push(dictionary.clone());
        }
    }

    /// Returns the bytes of its extents.
    pub(super) fn size(&self) -> usize {
        self.length.load(Relaxed).next_multiple_of(EXTENT)
    }

    /// Whether a record of this length belongs into the next block.
    pub(super) fn ends_before(&self, length: usize) -> bool {
        let unused = self.size() - self.length.load(Relaxed);
        length > unused && unused <= self.size() / WASTE_DIVISOR
    }

    fn edit(&self, edit: impl FnOnce(&mut Buffer)) {
        let mut unwritten = lock(&self.unwritten);
        edit(
            unwritten
                .as_mut()
                .and_then(Arc::get_mut)
                .expect("only the open block changes"),
        );
    }

    /// Returns the record's offset.
    pub(super) fn append(&self, record: &[u8]) -> usize {
        let before = self.size();
        let offset = self.length.fetch_add(record.len(), Relaxed);
        self.tier.counters.allocated.add(self.size() - before);
        self.tier.counters.unwritten.add(self.size() - before);
        self.edit(|buffer| buffer.append(record, EXTENT));
        offset
    }

    pub(super) fn seal(&self) {
        self.edit(Buffer::pad_to_page);
    }

    /// Writes a sealed block, and frees its memory.
    ///
    /// # Errors
    /// The records then stay readable, and the call may be repeated.
    pub fn write(self: &Arc<Self>) -> io::Result<()> {
        let (file, counters) = (&self.tier.file, &self.tier.counters);
        let Some(buffer) = lock(&self.unwritten).clone() else {
            return Ok(());
        };
        let allocate = |_| file.allocate(Arc::downgrade(self));
        let extents = self
            .extents
            .get_or_init(|| buffer.chunks(EXTENT).map(allocate).collect());
        for (bytes, extent) in buffer.chunks(EXTENT).zip(extents) {
            file.device
                .write_at(bytes, offset_of(*extent))
                .inspect_err(|_| counters.errors.add(1))?;
        }
        counters.written.add(buffer.len());
        *lock(&self.unwritten) = None;
        drop(buffer);
        counters.unwritten.subtract(self.size());
        counters.writes.finished.add(1);
        self.tier.completions.notify();
        Ok(())
    }

    /// Copies a range if the block is still in memory.
    pub(super) fn copy_unwritten(&self, range: Range<usize>) -> Option<Vec<u8>> {
        Some(lock(&self.unwritten).as_ref()?[range].to_vec())
    }

    /// Returns the position in the file of an offset in a written block, and how many bytes are contiguous from there.
    pub(super) fn locate(&self, offset: usize) -> (u64, usize) {
        let (extent, within) = (self.extents.wait()[offset / EXTENT], offset % EXTENT);
        (offset_of(extent) + within as u64, EXTENT - within)
    }

    /// Reads pages of a written block.
    pub(super) fn read(
        &self,
        pages: Range<usize>,
        read_at: impl Fn(&mut [u8], u64) -> io::Result<()>,
    ) -> io::Result<Buffer> {
        let (mut buffer, mut done) = (Buffer::zeroed(pages.len()), 0);
        while done < pages.len() {
            let (position, contiguous) = self.locate(pages.start + done);
            let end = pages.len().min(done + contiguous);
            read_at(&mut buffer[done..end], position)?;
            done = end;
        }
        Ok(buffer)
    }
}

impl Drop for Block {
    fn drop(&mut self) {
        self.tier
            .file
            .release(self.extents.get().map_or(&[], |it| it));
        self.tier.counters.allocated.subtract(self.size());
    }
}
