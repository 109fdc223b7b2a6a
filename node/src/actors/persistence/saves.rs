//! Schedules snapshots and handles their results.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::time::Duration;

use actix::{Context, Handler, Recipient};
use almandine_catalog::params::Params;
use almandine_engine::execution::snapshot::Purpose;
use almandine_engine::node::PersistenceFailure;
use almandine_engine::node::effects::PersistenceRequest;
use almandine_engine::node::persistence::State;
use almandine_engine::process::moment::now_ms;
use almandine_storage::aof::BaseFormat;
use almandine_storage::disk::{Disk, RealDisk};
use tracing::{error, info};

use super::messages::{Execute, FinalSave, FinalSaveDone, SnapshotWritten};
use super::snapshot_file::{CancelSnapshotFile, WriteSnapshot};
use super::{Persistence, PersistenceActor};
use crate::actors::shard::messages::{ReloadAof, UnblockClient};

/// The interval between checks of save points and AOF growth.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Redis's error for writes after a failed snapshot.
const MISCONF: &str = "MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to disk. \
     Commands that may modify the data set are disabled, because this instance is configured to report errors during writes \
     if RDB snapshotting fails (stop-writes-on-bgsave-error option). Please check the Redis logs for details about the RDB \
     error.";

/// The running snapshot and the queued requests.
#[derive(Default)]
pub(super) struct Saves {
    pub(super) running: Option<Running>,
    /// Clients that wait for a snapshot while another is being taken.
    waiting: VecDeque<u64>,
    /// The actor that is waiting for the final snapshot at shutdown.
    final_save: Option<Recipient<FinalSaveDone>>,
}

/// A snapshot that is being taken.
pub(super) struct Running {
    pub(super) id: u64,
    pub(super) reason: Reason,
    pub(super) temporary: PathBuf,
    pub(super) is_cancelled: bool,
    /// Whether FLUSHALL has written the snapshot file since this one was requested.
    pub(super) is_superseded: bool,
    /// Whether the snapshot was started for a backup, even one that has since been aborted.
    pub(super) is_for_backup: bool,
}

/// The reason for taking a snapshot.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reason {
    Background,
    Client(u64),
    Shutdown,
    Rewrite(BaseFormat),
}

/// Returns the name under which a snapshot is written until it is complete. It contains `dbfilename`, because processes in different
/// containers can share a directory and a process ID.
pub(super) fn temporary_snapshot(params: &Params) -> PathBuf {
    PathBuf::from(format!("temp-{}-{}", std::process::id(), params.dbfilename))
}

impl Persistence {
    /// Starts any backup, rewrite or save that is due. Called every [`CHECK_INTERVAL`].
    pub(super) fn run_due_jobs(&mut self) {
        self.apply_appendonly();
        self.remove_old_backup();
        if !self.has_absent_replica() {
            self.node.journal.close_retired_files();
        }
        if self.is_snapshot_awaited() {
            self.node.persistence.lock().may_postpone = false;
        }
        if self.saves.running.is_some() || self.start_backup() {
            return;
        }
        let (is_rewrite_scheduled, is_save_scheduled, backup_needs_aof) = {
            let state = self.node.persistence.lock();
            let backup_needs_aof = state.backup.needs_aof();
            (
                state.rewrite.is_scheduled,
                state.snapshot.is_scheduled,
                backup_needs_aof,
            )
        };
        let params = self.node.params();
        let is_save_required = (self.node.persistence.lock()).is_required_snapshot_due(&params);
        // Automatic snapshots wait for the dataset, because the command thread would refuse them.
        let has_data = !self.node.lacks_dataset();
        let is_rewrite_due = has_data && (self.needs_aof() || self.has_grown());
        let may_postpone = !self.is_snapshot_awaited();
        if !backup_needs_aof && (is_rewrite_scheduled || is_rewrite_due) {
            // BACKUP ABORT may have run since the first check. The rewrite must not go into the backup's temporary AOF.
            self.apply_appendonly();
            self.start_snapshot(Reason::Rewrite(self.base_format()));
        } else if has_data && (is_save_scheduled || is_save_required) {
            self.start_snapshot(Reason::Background);
        } else if has_data && self.node.persistence.is_due(&params.save, now_ms()) {
            info!("Save point reached. Saving...");
            self.start_snapshot(Reason::Background);
        }
        self.node.persistence.lock().may_postpone = may_postpone;
    }

    /// Returns whether a save or rewrite is due for another reason than a save point or the growth of the AOF.
    fn is_snapshot_awaited(&self) -> bool {
        let params = self.node.params();
        let state = self.node.persistence.lock();
        self.is_short_of_space
            || self.disk_full_since.is_some()
            || !self.saves.waiting.is_empty()
            || state.snapshot.is_scheduled
            || state.rewrite.is_scheduled
            || state.snapshot.has_failed
            || state.backup.is_in_progress()
            || state.lacks_required_snapshot(&params)
            || (params.appendonly && state.aof.is_none())
    }

    /// Returns whether a disconnected replica may return and need, for a partial resync, the incremental AOF files that
    /// a rewrite has unlinked (retired). Otherwise those files should be closed. If the process is killed with them
    /// open, the kernel frees their disk space before it closes the sockets, so peers notice the exit and fail over
    /// later.
    fn has_absent_replica(&self) -> bool {
        let replication = &self.node.replication;
        let view = self.node.cluster.as_ref().map(|it| it.cluster_view());
        let is_complete = view.is_some_and(|view| {
            let shard = view.topology.member(view.myself).map(|it| it.shard);
            let members = shard.map_or(0, |it| view.topology.replicas(it).count());
            replication.is_replica() || replication.replicas().len() >= members
        });
        replication.expects_reconnect() && !is_complete
    }

    pub(super) fn start_snapshot(&mut self, reason: Reason) {
        let Some(files) = self.snapshot_files.clone() else {
            return;
        };
        let (id, params) = (self.node.next_snapshot_id(), self.node.params());
        let request = match reason {
            Reason::Rewrite(format) => match self.base_request(id, format) {
                Ok(request) => request,
                Err(error) => return self.rewrite_failed(&error),
            },
            _ => WriteSnapshot {
                id,
                purpose: Purpose::File,
                temporary: temporary_snapshot(&params),
                name: Some(PathBuf::from(&params.dbfilename)),
                incremental_fsync: params.rdb_save_incremental_fsync,
            },
        };
        let mut state = self.node.persistence.lock();
        match reason {
            Reason::Rewrite(_) => state.rewrite.start(),
            _ => state.snapshot.start(),
        }
        state.may_postpone = false;
        drop(state);
        match reason {
            Reason::Background => info!("Background saving started"),
            Reason::Rewrite(_) => info!("Background append only file rewriting started"),
            Reason::Shutdown => info!("Saving the final RDB snapshot before exiting."),
            Reason::Client(_) => {}
        }
        self.saves.running = Some(Running {
            id,
            reason,
            temporary: request.temporary.clone(),
            is_cancelled: false,
            is_superseded: false,
            is_for_backup: false,
        });
        files.do_send(request);
    }

    /// Cancels the running snapshot without counting it as a failure.
    pub(super) fn cancel_snapshot(&mut self) {
        if let Some(running) = &mut self.saves.running {
            running.is_cancelled = true;
        }
        self.interrupt_snapshot();
    }

    /// Makes `SnapshotFileActor` stop writing the running snapshot.
    pub(super) fn interrupt_snapshot(&self) {
        if let (Some(running), Some(files)) = (&self.saves.running, &self.snapshot_files) {
            files.do_send(CancelSnapshotFile(running.id));
        }
    }

    /// Removes the running snapshot's temporary file at shutdown, even if it is still being written.
    pub(super) fn remove_temporary(&mut self) {
        if let Some(running) = self.saves.running.take() {
            info!("Discarding the snapshot in progress");
            // The file may not exist yet, or may have been renamed.
            let _ = RealDisk.remove(&running.temporary);
        }
    }

    fn on_snapshot_done(
        &mut self,
        reason: Reason,
        outcome: Result<u64, std::io::Error>,
        changes: u64,
    ) {
        let succeeded = outcome.is_ok();
        match (outcome, reason) {
            (Ok(bytes), Reason::Background) => {
                info!(bytes, "Background saving terminated with success")
            }
            (Ok(bytes), _) => info!(bytes, "DB saved on disk"),
            (Err(error), Reason::Background) => error!(%error, "Background saving error"),
            (Err(error), _) => error!(%error, "Error trying to save the DB"),
        }
        {
            let mut state = self.node.persistence.lock();
            let started = state.snapshot.started;
            state.snapshot.finish(succeeded);
            self.update_write_refusal(&state);
            if succeeded {
                state.saved_until = started;
                (state.saved_ms, state.saved_changes) = (now_ms(), changes);
            }
        }
        match reason {
            Reason::Client(client) => self.shard.do_send(UnblockClient {
                client,
                reply: if succeeded { b"+OK\r\n" } else { b"-ERR\r\n" },
            }),
            Reason::Shutdown => {
                if let Some(final_save) = self.saves.final_save.take() {
                    final_save.do_send(FinalSaveDone(succeeded));
                }
            }
            Reason::Background | Reason::Rewrite(_) => {}
        }
    }

    /// Reports the last snapshot's result to the write path. The caller holds the lock on `state`, so that a client
    /// which has seen the result in INFO also sees its effect on writes.
    pub(super) fn update_write_refusal(&self, state: &State) {
        let reason = state.snapshot.has_failed.then(|| MISCONF.to_owned());
        self.node
            .set_write_error(PersistenceFailure::Snapshot, reason);
    }
}

impl Handler<Execute> for PersistenceActor {
    type Result = ();

    fn handle(&mut self, Execute(request): Execute, _: &mut Context<Self>) {
        let me = &mut *self.state();
        match request {
            PersistenceRequest::Reconfigure => me.reconfigure(),
            PersistenceRequest::Fsync => me.start_fsync(),
            PersistenceRequest::Reload { client } => {
                me.write_pending();
                me.shard.do_send(ReloadAof { client });
            }
            PersistenceRequest::CancelBackgroundSave => me.cancel_background_save(),
            PersistenceRequest::StartBackup | PersistenceRequest::SaveIfRequired => {
                me.run_due_jobs()
            }
            PersistenceRequest::SealBackup { client } => me.start_sealing(client),
            PersistenceRequest::RemoveBackup { client } => me.remove_backup(client),
            PersistenceRequest::Save { client } if me.saves.running.is_some() => {
                me.saves.waiting.push_back(client);
            }
            PersistenceRequest::Save { client } => me.start_snapshot(Reason::Client(client)),
            // Scheduled work starts once no other snapshot is running.
            PersistenceRequest::SaveInBackground => {
                me.node.persistence.lock().snapshot.is_scheduled = true;
                me.run_due_jobs();
            }
            PersistenceRequest::Rewrite => {
                me.node.persistence.lock().rewrite.is_scheduled = true;
                me.run_due_jobs();
            }
        }
    }
}

impl Handler<FinalSave> for PersistenceActor {
    type Result = ();

    fn handle(&mut self, FinalSave(reply_to): FinalSave, _: &mut Context<Self>) {
        let me = &mut *self.state();
        me.saves.final_save = Some(reply_to);
        match me.saves.running {
            Some(_) => me.cancel_snapshot(),
            None => me.start_snapshot(Reason::Shutdown),
        }
    }
}

impl Handler<SnapshotWritten> for PersistenceActor {
    type Result = ();

    fn handle(&mut self, message: SnapshotWritten, _: &mut Context<Self>) {
        let me = &mut *self.state();
        let SnapshotWritten {
            id,
            outcome,
            changes,
        } = message;
        if outcome.is_ok() && me.node.journal.has_pending_rotation() {
            // `write_pending` opens a rewrite's new incremental file. It may not have run yet if no client has written
            // since the rewrite started.
            me.write_pending();
        }
        let Some(running) = me.saves.running.take_if(|running| running.id == id) else {
            return;
        };
        match running.reason {
            // After FLUSHALL, the snapshot for SAVE or SHUTDOWN is started again at the end of this handler.
            Reason::Client(client) if running.is_superseded => me.saves.waiting.push_front(client),
            Reason::Background | Reason::Shutdown if running.is_superseded => {
                me.node.persistence.lock().snapshot.started = None;
            }
            // Cancelled by a shutdown or FLUSHALL, which is not a failure.
            Reason::Background if running.is_cancelled && outcome.is_err() => {
                me.node.persistence.lock().snapshot.started = None;
            }
            Reason::Rewrite(_) if running.is_cancelled => {
                // The file exists only if it was completed before the cancellation arrived.
                let _ = RealDisk.remove(&running.temporary);
                me.node.persistence.lock().rewrite.started = None;
                me.abandon_rewrite();
            }
            Reason::Rewrite(_) => me.on_base_written(outcome, &running.temporary),
            reason => {
                if outcome.is_ok() {
                    me.record_snapshot(id);
                }
                me.on_snapshot_done(reason, outcome, changes);
            }
        }
        if me.saves.running.is_some() {
            return;
        }
        if me.saves.final_save.is_some() {
            me.start_snapshot(Reason::Shutdown);
        } else if let Some(client) = me.saves.waiting.pop_front() {
            me.start_snapshot(Reason::Client(client));
        } else {
            me.run_due_jobs();
        }
    }
}
