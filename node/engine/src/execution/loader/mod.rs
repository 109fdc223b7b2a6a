//! Loads the AOF or the RDB file at startup, in time slices so that clients get `-LOADING` meanwhile.
//!
//! No key expires while the AOF is replayed, because it records expirations as deletions. Expired keys in a standalone
//! RDB file are skipped.

mod check;
mod continuity;
mod corrupt_tail;
mod damage;
mod error;
mod files;
mod fingerprint;
mod migrations;
mod newest;
mod replay;
mod restored;
mod snapshot;

use std::collections::VecDeque;
use std::fs::File;
use std::io::{BufRead, BufReader, Chain, Cursor, Read, Seek, SeekFrom, Take};
use std::mem;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use almandine_catalog::params::Params;
use almandine_cluster::bootstrap::BackupSlots;
use almandine_datatypes::Origin;
use almandine_journal::journal::{History, Id};
use almandine_protocol::Span;
use almandine_resources::memory;
use almandine_resources::moment::{Moment, now_ms};
use almandine_resources::progress::Progress;
use almandine_storage::formats::aof::{
    Coverage, Manifest, ReadError, RequestReader, Tail, contains_request, unpadded_length,
};
use almandine_storage::formats::disk::{Disk, RealDisk};
use almandine_storage::formats::rdb;
use almandine_storage::keyspace::tier::Overflow;
use almandine_storage::{Rng, Thresholds};
use tracing::{error, info, warn};

pub use self::check::{Checked, check};
use self::continuity::Continuity;
use self::corrupt_tail::CorruptTail;
pub use self::damage::{set_aside, synced_record_path};
pub use self::error::LoadError;
pub use self::files::has_files;
use self::files::{Candidates, Files, Segment};
use self::migrations::Conflicts;
pub use self::newest::{history_from_id_spans, known_snapshot};
use self::snapshot::SnapshotFile;
use super::Engine;
use crate::clients::session::Session;
use crate::commands::table;
use crate::node::Node;
use crate::node::file_locks::DataFile;
use crate::node::persistence::PersistenceStatus;
use crate::scripting::Scripting;
use crate::scripting::functions::RestorePolicy;

/// Requests or transactions replayed between clock reads.
const UNITS_PER_CLOCK_CHECK: usize = 64;

/// Loads the AOF or the RDB file into the keyspace.
#[derive(Debug)]
pub struct Loader {
    access: Access,
    /// `appendonly` when loading started.
    appendonly: bool,
    candidates: Candidates,
    manifest: Option<Manifest>,
    is_snapshot: bool,
    /// The offset at which a clean stop has ended the AOF.
    closed_at: Option<u64>,
    /// Whether the last file ends with complete commands that no checksum covers.
    has_unverified_end: bool,
    /// Whether writes with zeroed sectors were removed from the end of the last file.
    has_removed_zeros: bool,
    synced_record: PathBuf,
    restored: Option<BackupSlots>,
    /// The files left to read. Only the last may end in a partly written command (a torn tail).
    files: VecDeque<Segment>,
    current: Option<(PathBuf, Contents)>,
    session: Session,
    truncates_torn_tail: bool,
    /// Length of the torn tail, once it has been found.
    torn_bytes: u64,
    corrupt_tail: CorruptTail,
    /// Bytes of the current file that may be read.
    read_limit: u64,
    continuity: Continuity,
    conflicts: Conflicts,
    /// Bytes allocated before the first key was loaded.
    empty_memory: usize,
    snapshot_sizes: Option<(u64, u64)>,
    started: Instant,
    /// Total size of all files; `opened_bytes` is the current file's range within it.
    total_bytes: u64,
    opened_bytes: Range<u64>,
    requests: u64,
    /// Encoding thresholds for values decoded from RDB data.
    thresholds: Thresholds,
    rng: Rng,
    load_checks: rdb::LoadChecks,
    overflow: Overflow,
    now_ms: i64,
    /// Numbers of RDB keys loaded and skipped as expired.
    keys: (u64, u64),
    /// The replication history and offset stored in the last RDB file.
    stream: Option<(History, u64)>,
    fingerprint: Option<Id>,
    out: Vec<u8>,
    spans: Vec<Span>,
}

/// Whether the loader may change the files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Access {
    /// It truncates a torn tail and moves a legacy AOF into the AOF directory.
    Exclusive,
    /// It changes nothing, and a running node may append to the files.
    ReadOnly,
}

/// The section of the file being read. A file has RDB data, commands, or RDB data followed by commands.
#[derive(Debug)]
enum Contents {
    Snapshot(SnapshotFile),
    Requests(Box<RequestReader<Remainder>>),
}

/// The bytes that were read ahead, followed by the rest of the file.
type Remainder = Chain<Cursor<Vec<u8>>, Source>;
type Source = Take<BufReader<File>>;

/// The result of loading.
#[derive(Debug)]
pub struct Recovered {
    /// `appendonly` when loading started; CONFIG SET may have changed it since.
    pub appendonly: bool,
    /// Whether any AOF in the directory is this node's, even if `appendonly` is off.
    pub owns_aof: bool,
    /// The manifest of the AOF that was loaded, or of the one that starts with a copy of the snapshot.
    pub manifest: Option<Manifest>,
    /// Whether the snapshot file was loaded.
    pub is_snapshot: bool,
    /// Whether an AOF was loaded that has no zeroed sectors, and that no server without checksums has appended to.
    pub is_own_aof: bool,
    /// The slots in that manifest, if a new cluster node has loaded a backup.
    pub restored: Option<BackupSlots>,
    /// The replication offset after the last file.
    pub offset: u64,
    /// The replication history, if the only file is a snapshot that recorded one.
    pub history: Option<History>,
    /// In a cluster or group, a replication ID derived from the file contents, for files that record none.
    pub fingerprint: Option<Id>,
    /// Numbers of RDB keys loaded and skipped as expired.
    pub keys: (u64, u64),
    /// The database selected at `offset`.
    pub db: usize,
    /// Bytes that the process had allocated before the first key was loaded.
    pub empty_memory: usize,
    /// The bytes that the keys of the snapshot or AOF base took in that file and in the dataset, if none was skipped.
    pub snapshot_sizes: Option<(u64, u64)>,
}

impl Loader {
    /// Locates the files of the AOF that a running node is writing. `session` is the internal session that replays their
    /// commands, and `seed` seeds the RNG.
    pub fn new(params: &Params, session: Session, seed: u64) -> Result<Self, LoadError> {
        Loader::with_access(params, session, seed, Candidates::Aof, Access::Exclusive)
    }

    /// Locates the newest files of a node that is starting.
    pub fn at_startup(node: &Node) -> Result<Self, LoadError> {
        let params = node.params();
        let mut candidates = Candidates::of(&params);
        if candidates == Candidates::Both && !params.appendonly {
            // Nodes may share a directory if only one of them has an AOF.
            let locked = node.file_locks.acquire(DataFile::Aof, &params);
            candidates = locked.map_or(Candidates::Snapshot, |()| Candidates::Both);
        }
        Loader::with_access(
            &params,
            Session::internal(),
            node.seed,
            candidates,
            Access::Exclusive,
        )
    }

    fn with_access(
        params: &Params,
        session: Session,
        seed: u64,
        candidates: Candidates,
        access: Access,
    ) -> Result<Self, LoadError> {
        let Files {
            manifest,
            files,
            is_snapshot,
            closed_at,
        } = Files::find(params, candidates, access)?;
        let paths = files.iter().map(|segment| segment.path.as_path());
        let needs_fingerprint = params.runs_raft() && !files.is_empty();
        Ok(Loader {
            access,
            appendonly: params.appendonly,
            candidates,
            is_snapshot,
            closed_at,
            has_unverified_end: false,
            has_removed_zeros: false,
            synced_record: synced_record_path(params),
            total_bytes: paths.clone().map(size_of_file).sum(),
            opened_bytes: 0..0,
            fingerprint: needs_fingerprint
                .then(|| fingerprint::compute(paths))
                .transpose()?,
            files,
            continuity: Continuity::new(
                manifest.as_ref(),
                params.runs_raft() && access == Access::Exclusive,
            ),
            manifest,
            restored: None,
            current: None,
            conflicts: Conflicts::default(),
            session,
            truncates_torn_tail: params.aof_load_truncated,
            torn_bytes: 0,
            corrupt_tail: CorruptTail::new(params),
            read_limit: u64::MAX,
            empty_memory: memory::used(),
            snapshot_sizes: None,
            started: Instant::now(),
            requests: 0,
            thresholds: params.thresholds(),
            rng: Rng::new(seed),
            overflow: Overflow::Keep,
            load_checks: params.rdb_load_checks(),
            now_ms: now_ms(),
            keys: (0, 0),
            stream: None,
            out: Vec::new(),
            spans: Vec::new(),
        })
    }

    /// Loads for about `budget`. Returns the result once all files have been read.
    pub fn step(
        &mut self,
        engine: &mut Engine,
        budget: Duration,
    ) -> Result<Option<Recovered>, LoadError> {
        self.overflow = engine.core.node.overflow();
        let started = Instant::now();
        engine.core.start_replay(Origin::Aof);
        if self.manifest.as_ref().is_some_and(|it| it.base.is_none()) {
            engine.core.forwarding.receipts.load_from(0);
        }
        // No file has been opened before the first step.
        if (self.appendonly || self.manifest.is_some()) && self.opened_bytes.end == 0 {
            let core = &mut engine.core;
            core.registries
                .sample_times
                .start_loading(&core.params)
                .map_err(|(path, error)| LoadError::File(path, ReadError::Io(error)))?;
            self.restored = self
                .manifest
                .as_ref()
                .and_then(|_| restored::read_slots(core));
        }
        if let Some(backup) = &self.restored {
            // Only in a whole database does a replay follow the rules between time series of different slots.
            engine.core.assume_kinds(backup);
        }
        while started.elapsed() < budget {
            // The keys of a snapshot are compressed one by one.
            let is_in_snapshot = matches!(self.current, Some((_, Contents::Snapshot(_))));
            if !is_in_snapshot && super::memory::compression::catch_up_loading(&mut engine.core) {
                continue;
            }
            for _ in 0..UNITS_PER_CLOCK_CHECK {
                if !self.ensure_file_open()? {
                    engine.core.registries.sample_times.finish_loading();
                    self.conflicts
                        .finish()
                        .map_err(|(path, error)| LoadError::File(path, ReadError::Io(error)))?;
                    return Ok(Some(self.recovered(engine.core.keyspace.key_count())));
                }
                self.read_next(engine)?;
                // A step in an RDB file, or with cold values, loads a batch, so check the clock after each.
                if matches!(self.current, Some((_, Contents::Snapshot(_))))
                    || engine.core.has_cold_values()
                {
                    break;
                }
            }
        }
        Ok(None)
    }

    /// Reports the loading progress in INFO, and periodically in the log.
    pub fn report_progress(&self, status: &PersistenceStatus) {
        let position = match &self.current {
            Some((_, Contents::Snapshot(file))) => file.position,
            Some((_, Contents::Requests(requests))) => requests.position(),
            None => self.opened_bytes.end - self.opened_bytes.start,
        };
        let loading = &mut status.lock().loading;
        let progress = loading.get_or_insert_with(|| Progress::since(self.started));
        progress.advance(
            self.opened_bytes.start + position,
            self.total_bytes,
            "Loading the dataset",
        );
    }

    /// Opens the next file unless one is open. Returns false if none is left.
    fn ensure_file_open(&mut self) -> Result<bool, LoadError> {
        if self.current.is_some() {
            return Ok(true);
        }
        let Some(segment) = self.files.pop_front() else {
            return Ok(false);
        };
        self.continuity.start_file(&segment)?;
        let path = segment.path;
        let io_error = |error| LoadError::File(path.clone(), ReadError::Io(error));
        let file = RealDisk.read(&path).map_err(io_error)?;
        let unpadded = || unpadded_length(&RealDisk, &path).map_err(io_error);
        self.read_limit = match self.access {
            _ if segment.has_checksums => unpadded()?,
            // An increment may be checked without its manifest.
            Access::ReadOnly if path.to_string_lossy().ends_with(".incr.aof") => unpadded()?,
            Access::ReadOnly => file.get_ref().metadata().map_err(io_error)?.len(),
            Access::Exclusive => u64::MAX,
        };
        self.has_unverified_end = true;
        if segment.has_checksums {
            self.verify(&path, segment.preamble)?;
        }
        let mut file = file.take(self.read_limit);
        let start = file.fill_buf().map_err(io_error)?;
        let is_snapshot = rdb::has_magic(start);
        self.opened_bytes = self.opened_bytes.end..self.opened_bytes.end + size_of_file(&path);
        // Every file starts in database 0, as in Redis.
        self.session.db = 0;
        let contents = match is_snapshot || self.manifest.is_none() {
            true => Contents::Snapshot(self.open_snapshot(&path, file)?),
            false => Contents::Requests(Box::new(RequestReader::new(
                Cursor::default().chain(file),
                0,
            ))),
        };
        self.current = Some((path, contents));
        Ok(true)
    }

    fn read_next(&mut self, engine: &mut Engine) -> Result<(), LoadError> {
        match self.current.take() {
            None => Ok(()),
            Some((path, Contents::Requests(requests))) => self.replay_next(path, requests, engine),
            Some((path, Contents::Snapshot(file))) => self.read_snapshot_batch(path, file, engine),
        }
    }

    fn finish_file(
        &mut self,
        path: &Path,
        tail: Tail,
        requests: &RequestReader<Remainder>,
    ) -> Result<(), LoadError> {
        if let Tail::Torn { valid_len, at } = tail {
            self.truncate_torn_tail(path, valid_len, at)?;
        }
        let (valid_len, annotation_bytes) = requests.valid_prefix();
        self.continuity.finish_file(valid_len, annotation_bytes);
        Ok(())
    }

    fn check_truncation(&self, path: &Path, valid_len: u64) -> Result<(), LoadError> {
        if !self.files.is_empty() {
            let reason = "only the last AOF file may be truncated";
            return Err(LoadError::Torn(path.to_owned(), valid_len, reason));
        }
        if !self.truncates_torn_tail {
            return Err(LoadError::Untruncated(path.to_owned(), valid_len));
        }
        Ok(())
    }

    /// Truncates the file to `valid_len`, provided that only one partly written request or transaction follows. The
    /// incomplete request starts at `torn_at`.
    fn truncate_torn_tail(
        &mut self,
        path: &Path,
        valid_len: u64,
        torn_at: u64,
    ) -> Result<(), LoadError> {
        self.check_truncation(path, valid_len)?;
        let io_error = |error| LoadError::File(path.to_owned(), ReadError::Io(error));
        let (mut file, mut end) = (RealDisk.read(path).map_err(io_error)?, Vec::new());
        let read = file.seek(SeekFrom::Start(torn_at));
        read.and_then(|_| file.take(self.read_limit - torn_at).read_to_end(&mut end))
            .map_err(io_error)?;
        let index = table::index();
        let is_command = |name: &[u8]| index.find(name).or(index.find_canonical(name)).is_some();
        // With checksums, the search for a later one has settled this, whatever the torn value holds.
        let has_checksums = self.continuity.has_checksums();
        self.has_unverified_end = !has_checksums;
        if !has_checksums && contains_request(&end, is_command) {
            let reason = "complete commands follow it";
            return match self.remove_corrupt_tail(path, valid_len)? {
                true => Ok(()),
                false => Err(LoadError::Torn(path.to_owned(), valid_len, reason)),
            };
        }
        self.torn_bytes = torn_at + end.len() as u64 - valid_len;
        if self.access == Access::ReadOnly {
            return Ok(());
        }
        warn!(
            file = %path.display(),
            bytes = self.torn_bytes,
            "The AOF ends with an incomplete command; truncating it to {valid_len} bytes"
        );
        RealDisk.truncate(path, valid_len).map_err(io_error)
    }

    fn recovered(&mut self, key_count: u64) -> Recovered {
        let seconds = self.started.elapsed().as_secs_f64();
        let ((keys, expired), requests, is_aof) =
            (self.keys, self.requests, self.manifest.is_some());
        if let Some(manifest) = &mut self.manifest {
            self.continuity.correct(manifest);
            let end = self.continuity.offset();
            if let Some(closed_at) = self.closed_at.filter(|it| *it > end) {
                warn!(
                    end,
                    closed_at,
                    "The AOF is shorter than it was at the last stop; starting without its last writes"
                );
                manifest.coverage = Coverage::Behind;
            }
        }
        // A snapshot that no increment follows yet is continued at its own position.
        let is_continued = self
            .manifest
            .as_ref()
            .is_some_and(|it| !it.increments.is_empty());
        let (history, offset) = self.stream.take().filter(|_| !is_continued).unzip();
        if is_aof {
            info!(
                keys = key_count,
                requests, seconds, "DB loaded from append only file"
            );
        } else if keys + expired > 0 {
            info!(keys, expired, seconds, "DB loaded from disk");
        }
        Recovered {
            appendonly: self.appendonly,
            owns_aof: self.candidates != Candidates::Snapshot,
            is_snapshot: self.is_snapshot,
            is_own_aof: is_continued && !self.has_unverified_end && !self.has_removed_zeros,
            manifest: self.manifest.take(),
            restored: self.restored.take(),
            offset: offset.unwrap_or(self.continuity.offset()),
            history,
            fingerprint: self.fingerprint,
            keys: self.keys,
            db: self.session.db,
            empty_memory: self.empty_memory,
            snapshot_sizes: self.snapshot_sizes,
        }
    }
}

/// Returns the size for progress reports, or 0 on error. An unreadable file fails later, when it is opened.
fn size_of_file(path: &Path) -> u64 {
    RealDisk.length(path).unwrap_or(0)
}

impl Engine {
    /// Drops what a failed load at startup has left in memory.
    pub fn discard_loaded(&mut self) {
        super::requests::forwarded::restart(&mut self.core, None);
        self.core.clear_databases();
        self.core.scripting.replace_functions(&[]);
        self.core.registries.search.replace(&[]);
    }

    /// Replaces the dataset with the contents of the AOF, which must contain all writes (DEBUG LOADAOF).
    ///
    /// # Errors
    /// Fails if the AOF cannot be loaded. The dataset is then unchanged.
    pub fn reload_aof(&mut self) -> Result<(), LoadError> {
        // The replayed commands are already in the journal.
        let writes = self.core.keyspace.changes.writes.take();
        let seed = self.core.keyspace.rng.bits();
        let empty = self.core.node.empty_databases(seed);
        let old = mem::replace(&mut self.core.keyspace.dbs, empty);
        let functions = self.core.scripting.functions.take();
        let indexes = self.core.registries.search.encode();
        self.core.registries.search.replace(&[]);
        let loader = Loader::new(&self.core.node.params(), Session::internal(), seed);
        self.core.node.persistence.set_loading(true);
        let loaded = loader.and_then(|mut loader| {
            // The running node has these writes, and its replicas too.
            loader.corrupt_tail = CorruptTail::default();
            loader.step(self, Duration::MAX)
        });
        self.core.node.persistence.set_loading(false);
        let read = mem::replace(&mut self.core.keyspace.dbs, old);
        match loaded {
            Ok(_) => {
                drop(self.core.keyspace.dbs.replace_with(read));
                self.core.report_new_dataset();
            }
            Err(_) => {
                self.core.scripting.replace_functions(&functions);
                self.core.registries.search.replace(&indexes);
                self.core.registries.search.indexes.rebuild();
            }
        }
        self.core.keyspace.changes.writes = writes;
        self.start_batch(Moment::now());
        loaded.map(drop)
    }
}

impl Scripting {
    /// Replaces all function libraries. Keeps the old ones on failure.
    pub(super) fn replace_functions(&mut self, codes: &[Vec<u8>]) {
        if let Err(error) = self.functions.restore(codes, RestorePolicy::Flush) {
            let reason = String::from_utf8_lossy(error.text_bytes()).into_owned();
            error!(
                reason,
                "Cannot load the function libraries; keeping the previous ones"
            );
        }
    }
}
