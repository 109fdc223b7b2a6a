//! Ends the AOF of one process, and continues it in the next.

use std::io;
use std::path::Path;
use std::sync::atomic::Ordering;

use super::super::checksums::{Batch, Scan, Verdict};
use super::super::manifest::{FileKind, Manifest, Segment};
use super::super::padding::unpadded_length;
use super::append::{Current, Syncer};
use super::{AofDir, Increment, Log, LogError, StartPosition, retriable_sync_error};
use crate::formats::disk::{Disk, DiskDir, DiskFile, parent};

/// What [`Log::prepare`] still has to do.
#[derive(Debug, Clone, Copy)]
pub(super) struct Preparation {
    /// The stream's position at the end of the files.
    pub(super) end: StartPosition,
    pub(super) has_failed: bool,
}

impl<D: Disk> AofDir<D> {
    fn scan(&self, segment: &Segment) -> Result<(Scan, Verdict), LogError> {
        let path = self.path(&segment.file);
        Scan::of(|| self.disk.read(&path)).map_err(|error| LogError::Io("read", path, error))
    }

    /// Opens an existing increment for appending.
    pub(super) fn open_increment(&self, segment: &Segment) -> Result<Current<D::File>, LogError> {
        let path = self.path(&segment.file);
        let file = self.disk.append(&path);
        let file = file.map_err(|error| LogError::Io("open", path.clone(), error))?;
        let mut current = Current::new(file, self.length(segment)?, None);
        if segment.has_checksums {
            let failed = |error| LogError::Io("truncate", path.clone(), error);
            let length = unpadded_length(&self.disk, &path).map_err(failed)?;
            if length < current.length {
                current.file.set_len(length).map_err(failed)?;
                current.length = length;
            }
            let (scan, _) = self.scan(segment)?;
            current.annotation_bytes = current.length - scan.plain_len();
            current.batch_end = scan.verified_len();
            let (synced, batch) = scan.into_end();
            current
                .synced
                .store(synced.min(current.batch_end), Ordering::Relaxed);
            current.batch = Some(batch);
        }
        Ok(current)
    }

    /// Makes the listed files and their names durable. A process that was killed, or a tool that copied them here, may
    /// have left them in the page cache only.
    fn sync_all(&self, manifest: &Manifest) -> Result<(), LogError> {
        let files = manifest.files().map(|segment| self.path(&segment.file));
        for path in files.chain([self.manifest_path()]) {
            if self.disk.exists(&path) {
                let synced = self.disk.sync_file(&path);
                synced.map_err(|error| retriable_sync_error(path, error))?;
            }
        }
        for dir in [&self.dir, parent(&self.dir)] {
            let synced = self.disk.open_dir(dir).and_then(|dir| dir.sync_entries());
            synced.map_err(|error| LogError::Io("sync", dir.to_owned(), error))?;
        }
        Ok(())
    }
}

impl<D: Disk> Log<D> {
    /// Ends the AOF at a clean stop with an empty increment that has no checksums, the *end marker*. It proves that the
    /// file before it was fsynced, and gives the right offset to a server that knows no checksums.
    pub fn close(&mut self, end: StartPosition) -> Result<(), LogError> {
        match self.current.batch {
            Some(_) if self.preparation.is_none() => {
                self.switch_to(end, Increment::EndMarker).map(drop)
            }
            _ => Ok(()),
        }
    }

    /// If `manifest` ends with a marker to which no server has appended, makes that history and returns its offset.
    pub fn take_end_marker(disk: &D, dir: &Path, manifest: &mut Manifest) -> Option<u64> {
        let [.., previous, last] = manifest.increments.as_slice() else {
            return None;
        };
        let is_empty = disk
            .length(&dir.join(&last.file))
            .is_ok_and(|it| it == last.preamble);
        let is_marker = previous.has_checksums && !last.has_checksums && is_empty;
        let end = last.start_offset.filter(|_| is_marker)?;
        let marker = manifest.increments.pop()?;
        manifest.history.push(Segment {
            kind: FileKind::History,
            ..marker
        });
        Some(end)
    }

    /// Makes the opened files durable and ready for appends. It must have succeeded before the first one.
    /// After a non-fatal error, as on a full volume, the files can be read and the call can be repeated.
    pub fn prepare(&mut self) -> Result<(), LogError> {
        let Some(preparation) = self.preparation.take() else {
            return Ok(());
        };
        let result = self.try_to_prepare(preparation);
        self.preparation = result.is_err().then_some(Preparation {
            has_failed: true,
            ..preparation
        });
        result
    }

    /// Whether the files may be appended to and fsynced.
    pub fn is_prepared(&self) -> bool {
        self.preparation.is_none()
    }

    /// Lets [`Log::prepare`] write again what the failed fsync of `attempt` was for. Returns `false` if it cannot, and the
    /// node must stop.
    pub fn retry_sync(&mut self, attempt: &Syncer<D::File>) -> bool {
        // Only checksums can show that the cache still has the bytes. Another fsync may have reported them as durable.
        let is_possible =
            !self.awaits_base && self.end_place().is_some() && attempt.is_pending_in(&self.current);
        let end = self.end_offset().filter(|_| is_possible);
        if let Some(offset) = end {
            self.preparation = Some(Preparation {
                // A file with checksums is continued, so no new one needs the database.
                end: StartPosition { offset, db: 0 },
                has_failed: true,
            });
        }
        end.is_some()
    }

    fn try_to_prepare(&mut self, preparation: Preparation) -> Result<(), LogError> {
        let path = self.path();
        if self.current.batch.is_some() && (preparation.has_failed || !self.was_closed()) {
            // The previous process may have exited because its fsync of these bytes failed.
            let synced = self.current.synced.load(Ordering::Relaxed);
            let written = self.aof_dir.disk.write_again(&path, synced);
            written.map_err(|error| LogError::Io("write", path.clone(), error))?;
        }
        self.aof_dir.sync_all(&self.manifest)?;
        if let Some(last) = self.manifest.increments.last()
            && last.has_checksums
            && preparation.has_failed
        {
            // The kernel may have evicted the pages that it could not write.
            let (scan, _) = self.aof_dir.scan(last)?;
            if scan.verified_len() < self.current.batch_end {
                return Err(LogError::Io(
                    "sync",
                    path,
                    io::Error::other("its last writes are lost"),
                ));
            }
        }
        self.current
            .synced
            .store(self.current.batch_end, Ordering::Relaxed);
        if !self.manifest.history.is_empty() {
            // The manifest on disk may still list the end marker, whose offset the next append outdates.
            self.commit(self.manifest.clone())?;
            self.remove_history()?;
        }
        match self.current.batch {
            Some(batch) if batch.is_empty() || self.is_unused() => Ok(()),
            // Otherwise a hole in the next batch would take these requests with it.
            Some(_) => match self.append(&[])? {
                Ok(()) => self.sync(),
                Err(partial) => Err(LogError::Io("write", path, partial.error)),
            },
            None => self.start_checksums(preparation.end),
        }
    }

    /// Whether [`Log::take_end_marker`] has found a marker at the end of the files, which were therefore fsynced.
    fn was_closed(&self) -> bool {
        self.manifest.history.last().is_some_and(|it| {
            it.file.ends_with(".incr.end.aof") && it.start_offset == self.end_offset()
        })
    }

    /// Whether the current increment has nothing but its preamble.
    fn is_unused(&self) -> bool {
        let last = self.manifest.increments.last();
        last.is_some_and(|last| last.preamble == self.current.length)
    }

    /// Leaves an increment without checksums, whose annotations count as part of the stream.
    fn start_checksums(&mut self, end: StartPosition) -> Result<(), LogError> {
        if self.current.length > 0 || self.end_offset().is_none() {
            return self.begin_increment(end).map(drop);
        }
        let mut manifest = self.manifest.clone();
        if let Some(last) = manifest.increments.last_mut() {
            last.has_checksums = true;
        }
        self.commit(manifest)?;
        self.current.batch = Some(Batch::default());
        Ok(())
    }
}
