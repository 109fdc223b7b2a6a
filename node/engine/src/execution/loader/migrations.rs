//! The files that earlier releases have left, and that this one would not write:
//!
//! - An AOF of a release up to 0.4.0 can have *conflicts*, commands that fail because of the data that they meet. Such a
//!   command is skipped, and copied to a separate file because the next AOF rewrite would discard it.
//! - An AOF can lack its base.
//! - The manifest of a backup can lack the kinds of the databases.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use almandine_catalog::migrations::is_data_error;
use almandine_catalog::params::Params;
use almandine_catalog::{Args, CommandError, keys};
use almandine_cluster::bootstrap::BackupSlots;
use almandine_cluster::topology::Homes;
use almandine_protocol::write_request;
use almandine_storage::formats::aof::{
    Coverage, FileKind, Manifest, RequestEncoder, is_temporary_base,
};
use almandine_storage::formats::disk::{Disk, RealDisk, parent, sync_parent};
use tracing::warn;

use super::Access;
use crate::commands::table;
use crate::execution::Core;
use crate::execution::replication::replay::ReplayError;

/// Further keys are only in the file.
const NAMED_KEYS_MAX: usize = 1000;
/// Longer keys are named by their start.
const NAME_LEN_MAX: usize = 256;

/// The commands that one load has skipped.
#[derive(Debug, Default)]
pub(super) struct Conflicts {
    count: u64,
    /// Each key with its database, as printable text.
    named_keys: BTreeSet<String>,
    copy: Option<(PathBuf, File)>,
}

/// A command that has failed, and its position in the AOF.
#[derive(Debug, Clone, Copy)]
pub(super) struct Failure<'a> {
    pub(super) path: &'a Path,
    pub(super) offset: u64,
    pub(super) db: usize,
    pub(super) args: Args<'a>,
    pub(super) error: &'a ReplayError,
}

impl Failure<'_> {
    pub(super) fn is_conflict(self) -> bool {
        let reason = self.error.reason();
        // A damaged argument gets the same error as a stored value that is no number.
        if reason.as_bytes() == CommandError::NOT_INTEGER.text_bytes() {
            return self.is_valid_increment();
        }
        is_data_error(reason) && !self.key_names().is_empty()
    }

    fn is_valid_increment(self) -> bool {
        let args = self.args;
        ["incr", "decr", "incrby", "decrby"]
            .iter()
            .any(|name| args.is(0, name))
            && (2..args.len()).all(|at| args.integer(at).is_ok())
    }

    fn key_names(self) -> Vec<String> {
        let mut names = Vec::new();
        if let Ok(id) = table::index().resolve_with_original_names(self.args) {
            // A request whose keys cannot be found is malformed, and so no conflict.
            let _ = keys::for_each(table::entry(id), self.args, |key| {
                let key = self.args.get(key.at).unwrap_or_default();
                let start = &key[..key.len().min(NAME_LEN_MAX)];
                names.push(format!(
                    "\"{}\" in database {}",
                    start.escape_ascii(),
                    self.db
                ));
            });
        }
        names
    }
}

impl Conflicts {
    /// Logs the keys of a conflict, and copies its command if `access` allows.
    pub(super) fn skip(&mut self, failure: Failure<'_>, access: Access) -> io::Result<()> {
        self.count += 1;
        for key in failure.key_names() {
            let is_new =
                self.named_keys.len() < NAMED_KEYS_MAX && self.named_keys.insert(key.clone());
            if is_new && access == Access::Exclusive {
                warn!(
                    %key,
                    file = %failure.path.display(),
                    offset = failure.offset,
                    reason = %failure.error,
                    "Skipped a command of the AOF that conflicts with the data; check this key"
                );
            }
        }
        if access == Access::ReadOnly {
            return Ok(());
        }
        let (_, file) = match &mut self.copy {
            Some(copy) => copy,
            None => {
                // The next start from the same AOF writes the same file.
                let name = failure.path.file_name().unwrap_or_default().display();
                let path = parent(parent(failure.path))
                    .join(format!("skipped-{name}-{}.resp", failure.offset));
                let file = File::create(&path)?;
                self.copy.insert((path, file))
            }
        };
        let mut requests = Vec::new();
        RequestEncoder::select(failure.db, &mut requests);
        write_request(failure.args.from(0), &mut requests);
        file.write_all(&requests)
    }

    /// Makes the copy durable. Call it before the AOF can be rewritten.
    pub(super) fn finish(&mut self) -> Result<(), (PathBuf, io::Error)> {
        let Some((path, file)) = self.copy.take() else {
            return Ok(());
        };
        if let Err(error) =
            almandine_platform::fs::sync_all(&file).and_then(|()| sync_parent(&path))
        {
            return Err((path, error));
        }
        warn!(commands = self.count, file = %path.display(), "Saved the skipped commands of the AOF; compare any replicas with `almandine verify`");
        Ok(())
    }

    pub(super) fn into_keys(self) -> Vec<String> {
        self.named_keys.into_iter().collect()
    }
}

/// Whether a node starts despite a gap after `files_read` files, even without peers. Earlier releases could lose the base
/// and then keep serving from the increments alone.
pub(super) fn tolerates_gap(files_read: usize) -> bool {
    files_read == 0
}

/// Takes the kinds of the databases from a backup's base if its manifest lists none. Releases before 0.10.0 have recorded
/// them only there, at BACKUP START.
pub(super) fn complete_backup(backup: &mut BackupSlots, base: Option<&Homes>, core: &mut Core) {
    if backup.homes.is_none() {
        backup.homes = base.cloned();
        core.assume_kinds(backup);
    }
}

/// Releases up to `f4e7d92f` listed the first increment of an AOF that was turned on at run time before its base
/// existed. If `manifest` is what a crash during that rewrite left, returns the previous AOF's manifest, if any.
pub(super) fn without_unfinished_aof(manifest: Manifest, params: &Params) -> Option<Manifest> {
    let (None, [increment], false) = (
        &manifest.base,
        manifest.increments.as_slice(),
        manifest.starts_empty,
    ) else {
        return Some(manifest);
    };
    let dir = Path::new(&params.appenddirname);
    let modified = |path: &Path| fs::metadata(path).and_then(|it| it.modified()).ok();
    let is_saved_before = |file: &str| {
        let saved = modified(Path::new(&params.dbfilename));
        saved.is_some() && saved <= modified(&dir.join(file))
    };
    let mut previous = previous_aof(&manifest, increment.seq, dir);
    let start = increment.start_offset.unwrap_or(0);
    // A node that has restarted on the increment and served from it has a later replication ID or a later snapshot.
    let was_served = manifest.id_spans.iter().any(|it| it.end > Some(start));
    let had_keys = !manifest.id_spans.is_empty()
        && is_saved_before(&format!("{}.manifest", params.appendfilename))
        && (start > 0
            || (manifest.id_spans.len() == 1 && has_unfinished_base(dir, &params.appendfilename)));
    if previous.is_none() && (was_served || !had_keys) {
        return Some(manifest);
    }
    warn!(
        file = increment.file,
        "The AOF was turned on but never got its base; loading the earlier files and leaving this one unused"
    );
    if let Some(previous) = &mut previous
        && previous
            .files()
            .last()
            .is_some_and(|last| !is_saved_before(&last.file))
    {
        previous.coverage = Coverage::SupersededBy(params.dbfilename.clone());
    }
    previous
}

/// Returns the AOF that the history of `manifest` lists before the increment `next_seq`, if all of its files exist.
fn previous_aof(manifest: &Manifest, next_seq: u64, dir: &Path) -> Option<Manifest> {
    let mut previous = Manifest {
        coverage: Coverage::Behind,
        ..Manifest::default()
    };
    for mut segment in manifest.history.iter().cloned() {
        let last_seq = previous.increments.last().map_or(0, |it| it.seq);
        if !segment.file.contains(".incr.") && previous.files().next().is_none() {
            segment.kind = FileKind::Base;
            previous.base = Some(segment);
        } else if segment.file.contains(".incr.") && (last_seq + 1..next_seq).contains(&segment.seq)
        {
            segment.kind = FileKind::Increment;
            previous.increments.push(segment);
        }
    }
    let is_whole = previous
        .files()
        .all(|it| RealDisk.exists(&dir.join(&it.file)));
    (is_whole && previous.files().next().is_some()).then_some(previous)
}

fn has_unfinished_base(dir: &Path, name: &str) -> bool {
    let mut entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.any(|entry| is_temporary_base(&entry.file_name().to_string_lossy(), name))
}
