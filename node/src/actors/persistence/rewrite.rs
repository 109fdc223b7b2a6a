//! AOF rewrites. A snapshot becomes the new base, and concurrent writes go to a new incremental file.
//!
//! ```text
//!   request ──▶ the snapshot's offset is marked in the journal ──▶ a new incremental file starts there
//!                    │
//!                    └──▶ snapshot in a temporary file ──▶ when complete, it becomes the base and old files are removed
//! ```

use std::io;
use std::path::{Path, PathBuf};

use almandine_engine::execution::loader::known_snapshot;
use almandine_engine::execution::snapshot::Purpose;
use almandine_engine::node::PersistenceFailure;
use almandine_engine::node::file_locks::{BACKUP_AOF_NAME, DataFile};
use almandine_platform::fs::is_volume_full;
use almandine_storage::formats::aof::{
    BaseFormat, Log, LogError, Rewrite, StartPosition, temporary_base,
};
use almandine_storage::formats::disk::{Disk, RealDisk};
use tracing::{error, info, warn};

use super::aof_state::AofPurpose;
use super::lapse::Lapse;
use super::machine::{Machine, Reason};
use super::replace::publish_files;
use super::snapshot_file::WriteSnapshot;
use super::{Persistence, fatal, source_text};

impl Persistence {
    /// Builds the snapshot request for a new base.
    pub(super) fn base_request(&self, id: u64, format: BaseFormat) -> io::Result<WriteSnapshot> {
        let params = self.node.params();
        let dir = Path::new(&params.appenddirname);
        RealDisk.create_dir(dir)?;
        Ok(WriteSnapshot {
            id,
            purpose: Purpose::Base(format),
            temporary: temporary_base(dir, &params.appendfilename),
            name: None,
            incremental_fsync: params.aof_rewrite_incremental_fsync,
        })
    }

    /// Switches to a new incremental file when the writer reaches a rotation point in the journal.
    pub(super) fn rotate(&mut self, start: StartPosition) {
        if self.is_stopping {
            return self.mark_end(start);
        }
        if let Some(client) = self.sealing_client.take() {
            return self.seal(start, client);
        }
        let running = self.machine.running();
        let running = running.filter(|running| !running.is_cancelled);
        let running = running.map(|running| (running.reason, running.temporary.clone()));
        let Some((Reason::Rewrite(format), temporary)) = running else {
            // The rewrite was cancelled before this point. Without an AOF, the journal must stop buffering.
            return self.publish_aof();
        };
        let started = match self.machine.files_mut() {
            Some(aof) => {
                aof.sync().unwrap_or_else(|error| fatal(&error));
                aof.begin_rewrite(start, format)
            }
            None => self.create_aof(start, format),
        };
        match started {
            Ok(mut rewrite) => {
                // Use the path that the snapshot is already being written to. The default one differs if this AOF is a
                // temporary one for a backup.
                rewrite.temporary = temporary;
                self.rewrite = Some(rewrite);
                self.space.start_snapshot(self.dataset_size());
                publish_files(&self.node, self.machine.files());
            }
            Err(error) if error.is_fatal() => fatal(&error),
            Err(error) => {
                let cause = source_text(&error);
                error!(%error, cause, "Cannot start the AOF rewrite");
                self.publish_aof();
                self.interrupt_snapshot();
            }
        }
    }

    fn create_aof(
        &mut self,
        start: StartPosition,
        format: BaseFormat,
    ) -> Result<Rewrite, LogError> {
        let params = self.node.params();
        let dir = PathBuf::from(&params.appenddirname);
        let name = self.aof_name(&params);
        let (purpose, file) = match name == BACKUP_AOF_NAME {
            true => (AofPurpose::Backup, DataFile::BackupAof),
            false => (AofPurpose::Appendonly, DataFile::Aof),
        };
        let locked = self.node.file_locks.acquire(file, &params);
        locked.map_err(|error| LogError::Io("lock", dir.join(&name), io::Error::other(error)))?;
        if let (DataFile::Aof, Some(lapse)) = (file, self.machine.lapse_mut()) {
            lapse.give_up(&params);
        }
        let (mut aof, rewrite) = Log::start_fresh(&RealDisk, &dir, &name, start, format)?;
        aof.set_coverage(self.coverage())?;
        aof.set_snapshot(known_snapshot(&params.dbfilename, None, start.offset))?;
        self.step(|machine| machine.aof_created(aof, purpose));
        // The new manifest has no replication IDs yet.
        self.saved_id_changes = None;
        Ok(rewrite)
    }

    /// Completes or fails a rewrite once its snapshot has finished.
    pub(super) fn on_base_written(&mut self, outcome: io::Result<u64>, temporary: &Path) {
        match outcome {
            Ok(size) => self.space.calibrate(size),
            Err(error) => {
                if is_volume_full(&error) {
                    self.record_base_too_large(&error);
                }
                return self.rewrite_failed(&error);
            }
        }
        // While a rotation is pending, the open increment belongs to an earlier attempt and overlaps with this base.
        let rewrite = self
            .rewrite
            .take()
            .filter(|_| !self.node.journal.has_pending_rotation());
        let (Some(rewrite), Some(aof)) = (rewrite, self.machine.files_mut()) else {
            // Best effort: the next start removes it otherwise.
            let _ = RealDisk.remove(temporary);
            return self.rewrite_failed(&io::Error::other("cannot open a new incremental file"));
        };
        if let Err(error) = aof.finish_rewrite(&rewrite) {
            if error.is_fatal() {
                fatal(&error);
            }
            let message = format!("{error}: {}", source_text(&error).unwrap_or_default());
            return self.rewrite_failed(&io::Error::other(message));
        }
        let size = aof.size();
        remove_obsolete_files(aof);
        self.node.journal.set_dataset_unstored(false);
        publish_files(&self.node, self.machine.files());
        self.release_space();
        info!(bytes = size, "Background AOF rewrite finished successfully");
        let (node, was_open) = (self.node.clone(), self.machine.aof().is_open());
        // The lock makes INFO show the new base and the end of the rewrite together.
        let mut state = node.persistence.lock();
        self.step(|machine| machine.base_installed(size));
        if !was_open && self.machine.aof().is_open() {
            self.clear_rebuild_error();
        }
        state.rewrite.finish(true);
        drop(state);
        // A client that sees the backup advance must also see that the rewrite has finished.
        self.link_base();
        self.apply_appendonly();
    }

    pub(super) fn rewrite_failed(&mut self, error: &io::Error) {
        error!(%error, "Background AOF rewrite terminated with error");
        self.fail_backup(&error.to_string());
        self.node.persistence.lock().rewrite.finish(false);
        self.abandon_rewrite();
    }

    /// Cleans up after a rewrite that produced no base. Its incremental file remains part of an existing AOF.
    pub(super) fn abandon_rewrite(&mut self) {
        self.fail_backup("the snapshot was cancelled");
        self.rewrite = None;
        self.release_space();
        self.step(Machine::rewrite_abandoned);
        if !self.machine.has_base() {
            self.remove_temporary_aof();
        }
        publish_files(&self.node, self.machine.files());
    }

    fn release_space(&mut self) {
        self.space.reset();
        self.is_short_of_space = false;
    }

    /// Lifts the refusal of writes that discarding the AOF has imposed.
    fn clear_rebuild_error(&self) {
        if self.disk_full_since.is_none() {
            self.node.set_write_error(PersistenceFailure::Aof, None);
        }
    }

    /// Records that `dbfilename` now holds the snapshot `id`.
    pub(super) fn record_snapshot(&mut self, id: u64) {
        if let Some(lapse) = self.machine.lapse_mut() {
            lapse.record_snapshot(id, &self.node.params());
        }
    }

    /// Records in the manifest that the AOF is at least as new as the snapshot file `name`, and as the file `next` that is
    /// about to replace it. After an error, the next change of the manifest records it.
    pub(super) fn note_snapshot(&mut self, name: &str, next: Option<&Path>) -> io::Result<()> {
        // A save under another name, such as a manual backup, leaves the recorded file as it is.
        let is_of_aof = |aof: &&mut Log<RealDisk>| {
            let known = aof.manifest().snapshot.as_ref();
            known.is_none_or(|it| it.name == name)
        };
        let Some(aof) = self.machine.files_mut().filter(is_of_aof) else {
            return Ok(());
        };
        match aof.set_snapshot(known_snapshot(name, next, self.node.journal.offset())) {
            Ok(()) => Ok(()),
            Err(error) if error.is_fatal() => fatal(&error),
            Err(LogError::Io(_, _, cause)) => Err(cause),
            Err(error) => Err(io::Error::other(error)),
        }
    }

    /// Closes the AOF if `appendonly` has been turned off. Called before any snapshot starts, because the notice of a
    /// CONFIG SET goes through `ConfigActor` and may arrive after the client's next command, such as BGREWRITEAOF.
    pub(super) fn apply_appendonly(&mut self) {
        if self.node.params().appendonly {
            if self.has_temporary_aof() {
                self.fail_backup("appendonly was enabled during the backup");
                self.release_aof();
            }
        } else if self.machine.has_base() && !self.backup_needs_aof() {
            self.release_aof();
        } else if self.machine.files().is_none() {
            self.clear_rebuild_error();
        }
    }

    /// Flushes and closes the AOF, leaving its files on disk.
    pub(super) fn close_aof(&mut self) {
        self.remove_synced_record();
        self.write_pending();
        if let Some(aof) = self.machine.files_mut().filter(|it| it.is_prepared()) {
            aof.finish_file().unwrap_or_else(|error| fatal(&error));
        }
        if self.disk_full_since.take().is_some() {
            warn!("Closing the AOF without the writes that did not fit on the disk");
            self.buffer.clear();
            self.node.journal.set_disk_full(false);
            self.node.set_write_error(PersistenceFailure::Aof, None);
        }
        if self.machine.new_base().is_some() {
            self.step(Machine::cancel);
        }
        info!("AOF closed");
        self.rewrite = None;
        self.held_since = None;
        self.release_space();
        publish_files(&self.node, None);
        let node = self.node.clone();
        // The manifest is marked before any reply stops waiting for the AOF.
        let start_lapse = || {
            let mut lapse = Lapse::new(node.next_snapshot_id());
            lapse.give_up(&node.params());
            lapse
        };
        self.step(|machine| machine.aof_closed(start_lapse));
    }
}

/// Removes obsolete AOF files. A failure is retried after the next rewrite.
pub(super) fn remove_obsolete_files(aof: &mut Log<RealDisk>) {
    if let Err(error) = aof.remove_history() {
        if error.is_fatal() {
            fatal(&error);
        }
        let cause = source_text(&error);
        warn!(%error, cause, "Cannot remove obsolete AOF files");
    }
}
