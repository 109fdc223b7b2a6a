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
use almandine_cluster::bootstrap::BackupSlots;
use almandine_engine::node::Node;
use almandine_engine::node::file_locks::{BACKUP_AOF_NAME, DataFile};
use almandine_engine::node::persistence::{Backup, Stage};
use almandine_resources::moment::now_ms;
use almandine_storage::formats::aof::{LogError, Manifest, StartPosition};
use almandine_storage::formats::disk::{Disk, DiskDir, DiskFile, RealDisk};
use tracing::{error, info, warn};

use super::machine::{Machine, Reason, rewrite_reason};
use super::replace::publish_files;
use super::{Persistence, fatal, source_text};
use crate::actors::shard::messages::{RotateAof, UnblockClient};

const FAILED: &[u8] = b"-ERR The backup has failed; see BACKUP STATUS for the reason\r\n";

impl Persistence {
    /// Starts the snapshot of a pending backup, and returns `false` if there is none. A backup does not schedule an
    /// ordinary rewrite, because that could still run after BACKUP ABORT and leave an AOF that a restart would load.
    pub(super) fn start_backup(&mut self) -> bool {
        if !self.advance_backup(Stage::Pending, Stage::Snapshotting, Vec::new()) {
            return false;
        }
        if !self.has_temporary_aof() {
            self.remove_temporary_aof();
        }
        self.start_snapshot(rewrite_reason(&self.node.params()), true);
        true
    }

    /// Links the new AOF base into the backup that is waiting for it, if any.
    pub(super) fn link_base(&mut self) {
        let Some(aof) = self
            .machine
            .files()
            .filter(|_| self.stage() == Stage::Snapshotting)
        else {
            return;
        };
        let base = aof.manifest().base.iter().map(|base| aof.path_of(base));
        let linked = self.link(base.collect());
        match linked {
            Ok(files) => {
                // If the backup was aborted in the meantime, a request to remove the files is already queued.
                self.advance_backup(Stage::Snapshotting, Stage::Incrementing, files);
            }
            Err(error) => self.fail_backup(&error.to_string()),
        }
    }

    /// Advances the backup to the next stage and adds `files`. Returns `false` if a client has aborted it, which can
    /// happen at any time.
    fn advance_backup(&self, from: Stage, to: Stage, files: Vec<PathBuf>) -> bool {
        let backup = &mut self.node.persistence.lock().backup;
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
    pub(super) fn backup_needs_aof(&self) -> bool {
        self.node.persistence.lock().backup.needs_aof()
    }

    pub(super) fn start_sealing(&mut self, client: u64) {
        if self.stage() != Stage::Sealing || self.machine.files().is_none() {
            return self.reply(client, FAILED);
        }
        self.sealing_client = Some(client);
        self.sealing_slots = current_slots(&self.node).unwrap_or_default();
        self.shard.do_send(RotateAof);
    }

    /// Completes the backup when the writer reaches the offset of BACKUP SEAL.
    pub(super) fn seal(&mut self, start: StartPosition, client: u64) {
        let rotated = match self.machine.files_mut() {
            Some(aof) => aof.begin_increment(start).map(|_| aof.manifest().clone()),
            None => return self.reply(client, FAILED),
        };
        publish_files(&self.node, self.machine.files());
        let sealed = match rotated {
            Ok(manifest) => self.link_increments(manifest),
            Err(error) if error.is_fatal() => fatal(&error),
            Err(error) => Err(io::Error::other(describe(&error))),
        };
        match sealed.map(|files| self.advance_backup(Stage::Sealing, Stage::Sealed, files)) {
            Ok(true) => {
                info!("Backup completed");
                self.reply(client, b"+OK\r\n");
            }
            // The backup was aborted in the meantime, so remove the files that were just linked.
            Ok(false) => {
                self.remove_backup_files();
                self.reply(client, FAILED);
            }
            Err(error) => {
                self.fail_backup(&error.to_string());
                self.reply(client, FAILED);
            }
        }
        self.release_aof();
    }

    /// Links all incremental files except the newly opened one, and writes the manifest.
    fn link_increments(&self, mut manifest: Manifest) -> io::Result<Vec<PathBuf>> {
        let mut slots = current_slots(&self.node).unwrap_or_default();
        if slots.owned != self.sealing_slots.owned {
            return Err(io::Error::other("slots moved while the backup was sealed"));
        }
        if slots.homes != self.sealing_slots.homes {
            return Err(io::Error::other(
                "a database changed its kind while the backup was sealed",
            ));
        }
        slots.copies.union_with(&self.sealing_slots.copies);
        slots.copies.subtract(&slots.owned);
        manifest.increments.pop();
        manifest.history.clear();
        manifest.snapshot = None;
        let params = self.node.params();
        let from = Path::new(&params.appenddirname);
        let increments = manifest.increments.iter();
        let mut files = self.link(increments.map(|segment| from.join(&segment.file)).collect())?;
        let dir = Path::new(&params.backupdirname);
        let path = manifest_path(dir, &params);
        let file = RealDisk.create(&path)?;
        RealDisk.copy_access(&manifest_path(from, &params), &path)?;
        file.write_all((manifest.to_text() + &slots.to_comments()).as_bytes())?;
        file.sync()?;
        RealDisk.open_dir(dir)?.sync_entries()?;
        files.push(std::path::absolute(path)?);
        Ok(files)
    }

    /// Hard-links files into the backup directory and returns their new paths.
    fn link(&self, files: Vec<PathBuf>) -> io::Result<Vec<PathBuf>> {
        let params = self.node.params();
        let dir = Path::new(&params.backupdirname);
        RealDisk.create_dir(dir)?;
        let mut linked = Vec::new();
        for file in files {
            let target = dir.join(file.file_name().unwrap_or_default());
            fs::hard_link(&file, &target)?;
            linked.push(std::path::absolute(target)?);
        }
        RealDisk.open_dir(dir)?.sync_entries()?;
        Ok(linked)
    }

    /// Marks the running backup, if any, as failed.
    pub(super) fn fail_backup(&mut self, cause: &str) {
        let mut state = self.node.persistence.lock();
        if !state.backup.is_in_progress() || state.backup.stage == Stage::Pending {
            return;
        }
        error!(cause, "Backup failed");
        state.backup.fail(cause);
        drop(state);
        if let Some(client) = self.sealing_client.take() {
            self.reply(client, FAILED);
        }
    }

    /// Returns the file name prefix for a new AOF.
    pub(super) fn aof_name(&self, params: &Params) -> String {
        let running = self.machine.running();
        match !params.appendonly && running.is_some_and(|running| running.is_for_backup) {
            true => BACKUP_AOF_NAME.to_owned(),
            false => params.appendfilename.clone(),
        }
    }

    /// Returns whether the AOF exists only for a backup.
    pub(super) fn has_temporary_aof(&self) -> bool {
        self.machine.aof().is_temporary()
    }

    /// Removes the backup files. A running backup has already been aborted.
    pub(super) fn remove_backup(&mut self, client: u64) {
        self.remove_backup_files();
        // Here `Failed` means that BACKUP ABORT has run, so the backup's snapshot and AOF are no longer needed.
        if self.stage() == Stage::Failed && !self.node.params().appendonly {
            match self.machine.running() {
                Some(running) if running.is_for_backup => self.step(Machine::cancel),
                // A rewrite started by BGREWRITEAOF continues.
                Some(running) if matches!(running.reason, Reason::Rewrite(_)) => {}
                _ => self.release_aof(),
            }
        }
        self.reply(client, b"+OK\r\n");
    }

    /// Removes a sealed backup that is older than `backup-sealed-ttl`.
    pub(super) fn remove_old_backup(&mut self) {
        let ttl = self.node.params().backup_sealed_ttl;
        let mut state = self.node.persistence.lock();
        let age = (now_ms() / 1000).saturating_sub(state.backup.ended_s);
        let is_old = u64::try_from(age).is_ok_and(|age| age >= ttl);
        if ttl == 0 || !is_old || state.backup.stage != Stage::Sealed {
            return;
        }
        state.backup = Backup::default();
        drop(state);
        info!("Removing the backup because backup-sealed-ttl has expired");
        self.remove_backup_files();
    }

    /// Empties the backup directory, and unlocks it unless the next backup has started.
    fn remove_backup_files(&self) {
        let locks = &self.node.file_locks;
        match locks.acquire(DataFile::Backup, &self.node.params()) {
            Ok(()) => self.empty_backup_directory(),
            Err(error) => warn!(%error, "Cannot lock the backup directory to remove its files"),
        }
        // BACKUP START locks the directory while it holds this mutex, so no backup can start between the check and the
        // release.
        let state = self.node.persistence.lock();
        if !state.backup.is_in_progress() {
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
                warn!(%error, file = %file.path().display(), "Cannot remove a backup file");
            }
        }
    }

    /// Closes the AOF after a backup, unless `appendonly` needs it.
    pub(super) fn release_aof(&mut self) {
        if self.has_temporary_aof() {
            self.close_aof();
            self.remove_temporary_aof();
        } else if self.machine.files().is_some() && !self.node.params().appendonly {
            self.close_aof();
        }
    }

    /// Removes the files of temporary backup AOFs, including those left by a crash.
    pub(super) fn remove_temporary_aof(&self) {
        let (params, locks) = (self.node.params(), &self.node.file_locks);
        let Ok(files) = fs::read_dir(&params.appenddirname) else {
            return;
        };
        if locks.acquire(DataFile::BackupAof, &params).is_err() {
            // The files belong to another node's running backup.
            return;
        }
        let is_temporary = |file: &fs::DirEntry| {
            let name = file.file_name();
            name.to_str()
                .is_some_and(|name| name.starts_with(BACKUP_AOF_NAME))
        };
        for file in files.flatten().filter(is_temporary) {
            if let Err(error) = fs::remove_file(file.path()) {
                warn!(%error, file = %file.path().display(), "Cannot remove a temporary AOF file");
            }
        }
        locks.release(DataFile::BackupAof);
    }

    fn stage(&self) -> Stage {
        self.node.persistence.lock().backup.stage
    }

    fn reply(&self, client: u64, reply: &'static [u8]) {
        self.shard.do_send(UnblockClient { client, reply });
    }
}

fn manifest_path(dir: &Path, params: &Params) -> PathBuf {
    dir.join(format!("{}.manifest", params.appendfilename))
}

/// Returns the slots of this node's shard, in a cluster.
fn current_slots(node: &Node) -> Option<BackupSlots> {
    let view = node
        .cluster
        .as_ref()
        .filter(|_| node.mode().is_cluster())?
        .cluster_view();
    let shard = view.topology.member(view.myself)?.shard;
    Some(BackupSlots {
        owned: view.own_shard()?.slots.clone(),
        copies: view
            .topology
            .migrations()
            .copied_slots(shard)
            .cloned()
            .unwrap_or_default(),
        homes: Some(view.topology.databases().homes().clone()),
    })
}

fn describe(error: &LogError) -> String {
    match source_text(error) {
        Some(reason) => format!("{error}: {reason}"),
        None => error.to_string(),
    }
}
