//! The AOF's part in replication: records replication IDs in the manifest, and replaces the files after a full resync.

use std::io::{self, ErrorKind};

use actix::{Context, Handler};
use almandine_engine::node::Node;
use almandine_journal::journal::{AofSegment, History};
use almandine_platform::fs::is_volume_full;
use almandine_storage::formats::aof::{IdSpan, Log, LogError};
use almandine_storage::formats::disk::spare::is_out_of_files;
use almandine_storage::formats::disk::{Disk, RealDisk};
use tracing::warn;

use super::machine::Machine;
use super::messages::{HasOutdatedFiles, Replace, Resume, Suspend};
use super::rewrite::remove_obsolete_files;
use super::{Persistence, PersistenceActor, fatal};

impl Persistence {
    /// Records a new replication ID in the manifest before any of its writes are appended. Returns `false` if the disk
    /// is full.
    pub(super) fn save_replication_ids(&mut self) -> bool {
        let changes = self.node.journal.id_changes();
        if self.saved_id_changes == Some(changes) {
            return true;
        }
        if let Some(aof) = self.machine.files_mut()
            && let Err(error) = prepare(&self.node, aof)
        {
            match error {
                LogError::Io(_, _, cause) if !error.is_fatal() => self.on_disk_full(&cause),
                _ => fatal(&error),
            }
            return false;
        }
        self.saved_id_changes = Some(changes);
        self.gates.notify();
        true
    }
}

/// Does what a full volume has prevented at startup or in an fsync, and records the replication IDs.
fn prepare(node: &Node, aof: &mut Log<RealDisk>) -> Result<(), LogError> {
    let increments = aof.manifest().increments.clone();
    let was_prepared = aof.is_prepared();
    let prepared = aof.prepare();
    if aof.manifest().increments != increments {
        publish_files(node, Some(aof));
    }
    prepared?;
    if let Some(end) = aof.end_offset().filter(|_| !was_prepared) {
        node.journal.advance(end, true);
    }
    aof.set_id_spans(id_spans(&node.journal.history()))
}

/// Records the replication IDs at startup, before any replica learns the current one. An ID that is not on disk would
/// be unknown after a crash. Returns the count of ID changes, or `None` if the disk is full.
pub(super) fn save_initial_replication_ids(
    node: &Node,
    aof: &mut Log<RealDisk>,
) -> Result<Option<u64>, LogError> {
    let changes = node.journal.id_changes();
    match aof
        .prepare()
        .and_then(|()| aof.set_id_spans(id_spans(&node.journal.history())))
    {
        Ok(()) => Ok(Some(changes)),
        Err(error) if error.is_fatal() => Err(error),
        Err(_) => Ok(None),
    }
}

/// Registers the incremental files with the journal, so that lagging replicas can be served from them.
pub(super) fn publish_files(node: &Node, aof: Option<&Log<RealDisk>>) {
    let increments = aof.iter().flat_map(|aof| {
        let increments = aof.manifest().increments.iter();
        increments.filter_map(|segment| {
            Some(AofSegment {
                path: aof.path_of(segment),
                start: segment.start_offset?,
                preamble: segment.preamble,
                has_checksums: segment.has_checksums,
            })
        })
    });
    if let Err(error) = node.journal.set_files(increments.collect()) {
        warn!(%error, "Cannot open the AOF for lagging replicas");
    }
}

/// Refills the replication backlog from the end of the AOF at startup, for partial resyncs.
pub(super) fn restore_backlog(node: &Node, aof: &Log<RealDisk>) -> io::Result<()> {
    let (journal, end) = (&node.journal, node.journal.offset());
    if aof.end_offset() != Some(end) {
        return Ok(());
    }
    publish_files(node, Some(aof));
    let (id, wanted) = (
        journal.history().id(),
        end.saturating_sub(node.params().repl_backlog_size),
    );
    let starts = aof
        .manifest()
        .increments
        .iter()
        .filter_map(|it| it.start_offset);
    let mut starts = starts.map(|start| start.max(wanted));
    let found = starts.find_map(|start| Some((start, journal.resume_from_files(id, start)?.1)));
    let Some((start, mut cursor)) = found else {
        return Ok(());
    };
    let mut bytes = Vec::new();
    while start + (bytes.len() as u64) < end {
        cursor.read(journal, start + bytes.len() as u64, usize::MAX, &mut bytes)?;
    }
    journal.restore_backlog(&bytes);
    Ok(())
}

/// Converts the replication history to the manifest's list of replication IDs and end offsets.
pub(super) fn id_spans(history: &History) -> Vec<IdSpan> {
    let earlier = history.earlier().iter().map(|(id, end)| IdSpan {
        id: id.to_string(),
        end: Some(*end),
    });
    let current = IdSpan {
        id: history.id().to_string(),
        end: None,
    };
    earlier.chain([current]).collect()
}

impl Handler<Suspend> for PersistenceActor {
    type Result = ();

    fn handle(&mut self, _: Suspend, _: &mut Context<Self>) {
        let me = &mut *self.state();
        me.write_pending();
        me.machine.suspend();
    }
}

impl Handler<Resume> for PersistenceActor {
    type Result = ();

    fn handle(&mut self, _: Resume, _: &mut Context<Self>) {
        self.state().step(Machine::resume);
    }
}

impl Handler<HasOutdatedFiles> for PersistenceActor {
    type Result = bool;

    fn handle(&mut self, _: HasOutdatedFiles, _: &mut Context<Self>) -> bool {
        let me = self.state();
        let params = me.node.params();
        let lacks_snapshot = me.node.persistence.lock().lacks_required_snapshot(&params);
        me.machine.is_suspended() || lacks_snapshot || (params.appendonly && !me.machine.has_base())
    }
}

impl Handler<Replace> for PersistenceActor {
    type Result = ();

    fn handle(&mut self, Replace { base, start }: Replace, _: &mut Context<Self>) {
        let me = &mut *self.state();
        me.buffer.clear();
        me.machine
            .journal_restarted(start.offset, me.node.journal.offset());
        me.space.reset();
        me.sample_resync(&base);
        if me.backup_needs_aof() {
            me.fail_backup("a full resync replaced the dataset");
            me.release_aof();
        }
        if me.rewrite.take().is_some() {
            // The rewrite's incremental file is about to be removed.
            me.step(Machine::cancel);
        }
        let params = me.node.params();
        me.node.journal.set_dataset_unstored(params.appendonly);
        // `appendonly` can change during a full resync, and a diskless load that started without it has stored no snapshot.
        if !me.machine.has_base() || !params.appendonly || !RealDisk.exists(&base) {
            return me.step(|machine| machine.replace(None));
        }
        // Rename the file, because `PrimaryLinkActor` deletes the original path once this handler returns, even if the
        // replacement is still waiting for disk space.
        let (process, name) = (std::process::id(), &params.appendfilename);
        let renamed = base.with_file_name(format!("temp-base-{process}-{name}.rdb"));
        let base = match RealDisk.rename(&base, &renamed) {
            Ok(()) => renamed,
            Err(_) => base,
        };
        me.step(|machine| machine.replace(Some(Replace { base, start })));
        if me.machine.is_suspended() {
            // The AOF still holds the previous dataset.
            me.remove_synced_record();
        }
    }
}

impl Persistence {
    /// Stops appending to files that hold the previous dataset. With `appendonly yes` a rewrite replaces them next.
    pub(super) fn detach_aof(&mut self) {
        if self.machine.files().is_some() {
            self.close_aof();
        }
        // A resync counts no changes, so no save point would store it. A member may also be replacing the only node whose
        // snapshot has these keys.
        let params = self.node.params();
        if self.node.cluster.is_some() || !params.save.is_empty() {
            self.node.persistence.lock().require_snapshot(&params);
        }
        self.step(Machine::files_updated);
    }

    /// Attempts the pending replacement of the AOF. The dataset in memory is already replaced, so this is retried while
    /// the disk is full.
    pub(super) fn replace(&mut self) {
        let Some(Replace { base, start }) = self.machine.pending_replacement().cloned() else {
            return;
        };
        let Some(aof) = self.machine.files_mut() else {
            // `appendonly` was turned off meanwhile. If the file stays, it only takes space.
            let _ = RealDisk.remove(&base);
            return self.detach_aof();
        };
        match aof.replace(&base, start, id_spans(&self.node.journal.history())) {
            Ok(()) => {
                remove_obsolete_files(aof);
                self.node.journal.set_dataset_unstored(false);
                // The new base must not count as growth that triggers a rewrite.
                let size = aof.size();
                self.step(|machine| machine.base_installed(size));
            }
            Err(LogError::Io(_, _, cause)) if is_transient(&cause) => {
                return self.on_disk_full(&cause);
            }
            // The dataset in memory is not in any AOF.
            Err(error) => fatal(&error),
        }
        publish_files(&self.node, self.machine.files());
        self.step(Machine::files_updated);
    }
}

/// Returns whether the error is a lack of disk space or file descriptors.
fn is_transient(error: &io::Error) -> bool {
    is_volume_full(error) || error.kind() == ErrorKind::FileTooLarge || is_out_of_files(error)
}
