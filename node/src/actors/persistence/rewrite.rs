//! AOF rewrites. A snapshot becomes the new base, and concurrent writes go to a new incremental file.
//!
//! ```text
//!   request ──▶ the shard marks the snapshot's offset in the journal ──▶ the writer rotates to a new incremental file there
//!                    │
//!                    └──▶ snapshot in a temporary file ──▶ when complete, it becomes the base and old files are removed
//! ```

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use almandine_engine::node::Cause;
use almandine_engine::node::file_locks::{BACKUP_LOG_NAME, DataFile};
use almandine_engine::node::saving::{Job, LogState};
use almandine_engine::shard::snapshot::Purpose;
use almandine_storage::aof::{BaseForm, Beginning, Log, LogError, Rewrite, temporary_base};
use almandine_storage::disk::{Disk, RealDisk};
use tracing::{error, info, warn};

use super::replace::show_files;
use super::saves::Reason;
use super::snapshot_file::WriteSnapshot;
use super::{Persistence, give_up, reason};

/// Consecutive failures after which automatic rewrites back off, starting at one minute.
const FAILURES_MAX: u64 = 3;
/// The delay before retrying a failed attempt to create the AOF.
const RETRY: Duration = Duration::from_secs(5);
/// The longest backoff between automatic rewrites.
const PAUSE_MAX: Duration = Duration::from_secs(3600);

impl Persistence {
    /// Builds the snapshot request for a new base.
    pub(super) fn base_order(&self, id: u64, form: BaseForm) -> io::Result<WriteSnapshot> {
        let params = self.node.params();
        let dir = Path::new(&params.appenddirname);
        RealDisk.make_dir(dir)?;
        Ok(WriteSnapshot {
            id,
            purpose: Purpose::Base(form),
            temporary: temporary_base(dir, &params.appendfilename),
            name: None,
            syncs_by_steps: params.aof_rewrite_incremental_fsync,
        })
    }

    pub(super) fn base_form(&self) -> BaseForm {
        match self.node.params().aof_use_rdb_preamble {
            true => BaseForm::Rdb,
            false => BaseForm::Requests,
        }
    }

    /// Returns whether the AOF has grown enough for an automatic rewrite.
    pub(super) fn has_grown(&self) -> bool {
        let params = self.node.params();
        let Some(log) = self.log.as_ref().filter(|_| self.stuck.is_none()) else {
            return false;
        };
        let (size, percentage) = (log.size(), u64::from(params.auto_aof_rewrite_percentage));
        if percentage == 0 || size < params.auto_aof_rewrite_min_size.max(1) {
            return false;
        }
        let state = self.node.saving.lock();
        let base = state.log.map_or(0, |log| log.base_size).max(1);
        let growth = u128::from(size) * 100 / u128::from(base);
        growth >= u128::from(percentage) + 100 && !pauses(&state.rewrite)
    }

    /// Switches to a new incremental file when the writer reaches a rotation point in the journal.
    pub(super) fn begin_increment(&mut self, beginning: Beginning) {
        if let Some(client) = self.sealing.take() {
            return self.seal(beginning, client);
        }
        let running = self.saves.running.as_ref();
        let running = running.filter(|running| !running.is_given_up);
        let running = running.map(|running| (running.reason, running.temporary.clone()));
        let Some((Reason::Rewrite(form), temporary)) = running else {
            // The rewrite was cancelled before this point.
            return self.without_new_log();
        };
        let begun = match &mut self.log {
            Some(log) => {
                if let Err(error) = log.sync() {
                    give_up(&error);
                }
                log.begin_rewrite(beginning, form)
            }
            None => self.open_anew(beginning, form),
        };
        match begun {
            Ok(mut rewrite) => {
                // The snapshot was named before it was known whether this AOF is a temporary one for a backup.
                rewrite.temporary = temporary;
                self.rewrite = Some(rewrite);
                show_files(&self.node, self.log.as_ref());
            }
            Err(error) if error.is_final() => give_up(&error),
            Err(error) => {
                let cause = reason(&error);
                error!(%error, cause, "the append-only file cannot be written anew");
                self.without_new_log();
                self.break_snapshot_off();
            }
        }
    }

    fn open_anew(&mut self, beginning: Beginning, form: BaseForm) -> Result<Rewrite, LogError> {
        let params = self.node.params();
        let dir = PathBuf::from(&params.appenddirname);
        let name = self.log_name(&params);
        let file = match name == BACKUP_LOG_NAME {
            true => DataFile::BackupLog,
            false => DataFile::Log,
        };
        let locked = self.node.file_locks.acquire(file, &params);
        locked.map_err(|error| LogError::Io("lock", dir.join(&name), io::Error::other(error)))?;
        let (log, rewrite) = Log::begin_anew(&RealDisk, &dir, &name, beginning, form)?;
        self.log = Some(log);
        // The new manifest has no replication IDs yet.
        self.terms = None;
        Ok(rewrite)
    }

    /// Completes or fails a rewrite once its snapshot has finished.
    pub(super) fn base_ended(&mut self, outcome: io::Result<u64>) {
        if let Err(error) = outcome {
            return self.rewrite_failed(&error);
        }
        let (Some(rewrite), Some(log)) = (self.rewrite.take(), &mut self.log) else {
            return self.rewrite_failed(&io::Error::other("no increment could be begun"));
        };
        if let Err(error) = log.finish_rewrite(&rewrite) {
            if error.is_final() {
                give_up(&error);
            }
            let said = format!("{error}: {}", reason(&error).unwrap_or_default());
            return self.rewrite_failed(&io::Error::other(said));
        }
        let size = log.size();
        remove_history(log);
        show_files(&self.node, self.log.as_ref());
        self.keep_base();
        let mut state = self.node.saving.lock();
        state.rewrite.end(true);
        state.log = Some(LogState {
            size,
            base_size: size,
            is_stuck: self.stuck.is_some(),
        });
        drop(state);
        info!(bytes = size, "Background AOF rewrite finished successfully");
        self.follow_appendonly();
    }

    pub(super) fn rewrite_failed(&mut self, error: &io::Error) {
        error!(%error, "Background AOF rewrite terminated with error");
        self.fail_backup(&error.to_string());
        self.node.saving.lock().rewrite.end(false);
        self.forget_rewrite();
    }

    /// Cleans up after a rewrite that produced no base. Its incremental file remains part of an existing AOF.
    pub(super) fn forget_rewrite(&mut self) {
        self.fail_backup("its snapshot was given up");
        self.rewrite = None;
        if !self.has_base() {
            // The writes since the rotation have no base.
            self.log = None;
            self.remove_borrowed_files();
        }
        show_files(&self.node, self.log.as_ref());
        self.without_new_log();
        self.gates.tell();
    }

    fn without_new_log(&self) {
        if self.log.is_none() {
            self.node.journal.set_written(false);
        }
    }

    /// Returns whether the AOF is complete. One that is enabled at run time is complete only after its first rewrite.
    pub(super) fn has_base(&self) -> bool {
        self.node.saving.lock().log.is_some()
    }

    /// Returns whether the AOF is enabled but missing, and an attempt to create it is due.
    pub(super) fn wants_log(&self) -> bool {
        let state = self.node.saving.lock();
        let may_try = |ended: Instant| ended.elapsed() > RETRY;
        let is_missing = state.log.is_none() && self.node.params().appendonly;
        is_missing && (state.rewrite.failures == 0 || state.rewrite.ended.is_none_or(may_try))
    }

    /// Closes the AOF if `appendonly` has been turned off. Called before any snapshot starts, because the notification
    /// goes through `ConfigActor` and the client's next command may overtake it.
    pub(super) fn follow_appendonly(&mut self) {
        if self.node.params().appendonly {
            if self.has_borrowed_log() {
                self.fail_backup("appendonly was switched on meanwhile");
                self.release_log();
            }
        } else if self.has_base() && !self.is_backed_up() {
            self.release_log();
        }
    }

    /// Flushes and closes the AOF, leaving its files on disk.
    pub(super) fn end_log(&mut self) {
        self.write_down();
        if let Some(log) = &mut self.log
            && let Err(error) = log.sync()
        {
            give_up(&error);
        }
        if self.stuck.take().is_some() {
            warn!("what the disk had no room for is not in the append-only file, which ends");
            self.buffer.clear();
            self.node.journal.set_stuck(false);
            self.node.refuse_writes(Cause::Log, None);
        }
        let running = self.saves.running.as_ref();
        if running.is_some_and(|running| matches!(running.reason, Reason::Rewrite(_))) {
            self.give_up_snapshot();
        }
        info!("the append-only file ends");
        self.rewrite = None;
        self.log = None;
        show_files(&self.node, None);
        self.node.saving.lock().log = None;
        self.node.journal.set_written(false);
        self.gates.tell();
    }
}

/// Removes obsolete AOF files. A failure is retried after the next rewrite.
pub(super) fn remove_history(log: &mut Log<RealDisk>) {
    if let Err(error) = log.remove_history() {
        if error.is_final() {
            give_up(&error);
        }
        let cause = reason(&error);
        warn!(%error, cause, "files that do not count any more remain");
    }
}

/// Returns whether rewrites are backing off after repeated failures: 1, 2, 4, ... minutes, as in Redis.
fn pauses(rewrite: &Job) -> bool {
    let Some(beyond) = rewrite.failures.checked_sub(FAILURES_MAX) else {
        return false;
    };
    let minutes = 1_u64 << beyond.min(6);
    let pause = Duration::from_secs(60 * minutes).min(PAUSE_MAX);
    rewrite.ended.is_some_and(|ended| ended.elapsed() < pause)
}
