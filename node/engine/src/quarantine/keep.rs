//! Writes quarantine files.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use almandine_storage::disk::sync_parent;

use super::requests::{Next, RequestSplitter};
use super::{Form, Kept, Quarantine, Suffix};

/// The result of quarantining a suffix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// A file was written with this many requests.
    Kept(Kept, u64),
    /// The suffix was already quarantined.
    Known(Kept),
    /// The suffix had no writes, only keepalives.
    Idle,
}

/// Name prefix of a file that is being written.
const BEGUN: &str = ".begun-";

impl Quarantine {
    /// Writes `suffix` to a file and fsyncs it. `read` must append at least one byte, starting at the given offset.
    ///
    /// # Errors
    /// Returns any error from `read` or the file system.
    pub fn keep(
        &self,
        suffix: Suffix,
        time_ms: u64,
        read: impl FnMut(u64, &mut Vec<u8>) -> io::Result<()>,
    ) -> io::Result<Outcome> {
        if let Some(kept) = self.holding(&suffix)? {
            return Ok(Outcome::Known(kept));
        }
        let mut begun = self.create()?;
        let requests = begun.fill(&suffix, read)?;
        if requests == 0 {
            return Ok(Outcome::Idle);
        }
        let kept = self.commit(begun, suffix, Form::Commands, time_ms)?;
        Ok(Outcome::Kept(kept, requests))
    }

    /// Returns the file that already holds `suffix` from an earlier sync attempt, if any.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn holding(&self, suffix: &Suffix) -> io::Result<Option<Kept>> {
        Ok(self.list()?.into_iter().find(|kept| kept.suffix == *suffix))
    }

    /// Creates a temporary file, and the directory if necessary.
    ///
    /// # Errors
    /// Returns any I/O error.
    pub fn create(&self) -> io::Result<PendingFile> {
        match fs::create_dir(&self.dir) {
            Ok(()) => sync_parent(&self.dir)?,
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
        }
        PendingFile::create(&self.dir)
    }

    /// Fsyncs a complete file and renames it to its final name.
    ///
    /// # Errors
    /// Returns any I/O error.
    pub fn commit(
        &self,
        pending: PendingFile,
        suffix: Suffix,
        form: Form,
        time_ms: u64,
    ) -> io::Result<Kept> {
        pending.file.sync_all()?;
        let kept = Kept {
            suffix,
            form,
            time_ms,
            bytes: pending.file.metadata()?.len(),
        };
        let path = self.path(&kept);
        fs::rename(&pending.path, &path)?;
        sync_parent(&path)?;
        Ok(kept)
    }
}

/// A file that is removed unless it is committed.
#[derive(Debug)]
pub struct PendingFile {
    path: PathBuf,
    file: File,
}

impl PendingFile {
    fn create(dir: &Path) -> io::Result<PendingFile> {
        // Two links may do this at once, if the primary changes meanwhile.
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let path = dir.join(format!("{BEGUN}{number}"));
        let file = File::create(&path)?;
        Ok(PendingFile { path, file })
    }

    /// Appends bytes.
    ///
    /// # Errors
    /// Returns any I/O error.
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)
    }

    /// Copies `suffix` without its keepalives and returns the number of write requests.
    fn fill(
        &mut self,
        suffix: &Suffix,
        mut read: impl FnMut(u64, &mut Vec<u8>) -> io::Result<()>,
    ) -> io::Result<u64> {
        let mut requests = 0;
        let (mut cutter, mut piece) = (RequestSplitter::default(), Vec::new());
        let (mut at, mut is_cut) = (suffix.from, true);
        while at < suffix.to {
            piece.clear();
            read(at, &mut piece)?;
            let left = usize::try_from(suffix.to - at).unwrap_or(usize::MAX);
            piece.truncate(left);
            at += piece.len() as u64;
            if !is_cut {
                self.write(&piece)?;
                continue;
            }
            let cut = cutter.add(&piece, |args, raw| {
                if !["ping", "replconf"].iter().any(|word| args.is(0, word)) {
                    requests += u64::from(!args.is(0, "select"));
                    self.write(raw)?;
                }
                Ok(Next::More)
            });
            match cut {
                Err(error) if error.kind() == io::ErrorKind::InvalidData => is_cut = false,
                cut => drop(cut?),
            }
            if !is_cut || at == suffix.to {
                // Preserve unparseable bytes and an incomplete last request verbatim.
                let rest = cutter.rest();
                requests += u64::from(!rest.is_empty());
                self.write(&rest)?;
            }
        }
        Ok(requests)
    }
}

impl Drop for PendingFile {
    fn drop(&mut self) {
        // The file was either renamed or is no longer needed.
        let _ = fs::remove_file(&self.path);
    }
}
