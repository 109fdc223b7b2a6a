//! AOF writes, snapshots, AOF rewrites and backups.
//!
//! `NodeActor` starts `PersistenceActor` on a dedicated thread that may block on the disk. It owns the AOF, schedules
//! snapshots and rewrites, and notifies the reply gates, which hold replies until writes are durable, as the journal is
//! written and fsynced. It accepts the messages in `messages.rs`. If it stops, the process exits.
//!
//! ```text
//!   writes ──WritePending──▶ PersistenceActor ──write(2)──▶ incremental AOF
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
//! While the actor is idle, the command thread writes small batches itself (`direct.rs`).

mod aof_state;
mod backlog;
mod backup;
mod cancellation;
mod direct;
pub(super) mod file_age;
mod flush;
mod lapse;
mod leftovers;
mod machine;
pub mod messages;
mod open;
mod reclaim;
mod replace;
mod rewind;
mod rewrite;
mod saves;
mod snapshot_file;
mod space;
mod stop;
mod sync;
pub(super) mod synced_record;
mod write_behind;

use std::fs::File;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use actix::{Actor, Addr, Arbiter, AsyncContext, Context, Handler, Recipient};
use almandine_catalog::params::{AofDurability, Fsync};
use almandine_cluster::bootstrap::BackupSlots;
use almandine_engine::execution::loader::Recovered;
use almandine_engine::node::persistence::AofStatus;
use almandine_engine::node::{Node, PersistenceFailure};
use almandine_journal::journal::{AofChunk, PLACE_INTERVAL};
use almandine_platform::process;
use almandine_storage::formats::aof::{Log, LogError, Rewrite, Syncer};
use almandine_storage::formats::disk::{Disk, RealDisk};
use tracing::{error, info, warn};

use self::aof_state::AofState;
pub use self::direct::DirectWriter;
use self::machine::{Effect, Machine};
use self::messages::{FinalSaveDone, Synced, WritePending};
use self::snapshot_file::SnapshotFileActor;
use self::space::Space;
use self::sync::SyncActor;
use self::synced_record::SyncedRecord;
use super::exit_guard::{Child, ExitGuard};
use super::shard::ShardActor;
use super::shard::messages::Acknowledged;
use crate::actors::reply_gate::ReplyGates;

/// Mailbox capacity. Applies to `send` but not to `do_send`.
const MAILBOX: usize = 1024;
/// The fsync interval for `appendfsync everysec`.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);
/// The retry interval while the disk is full.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// The retry interval while appends wait for a rewrite.
const HOLD_INTERVAL: Duration = Duration::from_millis(5);
/// How long replies wait while the disk is full. A brief shortage goes unnoticed, and every client gets a reply within
/// a second.
const DISK_FULL_GRACE: Duration = Duration::from_millis(500);

/// Writes the AOF and schedules snapshots.
pub struct PersistenceActor {
    /// Shared with [`DirectWriter`] and `SnapshotFileActor`.
    state: Arc<Mutex<Persistence>>,
    /// Whether a timer will retry the appends that are held back.
    is_retry_scheduled: bool,
    exit_guard: ExitGuard,
}

/// Whether appends may be held back to leave space for a rewrite.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pace {
    Budgeted,
    Immediate,
}

/// The open files and the operations in progress.
struct Persistence {
    node: Arc<Node>,
    gates: Arc<ReplyGates>,
    syncer: Option<Addr<SyncActor>>,
    /// Taken from the journal and not written yet.
    buffer: Vec<u8>,
    /// The journal offset at the end of `buffer`.
    buffer_end: u64,
    /// When writes started to fail for lack of disk space.
    disk_full_since: Option<Instant>,
    /// The fsync that `SyncActor` is running.
    running_fsync: Option<Syncer<File>>,
    machine: Machine<Log<RealDisk>>,
    /// The actor that is waiting for the final snapshot at shutdown.
    final_save: Option<Recipient<FinalSaveDone>>,
    /// A rewrite whose new incremental file has been opened.
    rewrite: Option<Rewrite>,
    /// The client that is waiting for BACKUP SEAL.
    sealing_client: Option<u64>,
    /// The shard's slots when that client's request arrived.
    sealing_slots: BackupSlots,
    shard: Addr<ShardActor>,
    snapshot_files: Option<Addr<SnapshotFileActor>>,
    /// The journal's count of replication ID changes when the manifest was last updated.
    saved_id_changes: Option<u64>,
    sync_thread: Arbiter,
    snapshot_thread: Arbiter,
    /// Set by a slow append. The first quick one after this time clears it.
    slow_until: Option<Instant>,
    /// The snapshot ID allocated for the latest FLUSHALL.
    flush_snapshot: u64,
    space: Space,
    /// Whether a rewrite is due for lack of free space.
    is_short_of_space: bool,
    /// Since when the budget has allowed no append.
    held_since: Option<Instant>,
    /// Bytes allocated before the dataset was loaded.
    empty_memory: usize,
    synced_record: SyncedRecord,
    /// Whether the next rotation ends the AOF.
    is_stopping: bool,
}

impl PersistenceActor {
    /// Opens the AOF if it is enabled. The journal must be at the end offset of the `loaded` files.
    ///
    /// If `appendonly` was turned on during loading, no AOF holds the loaded keys; a rewrite creates it later.
    pub fn new(
        node: Arc<Node>,
        gates: Arc<ReplyGates>,
        loaded: Recovered,
        is_complete: bool,
        shard: Addr<ShardActor>,
        exit_guard: ExitGuard,
    ) -> Result<Self, LogError> {
        let (empty_memory, mut space) = (loaded.empty_memory, Space::default());
        space.record_loaded(loaded.snapshot_sizes, &node.params());
        leftovers::remove(&node);
        let synced_record = SyncedRecord::after_loading(&node, loaded.owns_aof)?;
        let mut machine = Machine::new(open::initial_state(&node, loaded, is_complete)?);
        let saved_id_changes = match machine.files_mut() {
            Some(aof) => replace::save_initial_replication_ids(&node, aof)?,
            None => None,
        };
        if let Some(aof) = machine.files() {
            node.journal.set_aof_enabled(true);
            if let Err(error) = replace::restore_backlog(&node, aof) {
                warn!(%error, "Cannot restore the replication backlog from the AOF");
            }
        } else if let Err(error) = backlog::restore(&node) {
            warn!(%error, "Cannot restore the replication backlog");
        }
        let state = Persistence {
            node,
            gates,
            syncer: None,
            buffer: Vec::new(),
            buffer_end: 0,
            disk_full_since: None,
            running_fsync: None,
            machine,
            final_save: None,
            rewrite: None,
            sealing_client: None,
            sealing_slots: BackupSlots::default(),
            shard,
            snapshot_files: None,
            saved_id_changes,
            sync_thread: Arbiter::new(),
            snapshot_thread: Arbiter::new(),
            slow_until: None,
            flush_snapshot: 0,
            space,
            is_short_of_space: false,
            held_since: None,
            empty_memory,
            synced_record,
            is_stopping: false,
        };
        state.publish_aof();
        Ok(PersistenceActor {
            state: Arc::new(Mutex::new(state)),
            is_retry_scheduled: false,
            exit_guard,
        })
    }

    /// Returns a handle with which the command thread appends directly.
    pub fn direct_writer(&self) -> DirectWriter {
        DirectWriter(Arc::downgrade(&self.state))
    }

    fn state(&self) -> MutexGuard<'_, Persistence> {
        // A panic here exits the process.
        self.state
            .lock()
            .expect("no thread has panicked during an append")
    }
}

impl Persistence {
    /// Passes an event to the state machine and carries out its effects.
    fn step<E: IntoIterator<Item = Effect>>(
        &mut self,
        event: impl FnOnce(&mut Machine<Log<RealDisk>>) -> E,
    ) {
        for effect in event(&mut self.machine) {
            match effect {
                Effect::Start(reason) => self.start_snapshot(reason, false),
                Effect::LogSavePoint => info!("Save point reached. Saving..."),
                Effect::Interrupt => self.interrupt_snapshot(),
                Effect::FinishSave(reason, result) => self.on_snapshot_done(reason, result),
                Effect::ForgetSave => self.node.persistence.lock().snapshot.started = None,
                Effect::FinishRewrite(base, result) => self.on_base_written(result.outcome, &base),
                Effect::ForgetRewrite(base) => {
                    // The file exists only if it was completed before the cancellation arrived.
                    let _ = RealDisk.remove(&base);
                    self.node.persistence.lock().rewrite.started = None;
                    self.abandon_rewrite();
                }
                Effect::RunDueJobs => self.run_due_jobs(),
                Effect::ApplyAppendonly => self.apply_appendonly(),
                Effect::TruncateAof(offset) => self.truncate(offset),
                Effect::ReplaceAof => self.replace(),
                Effect::Resume => self.step(Machine::resume),
                Effect::DetachAof => self.detach_aof(),
                Effect::PublishAof => self.publish_aof(),
                Effect::WritePending => self.write_pending(),
            }
        }
    }

    /// Writes everything that the journal has, unless the disk is full.
    fn write_pending(&mut self) {
        self.write_pending_at(Pace::Immediate);
    }

    fn write_pending_at(&mut self, pace: Pace) {
        self.node.journal.clear_writer_wakeup();
        if self.machine.is_suspended() || !self.save_replication_ids() {
            return;
        }
        while self.write_next(pace) {
            if pace == Pace::Budgeted && self.is_space_check_due() {
                self.check_space();
                if self.is_short_of_space {
                    self.run_due_jobs();
                }
            }
        }
    }

    /// Writes one batch or opens the next incremental file. Returns `false` if there was nothing to do or no space.
    fn write_next(&mut self, pace: Pace) -> bool {
        if self.buffer.is_empty() {
            match self.node.journal.take_unwritten(&mut self.buffer) {
                AofChunk::Bytes(end) => self.buffer_end = end,
                AofChunk::Rotate(start) => {
                    self.rotate(start);
                    return self.save_replication_ids();
                }
            }
        }
        let count = match pace {
            Pace::Budgeted => self.allowance(),
            Pace::Immediate => self.buffer.len(),
        };
        if count == 0 && !self.buffer.is_empty() {
            self.hold_appends();
            return false;
        }
        self.held_since = None;
        if count == 0 {
            self.clear_disk_full();
            return false;
        }
        self.node.set_running_append(count);
        let is_written = self.write_buffer(count);
        self.node.set_running_append(0);
        is_written
    }

    /// Refuses new writes because the disk is full. The pending data is retried later.
    fn on_disk_full(&mut self, error: &std::io::Error) {
        let since = *self.disk_full_since.get_or_insert_with(|| {
            warn!(%error, "Cannot write to the AOF; refusing writes until it recovers");
            Instant::now()
        });
        self.node.journal.close_retired_files();
        let reason = format!(
            "MISCONF Errors writing to the AOF file: {}",
            os_error_text(error)
        );
        self.node
            .set_write_error(PersistenceFailure::Aof, Some(reason));
        self.publish_aof_status();
        if since.elapsed() > DISK_FULL_GRACE {
            self.node.journal.set_disk_full(true);
            self.gates.notify();
        }
    }

    fn clear_disk_full(&mut self) {
        if self.disk_full_since.take().is_some() {
            info!("AOF writes have recovered");
            self.node.journal.set_disk_full(false);
            self.node.set_write_error(PersistenceFailure::Aof, None);
            // A rewrite that failed for lack of space may be retried immediately.
            self.node.persistence.lock().rewrite.consecutive_failures = 0;
            self.publish_aof_status();
        }
    }

    /// Appends `count` bytes of the buffer to the AOF. Returns `false` if the disk is full; the rest is retried later.
    fn write_buffer(&mut self, count: usize) -> bool {
        let Some(aof) = self.machine.files_mut() else {
            self.buffer.clear();
            return true;
        };
        let (started, size) = (Instant::now(), aof.size());
        let written = match count == self.buffer.len() {
            true => aof.append(&self.buffer),
            false => aof.append_part(&self.buffer[..count]),
        };
        let written = written.unwrap_or_else(|error| fatal(&error));
        let appended = written.as_ref().err().map(|full| full.appended);
        self.buffer.drain(..appended.unwrap_or(count));
        let offset = self.buffer_end - self.buffer.len() as u64;
        // Replies, replicas and the next restart all rely on file positions matching offsets.
        assert!(
            aof.end_offset().is_none_or(|end| end == offset),
            "the AOF ends at {:?} after the stream was written up to {offset}",
            aof.end_offset()
        );
        let journal = &self.node.journal;
        if size / PLACE_INTERVAL != aof.size() / PLACE_INTERVAL
            && let Some(place) = aof.end_place()
        {
            journal.add_place(place);
        }
        // After a power loss, a batch without its checksum may be removed as a whole, so no part of it is acknowledged.
        if self.buffer.is_empty() {
            let durability = journal.durability(self.node.params().durability());
            let is_synced = durability == AofDurability::Synced || journal.awaits_forced_fsync();
            if durability == AofDurability::Synced {
                aof.pad(count).unwrap_or_else(|error| fatal(&error));
            }
            if is_synced && let Err(error) = aof.sync() {
                let attempt = aof.syncer();
                self.on_fsync_error(&attempt, &error);
                return false;
            }
            self.advance(offset, is_synced);
        }
        self.record_append(started);
        if let Err(full) = written {
            self.on_disk_full(&full.error);
            return false;
        }
        self.clear_disk_full();
        self.publish_aof_status();
        true
    }

    /// Whether the next append must be fsynced at once.
    fn needs_fsync(&self) -> bool {
        let journal = &self.node.journal;
        journal.durability(self.node.params().durability()) == AofDurability::Synced
            || journal.awaits_forced_fsync()
    }

    /// Derives from [`AofState`] what other threads see of the AOF. Neither blocks nor locks the status.
    fn publish_aof(&self) {
        match self.machine.aof() {
            AofState::Off { .. } => self.node.journal.set_aof_enabled(false),
            // The command thread has made the journal buffer writes, from the offset of the rewrite's snapshot.
            AofState::Creating { .. } | AofState::Temporary { .. } => {}
            AofState::Open { .. } => self.node.journal.complete_aof(),
        }
        self.publish_aof_status();
        self.gates.notify();
    }

    /// The part of [`Persistence::publish_aof`] that an append can change.
    fn publish_aof_status(&self) {
        let aof = self.machine.aof();
        let complete = aof.files().zip(aof.base_size());
        let status = complete.map(|(files, base_size)| AofStatus {
            size: files.size(),
            base_size,
            is_disk_full: self.disk_full_since.is_some(),
        });
        self.node.persistence.publish_aof(status);
    }

    fn advance(&self, offset: u64, is_synced: bool) {
        let journal = &self.node.journal;
        let (_, synced_before) = journal.aof_written_and_synced();
        journal.advance(offset, is_synced);
        // Otherwise the replies still wait for a replica, whose link notifies the gates. Both sides have a fence between
        // their own offset and the other's, so at least one of them sees both.
        if journal.confirmed().is_none_or(|it| it > synced_before) {
            self.gates.notify();
        }
        if is_synced && self.node.replication.has_ack_waiters() {
            self.shard.do_send(Acknowledged);
        }
    }

    fn fsync_periodically(&mut self) {
        let params = self.node.params();
        let is_deferred = params.no_appendfsync_on_rewrite && self.machine.running().is_some();
        // With `always`, this only makes up for an fsync that a suspension has skipped.
        if params.appendfsync != Fsync::No && !is_deferred {
            self.start_fsync();
        }
    }
}

/// Formats an OS error without its number, as Redis does.
fn os_error_text(error: &std::io::Error) -> String {
    let text = error.to_string();
    match text.split_once(" (os error ") {
        Some((cause, _)) => cause.to_owned(),
        None => text,
    }
}

/// Returns the underlying cause of an AOF error.
fn source_text(error: &LogError) -> Option<String> {
    std::error::Error::source(error).map(ToString::to_string)
}

/// Exits the process. The contents of the AOF are unknown, so no further write may be acknowledged.
fn fatal(error: &LogError) -> ! {
    let cause = source_text(error);
    error!(%error, cause, "Unrecoverable AOF error; exiting");
    std::process::exit(1);
}

impl PersistenceActor {
    /// Starts the snapshots that are due, and retries a write that found the disk full.
    fn tick(&mut self, ctx: &mut Context<Self>) {
        let mut me = self.state();
        me.update_coverage();
        me.update_synced_record();
        me.check_space();
        me.publish_snapshot_size();
        me.run_due_jobs();
        me.replace();
        if me.disk_full_since.is_some() {
            me.write_pending_at(Pace::Budgeted);
        }
        let delay = match me.disk_full_since {
            Some(_) => RETRY_INTERVAL,
            None => saves::CHECK_INTERVAL,
        };
        drop(me);
        self.retry_held_appends(ctx);
        ctx.run_later(delay, Self::tick);
    }

    fn append(&mut self, ctx: &mut Context<Self>) {
        self.state().write_pending_at(Pace::Budgeted);
        self.retry_held_appends(ctx);
    }

    fn retry_held_appends(&mut self, ctx: &mut Context<Self>) {
        if !self.is_retry_scheduled && self.state().held_since.is_some() {
            self.is_retry_scheduled = true;
            ctx.run_later(HOLD_INTERVAL, |me, ctx| {
                me.is_retry_scheduled = false;
                me.append(ctx);
            });
        }
    }
}

impl Actor for PersistenceActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.set_mailbox_capacity(MAILBOX);
        // Do not preempt a command thread on the same CPU when woken. More commands then run first, and one AOF write
        // covers them all.
        process::disable_wakeup_preemption();
        let me = &mut *self.state();
        let reply_to = ctx.address().recipient();
        let thread = me.sync_thread.handle();
        let guard = || ExitGuard::new(Child::Persistence, self.exit_guard.parent().clone());
        let syncer = SyncActor {
            reply_to,
            _exit_guard: guard(),
        };
        me.syncer = Some(SyncActor::start_in_arbiter(&thread, |_| syncer));
        let (shard, reply_to) = (me.shard.clone(), ctx.address().recipient());
        let thread = me.snapshot_thread.handle();
        let (node, state, guard) = (me.node.clone(), Arc::downgrade(&self.state), guard());
        let files =
            move |_: &mut Context<_>| SnapshotFileActor::new(node, shard, reply_to, state, guard);
        me.snapshot_files = Some(SnapshotFileActor::start_in_arbiter(&thread, files));
        ctx.run_later(saves::CHECK_INTERVAL, Self::tick);
        ctx.run_interval(SYNC_INTERVAL, |me, _| me.state().fsync_periodically());

        // Writes may have been journalled before this actor could be notified.
        me.write_pending();
    }
}

impl Handler<WritePending> for PersistenceActor {
    type Result = ();

    fn handle(&mut self, _: WritePending, ctx: &mut Context<Self>) {
        self.append(ctx);
    }
}

impl Persistence {
    /// Applies parameter changes, which may alter the fsync policy or enable or disable the AOF.
    fn reconfigure(&mut self) {
        if self.node.params().durability() == AofDurability::Synced {
            self.sync_written();
        }
        self.update_synced_record();
        self.run_due_jobs();
        self.gates.notify();
    }

    /// Fsyncs what has been written, unless the journal may already have another history than the files.
    fn sync_written(&mut self) {
        if !self.machine.is_suspended()
            && let Some(aof) = self.machine.files_mut()
            && aof.is_prepared()
        {
            aof.sync().unwrap_or_else(|error| fatal(&error));
            let (written, _) = self.node.journal.aof_written_and_synced();
            self.advance(written, true);
        }
    }
}

impl Handler<Synced> for PersistenceActor {
    type Result = ();

    fn handle(&mut self, synced: Synced, _: &mut Context<Self>) {
        let me = &mut *self.state();
        let attempt = me.running_fsync.take().expect("an fsync was running");
        match synced.outcome {
            // The fsync was for files that may since have been replaced.
            Ok(()) if synced.file_epoch != me.machine.file_epoch() => {}
            Ok(()) => me.advance(synced.offset, true),
            Err(error) => me.on_fsync_error(&attempt, &error),
        }
    }
}
