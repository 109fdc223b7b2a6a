//! The AOF's part in replication: records replication IDs in the manifest, and replaces the files after a full resync.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};

use actix::{Context, Handler};
use almandine_engine::journal::{History, Place};
use almandine_engine::node::Node;
use almandine_storage::aof::{Log, LogError, Term};
use almandine_storage::disk::spare::is_out_of_files;
use almandine_storage::disk::{Disk, RealDisk};
use tracing::warn;

use super::messages::{Replace, Resume, Suspend};
use super::rewrite::remove_history;
use super::{Persistence, PersistenceActor, give_up};

impl Persistence {
    /// Records a new replication ID in the manifest before any of its writes are appended. Returns `false` if the disk
    /// is full.
    pub(super) fn note_terms(&mut self) -> bool {
        let changes = self.node.journal.term_changes();
        if self.terms == Some(changes) {
            return true;
        }
        if let Some(log) = &mut self.log
            && let Err(error) = log.set_terms(terms(&self.node.journal.history()))
        {
            match error {
                LogError::Io(_, _, cause) if !error.is_final() => self.rest(&cause),
                _ => give_up(&error),
            }
            return false;
        }
        self.terms = Some(changes);
        true
    }
}

/// Records the replication IDs at startup, before any replica learns the current one. An ID that is not on disk would
/// be unknown after a crash. Returns the count of ID changes, or `None` if the disk is full.
pub(super) fn first_terms(node: &Node, log: &mut Log<RealDisk>) -> Result<Option<u64>, LogError> {
    let changes = node.journal.term_changes();
    match log.set_terms(terms(&node.journal.history())) {
        Ok(()) => Ok(Some(changes)),
        Err(error) if error.is_final() => Err(error),
        Err(_) => Ok(None),
    }
}

/// Registers the incremental files with the journal, so that lagging replicas can be served from them.
pub(super) fn show_files(node: &Node, log: Option<&Log<RealDisk>>) {
    let increments = log.iter().flat_map(|log| {
        let increments = log.manifest().increments.iter();
        increments.filter_map(|segment| {
            Some(Place {
                path: log.path_of(segment),
                start: segment.start_offset?,
                preamble: segment.preamble,
            })
        })
    });
    if let Err(error) = node.journal.set_files(increments.collect()) {
        warn!(%error, "the append-only file cannot be read for replicas");
    }
}

/// Refills the replication backlog from the end of the AOF at startup, for partial resyncs.
pub(super) fn recall(node: &Node, log: &Log<RealDisk>) -> io::Result<()> {
    let Some(last) = log.manifest().increments.last() else {
        return Ok(());
    };
    let mut file = File::open(log.path_of(last))?;
    let length = file.metadata()?.len();
    let of_stream = length.saturating_sub(last.preamble);
    if last.start_offset.map(|start| start + of_stream) != Some(node.journal.offset()) {
        return Ok(());
    }
    let kept = of_stream.min(node.params().repl_backlog_size);
    file.seek(SeekFrom::Start(length - kept))?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    node.journal.recall(&bytes);
    show_files(node, Some(log));
    Ok(())
}

/// Converts the replication history to manifest terms.
fn terms(history: &History) -> Vec<Term> {
    let earlier = history.earlier().iter().map(|(id, end)| Term {
        id: id.to_string(),
        end: Some(*end),
    });
    let present = Term {
        id: history.id().to_string(),
        end: None,
    };
    earlier.chain([present]).collect()
}

impl Handler<Suspend> for PersistenceActor {
    type Result = ();

    fn handle(&mut self, _: Suspend, _: &mut Context<Self>) {
        let me = &mut *self.state();
        me.write_down();
        me.is_suspended = true;
    }
}

impl Handler<Resume> for PersistenceActor {
    type Result = ();

    fn handle(&mut self, _: Resume, _: &mut Context<Self>) {
        let me = &mut *self.state();
        // An earlier replacement may still be waiting for disk space.
        me.is_suspended = me.replacing.is_some();
        me.write_down();
    }
}

impl Handler<Replace> for PersistenceActor {
    type Result = ();

    fn handle(&mut self, Replace { base, beginning }: Replace, _: &mut Context<Self>) {
        let me = &mut *self.state();
        me.buffer.clear();
        me.replaced += 1;
        if me.is_backed_up() {
            me.fail_backup("the data set was replaced by that of a primary");
            me.release_log();
        }
        if me.rewrite.take().is_some() {
            // The rewrite's incremental file is about to be removed.
            me.give_up_snapshot();
        }
        let params = me.node.params();
        // `appendonly` can change during a full resync, and a diskless load that started without it has stored no snapshot.
        if me.log.is_none() || !params.appendonly || !RealDisk.exists(&base) {
            return me.detach_log();
        }
        // Rename the file, or the sender would remove it.
        let (process, name) = (std::process::id(), &params.appendfilename);
        let kept = base.with_file_name(format!("temp-base-{process}-{name}.rdb"));
        let base = match RealDisk.rename(&base, &kept) {
            Ok(()) => kept,
            Err(_) => base,
        };
        me.replacing = Some(Replace { base, beginning });
        me.replace();
    }
}

impl Persistence {
    /// Stops appending to files that hold the previous dataset. With `appendonly yes` a rewrite replaces them next.
    fn detach_log(&mut self) {
        self.replacing = None;
        if self.log.is_some() {
            self.end_log();
        }
        self.is_suspended = false;
        self.write_down();
    }

    /// Attempts the pending replacement of the AOF. The dataset in memory is already replaced, so this is retried while
    /// the disk is full.
    pub(super) fn replace(&mut self) {
        let Some(Replace { base, beginning }) = self.replacing.take() else {
            return;
        };
        if let Some(log) = &mut self.log {
            match log.replace(&base, beginning, terms(&self.node.journal.history())) {
                Ok(()) => {
                    remove_history(log);
                    // The new base must not count as growth that triggers a rewrite.
                    if let Some(shown) = &mut self.node.saving.lock().log {
                        (shown.size, shown.base_size) = (log.size(), log.size());
                    }
                }
                Err(LogError::Io(_, _, cause)) if may_pass(&cause) => {
                    self.replacing = Some(Replace { base, beginning });
                    return self.rest(&cause);
                }
                // The dataset in memory is not in any AOF.
                Err(error) => give_up(&error),
            }
        }
        show_files(&self.node, self.log.as_ref());
        self.is_suspended = false;
        self.write_down();
    }
}

/// Returns whether the error is a lack of disk space or file descriptors.
fn may_pass(error: &io::Error) -> bool {
    let is_full = [
        ErrorKind::StorageFull,
        ErrorKind::QuotaExceeded,
        ErrorKind::FileTooLarge,
    ];
    is_full.contains(&error.kind()) || is_out_of_files(error)
}
