//! BACKUP: a point-in-time copy of the AOF, hard-linked into a separate directory.
//!
//! ```text
//!   START   rewrite the AOF ──▶ link its base                     no further rewrite runs until SEAL
//!   SEAL    rotate to a new incremental file ──▶ link the earlier ones and write a manifest
//! ```
//!
//! With `appendonly no`, a temporary AOF exists for the duration of the backup. It has a different name so that it is
//! never loaded at startup, even after a crash.

use std::path::{Path, PathBuf};
use std::{fs, io};

use almandine_catalog::params::Params;
use almandine_engine::node::file_locks::{BACKUP_LOG_NAME, DataFile};
use almandine_engine::node::saving::{Backup, Stage};
use almandine_engine::process::moment::now_ms;
use almandine_storage::aof::{Beginning, LogError, Manifest};
use almandine_storage::disk::{Disk, DiskDir, DiskFile, RealDisk};
use tracing::{error, info, warn};

use super::replace::show_files;
use super::saves::Reason;
use super::{Persistence, give_up, reason};
use crate::actors::shard::messages::{AnswerWaiter, CutLog};

const FAILED: &[u8] = b"-ERR The backup has failed, BACKUP STATUS says why\r\n";

impl Persistence {
    /// Starts the snapshot of a pending backup, and returns `false` if there is none. This depends only on the backup's
    /// stage: a scheduled rewrite could outlive an ABORT and leave files that a restart would load.
    pub(super) fn begin_backup(&mut self) -> bool {
        if !self.move_on(Stage::Pending, Stage::Snapshotting, Vec::new()) {
            return false;
        }
        if !self.has_borrowed_log() {
            self.remove_borrowed_files();
        }
        self.begin_snapshot(Reason::Rewrite(self.base_form()));
        if let Some(running) = &mut self.saves.running {
            running.is_for_backup = true;
        }
        true
    }

    /// Links the new AOF base into the backup that is waiting for it, if any.
    pub(super) fn keep_base(&mut self) {
        let Some(log) = self
            .log
            .as_ref()
            .filter(|_| self.stage() == Stage::Snapshotting)
        else {
            return;
        };
        let base = log.manifest().base.iter().map(|base| log.path_of(base));
        let linked = self.link(base.collect());
        match linked {
            Ok(files) => {
                // If the backup was aborted in the meantime, a request to remove the files is already queued.
                self.move_on(Stage::Snapshotting, Stage::Incrementing, files);
            }
            Err(error) => self.fail_backup(&error.to_string()),
        }
    }

    /// Advances the backup to the next stage and adds `files`. Returns `false` if a client has aborted it, which can
    /// happen at any time.
    fn move_on(&self, from: Stage, to: Stage, files: Vec<PathBuf>) -> bool {
        let backup = &mut self.node.saving.lock().backup;
        if backup.stage != from {
            return false;
        }
        backup.stage = to;
        backup.files.extend(files);
        if to == Stage::Sealed {
            backup.ended_s = now_ms() / 1000;
        }
        true
    }

    /// Returns whether a backup needs the AOF to stay open and not be rewritten.
    pub(super) fn is_backed_up(&self) -> bool {
        self.node.saving.lock().backup.needs_log()
    }

    pub(super) fn begin_sealing(&mut self, client: u64) {
        if self.stage() != Stage::Sealing || self.log.is_none() {
            return self.answer(client, FAILED);
        }
        self.sealing = Some(client);
        self.shard.do_send(CutLog);
    }

    /// Completes the backup when the writer reaches the offset of BACKUP SEAL.
    pub(super) fn seal(&mut self, beginning: Beginning, client: u64) {
        let begun = match &mut self.log {
            Some(log) => log
                .begin_increment(beginning)
                .map(|_| log.manifest().clone()),
            None => return self.answer(client, FAILED),
        };
        show_files(&self.node, self.log.as_ref());
        let sealed = match begun {
            Ok(manifest) => self.link_increments(manifest),
            Err(error) if error.is_final() => give_up(&error),
            Err(error) => Err(io::Error::other(said(&error))),
        };
        match sealed.map(|files| self.move_on(Stage::Sealing, Stage::Sealed, files)) {
            Ok(true) => {
                info!("the backup is whole");
                self.answer(client, b"+OK\r\n");
            }
            // The backup was aborted in the meantime, so remove the files that were just linked.
            Ok(false) => {
                self.remove_files();
                self.answer(client, FAILED);
            }
            Err(error) => {
                self.fail_backup(&error.to_string());
                self.answer(client, FAILED);
            }
        }
        self.release_log();
    }

    /// Links all incremental files except the newly opened one, and writes the manifest.
    fn link_increments(&self, mut manifest: Manifest) -> io::Result<Vec<PathBuf>> {
        manifest.increments.pop();
        manifest.history.clear();
        let params = self.node.params();
        let from = Path::new(&params.appenddirname);
        let increments = manifest.increments.iter();
        let mut files = self.link(increments.map(|one| from.join(&one.file)).collect())?;
        let dir = Path::new(&params.backupdirname);
        let path = dir.join(format!("{}.manifest", params.appendfilename));
        let file = RealDisk.create(&path)?;
        file.write_all(manifest.print().as_bytes())?;
        file.sync()?;
        RealDisk.open_dir(dir)?.sync_names()?;
        files.push(std::path::absolute(path)?);
        Ok(files)
    }

    /// Hard-links files into the backup directory and returns their new paths.
    fn link(&self, files: Vec<PathBuf>) -> io::Result<Vec<PathBuf>> {
        let params = self.node.params();
        let dir = Path::new(&params.backupdirname);
        RealDisk.make_dir(dir)?;
        let mut linked = Vec::new();
        for file in files {
            let target = dir.join(file.file_name().unwrap_or_default());
            fs::hard_link(&file, &target)?;
            linked.push(std::path::absolute(target)?);
        }
        RealDisk.open_dir(dir)?.sync_names()?;
        Ok(linked)
    }

    /// Marks the running backup, if any, as failed.
    pub(super) fn fail_backup(&mut self, why: &str) {
        let mut state = self.node.saving.lock();
        if !state.backup.is_under_way() || state.backup.stage == Stage::Pending {
            return;
        }
        error!(why, "the backup has failed");
        state.backup.fail(why);
        drop(state);
        if let Some(client) = self.sealing.take() {
            self.answer(client, FAILED);
        }
    }

    /// Returns the file name prefix for a new AOF.
    pub(super) fn log_name(&self, params: &Params) -> String {
        let running = self.saves.running.as_ref();
        match !params.appendonly && running.is_some_and(|running| running.is_for_backup) {
            true => BACKUP_LOG_NAME.to_owned(),
            false => params.appendfilename.clone(),
        }
    }

    /// Returns whether the AOF exists only for a backup.
    pub(super) fn has_borrowed_log(&self) -> bool {
        self.log
            .as_ref()
            .is_some_and(|log| log.name() == BACKUP_LOG_NAME)
    }

    /// Removes the backup files. A running backup has already been aborted.
    pub(super) fn remove_backup(&mut self, client: u64) {
        self.remove_files();
        // Only ABORT leaves this stage, and then the backup's snapshot and AOF are no longer needed.
        if self.stage() == Stage::Failed && !self.node.params().appendonly {
            match &self.saves.running {
                Some(running) if running.is_for_backup => self.give_up_snapshot(),
                // A rewrite started by BGREWRITEAOF continues.
                Some(running) if matches!(running.reason, Reason::Rewrite(_)) => {}
                _ => self.release_log(),
            }
        }
        self.answer(client, b"+OK\r\n");
    }

    /// Removes a sealed backup that is older than `backup-sealed-ttl`.
    pub(super) fn remove_old_backup(&mut self) {
        let ttl = self.node.params().backup_sealed_ttl;
        let mut state = self.node.saving.lock();
        let age = (now_ms() / 1000).saturating_sub(state.backup.ended_s);
        let is_old = u64::try_from(age).is_ok_and(|age| age >= ttl);
        if ttl == 0 || !is_old || state.backup.stage != Stage::Sealed {
            return;
        }
        state.backup = Backup::default();
        drop(state);
        info!("the backup has become too old");
        self.remove_files();
    }

    /// Empties the directory of backups, and unlocks it unless the next backup has started.
    fn remove_files(&self) {
        let locks = &self.node.file_locks;
        match locks.acquire(DataFile::Backup, &self.node.params()) {
            Ok(()) => self.empty_backup_directory(),
            Err(error) => warn!(%error, "the files of the backup are not removed"),
        }
        // BACKUP START takes the lock while it holds this mutex.
        let state = self.node.saving.lock();
        if !state.backup.is_under_way() {
            locks.release(DataFile::Backup);
        }
    }

    fn empty_backup_directory(&self) {
        let params = self.node.params();
        let Ok(files) = fs::read_dir(&params.backupdirname) else {
            // No backup has been made yet.
            return;
        };
        for file in files.flatten() {
            if file.file_type().is_ok_and(|kind| kind.is_file())
                && let Err(error) = fs::remove_file(file.path())
            {
                warn!(%error, file = %file.path().display(), "a file of a backup remains");
            }
        }
    }

    /// Closes the AOF after a backup, unless `appendonly` needs it.
    pub(super) fn release_log(&mut self) {
        if self.has_borrowed_log() {
            self.end_log();
            self.remove_borrowed_files();
        } else if self.log.is_some() && !self.node.params().appendonly {
            self.end_log();
        }
    }

    /// Removes the files of temporary backup AOFs, including those left by a crash.
    pub(super) fn remove_borrowed_files(&self) {
        let (params, locks) = (self.node.params(), &self.node.file_locks);
        let Ok(files) = fs::read_dir(&params.appenddirname) else {
            return;
        };
        if locks.acquire(DataFile::BackupLog, &params).is_err() {
            // They belong to the running backup of another node.
            return;
        }
        let is_borrowed = |file: &fs::DirEntry| {
            let name = file.file_name();
            name.to_str()
                .is_some_and(|name| name.starts_with(BACKUP_LOG_NAME))
        };
        for file in files.flatten().filter(is_borrowed) {
            if let Err(error) = fs::remove_file(file.path()) {
                warn!(%error, file = %file.path().display(), "a file that does not count any more remains");
            }
        }
        locks.release(DataFile::BackupLog);
    }

    fn stage(&self) -> Stage {
        self.node.saving.lock().backup.stage
    }

    fn answer(&self, client: u64, answer: &'static [u8]) {
        self.shard.do_send(AnswerWaiter { client, answer });
    }
}

fn said(error: &LogError) -> String {
    match reason(error) {
        Some(reason) => format!("{error}: {reason}"),
        None => error.to_string(),
    }
}
