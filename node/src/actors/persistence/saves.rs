//! Schedules snapshots and handles their results.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::time::Duration;

use actix::{Context, Handler, Recipient};
use almandine_catalog::params::Params;
use almandine_engine::node::Cause;
use almandine_engine::node::orders::FileOrder;
use almandine_engine::process::moment::now_ms;
use almandine_engine::shard::snapshot::Purpose;
use almandine_storage::aof::BaseForm;
use almandine_storage::disk::{Disk, RealDisk};
use tracing::{error, info};

use super::messages::{CarryOut, SaveForEnd, SavedForEnd, SnapshotWritten};
use super::snapshot_file::{CancelSnapshotFile, WriteSnapshot};
use super::{Persistence, PersistenceActor};
use crate::actors::shard::messages::{AnswerWaiter, ReloadLog};

/// The interval between checks of save points and AOF growth.
pub(super) const LOOK: Duration = Duration::from_millis(250);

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
    end: Option<Recipient<SavedForEnd>>,
}

/// A snapshot that is being taken.
pub(super) struct Running {
    pub(super) id: u64,
    pub(super) reason: Reason,
    pub(super) temporary: PathBuf,
    pub(super) is_given_up: bool,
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
    End,
    Rewrite(BaseForm),
}

/// Returns the name under which a snapshot is written until it is complete. It contains `dbfilename`, because processes in different
/// containers can share a directory and a process ID.
pub(super) fn temporary_snapshot(params: &Params) -> PathBuf {
    PathBuf::from(format!("temp-{}-{}", std::process::id(), params.dbfilename))
}

impl Persistence {
    /// Starts any backup, rewrite or save that is due. Called every [`CHECK_INTERVAL`].
    pub(super) fn look_after_files(&mut self) {
        self.follow_appendonly();
        self.remove_old_backup();
        if !self.misses_replica() {
            self.node.journal.close_retired_files();
        }
        if self.saves.running.is_some() || self.begin_backup() {
            return;
        }
        let (rewrites, saves, is_backed_up) = {
            let state = self.node.saving.lock();
            let is_backed_up = state.backup.needs_log();
            (
                state.rewrite.is_scheduled,
                state.snapshot.is_scheduled,
                is_backed_up,
            )
        };
        let params = self.node.params();
        // Automatic snapshots wait for the dataset, because the shard would refuse them.
        let has_data = !self.node.lacks_dataset();
        let is_log_due = has_data && (self.wants_log() || self.has_grown());
        if !is_backed_up && (rewrites || is_log_due) {
            self.begin_snapshot(Reason::Rewrite(self.base_form()));
        } else if saves {
            self.begin_snapshot(Reason::Background);
        } else if has_data && self.node.saving.is_due(&params.save, now_ms()) {
            info!("a save point is reached. Saving...");
            self.begin_snapshot(Reason::Background);
        }
    }

    /// Returns whether a disconnected replica may need the incremental files that a rewrite has removed. They are kept
    /// open only if so: the kernel frees them before it closes the sockets of a killed process, which delays the
    /// failover.
    fn misses_replica(&self) -> bool {
        let replication = &self.node.replication;
        let view = self.node.cluster.as_ref().map(|it| it.cluster_view());
        let is_complete = view.is_some_and(|view| {
            let shard = view.topology.member(view.myself).map(|it| it.shard);
            let members = shard.map_or(0, |it| view.topology.replicas(it).count());
            replication.is_replica() || replication.replicas().len() >= members
        });
        replication.expects_return() && !is_complete
    }

    pub(super) fn begin_snapshot(&mut self, reason: Reason) {
        let Some(files) = self.snapshot_files.clone() else {
            return;
        };
        let (id, params) = (self.node.next_snapshot(), self.node.params());
        let order = match reason {
            Reason::Rewrite(form) => match self.base_order(id, form) {
                Ok(order) => order,
                Err(error) => return self.rewrite_failed(&error),
            },
            _ => WriteSnapshot {
                id,
                purpose: Purpose::File,
                temporary: temporary_snapshot(&params),
                name: Some(PathBuf::from(&params.dbfilename)),
                syncs_by_steps: params.rdb_save_incremental_fsync,
            },
        };
        let mut state = self.node.saving.lock();
        match reason {
            Reason::Rewrite(_) => state.rewrite.begin(),
            _ => state.snapshot.begin(),
        }
        drop(state);
        match reason {
            Reason::Background => info!("Background saving started"),
            Reason::Rewrite(_) => info!("Background append only file rewriting started"),
            Reason::End => info!("Saving the final RDB snapshot before exiting."),
            Reason::Client(_) => {}
        }
        self.saves.running = Some(Running {
            id,
            reason,
            temporary: order.temporary.clone(),
            is_given_up: false,
            is_superseded: false,
            is_for_backup: false,
        });
        files.do_send(order);
    }

    /// Cancels the running snapshot without counting it as a failure.
    pub(super) fn give_up_snapshot(&mut self) {
        if let Some(running) = &mut self.saves.running {
            running.is_given_up = true;
        }
        self.break_snapshot_off();
    }

    /// Makes `SnapshotFileActor` stop writing the running snapshot.
    pub(super) fn break_snapshot_off(&self) {
        if let (Some(running), Some(files)) = (&self.saves.running, &self.snapshot_files) {
            files.do_send(CancelSnapshotFile(running.id));
        }
    }

    /// Removes the running snapshot's temporary file at shutdown, even if it is still being written.
    pub(super) fn remove_temporary(&mut self) {
        if let Some(running) = self.saves.running.take() {
            info!("There is a snapshot being written. It is given up.");
            // The file may not exist yet, or may have been renamed.
            let _ = RealDisk.remove(&running.temporary);
        }
    }

    fn snapshot_ended(
        &mut self,
        reason: Reason,
        outcome: Result<u64, std::io::Error>,
        changes: u64,
    ) {
        let is_done = outcome.is_ok();
        {
            let mut state = self.node.saving.lock();
            state.snapshot.end(is_done);
            if is_done {
                (state.saved_ms, state.saved_changes) = (now_ms(), changes);
            }
        }
        match (outcome, reason) {
            (Ok(bytes), Reason::Background) => {
                info!(bytes, "Background saving terminated with success")
            }
            (Ok(bytes), _) => info!(bytes, "DB saved on disk"),
            (Err(error), Reason::Background) => error!(%error, "Background saving error"),
            (Err(error), _) => error!(%error, "Error trying to save the DB"),
        }
        self.refuse_or_not();
        match reason {
            Reason::Client(client) => self.shard.do_send(AnswerWaiter {
                client,
                answer: if is_done { b"+OK\r\n" } else { b"-ERR\r\n" },
            }),
            Reason::End => {
                if let Some(end) = self.saves.end.take() {
                    end.do_send(SavedForEnd(is_done));
                }
            }
            Reason::Background | Reason::Rewrite(_) => {}
        }
    }

    /// Refuses or allows writes according to the last snapshot's result and `stop-writes-on-bgsave-error`.
    pub(super) fn refuse_or_not(&self) {
        let params = self.node.params();
        let has_failed = self.node.saving.lock().snapshot.has_failed;
        let refuses = has_failed && params.stop_writes_on_bgsave_error && !params.save.is_empty();
        let reason = refuses.then(|| MISCONF.to_owned());
        self.node.refuse_writes(Cause::Snapshot, reason);
    }
}

impl Handler<CarryOut> for PersistenceActor {
    type Result = ();

    fn handle(&mut self, CarryOut(order): CarryOut, _: &mut Context<Self>) {
        let me = &mut *self.state();
        match order {
            FileOrder::Reconfigure => me.reconfigure(),
            FileOrder::Reload { client } => {
                me.write_down();
                me.shard.do_send(ReloadLog { client });
            }
            FileOrder::CancelBackgroundSave => me.cancel_background_save(),
            FileOrder::BeginBackup => me.look_after_files(),
            FileOrder::SealBackup { client } => me.begin_sealing(client),
            FileOrder::RemoveBackup { client } => me.remove_backup(client),
            FileOrder::Save { client } if me.saves.running.is_some() => {
                me.saves.waiting.push_back(client);
            }
            FileOrder::Save { client } => me.begin_snapshot(Reason::Client(client)),
            // Scheduled work starts once no other snapshot is running.
            FileOrder::SaveInBackground => {
                me.node.saving.lock().snapshot.is_scheduled = true;
                me.look_after_files();
            }
            FileOrder::Rewrite => {
                me.node.saving.lock().rewrite.is_scheduled = true;
                me.look_after_files();
            }
        }
    }
}

impl Handler<SaveForEnd> for PersistenceActor {
    type Result = ();

    fn handle(&mut self, SaveForEnd(tell): SaveForEnd, _: &mut Context<Self>) {
        let me = &mut *self.state();
        me.saves.end = Some(tell);
        match me.saves.running {
            Some(_) => me.give_up_snapshot(),
            None => me.begin_snapshot(Reason::End),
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
        if outcome.is_ok() {
            // Without writes since a rewrite started, its incremental file has not been opened yet.
            me.write_down();
        }
        let Some(running) = me.saves.running.take_if(|running| running.id == id) else {
            return;
        };
        match running.reason {
            // SAVE and SHUTDOWN start over, below.
            Reason::Client(client) if running.is_superseded => me.saves.waiting.push_front(client),
            Reason::Background | Reason::End if running.is_superseded => {
                me.node.saving.lock().snapshot.began = None;
            }
            // Cancelled by a shutdown or FLUSHALL, which is not a failure.
            Reason::Background if running.is_given_up && outcome.is_err() => {
                me.node.saving.lock().snapshot.began = None;
            }
            Reason::Rewrite(_) if running.is_given_up => {
                // The file exists only if it was completed before the cancellation arrived.
                let _ = RealDisk.remove(&running.temporary);
                me.node.saving.lock().rewrite.began = None;
                me.forget_rewrite();
            }
            Reason::Rewrite(_) => me.base_ended(outcome),
            reason => me.snapshot_ended(reason, outcome, changes),
        }
        if me.saves.running.is_some() {
            return;
        }
        if me.saves.end.is_some() {
            me.begin_snapshot(Reason::End);
        } else if let Some(client) = me.saves.waiting.pop_front() {
            me.begin_snapshot(Reason::Client(client));
        } else {
            me.look_after_files();
        }
    }
}
