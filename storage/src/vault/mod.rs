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
//! - Its errors are sticky, so the store is unusable after one.

mod birth;
mod error;
mod export;
mod frame;
mod pieces;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use sled::transaction::{ConflictableTransactionError, TransactionError};

pub use self::birth::set_aside;
pub use self::error::{Damage, VaultError};
pub use self::export::export;
use self::frame::{deframe, frame};
use self::pieces::Piece;
use crate::disk::spare;

/// Bytes of disk space reserved to survive one disk-full error.
pub const BALLAST: u64 = 8 << 20;

/// Log bytes after which the database is rebuilt: two sled segments, so sled never truncates one.
const LONG: usize = 1 << 20;

/// A key and its new value; `None` deletes the key.
pub type Change = (Vec<u8>, Option<Vec<u8>>);

/// A reserved key. Without it, the directory does not hold a complete store.
const FORMAT_KEY: &[u8] = b"\0format";
const FORMAT: &[u8] = b"almandine vault 1";

/// An open, exclusively locked metadata store.
#[derive(Debug)]
pub struct Vault {
    dir: PathBuf,
    /// `None` after a fatal error.
    store: Option<Store>,
    /// Number of chunks stored for each key.
    pieces: BTreeMap<Vec<u8>, u32>,
    ballast: u64,
    /// Held until the store is dropped.
    _lock: birth::Lock,
}

/// A sled database and a descriptor for fsyncing its log. Dropping it waits until sled has released its files.
#[derive(Debug)]
struct Store {
    db: sled::Db,
    /// Declared after `db`, so that it is dropped after it.
    log: birth::Log,
    /// Bytes that were appended to its log since it was opened.
    written: usize,
}

impl Vault {
    /// Opens the store at `dir`, creating an empty one if needed.
    ///
    /// # Errors
    /// Another process holds the lock, I/O fails, or the data is corrupt. No repair is attempted.
    pub fn open(dir: &Path) -> Result<Vault, VaultError> {
        Vault::open_with_ballast(dir, BALLAST)
    }

    /// Like [`MetaStore::open`], with a ballast size other than [`BALLAST`].
    ///
    /// # Errors
    /// As for [`MetaStore::open`].
    pub fn open_with_ballast(dir: &Path, ballast: u64) -> Result<Vault, VaultError> {
        let lock = birth::lock(dir)?;
        let opened = match open_store(dir) {
            // sled needs free space even to read.
            Err(VaultError::Full { .. }) if birth::drop_ballast(dir)? => open_store(dir),
            opened => opened,
        };
        let (store, pieces) = opened?;
        birth::keep_ballast(dir, ballast)?;
        Ok(Vault {
            dir: dir.to_owned(),
            store: Some(store),
            pieces,
            ballast,
            _lock: lock,
        })
    }

    /// Reads all keys and values.
    ///
    /// # Errors
    /// A value is corrupt or I/O fails.
    pub fn load(&self) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, VaultError> {
        let mut values = BTreeMap::new();
        let held = self.store()?.held(&self.dir)?;
        for (key, (framed, _)) in pieces::gather(&held, &self.dir)? {
            if key != FORMAT_KEY {
                let value = deframe(&key, &framed);
                let value = value.map_err(|why| VaultError::damaged(&self.dir, &key, why))?;
                values.insert(key, value.to_vec());
            }
        }
        Ok(values)
    }

    /// Applies `changes` atomically and durably. If a key occurs several times, the last change wins.
    ///
    /// # Errors
    /// The changes may or may not be durable. The store is unusable, and the process must exit.
    pub fn commit(&mut self, changes: &[Change]) -> Result<(), VaultError> {
        self.commit_by(|vault| vault.write(changes))
    }

    /// Like [`MetaStore::commit`], but atomic only per change, so a crash may keep a subset. Faster for short values:
    /// sled waits for the disk twice in a transaction and once without.
    ///
    /// # Errors
    /// As for [`MetaStore::commit`].
    pub fn commit_independent(&mut self, changes: &[Change]) -> Result<(), VaultError> {
        self.commit_by(|vault| vault.write_independent(changes))
    }

    fn commit_by(
        &mut self,
        write: impl Fn(&mut Vault) -> Result<(), VaultError>,
    ) -> Result<(), VaultError> {
        let outcome = match write(self) {
            Err(VaultError::Full { .. }) if self.make_room()? => write(self),
            outcome => outcome,
        };
        let outcome = outcome.and_then(|()| self.shorten());
        if outcome.is_err() {
            self.store = None;
        }
        outcome
    }

    /// Rebuilds the database if its log has grown too long, unless the disk is full.
    fn shorten(&mut self) -> Result<(), VaultError> {
        if self.store()?.written < LONG {
            return Ok(());
        }
        if !spare::keep() {
            // Out of file descriptors. Retry after another `COMPACT_AFTER` bytes.
            self.store_mut()?.written = 0;
            return Ok(());
        }
        let held = self.store()?.held(&self.dir)?;
        match birth::prepare(&self.dir, held) {
            // Retry after another `COMPACT_AFTER` bytes.
            Err(VaultError::Full { .. }) => self.store_mut()?.written = 0,
            prepared => {
                prepared?;
                self.store = None;
                self.store = Some(birth::replace(&self.dir)?);
            }
        }
        Ok(())
    }

    /// Returns whether the ballast still exists. Without it, the next disk-full error is fatal.
    pub fn has_ballast(&self) -> bool {
        self.ballast == 0 || birth::has_ballast(&self.dir, self.ballast)
    }

    fn write(&mut self, changes: &[Change]) -> Result<(), VaultError> {
        let changes: BTreeMap<&[u8], Option<&[u8]>> = changes
            .iter()
            .map(|(key, value)| (key.as_slice(), value.as_deref()))
            .collect();
        let mut batch = sled::Batch::default();
        for (key, value) in &changes {
            assert!(*key != FORMAT_KEY, "this key is the vault's own");
            let framed = value.map(|value| frame(key, value));
            let before = self.pieces.get(*key).copied().unwrap_or(0);
            let after = pieces::put(key, framed.as_deref(), before, &mut batch);
            match after {
                0 => self.pieces.remove(*key),
                after => self.pieces.insert(key.to_vec(), after),
            };
        }
        let dir = self.dir.clone();
        self.store_mut()?.write(&batch, &dir)
    }

    /// Skips the transaction if every change writes one chunk over at most one chunk.
    fn write_independent(&mut self, changes: &[Change]) -> Result<(), VaultError> {
        let single = |(key, value): &Change| {
            let framed = frame(key, value.as_deref()?);
            let was_single = self.pieces.get(key).is_none_or(|pieces| *pieces == 1);
            let is_single = was_single && key != FORMAT_KEY && pieces::is_single(&framed);
            is_single.then(|| pieces::whole(key, &framed))
        };
        let Some(singles) = changes.iter().map(single).collect::<Option<Vec<Piece>>>() else {
            return self.write(changes);
        };
        let keys = changes.iter().map(|(key, _)| (key.clone(), 1));
        self.pieces.extend(keys);
        let dir = self.dir.clone();
        self.store_mut()?.insert(singles, &dir)
    }

    /// Deletes the ballast and reopens sled to clear its sticky error. Returns `false` if there was no ballast.
    fn make_room(&mut self) -> Result<bool, VaultError> {
        self.store = None;
        if !birth::drop_ballast(&self.dir)? {
            return Ok(false);
        }
        let (store, pieces) = open_store(&self.dir)?;
        (self.store, self.pieces) = (Some(store), pieces);
        Ok(true)
    }

    fn store(&self) -> Result<&Store, VaultError> {
        self.store.as_ref().ok_or_else(|| VaultError::Done {
            path: self.dir.clone(),
        })
    }

    fn store_mut(&mut self) -> Result<&mut Store, VaultError> {
        self.store.as_mut().ok_or_else(|| VaultError::Done {
            path: self.dir.clone(),
        })
    }
}

/// Rebuilds the database at `dir` and returns it with each key's chunk count. Verifies all values first, so that
/// corruption is reported before any data is used and the files are left untouched.
fn open_store(dir: &Path) -> Result<(Store, BTreeMap<Vec<u8>, u32>), VaultError> {
    let held = birth::held(dir)?;
    let mut found = pieces::gather(&held, dir)?;
    let damaged = |key: &[u8], why| VaultError::damaged(dir, key, why);
    let format = found.remove(FORMAT_KEY);
    let format = format.ok_or_else(|| damaged(FORMAT_KEY, Damage::Missing))?;
    match deframe(FORMAT_KEY, &format.0) {
        Ok(FORMAT) => {}
        Ok(_) => return Err(damaged(FORMAT_KEY, Damage::Version)),
        Err(why) => return Err(damaged(FORMAT_KEY, why)),
    }
    for (key, (framed, _)) in &found {
        deframe(key, framed).map_err(|why| damaged(key, why))?;
    }
    birth::prepare(dir, held)?;
    let pieces = found.into_iter().map(|(key, (_, pieces))| (key, pieces));
    Ok((birth::replace(dir)?, pieces.collect()))
}

impl Store {
    /// Reads all chunks.
    fn held(&self, dir: &Path) -> Result<Vec<Piece>, VaultError> {
        let held: sled::Result<_> = self.db.iter().collect();
        held.map_err(|error| VaultError::of_sled("read", dir, &error))
    }

    /// Applies `batch` in one transaction and fsyncs.
    fn write(&mut self, batch: &sled::Batch, dir: &Path) -> Result<(), VaultError> {
        let done = self.db.transaction(|keys| {
            keys.apply_batch(batch)?;
            Ok::<(), ConflictableTransactionError<()>>(())
        });
        match done {
            Ok(()) => {}
            Err(TransactionError::Storage(error)) => {
                return Err(VaultError::of_sled("write to", dir, &error));
            }
            Err(TransactionError::Abort(())) => unreachable!("nothing above aborts"),
        }
        self.sync(dir)
    }

    /// Inserts chunks without a transaction and fsyncs.
    fn insert(&mut self, pieces: Vec<Piece>, dir: &Path) -> Result<(), VaultError> {
        for (name, piece) in pieces {
            let inserted = self.db.insert(name, piece);
            inserted.map_err(|error| VaultError::of_sled("write to", dir, &error))?;
        }
        self.sync(dir)
    }

    fn sync(&mut self, dir: &Path) -> Result<(), VaultError> {
        let flushed = self.db.flush();
        self.written += flushed.map_err(|error| VaultError::of_sled("write to", dir, &error))?;
        let synced: io::Result<()> = self.log.0.sync_data();
        synced.map_err(|error| VaultError::of_disk("sync", dir, error))
    }
}
