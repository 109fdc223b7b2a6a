//! Schedules snapshots and handles their results.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use actix::{Context, Handler};
use almandine_catalog::params::Params;
use almandine_engine::execution::snapshot::Purpose;
use almandine_engine::node::PersistenceFailure;
use almandine_engine::node::effects::PersistenceRequest;
use almandine_engine::node::persistence::State;
use almandine_resources::moment::now_ms;
use almandine_storage::formats::aof::Log;
use almandine_storage::formats::disk::{Disk, RealDisk};
use tracing::{error, info};

use super::machine::{Facts, Reason, Running};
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
        let params = self.node.params();
        if self.machine.is_snapshot_awaited(&self.facts(&params)) {
            self.node.persistence.lock().may_postpone = false;
        }
        if self.is_stopping || self.machine.running().is_some() || self.start_backup() {
            return;
        }
        let params = self.node.params();
        let facts = self.facts(&params);
        let may_postpone = !self.machine.is_snapshot_awaited(&facts);
        self.step(|machine| machine.start_due(&facts));
        self.node.persistence.lock().may_postpone = may_postpone;
    }

    pub(super) fn facts<'a>(&self, params: &'a Params) -> Facts<'a> {
        let status = self.node.persistence.lock().clone();
        Facts {
            now: Instant::now(),
            params,
            aof_size: self.machine.files().map(Log::size),
            disk_full_since: self.disk_full_since,
            is_short_of_space: self.is_short_of_space,
            has_data: !self.node.lacks_dataset(),
            is_save_required: status.is_required_snapshot_due(params),
            is_at_save_point: self.node.persistence.is_due(&params.save, now_ms()),
            status,
        }
    }

    /// Returns whether a disconnected replica may return and need, for a partial resync, the incremental AOF files that
    /// a rewrite has unlinked (retired). Otherwise those files should be closed. If the process is killed with them
    /// open, the kernel frees their disk space before it closes the sockets, so peers notice the exit and fail over
    /// later.
    fn has_absent_replica(&self) -> bool {
        let replication = &self.node.replication;
        let view = self.node.cluster.as_ref().map(|it| it.cluster_view());
        let is_source = view
            .as_ref()
            .is_some_and(|view| view.counterpart().is_some())
            && !replication.is_replica();
        if is_source && replication.standby_state().is_none() {
            return true;
        }
        let is_complete = view.is_some_and(|view| {
            let shard = view.topology.member(view.myself).map(|it| it.shard);
            let members = shard.map_or(0, |it| view.topology.replicas(it).count());
            replication.is_replica() || replication.replicas().len() >= members
        });
        replication.expects_reconnect() && !is_complete
    }

    pub(super) fn start_snapshot(&mut self, reason: Reason, is_for_backup: bool) {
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
        self.space.start_snapshot(self.dataset_size());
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
        self.machine.started(Running {
            id,
            reason,
            temporary: request.temporary.clone(),
            is_cancelled: false,
            is_superseded: false,
            is_for_backup,
        });
        files.do_send(request);
    }

    /// Makes `SnapshotFileActor` stop writing the running snapshot.
    pub(super) fn interrupt_snapshot(&self) {
        if let (Some(running), Some(files)) = (self.machine.running(), &self.snapshot_files) {
            files.do_send(CancelSnapshotFile(running.id));
        }
    }

    /// Removes the running snapshot's temporary file at shutdown, even if it is still being written.
    pub(super) fn remove_temporary(&mut self) {
        if let Some(temporary) = self.machine.shut_down() {
            info!("Discarding the snapshot in progress");
            // The file may not exist yet, or may have been renamed.
            let _ = RealDisk.remove(&temporary);
        }
    }

    pub(super) fn on_snapshot_done(&mut self, reason: Reason, result: SnapshotWritten) {
        let succeeded = result.outcome.is_ok();
        if succeeded {
            self.record_snapshot(result.id);
        }
        if let (Ok(bytes), None) = (&result.outcome, self.machine.files()) {
            self.space.calibrate(*bytes);
        }
        match (result.outcome, reason) {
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
                (state.saved_ms, state.saved_changes) = (now_ms(), result.changes);
            }
        }
        match reason {
            Reason::Client(client) => self.shard.do_send(UnblockClient {
                client,
                reply: if succeeded { b"+OK\r\n" } else { b"-ERR\r\n" },
            }),
            Reason::Shutdown => {
                if let Some(final_save) = self.final_save.take() {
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
            PersistenceRequest::NoteSnapshot => {
                let params = me.node.params();
                let _ = me.note_snapshot(&params.dbfilename, None);
            }
            PersistenceRequest::Fsync => me.start_fsync(),
            PersistenceRequest::Reload { client } => {
                me.write_pending();
                me.shard.do_send(ReloadAof { client });
            }
            PersistenceRequest::CancelBackgroundSave => me.cancel_background_save(),
            PersistenceRequest::CancelSave { client } => me.cancel_save(client),
            PersistenceRequest::StartBackup | PersistenceRequest::SaveIfRequired => {
                me.run_due_jobs()
            }
            PersistenceRequest::SealBackup { client } => me.start_sealing(client),
            PersistenceRequest::RemoveBackup { client } => me.remove_backup(client),
            PersistenceRequest::Save { client } => me.step(|machine| machine.save(client)),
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
        me.final_save = Some(reply_to);
        me.step(|machine| machine.cancel().or_else(|| machine.start_next(true)));
    }
}

impl Handler<SnapshotWritten> for PersistenceActor {
    type Result = ();

    fn handle(&mut self, message: SnapshotWritten, _: &mut Context<Self>) {
        let me = &mut *self.state();
        if message.outcome.is_ok() && me.node.journal.has_pending_rotation() {
            // `write_pending` opens a rewrite's new incremental file. It may not have run yet if no client has written
            // since the rewrite started.
            me.write_pending();
        }
        if me.machine.running().is_some_and(|job| job.id == message.id) {
            me.step(|machine| machine.written(message));
            let needs_final_save = me.final_save.is_some();
            me.step(|machine| machine.start_next(needs_final_save));
        }
    }
}
