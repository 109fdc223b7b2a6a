//! Appends to the current increment, and fsyncs it.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::super::checksums::{Batch, Place};
use super::super::padding;
use super::{Log, LogError};
use crate::formats::disk::{Disk, DiskFile};

/// Maximum bytes per write. Bounds the work wasted when the disk is full.
pub(super) const WRITE_CHUNK: usize = 1 << 20;

/// The increment that receives the appends.
#[derive(Debug)]
pub(super) struct Current<F> {
    pub(super) file: Arc<F>,
    /// Without the padding.
    pub(super) length: u64,
    /// The end of the last padding that was written or attempted, or 0.
    pub(super) padding_end: u64,
    /// How many bytes of `length` are not part of the stream, apart from the preamble.
    pub(super) annotation_bytes: u64,
    /// The bytes after the last checksum, or `None` if the file has no checksums.
    pub(super) batch: Option<Batch>,
    /// The end of the last complete batch.
    pub(super) batch_end: u64,
    /// The end of a batch up to which the file is fsynced. A [`Syncer`] raises it too.
    pub(super) synced: Arc<AtomicU64>,
    /// Whether the file needs an fsync.
    pub(super) is_dirty: bool,
}

/// A handle for fsyncing an increment; see [`Log::syncer`].
#[derive(Debug)]
pub struct Syncer<F> {
    file: Arc<F>,
    path: PathBuf,
    batch_end: u64,
    synced: Arc<AtomicU64>,
}

/// An append that stopped early, typically because the disk is full.
#[derive(Debug)]
pub struct PartialAppend {
    /// Bytes that were appended.
    pub appended: usize,
    /// The error from the failed write.
    pub error: io::Error,
}

impl<F> Current<F> {
    /// A file of `length` bytes, none of which is known to be fsynced.
    pub(super) fn new(file: F, length: u64, batch: Option<Batch>) -> Self {
        Current {
            file: Arc::new(file),
            length,
            padding_end: 0,
            annotation_bytes: 0,
            batch,
            batch_end: 0,
            synced: Arc::default(),
            is_dirty: false,
        }
    }
}

impl<F: DiskFile> Syncer<F> {
    /// Whether this handle is for `current`, and no fsync has covered its bytes.
    pub(super) fn is_pending_in(&self, current: &Current<F>) -> bool {
        Arc::ptr_eq(&self.file, &current.file)
            && self.synced.load(Ordering::Relaxed) < self.batch_end
    }

    /// Fsyncs the increment. Errors are fatal, as for [`Log::sync`].
    pub fn sync(self) -> Result<(), LogError> {
        let result = self.file.sync();
        result.map_err(|error| LogError::Io("sync", self.path, error))?;
        self.synced.fetch_max(self.batch_end, Ordering::Relaxed);
        Ok(())
    }
}

impl<D: Disk> Log<D> {
    /// Appends `bytes`, which end with a complete request, and their checksum. If the disk fills up, `Ok(Err(..))` reports
    /// how many were written, and the caller may retry the rest. A restart before then may remove the whole batch.
    ///
    /// # Errors
    /// The file is in an unknown state, and the node must stop.
    pub fn append(&mut self, bytes: &[u8]) -> Result<Result<(), PartialAppend>, LogError> {
        let last_chunk = bytes.len().saturating_sub(1) / WRITE_CHUNK * WRITE_CHUNK;
        let (start, end) = bytes.split_at(last_chunk);
        if let Err(partial) = self.append_part(start)? {
            return Ok(Err(partial));
        }
        let current = &self.current;
        let line = current.batch.map(|mut batch| {
            batch.add(end);
            let synced = current.synced.load(Ordering::Relaxed);
            batch.line(current.length + end.len() as u64, synced)
        });
        let written = match &line {
            // A copy costs less than a second system call.
            Some(line) => self.write(&[end, line].concat())?,
            None => self.write(end)?,
        };
        if let Err(error) = written {
            let appended = start.len();
            return Ok(Err(PartialAppend { appended, error }));
        }
        if let Some(line) = line {
            self.current.annotation_bytes += line.len() as u64;
            self.current.batch = Some(Batch::default());
        }
        self.current.batch_end = self.current.length;
        Ok(Ok(()))
    }

    /// Like [`Log::append`], for the start of a batch, which may end anywhere.
    pub fn append_part(&mut self, bytes: &[u8]) -> Result<Result<(), PartialAppend>, LogError> {
        for (index, chunk) in bytes.chunks(WRITE_CHUNK).enumerate() {
            if let Err(error) = self.write(chunk)? {
                let appended = index * WRITE_CHUNK;
                return Ok(Err(PartialAppend { appended, error }));
            }
            if let Some(batch) = &mut self.current.batch {
                batch.add(chunk);
            }
        }
        Ok(Ok(()))
    }

    /// Makes room for more appends of `batch` bytes, if that shortens their fsyncs. Call it before an fsync.
    ///
    /// # Errors
    /// The file is in an unknown state, and the node must stop.
    pub fn pad(&mut self, batch: usize) -> Result<(), LogError> {
        let (current, batch) = (&mut self.current, batch as u64);
        // Only checksums can tell a write over the padding from one that a power loss has interrupted.
        if current.batch.is_none() || current.length + batch <= current.padding_end {
            return Ok(());
        }
        let Some(end) = padding::end_for(current.length, batch) else {
            return Ok(());
        };
        current.padding_end = end;
        let bytes = padding::bytes(current.length..end);
        match current.file.write_ahead(&bytes) {
            Ok(()) => Ok(()),
            // The volume may still have room for some appends.
            Err(_) => self.cut_to_length(),
        }
    }

    /// Removes the padding, which other servers cannot load, and fsyncs the file.
    ///
    /// # Errors
    /// As for [`Log::sync`].
    pub fn finish_file(&mut self) -> Result<(), LogError> {
        if self.current.padding_end > self.current.length {
            self.cut_to_length()?;
            self.current.padding_end = 0;
            self.current.is_dirty |= self.is_prepared();
        }
        self.sync()
    }

    fn cut_to_length(&self) -> Result<(), LogError> {
        let truncated = self.current.file.set_len(self.current.length);
        truncated.map_err(|cause| LogError::Io("truncate", self.path(), cause))
    }

    /// Writes all of `bytes` or none.
    fn write(&mut self, bytes: &[u8]) -> Result<io::Result<()>, LogError> {
        if let Err(error) = self.current.file.write_all(bytes) {
            self.cut_to_length()?;
            return Ok(Err(error));
        }
        self.current.length += bytes.len() as u64;
        self.current.is_dirty = true;
        Ok(Ok(()))
    }

    /// Fsyncs everything appended so far. After an error the node must stop, or call [`Log::retry_sync`]: the kernel may have dropped the dirty
    /// pages and would report success on a retry.
    pub fn sync(&mut self) -> Result<(), LogError> {
        if !self.current.is_dirty {
            return Ok(());
        }
        let result = match self.is_prepared() {
            true => self.current.file.sync(),
            false => Err(io::Error::other("an earlier fsync has failed")),
        };
        result.map_err(|error| LogError::Io("sync", self.path(), error))?;
        let current = &mut self.current;
        current
            .synced
            .fetch_max(current.batch_end, Ordering::Relaxed);
        current.is_dirty = false;
        Ok(())
    }

    /// Returns a handle with which another thread can fsync the increment while appends continue.
    pub fn syncer(&self) -> Syncer<D::File> {
        Syncer {
            file: self.current.file.clone(),
            path: self.path(),
            batch_end: self.current.batch_end,
            synced: self.current.synced.clone(),
        }
    }

    /// Returns the end of the current increment, if a checksum ends it.
    pub fn end_place(&self) -> Option<Place> {
        let current = &self.current;
        let plain = current.length - current.annotation_bytes;
        let is_at_checksum = current.batch.is_some_and(|batch| batch.is_empty());
        is_at_checksum.then(|| Place::between_requests(current.length, plain))
    }
}
