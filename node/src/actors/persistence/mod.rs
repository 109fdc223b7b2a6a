//! AOF writes, snapshots, AOF rewrites and backups.
//!
//! `NodeActor` starts `PersistenceActor` on a dedicated thread that may block on the disk. It owns the AOF, schedules
//! snapshots and rewrites, and notifies the reply gates as the journal is written and fsynced. It accepts the messages
//! in `messages.rs`. If it stops, the process exits.
//!
//! ```text
//!   shards ──WritePending──▶ PersistenceActor ──write(2)──▶ incremental AOF
//!                              │  ▲
//!                    Advanced  │  └──Synced── SyncActor ──fdatasync(2), once a second
//!                              ▼
//!                         ReplyGateActors: release held replies
//!
//!   saves.rs ──WriteSnapshot──▶ SnapshotFileActor ◀──parts── ShardActor       rewrite.rs: a snapshot becomes the base
//!       ▲                              │
//!       └───────SnapshotWritten────────┘
//! ```
//!
//! Writes use group commit: everything appended during one write goes into the next, so batches grow with the load.
//! While the actor is idle, shards write small batches themselves (`direct.rs`).

mod backlog;
mod backup;
mod direct;
mod flush;
pub mod messages;
mod replace;
mod rewind;
mod rewrite;
mod saves;
mod snapshot_file;
mod sync;
mod write_behind;

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use actix::{Actor, Addr, Arbiter, AsyncContext, Context, Handler};
use almandine_catalog::params::{Demand, Fsync, Params};
use almandine_engine::journal::Taken;
use almandine_engine::node::saving::LogState;
use almandine_engine::node::{Cause, Node};
use almandine_engine::shard::loading::Recovered;
use almandine_engine::stats::process;
use almandine_storage::aof::{Beginning, Log, LogError, Manifest, Rewrite};
use almandine_storage::disk::RealDisk;
use tracing::{error, info, warn};

pub use self::direct::DirectWriter;
use self::messages::{Finish, Replace, Synced, WritePending};
use self::saves::Saves;
use self::snapshot_file::SnapshotFileActor;
use self::sync::{Sync, SyncActor};
use super::exit_guard::{Child, ExitGuard};
use super::shard::ShardActor;
use crate::actors::gate::Gates;

/// Mailbox capacity. Applies to `send` but not to `do_send`.
const MAILBOX: usize = 1024;
/// The fsync interval for `appendfsync everysec`.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);
/// The retry interval while the disk is full.
const RETRY: Duration = Duration::from_millis(50);
/// How long replies wait while the disk is full. A brief shortage goes unnoticed, and every client gets a reply within
/// a second.
const PATIENCE: Duration = Duration::from_millis(500);

/// Writes the AOF and schedules snapshots.
pub struct PersistenceActor {
    /// Shared with [`DirectWriter`].
    state: Arc<Mutex<Persistence>>,
    exit_guard: ExitGuard,
}

/// The open files and the operations in progress.
struct Persistence {
    node: Arc<Node>,
    gates: Arc<Gates>,
    log: Option<Log<RealDisk>>,
    syncer: Option<Addr<SyncActor>>,
    /// Taken from the journal and not written yet.
    buffer: Vec<u8>,
    /// The journal offset at the end of `buffer`.
    buffer_end: u64,
    /// When writes started to fail for lack of disk space.
    stuck: Option<Instant>,
    is_syncing: bool,
    saves: Saves,
    /// A rewrite whose new incremental file has been opened.
    rewrite: Option<Rewrite>,
    /// The client that is waiting for BACKUP SEAL.
    sealing: Option<u64>,
    shard: Addr<ShardActor>,
    snapshot_files: Option<Addr<SnapshotFileActor>>,
    /// Whether all files are about to be replaced.
    is_suspended: bool,
    /// A replacement that is waiting for disk space.
    replacing: Option<Replace>,
    /// Incremented when the files are replaced or truncated, so that stale fsync results are ignored.
    replaced: u64,
    /// The journal's count of replication ID changes when the manifest was last updated.
    terms: Option<u64>,
    sync_thread: Arbiter,
    snapshot_thread: Arbiter,
    /// The time of the last slow append, if it was recent.
    slow_at: Option<Instant>,
}

impl PersistenceActor {
    /// Opens the AOF if it is enabled. The journal must be at the end offset of the `loaded` files.
    ///
    /// If `appendonly` was turned on during loading, no AOF holds the loaded keys; a rewrite creates it later.
    pub fn new(
        node: Arc<Node>,
        gates: Arc<Gates>,
        found: Recovered,
        shard: Addr<ShardActor>,
        exit_guard: ExitGuard,
    ) -> Result<Self, LogError> {
        let (params, offset, db) = (node.params(), node.journal.offset(), found.db);
        let mut log = match found.appendonly && params.appendonly {
            true => Some(open(&params, found.manifest, Beginning { offset, db })?),
            false => None,
        };
        let terms = match &mut log {
            Some(log) => replace::first_terms(&node, log)?,
            None => None,
        };
        if let Some(log) = &log
            && let Err(error) = replace::recall(&node, log)
        {
            warn!(%error, "the end of the append-only file cannot be read again for replicas");
        }
        if log.is_none()
            && let Err(error) = backlog::restore(&node)
        {
            warn!(%error, "Cannot restore the replication backlog");
        }
        node.journal.set_written(log.is_some());
        let size = log.as_ref().map(Log::size);
        node.saving.lock().log = size.map(|size| LogState {
            size,
            base_size: size,
            is_stuck: false,
        });
        let state = Persistence {
            node,
            gates,
            log,
            syncer: None,
            buffer: Vec::new(),
            buffer_end: 0,
            stuck: None,
            is_syncing: false,
            saves: Saves::default(),
            rewrite: None,
            sealing: None,
            shard,
            snapshot_files: None,
            is_suspended: false,
            replacing: None,
            replaced: 0,
            terms,
            sync_thread: Arbiter::new(),
            snapshot_thread: Arbiter::new(),
            slow_at: None,
        };
        Ok(PersistenceActor {
            state: Arc::new(Mutex::new(state)),
            exit_guard,
        })
    }

    /// Returns a handle with which shard threads append directly.
    pub fn direct_writer(&self) -> DirectWriter {
        DirectWriter(Arc::downgrade(&self.state))
    }

    fn state(&self) -> MutexGuard<'_, Persistence> {
        // A panic here exits the process.
        self.state
            .lock()
            .expect("nobody has panicked amid an append")
    }
}

impl Persistence {
    fn write_down(&mut self) {
        self.node.journal.answer_call();
        if self.is_suspended {
            return;
        }
        if !self.note_terms() {
            return;
        }
        while self.write_next() {}
    }

    /// Writes one batch or opens the next incremental file. Returns `false` if there was nothing to do or the disk is
    /// full.
    fn write_next(&mut self) -> bool {
        if self.buffer.is_empty() {
            match self.node.journal.take_unwritten(&mut self.buffer) {
                Taken::Bytes(end) => self.buffer_end = end,
                Taken::Cut(beginning) => {
                    self.begin_increment(beginning);
                    return self.note_terms();
                }
            }
        }
        if self.buffer.is_empty() {
            self.go_on();
            return false;
        }
        self.write_buffer()
    }

    /// Refuses new writes because the disk is full. The pending data is retried later.
    fn rest(&mut self, error: &std::io::Error) {
        let since = *self.stuck.get_or_insert_with(|| {
            warn!(%error, "the append-only file cannot be written: writes are refused until it can");
            Instant::now()
        });
        self.node.journal.close_retired_files();
        let reason = format!("MISCONF Errors writing to the AOF file: {}", cause(error));
        self.node.refuse_writes(Cause::Log, Some(reason));
        self.show_log();
        if since.elapsed() > PATIENCE {
            self.node.journal.set_stuck(true);
            self.gates.tell();
        }
    }

    fn go_on(&mut self) {
        if self.stuck.take().is_some() {
            info!("the append-only file can be written again");
            self.node.journal.set_stuck(false);
            self.node.refuse_writes(Cause::Log, None);
            // A rewrite that failed for lack of space may be retried immediately.
            self.node.saving.lock().rewrite.failures = 0;
            self.show_log();
        }
    }

    /// Appends the buffer to the AOF. Returns `false` if the disk is full; the rest is retried later.
    fn write_buffer(&mut self) -> bool {
        let Some(log) = &mut self.log else {
            self.buffer.clear();
            return true;
        };
        let began = Instant::now();
        let written = log
            .append(&self.buffer)
            .unwrap_or_else(|error| give_up(&error));
        let appended = written.as_ref().err().map(|full| full.appended);
        self.buffer.drain(..appended.unwrap_or(self.buffer.len()));
        let is_synced = self.node.params().durability() == Demand::Synced;
        if is_synced && let Err(error) = log.sync() {
            give_up(&error);
        }
        self.note_append(began);
        self.advance(self.buffer_end - self.buffer.len() as u64, is_synced);
        if let Err(full) = written {
            self.rest(&full.error);
            return false;
        }
        self.go_on();
        self.show_log();
        true
    }

    /// Publishes the AOF's size and status for INFO.
    fn show_log(&self) {
        let Some(log) = &self.log else { return };
        if let Some(shown) = &mut self.node.saving.lock().log {
            (shown.size, shown.is_stuck) = (log.size(), self.stuck.is_some());
        }
    }

    fn advance(&self, offset: u64, is_synced: bool) {
        self.node.journal.advance(offset, is_synced);
        self.gates.tell();
    }

    fn begin_sync(&mut self) {
        let (written, synced) = self.node.journal.watermarks();
        let params = self.node.params();
        let rests = params.no_appendfsync_on_rewrite && self.saves.running.is_some();
        let is_wanted = params.appendfsync == Fsync::EverySecond && !rests;
        if self.is_syncing || written == synced || !is_wanted {
            return;
        }
        let (Some(log), Some(actor)) = (&self.log, &self.syncer) else {
            return;
        };
        let syncer = log.syncer();
        self.is_syncing = true;
        actor.do_send(Sync {
            syncer,
            offset: written,
            replaced: self.replaced,
        });
    }
}

/// Opens the AOF of the `loaded` manifest, or creates one. A snapshot that is to become its base has already been
/// loaded.
fn open(
    params: &Params,
    found: Option<Manifest>,
    end: Beginning,
) -> Result<Log<RealDisk>, LogError> {
    let (dir, name) = (Path::new(&params.appenddirname), &params.appendfilename);
    if let Some(found) = &found {
        Log::begin_with(&RealDisk, dir, name, found, Path::new(&params.dbfilename))?;
    }
    Log::open(&RealDisk, dir, name, found, end)
}

/// Formats an OS error without its number, as Redis does.
fn cause(error: &std::io::Error) -> String {
    let text = error.to_string();
    match text.split_once(" (os error ") {
        Some((cause, _)) => cause.to_owned(),
        None => text,
    }
}

/// Returns the underlying cause of an AOF error.
fn reason(error: &LogError) -> Option<String> {
    std::error::Error::source(error).map(ToString::to_string)
}

/// Exits the process. The contents of the AOF are unknown, so no further write may be acknowledged.
fn give_up(error: &LogError) -> ! {
    let cause = reason(error);
    error!(%error, cause, "the append-only file is lost: the node stops");
    std::process::exit(1);
}

impl PersistenceActor {
    /// Starts the snapshots that are due, and retries a write that found the disk full.
    fn tick(&mut self, ctx: &mut Context<Self>) {
        let mut me = self.state();
        me.look_after_files();
        if me.stuck.is_some() {
            me.replace();
            me.write_down();
        }
        ctx.run_later(
            if me.stuck.is_some() {
                RETRY
            } else {
                saves::LOOK
            },
            Self::tick,
        );
    }
}

impl Actor for PersistenceActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.set_mailbox_capacity(MAILBOX);
        // On a CPU shared with a shard, not preempting it lets each write cover many clients instead of one.
        process::preempt_nobody();
        let me = &mut *self.state();
        let tell = ctx.address().recipient();
        let thread = me.sync_thread.handle();
        let guard = || ExitGuard::new(Child::Persistence, self.exit_guard.parent().clone());
        let syncer = SyncActor {
            tell,
            _exit_guard: guard(),
        };
        me.syncer = Some(SyncActor::start_in_arbiter(&thread, |_| syncer));
        let (shard, tell) = (me.shard.clone(), ctx.address().recipient());
        let thread = me.snapshot_thread.handle();
        let (node, guard) = (me.node.clone(), guard());
        let files = move |_: &mut Context<_>| SnapshotFileActor::new(node, shard, tell, guard);
        me.snapshot_files = Some(SnapshotFileActor::start_in_arbiter(&thread, files));
        ctx.run_later(saves::LOOK, Self::tick);
        ctx.run_interval(SYNC_INTERVAL, |me, _| me.state().begin_sync());

        // Writes may have been journalled before this actor could be notified.
        me.write_down();
    }
}

impl Handler<WritePending> for PersistenceActor {
    type Result = ();

    fn handle(&mut self, _: WritePending, _: &mut Context<Self>) {
        self.state().write_down();
    }
}

impl Persistence {
    /// Applies parameter changes, which may alter the fsync policy or enable or disable the AOF.
    fn reconfigure(&mut self) {
        let params = self.node.params();
        if params.durability() == Demand::Synced
            && let Some(log) = &mut self.log
        {
            if let Err(error) = log.sync() {
                give_up(&error);
            }
            let (written, _) = self.node.journal.watermarks();
            self.node.journal.advance(written, true);
        }
        self.look_after_files();
        self.refuse_or_not();
        self.gates.tell();
    }
}

impl Handler<Finish> for PersistenceActor {
    type Result = ();

    fn handle(&mut self, _: Finish, _: &mut Context<Self>) {
        let me = &mut *self.state();
        me.write_down();
        if let Some(log) = &mut me.log {
            info!("Calling fsync() on the AOF file.");
            if let Err(error) = log.sync() {
                give_up(&error);
            }
        }
        if me.log.is_none()
            && let Err(error) = backlog::save(&me.node)
        {
            warn!(%error, "Cannot save the replication backlog");
        }
        if me.is_backed_up() {
            me.fail_backup("the node ends");
            me.release_log();
        }
        me.remove_temporary();
    }
}

impl Handler<Synced> for PersistenceActor {
    type Result = ();

    fn handle(&mut self, synced: Synced, _: &mut Context<Self>) {
        let me = &mut *self.state();
        me.is_syncing = false;
        match synced.outcome {
            // The fsync was for files that have since been replaced.
            _ if synced.replaced != me.replaced => {}
            Ok(()) => me.advance(synced.offset, true),
            Err(error) => give_up(&error),
        }
    }
}
