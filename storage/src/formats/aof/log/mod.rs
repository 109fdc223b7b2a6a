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

mod append;
mod closed;
mod import;
mod replace;
mod resume;
mod rewrite;

use std::io;
use std::path::{Path, PathBuf};

use almandine_platform::fs::is_volume_full;

use self::append::Current;
pub use self::append::{PartialAppend, Syncer};
use self::resume::Preparation;
use super::checksums::Batch;
use super::manifest::{FileKind, Manifest, ManifestError, Segment};
use super::requests::RequestEncoder;
use crate::formats::disk::{Disk, DiskDir, DiskFile};

/// The append-only file, open for writing.
#[derive(Debug)]
pub struct Log<D: Disk> {
    aof_dir: AofDir<D>,
    manifest: Manifest,
    current: Current<D::File>,
    /// Total size of the base and all earlier increments in bytes.
    closed_files_size: u64,
    /// Set until [`Log::prepare`] has succeeded.
    preparation: Option<Preparation>,
    /// Whether the first base is still missing. The manifest on disk then describes the previous AOF, if any: listing
    /// an increment without its base would claim that the dataset was empty where the increment starts.
    awaits_base: bool,
}

/// The kind of a new increment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Increment {
    Listed,
    /// Of an AOF whose first base is missing.
    Unlisted,
    /// See [`Log::close`].
    EndMarker,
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

/// Describes a failed fsync of bytes that a retry writes again. A volume may report only then that it is full.
fn retriable_sync_error(path: PathBuf, error: io::Error) -> LogError {
    let operation = if is_volume_full(&error) {
        "write"
    } else {
        "sync"
    };
    LogError::Io(operation, path, error)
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
            .map_err(|error| retriable_sync_error(temporary.clone(), error))?;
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
        kind: Increment,
    ) -> Result<(Segment, Current<D::File>), LogError> {
        let mut preamble = Vec::new();
        if start.db > 0 {
            RequestEncoder::select(start.db, &mut preamble);
        }
        let (extension, suffix) = match kind {
            Increment::Listed => ("aof", ""),
            Increment::Unlisted => ("aof", UNLISTED),
            Increment::EndMarker => ("end.aof", ""),
        };
        let name = |seq| format!("{}.{seq}.incr.{extension}", self.name);
        let first = manifest.next_seq(FileKind::Increment);
        let seq = self.free_seq(first, preamble.len() as u64, name);
        let segment = Segment {
            file: name(seq) + suffix,
            seq,
            kind: FileKind::Increment,
            start_offset: Some(start.offset),
            preamble: preamble.len() as u64,
            has_checksums: kind != Increment::EndMarker,
        };
        let path = self.path(&segment.file);
        let file = self.disk.create(&path);
        let file = file.map_err(|error| LogError::Io("create", path.clone(), error))?;
        self.share_like_manifest(&path)?;
        let written = file.write_all(&preamble);
        written.map_err(|error| LogError::Io("write", path.clone(), error))?;
        // Make the preamble durable.
        file.sync()
            .map_err(|error| retriable_sync_error(path, error))?;
        let mut batch = Batch::default();
        batch.add(&preamble);
        let current = Current::new(
            file,
            segment.preamble,
            segment.has_checksums.then_some(batch),
        );
        Ok((segment, current))
    }

    /// Returns the first sequence number from `first` that overwrites no data, so files survive the loss of their
    /// manifest. A file of at most `unused` bytes was never appended to and may be reused.
    fn free_seq(&self, first: u64, unused: u64, name: impl Fn(u64) -> String) -> u64 {
        let length = |seq| self.disk.length(&self.path(&name(seq))).unwrap_or(0);
        let free = (first..u64::MAX).find(|seq| length(*seq) <= unused);
        free.unwrap_or(first)
    }

    /// Returns the size of the base and of all increments but the last.
    fn closed_files_size(&self, manifest: &Manifest) -> Result<u64, LogError> {
        let closed = manifest.increments.iter().rev().skip(1);
        let closed = closed.chain(&manifest.base);
        closed.map(|segment| self.length(segment)).sum()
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
    /// already have truncated any partly written request at its end. [`Log::prepare`] must follow.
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
        if manifest.increments.is_empty() {
            let (segment, _) = aof_dir.create_increment(&manifest, end, Increment::Listed)?;
            manifest.increments.push(segment);
            aof_dir.write_manifest(&manifest)?;
        }
        aof_dir.forget_lost_preamble(&mut manifest)?;
        let Some(last) = manifest.increments.last() else {
            unreachable!("an increment was just created");
        };
        let current = aof_dir.open_increment(last)?;
        let closed_files_size = aof_dir.closed_files_size(&manifest)?;
        Ok(Log {
            aof_dir,
            manifest,
            current,
            closed_files_size,
            preparation: Some(Preparation {
                end,
                has_failed: false,
            }),
            awaits_base: false,
        })
    }

    /// Returns the total size of the base and the increments in bytes.
    pub fn size(&self) -> u64 {
        self.closed_files_size + self.current.length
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
        let (segment, current) = aof_dir.create_increment(&old, start, Increment::Unlisted)?;
        let first_increment = segment.seq;
        let manifest = Manifest {
            increments: vec![segment],
            history: old.retired(),
            ..Manifest::default()
        };
        let log = Log {
            aof_dir,
            manifest,
            current,
            closed_files_size: 0,
            preparation: None,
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
