//! The AOF directory: opening, appending and rewriting.
//!
//! ```text
//!   begin_rewrite   create increment -> add it to the manifest     (both durable before the first append)
//!   ... a point-in-time snapshot is written to a temporary file ...
//!   finish_rewrite  rename base -> add it to the manifest, mark old files as history -> delete them -> unlist them
//! ```
//! After a crash between any two steps, the manifest lists files that exist and contain all data.
//!
//! An "increment" is an incremental AOF file. Its "preamble" is a leading SELECT that is not part of the replication
//! stream. "History" files are obsolete and await deletion.

mod closed;
mod import;
mod replace;
mod rewrite;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::manifest::{FileKind, Manifest, ManifestError, Segment};
use super::requests::RequestEncoder;
use crate::formats::disk::{Disk, DiskDir, DiskFile, parent};

/// The append-only file, open for writing.
#[derive(Debug)]
pub struct Log<D: Disk> {
    aof_dir: AofDir<D>,
    manifest: Manifest,
    file: Arc<D::File>,
    /// Size of the current increment in bytes.
    length: u64,
    /// Total size of the base and all earlier increments in bytes.
    closed_files_size: u64,
    /// Whether the current increment needs an fsync.
    is_dirty: bool,
    /// Whether the first base is still missing. The manifest on disk then describes the previous AOF, if any: listing
    /// an increment without its base would claim that the dataset was empty where the increment starts.
    awaits_base: bool,
}

/// A handle for fsyncing an increment; see [`Log::syncer`].
#[derive(Debug)]
pub struct Syncer<F> {
    file: Arc<F>,
    path: PathBuf,
}

/// An AOF rewrite in progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rewrite {
    /// Temporary path of the snapshot. The snapshot writer must fsync it.
    pub temporary: PathBuf,
    /// Sequence number of the first increment after the snapshot.
    first_increment: u64,
    format: BaseFormat,
}

/// The position in the replication stream at which an increment starts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StartPosition {
    /// Replication offset of the first byte.
    pub offset: u64,
    /// The database selected at that offset. Servers start loading each file in database 0.
    pub db: usize,
}

/// The format of the base file (`aof-use-rdb-preamble`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BaseFormat {
    /// An RDB file.
    Rdb,
    /// RESP requests that recreate the keys.
    Requests,
}

impl BaseFormat {
    fn extension(self) -> &'static str {
        match self {
            BaseFormat::Rdb => "rdb",
            BaseFormat::Requests => "aof",
        }
    }
}

/// The AOF directory and file name prefix.
#[derive(Debug, Clone)]
struct AofDir<D> {
    disk: D,
    dir: PathBuf,
    name: String,
}

/// An append that stopped early, typically because the disk is full.
#[derive(Debug)]
pub struct PartialAppend {
    /// Bytes that were appended.
    pub appended: usize,
    /// The error from the failed write.
    pub error: io::Error,
}

/// Maximum bytes per write. Bounds the work wasted when the disk is full.
const WRITE_CHUNK: usize = 1 << 20;
/// The suffix of the increments of an AOF whose first base is missing. Without it they are useless.
const UNLISTED: &str = ".tmp";
const TEMPORARY_BASE: &str = "temp-rewriteaof-bg-";

/// An error from an operation on the AOF directory.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The manifest is corrupt.
    #[error("{0}: {1}")]
    Manifest(PathBuf, ManifestError),
    /// A file listed in the manifest does not exist.
    #[error("{0} is listed in the AOF manifest but does not exist")]
    Missing(PathBuf),
    /// An I/O error, with the name of the operation and the path.
    #[error("cannot {0} {1}")]
    Io(&'static str, PathBuf, #[source] io::Error),
}

impl LogError {
    /// Returns whether an fsync failed. The on-disk state is then unknown and the node must stop. Other directory
    /// errors leave the AOF unchanged.
    pub fn is_fatal(&self) -> bool {
        matches!(self, LogError::Io("sync", ..))
    }
}

impl<F: DiskFile> Syncer<F> {
    /// Fsyncs the increment. Errors are fatal, as for [`Log::sync`].
    pub fn sync(self) -> Result<(), LogError> {
        self.file
            .sync()
            .map_err(|error| LogError::Io("sync", self.path, error))
    }
}

impl<D: Disk> AofDir<D> {
    fn new(disk: &D, dir: &Path, name: &str) -> Self {
        AofDir {
            disk: disk.clone(),
            dir: dir.to_owned(),
            name: name.to_owned(),
        }
    }

    fn path(&self, file: &str) -> PathBuf {
        self.dir.join(file)
    }

    fn base_name(&self, seq: u64, format: BaseFormat) -> String {
        format!("{}.{seq}.base.{}", self.name, format.extension())
    }

    /// Returns the sequence number for the next base.
    fn next_base_seq(&self, manifest: &Manifest, format: BaseFormat) -> u64 {
        let first = manifest.next_seq(FileKind::Base);
        self.free_seq(first, 0, |seq| self.base_name(seq, format))
    }

    fn manifest_path(&self) -> PathBuf {
        self.path(&format!("{}.manifest", self.name))
    }

    fn read_manifest(&self) -> Result<Manifest, LogError> {
        self.read_manifest_at(self.manifest_path())
    }

    fn read_manifest_at(&self, path: PathBuf) -> Result<Manifest, LogError> {
        let mut text = Vec::new();
        self.disk
            .read(&path)
            .and_then(|mut file| io::Read::read_to_end(&mut file, &mut text))
            .map_err(|error| LogError::Io("read", path.clone(), error))?;
        Manifest::parse(&text).map_err(|error| LogError::Manifest(path, error))
    }

    /// Atomically replaces the manifest.
    fn write_manifest(&self, manifest: &Manifest) -> Result<(), LogError> {
        let dir = self.open_dir()?;
        let temporary = self.path(&format!("temp-{}.manifest", self.name));
        let failed = |error| LogError::Io("write", temporary.clone(), error);
        let file = self.disk.create(&temporary).map_err(failed)?;
        file.write_all(manifest.to_text().as_bytes())
            .map_err(failed)?;
        file.sync()
            .map_err(|error| LogError::Io("sync", temporary.clone(), error))?;
        self.disk
            .rename(&temporary, &self.manifest_path())
            .map_err(failed)?;
        self.sync_dir(&dir)
    }

    /// Gives a new part the manifest's permissions, so that a user that may read the AOF can still do so after a rewrite.
    fn share_like_manifest(&self, part: &Path) -> Result<(), LogError> {
        let copied = self.disk.copy_access(&self.manifest_path(), part);
        copied.map_err(|error| LogError::Io("chmod", part.to_owned(), error))
    }

    /// Opens the directory. Call this before the changes that [`AofDir::sync_dir`] should make durable.
    fn open_dir(&self) -> Result<D::Dir, LogError> {
        let dir = self.disk.open_dir(&self.dir);
        dir.map_err(|error| LogError::Io("open", self.dir.clone(), error))
    }

    fn sync_dir(&self, dir: &D::Dir) -> Result<(), LogError> {
        let synced = dir.sync_entries();
        synced.map_err(|error| LogError::Io("sync", self.dir.clone(), error))
    }

    /// Makes the listed files and their names durable. A process that was killed, or a tool that copied them here, may
    /// have left them in the page cache only.
    fn sync_all(&self, manifest: &Manifest) -> Result<(), LogError> {
        let files = manifest.files().map(|segment| self.path(&segment.file));
        for path in files.chain([self.manifest_path()]) {
            if self.disk.exists(&path) {
                let synced = self.disk.sync_file(&path);
                synced.map_err(|error| LogError::Io("sync", path, error))?;
            }
        }
        for dir in [&self.dir, parent(&self.dir)] {
            let synced = self.disk.open_dir(dir).and_then(|dir| dir.sync_entries());
            synced.map_err(|error| LogError::Io("sync", dir.to_owned(), error))?;
        }
        Ok(())
    }

    /// Keeps file positions and offsets aligned if the last increment was truncated to less than its preamble.
    fn forget_lost_preamble(&self, manifest: &mut Manifest) -> Result<(), LogError> {
        let Some(last) = manifest.increments.last_mut() else {
            return Ok(());
        };
        let length = self.length(last)?;
        if length >= last.preamble {
            return Ok(());
        }
        last.preamble = length;
        self.write_manifest(manifest)
    }

    /// Deletes a file, which may be gone already.
    fn remove(&self, segment: &Segment) -> Result<(), LogError> {
        let path = self.path(&segment.file);
        match self.disk.remove(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(LogError::Io("remove", path, error))
            }
            _ => Ok(()),
        }
    }

    /// Creates an increment that holds only its preamble. Does not add it to the manifest.
    fn create_increment(
        &self,
        manifest: &Manifest,
        start: StartPosition,
        suffix: &str,
    ) -> Result<(Segment, D::File), LogError> {
        let mut preamble = Vec::new();
        if start.db > 0 {
            RequestEncoder::select(start.db, &mut preamble);
        }
        let name = |seq| format!("{}.{seq}.incr.aof", self.name);
        let first = manifest.next_seq(FileKind::Increment);
        let seq = self.free_seq(first, preamble.len() as u64, name);
        let segment = Segment {
            file: name(seq) + suffix,
            seq,
            kind: FileKind::Increment,
            start_offset: Some(start.offset),
            preamble: preamble.len() as u64,
        };
        let path = self.path(&segment.file);
        let file = self.disk.create(&path);
        let file = file.map_err(|error| LogError::Io("create", path.clone(), error))?;
        self.share_like_manifest(&path)?;
        let written = file.write_all(&preamble);
        written.map_err(|error| LogError::Io("write", path.clone(), error))?;
        // Make the preamble durable.
        file.sync()
            .map_err(|error| LogError::Io("sync", path, error))?;
        Ok((segment, file))
    }

    /// Returns the first sequence number from `first` that overwrites no data, so files survive the loss of their
    /// manifest. A file of at most `unused` bytes was never appended to and may be reused.
    fn free_seq(&self, first: u64, unused: u64, name: impl Fn(u64) -> String) -> u64 {
        let length = |seq| self.disk.length(&self.path(&name(seq))).unwrap_or(0);
        let free = (first..u64::MAX).find(|seq| length(*seq) <= unused);
        free.unwrap_or(first)
    }

    fn length(&self, segment: &Segment) -> Result<u64, LogError> {
        let path = self.path(&segment.file);
        match self.disk.length(&path) {
            Ok(length) => Ok(length),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(LogError::Missing(path)),
            Err(error) => Err(LogError::Io("stat", path, error)),
        }
    }
}

impl<D: Disk> Log<D> {
    /// Reads the manifest in `dir`, if any, and checks that its files exist. `name` is `appendfilename`.
    pub fn find(disk: &D, dir: &Path, name: &str) -> Result<Option<Manifest>, LogError> {
        let aof_dir = AofDir::new(disk, dir, name);
        if !disk.exists(&aof_dir.manifest_path()) {
            return Ok(None);
        }
        let manifest = aof_dir.read_manifest()?;
        if aof_dir.is_import_pending(&manifest) {
            return Ok(None);
        }
        for segment in manifest.files() {
            aof_dir.length(segment)?;
        }
        Ok(Some(manifest))
    }

    /// Opens the last increment for appending, creating the directory and the increment if needed. The caller must
    /// already have truncated any partly written request at its end. Everything that was loaded is durable afterwards.
    ///
    /// `manifest` is the result of [`Log::find`]; `end` is the replication stream position after loading.
    pub fn open(
        disk: &D,
        dir: &Path,
        name: &str,
        manifest: Option<Manifest>,
        end: StartPosition,
    ) -> Result<Self, LogError> {
        let aof_dir = AofDir::new(disk, dir, name);
        let created = disk.create_dir(dir);
        created.map_err(|error| LogError::Io("create", dir.to_owned(), error))?;
        let mut manifest = manifest.unwrap_or_default();
        if manifest.files().next().is_some() {
            aof_dir.sync_all(&manifest)?;
        }
        if manifest.increments.is_empty() {
            let (segment, _) = aof_dir.create_increment(&manifest, end, "")?;
            manifest.increments.push(segment);
            aof_dir.write_manifest(&manifest)?;
        }
        aof_dir.forget_lost_preamble(&mut manifest)?;
        let Some((last, before)) = manifest.increments.split_last() else {
            unreachable!("an increment was just created");
        };
        let path = aof_dir.path(&last.file);
        let file = disk.append(&path);
        let file = file.map_err(|error| LogError::Io("open", path, error))?;
        let length = aof_dir.length(last)?;
        let closed_files_size = manifest.base.iter().chain(before);
        let closed_files_size = closed_files_size.map(|segment| aof_dir.length(segment));
        let closed_files_size = closed_files_size.sum::<Result<u64, _>>()?;
        let mut log = Log {
            aof_dir,
            manifest,
            file: Arc::new(file),
            length,
            closed_files_size,
            is_dirty: false,
            awaits_base: false,
        };
        log.remove_history()?;
        Ok(log)
    }

    /// Appends `bytes`. If the disk fills up, `Ok(Err(..))` reports how many were written, and the caller may retry the
    /// rest. If the node restarts before then, it truncates the partial request.
    ///
    /// # Errors
    /// The file is in an unknown state, and the node must stop.
    pub fn append(&mut self, bytes: &[u8]) -> Result<Result<(), PartialAppend>, LogError> {
        let before = self.length;
        for chunk in bytes.chunks(WRITE_CHUNK) {
            if let Err(error) = self.file.write_all(chunk) {
                let truncated = self.file.set_len(self.length);
                truncated.map_err(|truncate_error| {
                    LogError::Io("truncate", self.path(), truncate_error)
                })?;
                let appended = (self.length - before) as usize;
                return Ok(Err(PartialAppend { appended, error }));
            }
            self.length += chunk.len() as u64;
            self.is_dirty = true;
        }
        Ok(Ok(()))
    }

    /// Fsyncs everything appended so far. After an error the node must stop: the kernel may have dropped the dirty
    /// pages and would report success on a retry.
    pub fn sync(&mut self) -> Result<(), LogError> {
        if !self.is_dirty {
            return Ok(());
        }
        let result = self.file.sync();
        result.map_err(|error| LogError::Io("sync", self.path(), error))?;
        self.is_dirty = false;
        Ok(())
    }

    /// Returns a handle with which another thread can fsync the increment while appends continue.
    pub fn syncer(&self) -> Syncer<D::File> {
        Syncer {
            file: self.file.clone(),
            path: self.path(),
        }
    }

    /// Returns the total size of the base and the increments in bytes.
    pub fn size(&self) -> u64 {
        self.closed_files_size + self.length
    }

    /// Returns the size of the base file in bytes, or 0 if there is none.
    pub fn base_length(&self) -> Result<u64, LogError> {
        let base = self.manifest.base.as_ref();
        base.map_or(Ok(0), |base| self.aof_dir.length(base))
    }

    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    pub fn path_of(&self, segment: &Segment) -> PathBuf {
        self.aof_dir.path(&segment.file)
    }

    /// Starts a new AOF at `start`, where the caller takes a snapshot. The manifest on disk keeps listing the old files
    /// until [`Log::finish_rewrite`] installs that snapshot.
    pub fn start_fresh(
        disk: &D,
        dir: &Path,
        name: &str,
        start: StartPosition,
        format: BaseFormat,
    ) -> Result<(Self, Rewrite), LogError> {
        let created = disk.create_dir(dir);
        created.map_err(|error| LogError::Io("create", dir.to_owned(), error))?;
        Log::finish_discard(disk, dir, name)?;
        let old = Log::find(disk, dir, name)?.unwrap_or_default();
        let aof_dir = AofDir::new(disk, dir, name);
        let (segment, file) = aof_dir.create_increment(&old, start, UNLISTED)?;
        let (first_increment, length) = (segment.seq, segment.preamble);
        let manifest = Manifest {
            increments: vec![segment],
            history: old.retired(),
            ..Manifest::default()
        };
        let log = Log {
            aof_dir,
            manifest,
            file: Arc::new(file),
            length,
            closed_files_size: 0,
            is_dirty: false,
            awaits_base: true,
        };
        let rewrite = log.rewrite(first_increment, format);
        Ok((log, rewrite))
    }

    /// Switches to `manifest`, on disk too unless the base is still missing.
    fn commit(&mut self, manifest: Manifest) -> Result<(), LogError> {
        if !self.awaits_base || manifest.base.is_some() {
            self.aof_dir.write_manifest(&manifest)?;
            self.awaits_base = false;
        }
        self.manifest = manifest;
        Ok(())
    }

    fn rewrite(&self, first_increment: u64, format: BaseFormat) -> Rewrite {
        Rewrite {
            temporary: temporary_base(&self.aof_dir.dir, &self.aof_dir.name),
            first_increment,
            format,
        }
    }

    fn path(&self) -> PathBuf {
        let last = self.manifest.increments.last();
        last.map_or_else(|| self.aof_dir.dir.clone(), |last| self.path_of(last))
    }
}

impl<D: Disk> Drop for Log<D> {
    fn drop(&mut self) {
        for segment in self.manifest.increments.iter().filter(|_| self.awaits_base) {
            // Best effort: the next start removes them otherwise.
            let _ = self.aof_dir.remove(segment);
        }
    }
}

/// Returns whether `file` is an increment of an AOF with this `name` that never got its base.
pub fn is_unlisted_increment(file: &str, name: &str) -> bool {
    let seq = file.strip_prefix(name).and_then(|it| {
        it.strip_prefix('.')?
            .strip_suffix(UNLISTED)?
            .strip_suffix(".incr.aof")
    });
    seq.is_some_and(|seq| seq.parse::<u64>().is_ok())
}

/// Returns the temporary path for a new base in `dir`; only one may be written at a time. It includes `name`
/// (`appendfilename`) because processes in different containers can share a directory and a process ID.
pub fn temporary_base(dir: &Path, name: &str) -> PathBuf {
    dir.join(format!("{TEMPORARY_BASE}{}-{name}", std::process::id()))
}

/// Returns whether `file` is the name of a [`temporary_base`] of any process.
pub fn is_temporary_base(file: &str, name: &str) -> bool {
    let rest = file
        .strip_prefix(TEMPORARY_BASE)
        .and_then(|it| it.split_once('-'));
    rest.is_some_and(|(process, rest)| process.parse::<u32>().is_ok() && rest == name)
}

#[cfg(test)]
mod tests;
