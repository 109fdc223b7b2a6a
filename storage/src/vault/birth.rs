//! Metadata store files: atomic creation and replacement, locking and archiving.
//!
//! sled 0.34.7 is only safe with a short, append-only log. When it opens a used database, it overwrites data that the
//! previous snapshot needs before the new snapshot's directory entry is fsynced. It also truncates segments on which
//! the next segment's header depends. A crash at either point can leave a database that does not open. We therefore
//! read the existing database from a copy and rebuild a fresh one from its contents, both at startup and whenever the
//! log grows long.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use super::error::VaultError;
use super::frame::frame;
use super::pieces::{self, Piece};
use super::{FORMAT, FORMAT_KEY, Store};
use crate::disk::spare::{self, is_out_of_files};
use crate::disk::sync_parent;

/// sled closes its files on its own threads, some time after it was dropped. Its lock is polled this often, at least 30 s.
const LOCK_POLLS: usize = 30_000;
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(1);
const MOMENT: Duration = Duration::from_millis(10);

/// Returns the chunks of the store at `dir`, or those of an empty store if there is none.
pub(super) fn held(dir: &Path) -> Result<Vec<Piece>, VaultError> {
    match is_there(dir)? {
        true => read(dir),
        false => Ok(vec![pieces::whole(FORMAT_KEY, &frame(FORMAT_KEY, FORMAT))]),
    }
}

/// Returns whether a store exists, first rolling back an interrupted replacement.
fn is_there(dir: &Path) -> Result<bool, VaultError> {
    let last = beside(dir, "last");
    let look = || {
        if !dir.try_exists()? && last.try_exists()? {
            fs::rename(&last, dir)?;
            sync_parent(dir)?;
        }
        dir.try_exists()
    };
    look().map_err(|error| VaultError::of_disk("find", dir, error))
}

/// An exclusive file lock, released on drop.
#[derive(Debug)]
pub(super) struct Lock(pub(super) File);

impl Drop for Lock {
    /// Closing is not enough: a child that another thread is starting has a copy of the descriptor.
    fn drop(&mut self) {
        // If unlocking fails, the lock is released when the last descriptor closes.
        let _ = self.0.unlock();
    }
}

/// A second descriptor of sled's log. Dropping it waits until sled, which must be dropped first, has closed the log.
#[derive(Debug)]
pub(super) struct Log(pub(super) File);

impl Drop for Log {
    fn drop(&mut self) {
        // If either fails, the next attempt to open the store reports the lock.
        if wait_for_lock(&self.0).is_ok() {
            let _ = self.0.unlock();
        }
    }
}

/// Locks sled's log as soon as sled has released it.
fn wait_for_lock(log: &File) -> Result<(), TryLockError> {
    for _ in 0..LOCK_POLLS {
        match log.try_lock() {
            Err(TryLockError::WouldBlock) => thread::sleep(LOCK_POLL_INTERVAL),
            outcome => return outcome,
        }
    }
    Err(TryLockError::WouldBlock)
}

/// Locks the store at `dir`.
pub(super) fn lock(dir: &Path) -> Result<Lock, VaultError> {
    let path = beside(dir, "lock");
    let file = OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path);
    let file = file.map_err(|error| VaultError::of_disk("open", &path, error))?;
    match file.try_lock() {
        Ok(()) => Ok(Lock(file)),
        Err(TryLockError::WouldBlock) => Err(VaultError::Locked { path }),
        Err(TryLockError::Error(error)) => Err(VaultError::of_disk("lock", &path, error)),
    }
}

/// Renames the store at `dir`, so that the next [`super::MetaStore::open`] creates a new one. `stamp`, such as a
/// timestamp, makes the name unique. Returns the new path, or `None` if there is no store.
///
/// # Errors
/// The store is in use, the new name exists, or I/O fails.
pub fn set_aside(dir: &Path, stamp: &str) -> Result<Option<PathBuf>, VaultError> {
    let _lock = lock(dir)?;
    let aside = beside(dir, &format!("old-{stamp}"));
    let fails = |error| VaultError::of_disk("set aside", dir, error);
    if !is_there(dir)? {
        return Ok(None);
    }
    if aside.try_exists().map_err(fails)? {
        return Err(fails(ErrorKind::AlreadyExists.into()));
    }
    fs::rename(dir, &aside)
        .and_then(|()| sync_parent(dir))
        .map_err(fails)?;
    Ok(Some(aside))
}

/// Reads all chunks from a copy of the closed database at `dir`.
fn read(dir: &Path) -> Result<Vec<Piece>, VaultError> {
    let copy = beside(dir, "copy");
    let fails = |error| VaultError::of_disk("copy", dir, error);
    let _held = hold(dir)?;
    remove_all(&copy).map_err(fails)?;
    copy_all(dir, &copy).map_err(fails)?;
    let held = open_sled(&copy, dir)?.held(dir)?;
    remove_all(&copy).map_err(fails)?;
    Ok(held)
}

/// Builds and fsyncs a temporary database that contains `stored`, for [`replace`] to install.
pub(super) fn prepare(dir: &Path, held: Vec<Piece>) -> Result<(), VaultError> {
    let new = beside(dir, "tmp");
    let fails = |error| VaultError::of_disk("make", dir, error);
    remove_all(&new).map_err(fails)?;
    let mut batch = sled::Batch::default();
    for (name, piece) in held {
        batch.insert(name, piece);
    }
    let make = || {
        open_sled(&new, dir)?.write(&batch, dir)?;
        // sled writes snapshots by path until it is closed. Reopening proves that the first instance has closed.
        let _closed = open_sled(&new, dir)?;
        sync_all(&new).map_err(fails)
    };
    let made = make();
    if made.is_err() {
        // Remove the partial database; the disk may be full.
        remove_all(&new).map_err(fails)?;
    }
    made
}

/// Installs the prepared database at `dir`, replacing any existing one, and opens it.
pub(super) fn replace(dir: &Path) -> Result<Store, VaultError> {
    let last = beside(dir, "last");
    let fails = |error| VaultError::of_disk("replace", dir, error);
    let is_there = is_there(dir)?;
    let _held = is_there.then(|| hold(dir)).transpose()?;
    let take_place = || {
        insist(|| remove_all(&last))?;
        if is_there {
            fs::rename(dir, &last)?;
        }
        fs::rename(beside(dir, "tmp"), dir)?;
        insist(|| sync_parent(dir))?;
        insist(|| remove_all(&last))
    };
    take_place().map_err(fails)?;
    open_sled(dir, dir)
}

/// Locks the log at `dir`, so that sled cannot open it. Waits for a previous holder: a process that is exiting may release the
/// lock next to the directory before this one.
pub(super) fn hold(dir: &Path) -> Result<Lock, VaultError> {
    let path = dir.join("db");
    let fails = |error| VaultError::of_disk("open", &path, error);
    let log = insist(|| File::open(&path)).map_err(fails)?;
    match wait_for_lock(&log) {
        Ok(()) => Ok(Lock(log)),
        Err(TryLockError::WouldBlock) => Err(VaultError::Locked { path }),
        Err(TryLockError::Error(error)) => Err(fails(error)),
    }
}

fn copy_all(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let to = to.join(entry.file_name());
        match entry.file_type()?.is_dir() {
            true => copy_all(&entry.path(), &to)?,
            false => fs::write(to, fs::read(entry.path())?)?,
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

fn sync_all(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        match entry.file_type()?.is_dir() {
            true => sync_all(&entry.path())?,
            false => sync(&entry.path())?,
        }
    }
    sync(dir)
}

/// Opens sled at `dir`. Errors refer to `store_path`.
fn open_sled(dir: &Path, vault: &Path) -> Result<Store, VaultError> {
    let tidied = insist(|| remove_half_written(dir));
    tidied.map_err(|error| VaultError::of_disk("tidy", vault, error))?;
    let is_there = dir.join("db").try_exists();
    if is_there.map_err(|error| VaultError::of_disk("find", vault, error))? {
        drop(hold(dir)?);
    }
    let config = sled::Config::new().path(dir).flush_every_ms(None);
    // sled panics on some corruption. None of its state is used after a panic.
    let opened = catch_unwind(AssertUnwindSafe(|| {
        insist(|| match config.open() {
            Err(sled::Error::Io(error)) => Err(error),
            opened => Ok(opened),
        })
    }));
    let opened = opened.map_err(|_| VaultError::Unreadable {
        path: vault.to_owned(),
        reason: "the store gave up on its own files".to_owned(),
    })?;
    let opened = opened.map_err(|error| VaultError::of_disk("open", vault, error))?;
    let db = opened.map_err(|error| VaultError::of_sled("open", vault, &error))?;
    let log = insist(|| File::open(dir.join("db")));
    let log = log.map_err(|error| VaultError::of_disk("open", vault, error))?;
    Ok(Store {
        db,
        log: Log(log),
        written: 0,
    })
}

/// Retries `attempt` until it has enough file descriptors. Never gives up, because the caller may be midway through a
/// multi-step change.
fn insist<T>(attempt: impl Fn() -> io::Result<T>) -> io::Result<T> {
    loop {
        match attempt() {
            Err(error) if is_out_of_files(&error) => {
                if !spare::give_one_up() {
                    thread::sleep(MOMENT);
                }
            }
            outcome => return outcome,
        }
    }
}

/// Deletes unfinished sled snapshots, which sled would otherwise load.
fn remove_half_written(dir: &Path) -> io::Result<()> {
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

/// Creates the ballast if it is missing, unless the disk is full.
pub(super) fn keep_ballast(dir: &Path, bytes: u64) -> Result<(), VaultError> {
    if bytes == 0 || has_ballast(dir, bytes) {
        return Ok(());
    }
    let path = beside(dir, "ballast");
    match fill(&path, bytes) {
        // Remove the partial file.
        Err(error) if error.kind() == ErrorKind::StorageFull => drop_ballast(dir).map(drop),
        filled => filled.map_err(|error| VaultError::of_disk("fill", &path, error)),
    }
}

pub(super) fn has_ballast(dir: &Path, bytes: u64) -> bool {
    fs::metadata(beside(dir, "ballast")).is_ok_and(|found| found.len() >= bytes)
}

/// Deletes the ballast. Returns whether it existed.
pub(super) fn drop_ballast(dir: &Path) -> Result<bool, VaultError> {
    let path = beside(dir, "ballast");
    match fs::remove_file(&path) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(VaultError::of_disk("remove", &path, error)),
    }
}

/// Writes actual zeros, because a sparse file reserves no space.
fn fill(path: &Path, bytes: u64) -> io::Result<()> {
    let mut file = File::create(path)?;
    let zeros = [0; 1 << 16];
    let mut left = bytes;
    while left > 0 {
        let part = left.min(zeros.len() as u64);
        file.write_all(&zeros[..part as usize])?;
        left -= part;
    }
    file.sync_all()
}

fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Appends a suffix: `cluster.db` and `tmp` give `cluster.db.tmp`.
fn beside(dir: &Path, suffix: &str) -> PathBuf {
    let mut name = dir.as_os_str().to_owned();
    name.push(".");
    name.push(suffix);
    PathBuf::from(name)
}
