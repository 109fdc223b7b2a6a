//! Writes quarantine files, which preserve the data that a resync would discard.
//!
//! The divergent range is the end of this node's replication stream that its primary lacks.

use std::fs::{self, File};
use std::io::{self, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use almandine_catalog::stream::{
    ABORT_TAG, Next, RequestSplitter, TRIM_TAG, entry_id_position, is_removal, ping_marker,
};
use almandine_catalog::{Args, OwnedRequest};
use almandine_protocol::write_request;
use almandine_storage::formats::aof::RequestEncoder;
use almandine_storage::formats::disk::{Disk, RealDisk, sync_parent};

use super::{AffectedKeys, DivergentRange, FileFormat, Quarantine, QuarantineFile};
use crate::journal::Checkpoint;

/// The result of quarantining a divergent range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// A file was written with this many requests.
    Saved(QuarantineFile, u64),
    /// The range was already quarantined.
    AlreadySaved(QuarantineFile),
    /// The range had no writes, only keepalives and flushes.
    NoWrites,
}

/// Name prefix of a file that is being written.
const TEMP_PREFIX: &str = ".begun-";
const ABORTED: &[u8] = b"*2\r\n$4\r\nECHO\r\n$7\r\nABORTED\r\n";

impl Quarantine {
    /// Writes the range to a file and fsyncs it. `read` must append at least one byte, starting at the given offset.
    /// The file starts by selecting the stream's database, which is found by reading from `checkpoint`.
    ///
    /// # Errors
    /// Returns any error from `read` or the file system, and `NotFound` if the database cannot be determined.
    pub fn save(
        &self,
        divergent_range: DivergentRange,
        checkpoint: Option<Checkpoint>,
        time_ms: u64,
        keys: &mut AffectedKeys,
        read: impl FnMut(u64, &mut Vec<u8>) -> io::Result<()>,
    ) -> io::Result<Outcome> {
        if let Some(saved) = self.find_range(&divergent_range)? {
            return Ok(Outcome::AlreadySaved(saved));
        }
        let mut pending = self.create()?;
        let requests = pending.fill(&divergent_range, checkpoint, keys, read)?;
        if requests == 0 {
            return Ok(Outcome::NoWrites);
        }
        let saved = self.commit(pending, divergent_range, FileFormat::Commands, time_ms)?;
        Ok(Outcome::Saved(saved, requests))
    }

    /// Returns the newest file that already holds the range from an earlier sync attempt, if any.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn find_range(
        &self,
        divergent_range: &DivergentRange,
    ) -> io::Result<Option<QuarantineFile>> {
        Ok(self
            .list()?
            .into_iter()
            .rfind(|saved| saved.divergent_range == *divergent_range))
    }

    /// Creates a temporary file, and the directory if necessary.
    ///
    /// # Errors
    /// Returns any I/O error.
    pub fn create(&self) -> io::Result<PendingFile> {
        RealDisk.create_dir(&self.dir)?;
        PendingFile::create(&self.dir)
    }

    /// Removes the files that a crash left unfinished. Call it before any file is being written.
    ///
    /// # Errors
    /// Returns any I/O error.
    pub fn remove_unfinished(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.dir).into_iter().flatten() {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with(TEMP_PREFIX) {
                fs::remove_file(entry.path())?;
            }
        }
        self.remove_orphaned_states()
    }

    /// Fsyncs a complete file and renames it to its final name.
    ///
    /// # Errors
    /// Returns any I/O error.
    pub fn commit(
        &self,
        pending: PendingFile,
        divergent_range: DivergentRange,
        format: FileFormat,
        time_ms: u64,
    ) -> io::Result<QuarantineFile> {
        let saved = QuarantineFile {
            divergent_range,
            format,
            time_ms,
            bytes: pending.file.metadata()?.len(),
        };
        let path = self.path(&saved);
        pending.install(&path)?;
        sync_parent(&path)?;
        Ok(saved)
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
        // Names must be unique: the links to an old and a new primary may both be writing a file. Standalone
        // nodes can also share a directory.
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let path = dir.join(format!("{TEMP_PREFIX}{}-{number}", std::process::id()));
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

    pub(super) fn install(self, path: &Path) -> io::Result<()> {
        almandine_platform::fs::sync_all(&self.file)?;
        almandine_platform::fs::rename(&self.path, path)
    }

    fn remove_last(&mut self, length: usize) -> io::Result<()> {
        self.file.seek_relative(-(length as i64))?;
        let end = self.file.stream_position()?;
        self.file.set_len(end)
    }

    fn select(&mut self, db: usize, keys: &mut AffectedKeys) -> io::Result<()> {
        keys.select(db);
        let mut request = Vec::new();
        // The connection that replays the file starts in database 0.
        if db > 0 {
            RequestEncoder::select(db, &mut request);
        }
        self.write(&request)
    }

    /// Copies the range without keepalives and the node's own removals, and returns the number of write requests. A range with only FLUSHALL
    /// counts as empty: a spare runs that to clean up after itself, and replaying it would empty a shard.
    fn fill(
        &mut self,
        divergent_range: &DivergentRange,
        checkpoint: Option<Checkpoint>,
        keys: &mut AffectedKeys,
        mut read: impl FnMut(u64, &mut Vec<u8>) -> io::Result<()>,
    ) -> io::Result<u64> {
        let (mut requests, mut flushes, mut has_database) = (0, 0, false);
        let (mut splitter, mut chunk) = (RequestSplitter::default(), Vec::new());
        let mut transaction = Transaction::default();
        // The previous request and its length, if it is a deletion that ends the file.
        let mut last_written: Option<(OwnedRequest, usize)> = None;
        let (mut at, mut is_parseable) = (divergent_range.from, true);
        while at < divergent_range.to {
            chunk.clear();
            read(at, &mut chunk)?;
            let left = usize::try_from(divergent_range.to - at).unwrap_or(usize::MAX);
            chunk.truncate(left);
            at += chunk.len() as u64;
            if !is_parseable {
                self.write(&chunk)?;
                continue;
            }
            let result = splitter.add(&chunk, |args, raw| {
                let is_any = |words: &[&str]| words.iter().any(|word| args.is(0, word));
                if let Some((deletion, length)) = last_written.take()
                    && ping_marker(args) == Some(TRIM_TAG)
                {
                    self.remove_last(length)?;
                    keys.note_removal(deletion.args().from(1));
                    requests -= 1;
                } else if is_removal(args) {
                    let count = if is_any(&["del", "unlink"]) {
                        usize::MAX
                    } else {
                        1
                    };
                    keys.note_removal(args.from(1).take(count));
                } else if ping_marker(args) == Some(ABORT_TAG) {
                    transaction.copy(args, ABORTED, self)?;
                } else if is_any(&["ping", "replconf", "script"]) {
                    transaction.has_receipt |= ping_marker(args).is_some();
                } else {
                    if !std::mem::replace(&mut has_database, true) && !args.is(0, "select") {
                        self.select(
                            database_at(divergent_range.from, checkpoint, &mut read)?,
                            keys,
                        )?;
                    }
                    requests += u64::from(!is_any(&["select", "multi", "exec"]));
                    flushes += u64::from(args.is(0, "flushall"));
                    keys.note_write(args);
                    transaction.copy(args, with_new_id(args).as_deref().unwrap_or(raw), self)?;
                    last_written = (is_any(&["del", "unlink"]) && transaction.bytes.is_empty())
                        .then(|| (OwnedRequest::copy(args), raw.len()));
                }
                Ok(Next::Continue)
            });
            match result {
                Err(error) if error.kind() == io::ErrorKind::InvalidData => is_parseable = false,
                result => drop(result?),
            }
            if !is_parseable || at == divergent_range.to {
                // Preserve unparseable bytes and an incomplete last request verbatim.
                transaction.flush(self)?;
                let rest = splitter.rest();
                requests += u64::from(!rest.is_empty());
                self.write(&rest)?;
            }
        }
        Ok(if requests == flushes { 0 } else { requests })
    }
}

/// Lets an XADD choose a new ID, because the stream may have later entries by now. An ECHO before it keeps the old one.
fn with_new_id(args: Args<'_>) -> Option<Vec<u8>> {
    let (at, mut requests) = (entry_id_position(args)?, Vec::new());
    write_request([b"ECHO", args.at(at)].into_iter(), &mut requests);
    let words = (0..args.len()).map(|i| if i == at { b"*" } else { args.at(i) });
    write_request(words, &mut requests);
    Some(requests)
}

/// Holds a transaction back until its end. One with a receipt is a batch of the endpoint, whose keys can span slots, so
/// a cluster could not replay it with its MULTI and EXEC. They are only echoed.
#[derive(Default)]
struct Transaction {
    /// Empty outside a transaction.
    bytes: Vec<u8>,
    multi_length: usize,
    has_receipt: bool,
    requests: usize,
}

impl Transaction {
    fn copy(&mut self, args: Args<'_>, raw: &[u8], file: &mut PendingFile) -> io::Result<()> {
        if args.is(0, "multi") {
            self.flush(file)?;
            (self.multi_length, self.has_receipt, self.requests) = (raw.len(), false, 0);
        } else if self.bytes.is_empty() {
            return file.write(raw);
        } else if args.is(0, "exec") && self.has_receipt {
            let [begin, end] = match self.requests {
                ..2 => [&b""[..]; 2],
                _ => [
                    &b"*2\r\n$4\r\nECHO\r\n$5\r\nMULTI\r\n"[..],
                    b"*2\r\n$4\r\nECHO\r\n$4\r\nEXEC\r\n",
                ],
            };
            self.bytes
                .splice(..self.multi_length, begin.iter().copied());
            self.bytes.extend(end);
            return self.flush(file);
        } else {
            self.requests += 1;
        }
        self.bytes.extend_from_slice(raw);
        match args.is(0, "exec") {
            true => self.flush(file),
            false => Ok(()),
        }
    }

    fn flush(&mut self, file: &mut PendingFile) -> io::Result<()> {
        file.write(&std::mem::take(&mut self.bytes))
    }
}

/// Returns the database that the stream has selected at `offset`.
fn database_at(
    offset: u64,
    checkpoint: Option<Checkpoint>,
    mut read: impl FnMut(u64, &mut Vec<u8>) -> io::Result<()>,
) -> io::Result<usize> {
    let Checkpoint {
        offset: mut at,
        mut db,
    } = checkpoint.ok_or(io::ErrorKind::NotFound)?;
    let (mut splitter, mut chunk) = (RequestSplitter::default(), Vec::new());
    while at < offset {
        chunk.clear();
        read(at, &mut chunk)?;
        chunk.truncate(usize::try_from(offset - at).unwrap_or(usize::MAX));
        at += chunk.len() as u64;
        let parsed = splitter.add(&chunk, |args, _| {
            if args.len() == 2 && args.is(0, "select") {
                db = args.integer(1).ok().and_then(|db| usize::try_from(db).ok());
            }
            Ok(Next::Continue)
        });
        parsed.map_err(|_| io::ErrorKind::NotFound)?;
    }
    Ok(db.ok_or(io::ErrorKind::NotFound)?)
}

impl Drop for PendingFile {
    fn drop(&mut self) {
        // The file was either renamed or is no longer needed.
        let _ = fs::remove_file(&self.path);
    }
}
