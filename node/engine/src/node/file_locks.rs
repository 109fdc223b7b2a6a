//! Advisory locks that keep two nodes from writing the same files.
//!
//! Snapshots and append-only files are replaced by renaming, so each is guarded by an empty `.lock` file in `dir`, held with
//! `File::try_lock`. The kernel releases the lock when the process exits; the file stays. Nodes with different file names take different
//! locks, and a node that writes nothing takes none.

use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::{error, fmt};

use almandine_catalog::params::Params;
use almandine_storage::formats::disk::spare;
use parking_lot::Mutex;
use tracing::warn;

/// The `appendfilename` of the temporary append-only file that BACKUP uses with `appendonly no`.
pub const BACKUP_AOF_NAME: &str = "backup.aof";

/// A file, or a set of files, that only one node may write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DataFile {
    /// `dbfilename`.
    Snapshot,
    /// The files of `appendfilename` in `appenddirname`.
    Aof,
    /// `backupdirname`.
    Backup,
    /// The files of [`BACKUP_AOF_NAME`] in `appenddirname`.
    BackupAof,
}

/// Another process holds the lock of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Locked {
    file: DataFile,
    lock: PathBuf,
}

/// The locks that this node holds, by path.
#[derive(Debug, Default)]
pub struct FileLocks(Mutex<BTreeMap<PathBuf, (DataFile, File)>>);

impl DataFile {
    /// Returns the path of the lock file.
    pub fn lock_path(self, params: &Params) -> PathBuf {
        let name = match self {
            DataFile::Snapshot => params.dbfilename.clone(),
            DataFile::Aof => format!("{}.{}", params.appenddirname, params.appendfilename),
            DataFile::Backup => params.backupdirname.clone(),
            DataFile::BackupAof => format!("{}.{BACKUP_AOF_NAME}", params.appenddirname),
        };
        Path::new(&params.dir).join(format!("{name}.lock"))
    }
}

impl fmt::Display for Locked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (what, parameter) = match self.file {
            DataFile::Snapshot => ("snapshot", "dbfilename"),
            DataFile::Aof => ("append-only file", "appendfilename"),
            DataFile::Backup => ("backup directory", "backupdirname"),
            DataFile::BackupAof => ("append-only file for backups", "appenddirname"),
        };
        write!(
            f,
            "another process writes this node's {what} and holds the lock {}; give each node its own dir or {parameter}",
            self.lock.display()
        )
    }
}

impl error::Error for Locked {}

impl FileLocks {
    /// Locks the files that the node writes automatically: the snapshot if there are save points, and the AOF if it is
    /// enabled.
    ///
    /// # Errors
    /// Fails if another process holds one of the locks, leaving this node's locks unchanged.
    pub fn acquire_configured(&self, params: &Params) -> Result<(), Locked> {
        let snapshot = (!params.save.is_empty()).then_some(DataFile::Snapshot);
        let aof = params.appendonly.then_some(DataFile::Aof);
        self.acquire_all(aof.into_iter().chain(snapshot), params)
    }

    /// Locks `file`, unless this node holds its lock already.
    ///
    /// # Errors
    /// Another process holds the lock.
    pub fn acquire(&self, file: DataFile, params: &Params) -> Result<(), Locked> {
        self.acquire_all([file], params)
    }

    /// Whether this node holds the lock of `file`. It may wait for a thread that is opening a lock file.
    pub fn holds(&self, file: DataFile, params: &Params) -> bool {
        self.0.lock().contains_key(&file.lock_path(params))
    }

    /// Unlocks `file`.
    pub fn release(&self, file: DataFile) {
        self.0.lock().retain(|_, (held, _)| *held != file);
    }

    fn acquire_all(
        &self,
        files: impl IntoIterator<Item = DataFile>,
        params: &Params,
    ) -> Result<(), Locked> {
        let mut held = self.0.lock();
        let mut acquired = Vec::new();
        for file in files {
            let lock = file.lock_path(params);
            if held.contains_key(&lock) {
                continue;
            }
            match try_lock(&lock) {
                Ok(handle) => acquired.push((lock, file, handle)),
                Err(TryLockError::WouldBlock) => return Err(Locked { file, lock }),
                // A read-only directory or a full disk must not keep the node from serving. The next write tries again.
                Err(TryLockError::Error(error)) => {
                    warn!(%error, lock = %lock.display(), "Cannot acquire a file lock; continuing without it");
                }
            }
        }
        for (lock, file, handle) in acquired {
            // An append-only file that is open keeps being written after `dir` has changed, so its old lock stays.
            if file != DataFile::Aof {
                held.retain(|_, (other, _)| *other != file);
            }
            held.insert(lock, (file, handle));
        }
        Ok(())
    }
}

fn try_lock(path: &Path) -> Result<File, TryLockError> {
    let mut options = File::options();
    options.write(true).create(true).truncate(false);
    // `spare::open` falls back on a reserved file descriptor if the process has run out.
    let file = match spare::open(|| options.open(path)) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied && path.exists() => {
            return try_lock_read_only(path);
        }
        opened => opened.map_err(TryLockError::Error)?,
    };
    file.try_lock()?;
    Ok(file)
}

/// Locks the lock file of another user.
fn try_lock_read_only(path: &Path) -> Result<File, TryLockError> {
    let file = spare::open(|| File::open(path)).map_err(TryLockError::Error)?;
    match file.try_lock() {
        // On NFS an exclusive lock needs write access. A shared one still excludes the nodes of the file's owner.
        Err(TryLockError::Error(_)) => file.try_lock_shared()?,
        result => result?,
    }
    Ok(file)
}
