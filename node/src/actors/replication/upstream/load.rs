//! Validates or loads the primary's snapshot on a background thread.

use std::fs::File;
use std::io::{self, BufWriter, Read, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use almandine_engine::node::Node;
use almandine_journal::journal::import::RdbImport;
use almandine_journal::replication::Incompatibility;
use almandine_resources::moment::now_ms;
use almandine_resources::progress::Progress;
use almandine_storage::formats::rdb::Reader;
use almandine_storage::keyspace::tier::Overflow;
use almandine_storage::{Databases, Rng};
use tokio::sync::mpsc;

use super::LinkError;

/// The job of the loader thread.
#[derive(Debug)]
pub(super) enum Work {
    /// Stores the snapshot in this file and checks that it can be loaded. Needs memory for only one key at a time.
    Validate(File),
    /// Loads a file that has been validated.
    Load(PathBuf),
    /// Loads the snapshot as it arrives, and also stores it if a file is given.
    Stream(Option<File>),
}

/// The contents of a loaded snapshot.
#[derive(Debug)]
pub(super) struct Loaded {
    pub(super) dbs: Databases,
    /// The database that the stream has selected.
    pub(super) stream_db: usize,
    /// The source code of each function library.
    pub(super) functions: Vec<Vec<u8>>,
    pub(super) indexes: Vec<u8>,
    pub(super) scripts: Vec<Vec<u8>>,
}

/// Reads a snapshot from a channel of chunks, optionally copying it to a file.
#[derive(Debug)]
pub(super) struct ChunkReader {
    receiver: mpsc::Receiver<Vec<u8>>,
    chunk: Vec<u8>,
    at: usize,
    tee: Option<BufWriter<File>>,
    /// The error from writing the file.
    failure: Option<io::Error>,
}

impl ChunkReader {
    pub(super) fn new(receiver: mpsc::Receiver<Vec<u8>>) -> Self {
        ChunkReader {
            receiver,
            chunk: Vec::new(),
            at: 0,
            tee: None,
            failure: None,
        }
    }

    /// Flushes and fsyncs the file, then returns `read`. A failed write takes precedence.
    fn finish<T>(self, read: Result<T, LinkError>) -> Result<T, LinkError> {
        if let Some(error) = self.failure {
            return Err(LinkError::Disk(error));
        }
        let read = read?;
        if let Some(file) = self.tee {
            let file = file.into_inner().map_err(io::IntoInnerError::into_error);
            file.and_then(|file| almandine_platform::fs::sync_data(&file))
                .map_err(LinkError::Disk)?;
        }
        Ok(read)
    }
}

impl Read for ChunkReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.at == self.chunk.len() {
            let Some(chunk) = self.receiver.blocking_recv() else {
                return Ok(0);
            };
            if let Some(file) = &mut self.tee
                && let Err(error) = file.write_all(&chunk)
            {
                // The caller gets only the error kind; `finish` returns the original.
                let summary = error.kind().into();
                self.failure = Some(error);
                return Err(summary);
            }
            (self.chunk, self.at) = (chunk, 0);
        }
        let count = into.len().min(self.chunk.len() - self.at);
        into[..count].copy_from_slice(&self.chunk[self.at..self.at + count]);
        self.at += count;
        Ok(count)
    }
}

impl Work {
    /// Runs the job. Returns `None` for a validation.
    pub(super) fn run(
        self,
        mut chunks: ChunkReader,
        node: &Arc<Node>,
    ) -> Result<Option<Loaded>, LinkError> {
        match self {
            Work::Validate(file) => {
                chunks.tee = Some(BufWriter::new(file));
                let validated = validate(&mut chunks, node);
                chunks.finish(validated.map(|()| None))
            }
            Work::Load(path) => {
                let file = File::open(&path).map_err(LinkError::Disk)?;
                load(file, node, true).map(Some)
            }
            Work::Stream(tee) => {
                chunks.tee = tee.map(BufWriter::new);
                let loaded = load(&mut chunks, node, false);
                chunks.finish(loaded.map(Some))
            }
        }
    }
}

/// Checks an entire RDB file without keeping its contents.
fn validate(source: impl Read, node: &Node) -> Result<(), LinkError> {
    let (mut empty, import) = (node.empty_databases(0), RdbImport::default());
    let mut reader = open(source, node)?.with_overflow(Overflow::Discard);
    loop {
        let at = reader.offset();
        let Some(item) = reader.next_item().map_err(rdb_error)? else {
            return check_end(reader);
        };
        let result = import.validate(&item, &mut empty);
        result.map_err(|message| incompatible(message, at))?;
    }
}

/// Loads an RDB file. Expired keys are loaded too, because the primary deletes them. If the file `is_validated`, no key
/// may fail the load, so a duplicate replaces the earlier one.
fn load(source: impl Read, node: &Arc<Node>, is_validated: bool) -> Result<Loaded, LinkError> {
    let (params, mut rng) = (node.params(), new_rng(node));
    let mut dbs = node.empty_databases(rng.bits());
    params.configure_tracking(&mut dbs);
    params.set_clock(&mut dbs, 0, now_ms(), || rng.bits() as u32);
    let mut import = RdbImport {
        replaces: is_validated,
        ..RdbImport::default()
    };
    let mut reader = open(source, node)?.with_overflow(node.overflow());
    let mut progress = Progress::since(Instant::now());
    while let Some(batch) = reader.next_batch().map_err(rdb_error)? {
        let result = import.load_batch(batch, &mut dbs);
        result.map_err(|(at, message)| incompatible(message, at))?;
        node.spill_blocking(&mut dbs, 0).map_err(LinkError::Disk)?;
        let label = "Loading the primary's snapshot";
        progress.advance(import.keys.0, import.declared_keys, label);
        node.replication.progress.keys.store(Some(progress.into()));
    }
    check_end(reader)?;
    Ok(Loaded {
        dbs,
        stream_db: import.stream_db,
        functions: import.functions,
        indexes: import.indexes,
        scripts: import.scripts,
    })
}

fn open<R: Read>(source: R, node: &Node) -> Result<Reader<R>, LinkError> {
    let (params, mut rng) = (node.params(), new_rng(node));
    let (thresholds, checks) = (params.thresholds(), params.rdb_load_checks());
    Reader::new(source, &thresholds, &mut rng, checks).map_err(rdb_error)
}

/// Fails if any bytes follow the snapshot.
fn check_end(reader: Reader<impl Read>) -> Result<(), LinkError> {
    let end = reader.offset();
    let (rest, mut source) = reader.into_rest();
    let is_at_end = rest.is_empty() && source.read(&mut [0])? == 0;
    let error = || incompatible("trailing bytes after the end of the snapshot".into(), end);
    is_at_end.then_some(()).ok_or_else(error)
}

fn new_rng(node: &Node) -> Rng {
    Rng::new(node.seed ^ now_ms() as u64)
}

fn incompatible(message: String, offset: u64) -> LinkError {
    LinkError::Incompatible(Incompatibility {
        reason: message,
        location: format!("byte {offset} of the snapshot"),
    })
}

/// Converts an RDB error, including its source.
fn rdb_error(error: almandine_storage::formats::rdb::Error) -> LinkError {
    let message = match std::error::Error::source(&error) {
        Some(cause) => format!("{}: {cause}", error.description()),
        None => error.description(),
    };
    incompatible(message, error.offset)
}
