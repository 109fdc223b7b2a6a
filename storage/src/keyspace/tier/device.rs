//! The disk under the tier.

use std::fmt::Debug;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use almandine_platform::fs::{
    free_space, is_volume_full, open_direct, punch_hole, read_exact_at, write_all_at,
};

/// Nothing else in the directory is touched.
const NAME: &str = "almandine.tier";
const LOCK_NAME: &str = "almandine.tier.lock";

/// One file on a volume. Tests simulate it.
pub(super) trait Device: Debug + Send + Sync {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    fn truncate(&self, length: u64) -> io::Result<()>;
    /// Returns whether the range no longer takes space on the volume.
    fn punch_hole(&self, offset: u64, length: u64) -> bool;
    fn free_space(&self) -> Option<u64>;
    /// Opens another handle, for a driver that does its own I/O.
    fn reopen(&self) -> io::Result<File>;
    /// Whether I/O bypasses the page cache.
    fn is_direct(&self) -> bool;
}

#[derive(Debug)]
pub(super) struct FileDevice {
    dir: PathBuf,
    handle: File,
    is_direct: bool,
    /// It holds the last default size, as a little-endian `u64`.
    lock: File,
}

impl FileDevice {
    /// Locks `dir`, and replaces the file of an earlier process.
    pub(super) fn create(dir: &Path) -> io::Result<FileDevice> {
        fs::create_dir_all(dir)?;
        let mut options = File::options();
        options.read(true).write(true);
        let lock = options.create(true).open(dir.join(LOCK_NAME))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => io::Error::other("another node uses this directory"),
            TryLockError::Error(error) => error,
        })?;
        let path = dir.join(NAME);
        if path.symlink_metadata().is_ok() {
            fs::remove_file(&path)?;
        }
        let cached = options.create_new(true).open(&path)?;
        let (handle, is_direct) = match open_direct(&path) {
            Err(error) if error.kind() == ErrorKind::InvalidInput => (cached, false),
            direct => (direct?, true),
        };
        Ok(FileDevice {
            dir: std::path::absolute(dir)?,
            handle,
            is_direct,
            lock,
        })
    }

    /// Returns half of the space that would be free without `own_files` bytes. It is never less than at the last start,
    /// because the data that fitted then is about to be loaded.
    pub(super) fn default_size(&self, own_files: u64) -> io::Result<u64> {
        let free = self
            .free_space()
            .ok_or_else(|| io::Error::other("the volume reports no size; set tier-size"))?;
        let mut stored = [0; 8];
        let previous =
            read_exact_at(&self.lock, &mut stored, 0).map_or(0, |()| u64::from_le_bytes(stored));
        let size = previous.max(free.saturating_add(own_files) / 2);
        match write_all_at(&self.lock, &size.to_le_bytes(), 0) {
            // The node must start on a full volume.
            Err(error) if !is_volume_full(&error) => Err(error),
            _ => Ok(size),
        }
    }
}

impl Device for FileDevice {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        read_exact_at(&self.handle, buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        write_all_at(&self.handle, bytes, offset)
    }

    fn truncate(&self, length: u64) -> io::Result<()> {
        self.handle.set_len(length)
    }

    fn punch_hole(&self, offset: u64, length: u64) -> bool {
        punch_hole(&self.handle, offset, length)
    }

    fn free_space(&self) -> Option<u64> {
        free_space(&self.dir)
    }

    fn reopen(&self) -> io::Result<File> {
        if self.is_direct {
            open_direct(&self.dir.join(NAME))
        } else {
            self.handle.try_clone()
        }
    }

    fn is_direct(&self) -> bool {
        self.is_direct
    }
}
