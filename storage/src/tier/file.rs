//! The tier's file, and which of its extents are in use.

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, Weak};

use almandine_platform::fs::{free_space, open_direct, options_with_mode, punch_hole};

use super::{Block, lock};

/// The unit in which the file is allocated.
pub(super) const EXTENT: usize = 1 << 20;
/// Nothing else in the directory is touched.
const NAME: &str = "almandine.tier";
const LOCK_NAME: &str = "almandine.tier.lock";
/// Free extents that keep their disk space, because they are about to be reused.
const SPARE_EXTENTS: usize = 8;
/// Bounds how long [`TierFile::trim`] delays writes.
const HOLES_MAX: usize = 256;

#[derive(Debug)]
pub(super) struct TierFile {
    dir: PathBuf,
    pub(super) handle: File,
    pub(super) is_direct: bool,
    extents: Mutex<Extents>,
    _lock: File,
}

#[derive(Debug, Default)]
struct Extents {
    owners: Vec<Weak<Block>>,
    free: BTreeSet<usize>,
    /// The free extents that still take disk space.
    backed: BTreeSet<usize>,
    /// Where [`TierFile::next_blocks`] continues.
    cursor: usize,
}

pub(super) fn offset_of(extent: usize) -> u64 {
    extent as u64 * EXTENT as u64
}

impl TierFile {
    /// Locks `dir`, and replaces the file of an earlier process.
    pub(super) fn create(dir: &Path) -> io::Result<TierFile> {
        fs::create_dir_all(dir)?;
        let guard = options_with_mode(0o600)
            .write(true)
            .create(true)
            .open(dir.join(LOCK_NAME))?;
        guard.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => io::Error::other("another node uses this directory"),
            TryLockError::Error(error) => error,
        })?;
        let path = dir.join(NAME);
        if path.symlink_metadata().is_ok() {
            fs::remove_file(&path)?;
        }
        let cached = options_with_mode(0o600)
            .read(true)
            .write(true)
            .create_new(true)
            .open(&path)?;
        let (handle, is_direct) = match open_direct(&path) {
            Err(error) if error.kind() == ErrorKind::InvalidInput => (cached, false),
            direct => (direct?, true),
        };
        Ok(TierFile {
            dir: std::path::absolute(dir)?,
            handle,
            is_direct,
            extents: Mutex::default(),
            _lock: guard,
        })
    }

    pub(super) fn reopen(&self) -> io::Result<File> {
        match self.is_direct {
            true => open_direct(&self.dir.join(NAME)),
            false => self.handle.try_clone(),
        }
    }

    /// Takes the lowest free extent, so that the end of the file empties.
    pub(super) fn allocate(&self, owner: Weak<Block>) -> usize {
        let mut extents = lock(&self.extents);
        let Some(extent) = extents.free.pop_first() else {
            extents.owners.push(owner);
            return extents.owners.len() - 1;
        };
        extents.backed.remove(&extent);
        extents.owners[extent] = owner;
        extent
    }

    pub(super) fn release(&self, released: &[usize]) {
        let mut extents = lock(&self.extents);
        extents.free.extend(released);
        extents.backed.extend(released);
    }

    /// Returns up to `count` blocks. Successive calls go round the file.
    pub(super) fn next_blocks(&self, count: usize) -> Vec<Weak<Block>> {
        let Extents { owners, cursor, .. } = &mut *lock(&self.extents);
        let (before, after) = owners.split_at(*cursor % owners.len().max(1));
        *cursor = before.len() + count;
        after.iter().chain(before).take(count).cloned().collect()
    }

    /// Returns free extents to the file system. Must not overlap a write.
    pub(super) fn trim(&self) -> io::Result<()> {
        let mut guard = lock(&self.extents);
        let Extents {
            owners,
            free,
            backed,
            ..
        } = &mut *guard;
        let before = owners.len();
        while !owners.is_empty() && free.remove(&(owners.len() - 1)) {
            owners.pop();
            backed.remove(&owners.len());
        }
        let surplus = backed.len().saturating_sub(SPARE_EXTENTS).min(HOLES_MAX);
        let (holes, after) = (
            Vec::from_iter((0..surplus).filter_map(|_| backed.pop_last())),
            owners.len(),
        );
        drop(guard);
        for extent in holes {
            punch_hole(&self.handle, offset_of(extent), EXTENT as u64);
        }
        if after < before {
            self.handle.set_len(offset_of(after))
        } else {
            Ok(())
        }
    }

    /// Returns the size that the file could reach on its volume.
    pub(super) fn reachable_size(&self) -> Option<u64> {
        let unused = free_space(&self.dir)?;
        let extents = lock(&self.extents);
        Some(unused.saturating_add(offset_of(
            extents.owners.len() - extents.free.len() + extents.backed.len(),
        )))
    }
}
