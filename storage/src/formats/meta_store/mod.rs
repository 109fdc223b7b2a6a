//! The metadata store: a small key-value store for a node's cluster state. Each commit is durable before it returns.
//!
//! ```text
//!   cluster.db/          the sled database: mod.rs reads and writes it, files.rs creates and replaces it
//!   cluster.db.tmp/      a replacement under construction, not yet in use
//!   cluster.db.last/     the previous database, during a replacement
//!   cluster.db.copy/     a scratch copy, read at startup
//!   cluster.db.lock      locked while a process uses the store
//!   cluster.db.ballast   reserved space, released when the disk is full
//!   cluster.db.old-<t>   an archived store
//! ```
//!
//! Values are checksummed (`frame.rs`) and split into chunks (`chunks.rs`). The module works around five problems in
//! sled 0.34.7:
//!
//! - `flush` does not fsync, so we fsync its log ourselves.
//! - It loads its own partial snapshots, so we delete them before opening.
//! - It overwrites data that it still needs, so we read from a copy and rebuild the database before its log grows
//!   (`files.rs`).
//! - It never fsyncs pages too large for a segment, so chunks are small.
//! - After one error it fails every later operation, so the store becomes unusable.

mod chunks;
mod error;
mod files;
mod frame;
mod migrations;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use sled::transaction::{ConflictableTransactionError, TransactionError};

use self::chunks::Chunk;
pub use self::error::{Corruption, MetaStoreError};
pub use self::files::{archive, copy};
use self::frame::{deframe, frame};
use crate::formats::disk::spare;

/// Bytes of disk space reserved to survive one disk-full error.
pub const RESERVED_DISK_BYTES: u64 = 8 << 20;

/// Log bytes after which the database is rebuilt: two sled segments, so sled never truncates one.
const COMPACT_AFTER: usize = 1 << 20;

/// A key and its new value; `None` deletes the key.
pub type Change = (Vec<u8>, Option<Vec<u8>>);

/// A reserved key. Without it, the directory does not hold a complete store.
const FORMAT_KEY: &[u8] = b"\0format";
/// The value of that key. The text is part of the on-disk format and cannot change.
const FORMAT: &[u8] = b"almandine vault 1";

/// An open, exclusively locked metadata store.
#[derive(Debug)]
pub struct MetaStore {
    dir: PathBuf,
    /// `None` after a fatal error.
    store: Option<SledStore>,
    /// Number of chunks stored for each key.
    chunk_counts: BTreeMap<Vec<u8>, u32>,
    reserved_bytes: u64,
    /// Held until the store is dropped.
    _lock: files::Lock,
}

/// A sled database and a descriptor for fsyncing its log. Dropping it waits until sled has released its files.
#[derive(Debug)]
struct SledStore {
    db: sled::Db,
    /// Declared after `db`, so that it is dropped after it.
    log: files::SledLog,
    /// Bytes that were appended to its log since it was opened.
    written: usize,
}

impl MetaStore {
    /// Opens the store at `dir`, creating an empty one if needed.
    ///
    /// # Errors
    /// Another process holds the lock, I/O fails, or the data is corrupt. No repair is attempted.
    pub fn open(dir: &Path) -> Result<MetaStore, MetaStoreError> {
        MetaStore::open_with_reserved_space(dir, RESERVED_DISK_BYTES)
    }

    /// Like [`MetaStore::open`], but reserves the given number of bytes of disk space.
    ///
    /// # Errors
    /// As for [`MetaStore::open`].
    pub fn open_with_reserved_space(
        dir: &Path,
        reserved_bytes: u64,
    ) -> Result<MetaStore, MetaStoreError> {
        let lock = files::lock(dir)?;
        let opened = match open_store(dir) {
            // sled needs free space even to read.
            Err(MetaStoreError::Full { .. }) if files::free_reserved_space(dir)? => open_store(dir),
            opened => opened,
        };
        let (store, chunk_counts) = opened?;
        files::ensure_reserved_space(dir, reserved_bytes)?;
        Ok(MetaStore {
            dir: dir.to_owned(),
            store: Some(store),
            chunk_counts,
            reserved_bytes,
            _lock: lock,
        })
    }

    /// Reads all keys and values.
    ///
    /// # Errors
    /// A value is corrupt or I/O fails.
    pub fn load(&self) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, MetaStoreError> {
        let mut values = BTreeMap::new();
        let stored = self.store()?.read_all(&self.dir)?;
        for (key, (framed, _)) in chunks::reassemble(&stored, &self.dir)? {
            if key != FORMAT_KEY {
                let value = deframe(&key, &framed);
                let value =
                    value.map_err(|reason| MetaStoreError::corrupt(&self.dir, &key, reason))?;
                values.insert(key, value.to_vec());
            }
        }
        Ok(values)
    }

    /// Applies `changes` atomically and durably. If a key occurs several times, the last change wins.
    ///
    /// # Errors
    /// The changes may or may not be durable. The store is unusable, and the process must exit.
    pub fn commit(&mut self, changes: &[Change]) -> Result<(), MetaStoreError> {
        self.commit_with(|meta_store| meta_store.write(changes))
    }

    /// Like [`MetaStore::commit`], but atomic only per change, so a crash may keep a subset. Faster for short values:
    /// sled waits for the disk twice in a transaction and once without.
    ///
    /// # Errors
    /// As for [`MetaStore::commit`].
    pub fn commit_independent(&mut self, changes: &[Change]) -> Result<(), MetaStoreError> {
        self.commit_with(|meta_store| meta_store.write_independent(changes))
    }

    fn commit_with(
        &mut self,
        write: impl Fn(&mut MetaStore) -> Result<(), MetaStoreError>,
    ) -> Result<(), MetaStoreError> {
        let result = match write(self) {
            Err(MetaStoreError::Full { .. }) if self.release_reserved_space()? => write(self),
            result => result,
        };
        let result = result.and_then(|()| self.compact());
        match result {
            Ok(()) => {}
            Err(MetaStoreError::Full { .. }) => self.store = None,
            // Closing would fsync again, and sled panics if that fails. The node is about to exit.
            Err(_) => std::mem::forget(self.store.take()),
        }
        result
    }

    /// Rebuilds the database if its log has grown too long, unless the disk is full.
    fn compact(&mut self) -> Result<(), MetaStoreError> {
        if self.store()?.written < COMPACT_AFTER {
            return Ok(());
        }
        if !spare::refill_reserved_fds() {
            // Out of file descriptors. Retry after another `COMPACT_AFTER` bytes.
            self.store_mut()?.written = 0;
            return Ok(());
        }
        let stored = self.store()?.read_all(&self.dir)?;
        match files::prepare(&self.dir, stored) {
            // Retry after another `COMPACT_AFTER` bytes.
            Err(MetaStoreError::Full { .. }) => self.store_mut()?.written = 0,
            prepared => {
                prepared?;
                self.store = None;
                self.store = Some(files::replace(&self.dir)?);
            }
        }
        Ok(())
    }

    /// Returns whether disk space is still reserved. Without it, the next disk-full error is fatal.
    pub fn has_reserved_space(&self) -> bool {
        self.reserved_bytes == 0 || files::has_reserved_space(&self.dir, self.reserved_bytes)
    }

    fn write(&mut self, changes: &[Change]) -> Result<(), MetaStoreError> {
        let changes: BTreeMap<&[u8], Option<&[u8]>> = changes
            .iter()
            .map(|(key, value)| (key.as_slice(), value.as_deref()))
            .collect();
        let mut batch = sled::Batch::default();
        for (key, value) in &changes {
            assert!(*key != FORMAT_KEY, "the format key is reserved");
            let framed = value.map(|value| frame(key, value));
            let before = self.chunk_counts.get(*key).copied().unwrap_or(0);
            let after = chunks::put(key, framed.as_deref(), before, &mut batch);
            match after {
                0 => self.chunk_counts.remove(*key),
                after => self.chunk_counts.insert(key.to_vec(), after),
            };
        }
        let dir = self.dir.clone();
        self.store_mut()?.write(&batch, &dir)
    }

    /// Skips the transaction if every change writes one chunk over at most one chunk.
    fn write_independent(&mut self, changes: &[Change]) -> Result<(), MetaStoreError> {
        let single = |(key, value): &Change| {
            let framed = frame(key, value.as_deref()?);
            let was_single = self.chunk_counts.get(key).is_none_or(|count| *count == 1);
            let is_single = was_single && key != FORMAT_KEY && chunks::is_single(&framed);
            is_single.then(|| chunks::single(key, &framed))
        };
        let Some(singles) = changes.iter().map(single).collect::<Option<Vec<Chunk>>>() else {
            return self.write(changes);
        };
        let keys = changes.iter().map(|(key, _)| (key.clone(), 1));
        self.chunk_counts.extend(keys);
        let dir = self.dir.clone();
        self.store_mut()?.insert(singles, &dir)
    }

    /// Frees the reserved disk space and reopens sled to clear its error. Returns `false` if none was reserved.
    fn release_reserved_space(&mut self) -> Result<bool, MetaStoreError> {
        self.store = None;
        if !files::free_reserved_space(&self.dir)? {
            return Ok(false);
        }
        let (store, chunk_counts) = open_store(&self.dir)?;
        (self.store, self.chunk_counts) = (Some(store), chunk_counts);
        Ok(true)
    }

    fn store(&self) -> Result<&SledStore, MetaStoreError> {
        self.store.as_ref().ok_or_else(|| MetaStoreError::Poisoned {
            path: self.dir.clone(),
        })
    }

    fn store_mut(&mut self) -> Result<&mut SledStore, MetaStoreError> {
        self.store.as_mut().ok_or_else(|| MetaStoreError::Poisoned {
            path: self.dir.clone(),
        })
    }
}

/// Rebuilds the database at `dir` and returns it with each key's chunk count. Verifies all values first, so that
/// corruption is reported before any data is used and the files are left untouched.
fn open_store(dir: &Path) -> Result<(SledStore, BTreeMap<Vec<u8>, u32>), MetaStoreError> {
    let stored = files::load_chunks(dir)?;
    let mut found = chunks::reassemble(&stored, dir)?;
    let corrupt = |key: &[u8], reason| MetaStoreError::corrupt(dir, key, reason);
    let format = found.remove(FORMAT_KEY);
    let format = format.ok_or_else(|| corrupt(FORMAT_KEY, Corruption::Missing))?;
    match deframe(FORMAT_KEY, &format.0) {
        Ok(FORMAT) => {}
        Ok(_) => return Err(corrupt(FORMAT_KEY, Corruption::Version)),
        Err(reason) => return Err(corrupt(FORMAT_KEY, reason)),
    }
    for (key, (framed, _)) in &found {
        deframe(key, framed).map_err(|reason| corrupt(key, reason))?;
    }
    files::prepare(dir, stored)?;
    let chunk_counts = found
        .into_iter()
        .map(|(key, (_, chunk_counts))| (key, chunk_counts));
    Ok((files::replace(dir)?, chunk_counts.collect()))
}

impl SledStore {
    /// Reads all chunks.
    fn read_all(&self, dir: &Path) -> Result<Vec<Chunk>, MetaStoreError> {
        let chunks: sled::Result<_> = self.db.iter().collect();
        chunks.map_err(|error| MetaStoreError::from_sled("read", dir, &error))
    }

    /// Applies `batch` in one transaction and fsyncs.
    fn write(&mut self, batch: &sled::Batch, dir: &Path) -> Result<(), MetaStoreError> {
        let result = self.db.transaction(|keys| {
            keys.apply_batch(batch)?;
            Ok::<(), ConflictableTransactionError<()>>(())
        });
        match result {
            Ok(()) => {}
            Err(TransactionError::Storage(error)) => {
                return Err(MetaStoreError::from_sled("write to", dir, &error));
            }
            Err(TransactionError::Abort(())) => unreachable!("the transaction never aborts"),
        }
        self.sync(dir)
    }

    /// Inserts chunks without a transaction and fsyncs.
    fn insert(&mut self, chunks: Vec<Chunk>, dir: &Path) -> Result<(), MetaStoreError> {
        for (sled_key, chunk) in chunks {
            let inserted = self.db.insert(sled_key, chunk);
            inserted.map_err(|error| MetaStoreError::from_sled("write to", dir, &error))?;
        }
        self.sync(dir)
    }

    fn sync(&mut self, dir: &Path) -> Result<(), MetaStoreError> {
        let flushed = self.db.flush();
        self.written +=
            flushed.map_err(|error| MetaStoreError::from_sled("write to", dir, &error))?;
        let synced: io::Result<()> = almandine_platform::fs::sync_data(&self.log.0);
        synced.map_err(|error| MetaStoreError::from_io("sync", dir, error))
    }
}
