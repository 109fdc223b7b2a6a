//! Metadata store files: atomic creation and replacement, locking and archiving.
//!
//! The embedded database, sled 0.34.7, is only safe with a short, append-only log. When it opens a used database, it
//! overwrites data that the previous snapshot needs before the new snapshot's directory entry is fsynced. It also
//! truncates segments on which the next segment's header depends. A crash at either point can leave a database that
//! does not open. We therefore read the existing database from a copy and rebuild a fresh one from its contents, both
//! at startup and whenever the log grows long.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use almandine_platform::fs::{
    RENAMES_BUSY_DIRS, is_volume_full, open_dir, open_to_sync, read_despite_lock, rename, sync_all,
    sync_dir,
};

use super::chunks::{self, Chunk};
use super::error::MetaStoreError;
use super::frame::frame;
use super::migrations::is_ballast_outdated;
use super::{FORMAT, FORMAT_KEY, SledStore};
use crate::formats::disk::spare::{self, is_out_of_files};
use crate::formats::disk::{sync_parent, write_incompressible};

/// The suffix of reserved space that is being written in place of the `.ballast` file.
const NEW_BALLAST: &str = "new.ballast";

/// sled closes its files on background threads after it is dropped, so its lock is polled up to this many times (at
/// least 30 s).
const LOCK_POLLS: usize = 30_000;
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(1);
const FD_RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// Returns the chunks (pieces of values, as stored in sled) of the store at `dir`, or those of an empty store if there
/// is none.
pub(super) fn load_chunks(dir: &Path) -> Result<Vec<Chunk>, MetaStoreError> {
    match store_exists(dir)? {
        true => read(dir),
        false => Ok(vec![chunks::single(FORMAT_KEY, &frame(FORMAT_KEY, FORMAT))]),
    }
}

/// Returns whether a store exists, first rolling back an interrupted replacement.
fn store_exists(dir: &Path) -> Result<bool, MetaStoreError> {
    let last = with_suffix(dir, "last");
    let check = || {
        if !dir.try_exists()? && last.try_exists()? {
            rename(&last, dir)?;
            sync_parent(dir)?;
        }
        dir.try_exists()
    };
    check().map_err(|error| MetaStoreError::from_io("find", dir, error))
}

/// An exclusive file lock, released on drop.
#[derive(Debug)]
pub(super) struct Lock(pub(super) File);

impl Drop for Lock {
    /// Unlocks explicitly. Closing is not enough, because a child process that another thread is spawning holds a copy
    /// of the descriptor.
    fn drop(&mut self) {
        // If unlocking fails, the lock is released when the last descriptor closes.
        let _ = self.0.unlock();
    }
}

/// A second descriptor of sled's log. Dropping it waits until sled, which must be dropped first, has closed the log.
#[derive(Debug)]
pub(super) struct SledLog(pub(super) File);

impl Drop for SledLog {
    fn drop(&mut self) {
        // Errors are ignored: if the log stays locked, the next attempt to open the store fails with `Locked`.
        if wait_for_lock(&self.0).is_ok() {
            let _ = self.0.unlock();
        }
    }
}

/// Locks sled's log as soon as sled has released it. A shared lock conflicts with sled's exclusive one, and on NFS it is
/// the only kind that a read-only descriptor can take.
fn wait_for_lock(log: &File) -> Result<(), TryLockError> {
    for _ in 0..LOCK_POLLS {
        match log.try_lock_shared() {
            Err(TryLockError::WouldBlock) => thread::sleep(LOCK_POLL_INTERVAL),
            result => return result,
        }
    }
    Err(TryLockError::WouldBlock)
}

/// Locks the store at `dir`.
pub(super) fn lock(dir: &Path) -> Result<Lock, MetaStoreError> {
    let path = with_suffix(dir, "lock");
    let file = OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path);
    let file = file.map_err(|error| MetaStoreError::from_io("open", &path, error))?;
    match file.try_lock() {
        Ok(()) => Ok(Lock(file)),
        Err(TryLockError::WouldBlock) => Err(MetaStoreError::Locked { path }),
        Err(TryLockError::Error(error)) => Err(MetaStoreError::from_io("lock", &path, error)),
    }
}

/// Renames the store at `dir`, so that the next [`super::MetaStore::open`] creates a new one. `stamp`, such as a
/// timestamp, makes the name unique. Returns the new path, or `None` if there is no store.
///
/// # Errors
/// The store is in use, the new name exists, or I/O fails.
pub fn archive(dir: &Path, stamp: &str) -> Result<Option<PathBuf>, MetaStoreError> {
    let _lock = lock(dir)?;
    let archived = with_suffix(dir, &format!("old-{stamp}"));
    let to_error = |error| MetaStoreError::from_io("archive", dir, error);
    if !store_exists(dir)? {
        return Ok(None);
    }
    if archived.try_exists().map_err(to_error)? {
        return Err(to_error(ErrorKind::AlreadyExists.into()));
    }
    rename(dir, &archived)
        .and_then(|()| sync_parent(dir))
        .map_err(to_error)?;
    Ok(Some(archived))
}

/// Copies the store at `dir`, if there is one, without locking or changing it. The copy of a store that is in use is
/// equivalent to the result of a crash.
///
/// # Errors
/// I/O fails, which includes the store being replaced meanwhile.
pub fn copy(dir: &Path, to: &Path) -> Result<(), MetaStoreError> {
    let to_error = |error| MetaStoreError::from_io("copy", dir, error);
    for source in [dir, &with_suffix(dir, "last")] {
        if source.try_exists().map_err(to_error)? {
            return copy_all(source, to).map_err(to_error);
        }
    }
    Ok(())
}

/// Reads all chunks from a copy of the closed database at `dir`.
fn read(dir: &Path) -> Result<Vec<Chunk>, MetaStoreError> {
    let copy = with_suffix(dir, "copy");
    let to_error = |error| MetaStoreError::from_io("copy", dir, error);
    let _log_lock = lock_log(dir)?;
    remove_all(&copy).map_err(to_error)?;
    copy_all(dir, &copy).map_err(to_error)?;
    let stored = open_sled(&copy, dir)?.read_all(dir)?;
    remove_all(&copy).map_err(to_error)?;
    Ok(stored)
}

/// Builds and fsyncs a temporary database that contains `stored`, for [`replace`] to install.
pub(super) fn prepare(dir: &Path, stored: Vec<Chunk>) -> Result<(), MetaStoreError> {
    let new = with_suffix(dir, "tmp");
    let to_error = |error| MetaStoreError::from_io("create", dir, error);
    remove_all(&new).map_err(to_error)?;
    let mut batch = sled::Batch::default();
    for (sled_key, chunk) in stored {
        batch.insert(sled_key, chunk);
    }
    let build = || {
        open_sled(&new, dir)?.write(&batch, dir)?;
        // Until it has closed, sled may create files under the old path, so the directory cannot be renamed yet.
        // Opening it again waits until the first instance has closed.
        let _closed = open_sled(&new, dir)?;
        sync_tree(&new).map_err(to_error)
    };
    let result = build();
    if result.is_err() {
        // Remove the partial database; the disk may be full.
        remove_all(&new).map_err(to_error)?;
    }
    result
}

/// Installs the prepared database at `dir`, replacing any existing one, and opens it.
pub(super) fn replace(dir: &Path) -> Result<SledStore, MetaStoreError> {
    let last = with_suffix(dir, "last");
    let to_error = |error| MetaStoreError::from_io("replace", dir, error);
    let exists = store_exists(dir)?;
    let log_lock = exists.then(|| lock_log(dir)).transpose()?;
    // Where the log must be closed first, the `.lock` file still keeps other nodes out.
    let log_lock = log_lock.filter(|_| RENAMES_BUSY_DIRS);
    let swap = || {
        retry_on_emfile(|| remove_all(&last))?;
        if exists {
            rename(dir, &last)?;
        }
        rename(&with_suffix(dir, "tmp"), dir)?;
        retry_on_emfile(|| sync_parent(dir))?;
        // NFS keeps a deleted file under another name while it is open, so its directory could not be removed.
        drop(log_lock);
        retry_on_emfile(|| remove_all(&last))
    };
    swap().map_err(to_error)?;
    open_sled(dir, dir)
}

/// Locks the log at `dir`, so that sled cannot open it. Waits for a previous holder, because an exiting process may
/// release the store's `.lock` file before this lock.
pub(super) fn lock_log(dir: &Path) -> Result<Lock, MetaStoreError> {
    let path = dir.join("db");
    let to_error = |error| MetaStoreError::from_io("open", &path, error);
    let log = retry_on_emfile(|| File::open(&path)).map_err(to_error)?;
    match wait_for_lock(&log) {
        Ok(()) => Ok(Lock(log)),
        Err(TryLockError::WouldBlock) => Err(MetaStoreError::Locked { path }),
        Err(TryLockError::Error(error)) => Err(to_error(error)),
    }
}

fn copy_all(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let to = to.join(entry.file_name());
        match entry.file_type()?.is_dir() {
            true => copy_all(&entry.path(), &to)?,
            false => fs::write(to, read_despite_lock(&entry.path())?)?,
        }
    }
    Ok(())
}

fn remove_all(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn sync_tree(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        match entry.file_type()?.is_dir() {
            true => sync_tree(&entry.path())?,
            false => sync_all(&open_to_sync(&entry.path())?)?,
        }
    }
    sync_dir(&open_dir(dir)?)
}

/// Opens sled at `dir`. Errors refer to `store_path`.
fn open_sled(dir: &Path, store_path: &Path) -> Result<SledStore, MetaStoreError> {
    let cleaned = retry_on_emfile(|| remove_partial_snapshots(dir));
    cleaned.map_err(|error| MetaStoreError::from_io("clean up", store_path, error))?;
    let exists = dir.join("db").try_exists();
    if exists.map_err(|error| MetaStoreError::from_io("find", store_path, error))? {
        drop(lock_log(dir)?);
    }
    let config = sled::Config::new().path(dir).flush_every_ms(None);
    // sled panics on some corruption. None of its state is used after a panic.
    let opened = catch_unwind(AssertUnwindSafe(|| {
        retry_on_emfile(|| match config.open() {
            Err(sled::Error::Io(error)) => Err(error),
            opened => Ok(opened),
        })
    }));
    let opened = opened.map_err(|_| MetaStoreError::Unreadable {
        path: store_path.to_owned(),
        reason: "sled panicked while opening its files".to_owned(),
    })?;
    let opened = opened.map_err(|error| MetaStoreError::from_io("open", store_path, error))?;
    let db = opened.map_err(|error| MetaStoreError::from_sled("open", store_path, &error))?;
    let log = retry_on_emfile(|| open_to_sync(&dir.join("db")));
    let log = log.map_err(|error| MetaStoreError::from_io("open", store_path, error))?;
    Ok(SledStore {
        db,
        log: SledLog(log),
        written: 0,
    })
}

/// Retries `attempt` until it has enough file descriptors. Never gives up, because the caller may be midway through a
/// multi-step change.
fn retry_on_emfile<T>(attempt: impl Fn() -> io::Result<T>) -> io::Result<T> {
    loop {
        match attempt() {
            Err(error) if is_out_of_files(&error) => {
                if !spare::release_reserved_fd() {
                    thread::sleep(FD_RETRY_INTERVAL);
                }
            }
            result => return result,
        }
    }
}

/// Deletes unfinished sled snapshots, which sled would otherwise load.
fn remove_partial_snapshots(dir: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name();
        let name = name.to_string_lossy();
        if name.starts_with("snap.") && name.ends_with(".generating") {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Reserves disk space in a `.ballast` file, to be freed when the disk fills up. Creates the file if it is missing, and
/// replaces an outdated one, unless the disk is full.
pub(super) fn ensure_reserved_space(dir: &Path, bytes: u64) -> Result<(), MetaStoreError> {
    if bytes == 0 {
        return Ok(());
    }
    let path = with_suffix(dir, "ballast");
    let to_error = |error| MetaStoreError::from_io("fill", &path, error);
    if !has_reserved_space(dir, bytes) {
        return fill(&path, bytes).map(drop).map_err(to_error);
    }
    if !is_ballast_outdated(&path).map_err(to_error)? {
        return Ok(());
    }
    // The file may still reserve some space, so it stays until its replacement is complete.
    let replacement = with_suffix(dir, NEW_BALLAST);
    let is_complete = fill(&replacement, bytes).map_err(to_error)?;
    if is_complete {
        rename(&replacement, &path).map_err(to_error)?;
    }
    Ok(())
}

pub(super) fn has_reserved_space(dir: &Path, bytes: u64) -> bool {
    fs::metadata(with_suffix(dir, "ballast")).is_ok_and(|found| found.len() >= bytes)
}

/// Deletes the files that reserve disk space. Returns whether there was one.
pub(super) fn free_reserved_space(dir: &Path) -> Result<bool, MetaStoreError> {
    let mut has_freed = false;
    for path in ["ballast", NEW_BALLAST].map(|suffix| with_suffix(dir, suffix)) {
        match fs::remove_file(&path) {
            Ok(()) => has_freed = true,
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(MetaStoreError::from_io("remove", &path, error)),
        }
    }
    Ok(has_freed)
}

/// Writes a file that takes `bytes` of disk space. Returns `false`, and leaves no file, if the disk is full.
fn fill(path: &Path, bytes: u64) -> io::Result<bool> {
    let filled = File::create(path).and_then(|mut file| {
        write_incompressible(&mut file, bytes)?;
        sync_all(&file)
    });
    match filled {
        Ok(()) => Ok(true),
        Err(error) if is_volume_full(&error) => match fs::remove_file(path) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Ok(false),
        },
        Err(error) => Err(error),
    }
}

/// Appends a suffix: `cluster.db` and `tmp` give `cluster.db.tmp`.
fn with_suffix(dir: &Path, suffix: &str) -> PathBuf {
    let mut name = dir.as_os_str().to_owned();
    name.push(".");
    name.push(suffix);
    PathBuf::from(name)
}
