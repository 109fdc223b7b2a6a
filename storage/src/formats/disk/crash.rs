//! A simulated disk for tests. On power loss, unsynced data is randomly kept or lost.

use std::collections::BTreeMap;
use std::io::{self, Cursor, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{Disk, DiskDir, DiskFile};
use crate::Rng;

/// The unit of atomic writes, in bytes.
const SECTOR: usize = 512;

/// An in-memory disk with fault injection. Clones share the same state.
#[derive(Debug, Clone, Default)]
pub struct CrashDisk(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    files: Vec<Content>,
    /// Currently visible directory entries.
    names: BTreeMap<PathBuf, usize>,
    /// Directory entries that survive a crash.
    durable_names: BTreeMap<PathBuf, usize>,
    /// Bytes left until the disk is full; `None` means unlimited.
    free_space: Option<u64>,
    /// Whether syncing fails.
    sync_fails: bool,
}

#[derive(Debug, Default, Clone)]
struct Content {
    live: Vec<u8>,
    durable: Vec<u8>,
    /// How many bytes at the end of `live` the next appends overwrite.
    ahead: usize,
}

/// A directory of a [`CrashDisk`].
#[derive(Debug)]
pub struct CrashDir {
    disk: CrashDisk,
    path: PathBuf,
}

/// A file of a [`CrashDisk`].
#[derive(Debug)]
pub struct CrashFile {
    disk: CrashDisk,
    file: usize,
}

impl CrashDisk {
    /// Returns the disk as found after a power loss. Each unsynced sector and directory entry survives at random.
    pub fn after_power_loss(&self, rng: &mut Rng) -> CrashDisk {
        let state = self.lock();
        let mut names = state.durable_names.clone();
        for (path, file) in &state.names {
            if rng.below(2) == 0 {
                names.insert(path.clone(), *file);
            }
        }
        for path in state.durable_names.keys() {
            if !state.names.contains_key(path) && rng.below(2) == 0 {
                names.remove(path);
            }
        }
        let files = state
            .files
            .iter()
            .map(|content| content.after_power_loss(rng));
        let files: Vec<Content> = files.collect();
        CrashDisk(Arc::new(Mutex::new(State {
            files,
            durable_names: names.clone(),
            names,
            ..State::default()
        })))
    }

    /// Limits the bytes that can still be written; `None` means unlimited.
    pub fn set_free_space(&self, bytes: Option<u64>) {
        self.lock().free_space = bytes;
    }

    /// Sets whether fsync fails.
    pub fn set_sync_fails(&self, fails: bool) {
        self.lock().sync_fails = fails;
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Content {
    fn after_power_loss(&self, rng: &mut Rng) -> Content {
        let mut bytes = self.durable.clone();
        if self.live.len() < bytes.len() && rng.below(2) == 0 {
            bytes.truncate(self.live.len());
        }
        for start in (0..self.live.len()).step_by(SECTOR) {
            let end = (start + SECTOR).min(self.live.len());
            if self.durable.get(start..end) == Some(&self.live[start..end]) || rng.below(2) == 0 {
                continue;
            }
            if bytes.len() < end {
                bytes.resize(end, 0);
            }
            bytes[start..end].copy_from_slice(&self.live[start..end]);
        }
        Content {
            live: bytes.clone(),
            durable: bytes,
            ahead: 0,
        }
    }
}

impl State {
    fn find(&self, path: &Path) -> io::Result<usize> {
        self.names
            .get(path)
            .copied()
            .ok_or_else(|| ErrorKind::NotFound.into())
    }

    fn check_sync(&self) -> io::Result<()> {
        match self.sync_fails {
            true => Err(io::Error::other("injected fsync failure")),
            false => Ok(()),
        }
    }
}

impl Disk for CrashDisk {
    type File = CrashFile;
    type Reader = Cursor<Vec<u8>>;
    type Dir = CrashDir;

    fn create(&self, path: &Path) -> io::Result<CrashFile> {
        let mut state = self.lock();
        let file = state.files.len();
        state.files.push(Content::default());
        state.names.insert(path.to_owned(), file);
        Ok(CrashFile {
            disk: self.clone(),
            file,
        })
    }

    fn append(&self, path: &Path) -> io::Result<CrashFile> {
        let mut state = self.lock();
        let file = state.find(path)?;
        state.files[file].ahead = 0;
        Ok(CrashFile {
            disk: self.clone(),
            file,
        })
    }

    fn read(&self, path: &Path) -> io::Result<Cursor<Vec<u8>>> {
        let state = self.lock();
        Ok(Cursor::new(state.files[state.find(path)?].live.clone()))
    }

    fn length(&self, path: &Path) -> io::Result<u64> {
        let state = self.lock();
        Ok(state.files[state.find(path)?].live.len() as u64)
    }

    fn truncate(&self, path: &Path, length: u64) -> io::Result<()> {
        let file = self.append(path)?;
        file.set_len(length)?;
        file.sync()
    }

    fn sync_file(&self, path: &Path) -> io::Result<()> {
        let (disk, file) = (self.clone(), self.lock().find(path)?);
        CrashFile { disk, file }.sync()
    }

    /// A failed fsync loses no pages here.
    fn write_again(&self, path: &Path, _: u64) -> io::Result<()> {
        self.lock().find(path).map(drop)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.lock();
        let file = state.find(from)?;
        state.names.remove(from);
        state.names.insert(to.to_owned(), file);
        Ok(())
    }

    fn copy_access(&self, _: &Path, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.lock();
        state.find(path)?;
        state.names.remove(path);
        Ok(())
    }

    fn exists(&self, path: &Path) -> bool {
        self.lock().names.contains_key(path)
    }

    fn create_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn open_dir(&self, path: &Path) -> io::Result<CrashDir> {
        Ok(CrashDir {
            disk: self.clone(),
            path: path.to_owned(),
        })
    }
}

impl DiskDir for CrashDir {
    fn sync_entries(&self) -> io::Result<()> {
        let path = self.path.as_path();
        let mut state = self.disk.lock();
        state.check_sync()?;
        let state = &mut *state;
        state
            .durable_names
            .retain(|name, _| name.parent() != Some(path));
        for (name, file) in &state.names {
            if name.parent() == Some(path) {
                state.durable_names.insert(name.clone(), *file);
            }
        }
        Ok(())
    }
}

impl DiskFile for CrashFile {
    fn write_all(&self, bytes: &[u8]) -> io::Result<()> {
        let mut state = self.disk.lock();
        let ahead = state.files[self.file].ahead;
        let overwritten = ahead.min(bytes.len());
        let mut added = bytes.len() - overwritten;
        if let Some(free_space) = &mut state.free_space {
            added = added.min(usize::try_from(*free_space).unwrap_or(usize::MAX));
            *free_space -= added as u64;
        }
        let (content, written) = (&mut state.files[self.file], overwritten + added);
        let start = content.live.len() - ahead;
        content.live.resize(content.live.len() + added, 0);
        content.live[start..start + written].copy_from_slice(&bytes[..written]);
        content.ahead -= overwritten;
        match written == bytes.len() {
            true => Ok(()),
            false => Err(ErrorKind::StorageFull.into()),
        }
    }

    fn write_ahead(&self, bytes: &[u8]) -> io::Result<()> {
        self.write_all(bytes)?;
        self.disk.lock().files[self.file].ahead += bytes.len();
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.disk.lock();
        state.check_sync()?;
        let content = &mut state.files[self.file];
        content.durable.clone_from(&content.live);
        Ok(())
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        let mut state = self.disk.lock();
        let length = usize::try_from(length).map_err(io::Error::other)?;
        state.files[self.file].live.resize(length, 0);
        state.files[self.file].ahead = 0;
        Ok(())
    }
}
