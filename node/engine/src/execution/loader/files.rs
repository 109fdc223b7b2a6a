//! Chooses the files that hold the dataset: the AOF if it is enabled and usable, and otherwise the snapshot.

use std::collections::VecDeque;
use std::fs;
use std::path::{Path, PathBuf};

use almandine_catalog::params::Params;
use almandine_storage::formats::aof::{self, Coverage, FileKind, Log, Manifest, is_temporary_base};
use almandine_storage::formats::disk::{Disk, RealDisk};
use tracing::{info, warn};

use super::{Access, LoadError};

/// The files to load.
pub(super) struct Files {
    /// The manifest that the AOF continues with, if it is enabled and there are files.
    pub(super) manifest: Option<Manifest>,
    pub(super) files: VecDeque<Segment>,
}

/// A file to be read.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) path: PathBuf,
    pub(super) start_offset: Option<u64>,
    pub(super) preamble: u64,
}

impl Files {
    /// Lists the files, after moving a legacy single-file AOF into the AOF directory if `access` allows.
    pub(super) fn find(params: &Params, access: Access) -> Result<Files, LoadError> {
        if !params.appendonly {
            return Ok(Files::snapshot(params));
        }
        let (dir, name) = (Path::new(&params.appenddirname), &params.appendfilename);
        if access == Access::ReadOnly {
            if let Some(manifest) =
                Log::plan_upgrade(&RealDisk, dir, name).map_err(LoadError::Aof)?
            {
                return Ok(Files::listed(manifest, Path::new("")));
            }
        } else {
            Log::finish_discard(&RealDisk, dir, name).map_err(LoadError::Aof)?;
            if Log::upgrade(&RealDisk, dir, name).map_err(LoadError::Aof)? {
                info!(
                    "Moved the legacy AOF '{name}' into '{}' as its base file",
                    dir.display()
                );
            }
        }
        let found = Log::find(&RealDisk, dir, name).map_err(LoadError::Aof)?;
        let superseded = Coverage::SupersededBy(params.dbfilename.clone());
        Ok(
            match found.and_then(|it| without_unfinished_aof(it, params)) {
                Some(old) if old.coverage == superseded && has_snapshot(params) => {
                    info!(
                        "The AOF was turned off before '{}' was saved; replacing it with a copy of that file",
                        params.dbfilename
                    );
                    Files::import(params, old.retired())
                }
                Some(manifest) => Files::listed(manifest, dir),
                None if has_snapshot(params) => {
                    info!(
                        "No AOF found; creating one from a copy of '{}'",
                        params.dbfilename
                    );
                    Files::import(params, Vec::new())
                }
                None => Files::snapshot(params),
            },
        )
    }

    /// The files of `manifest`, which are in `dir`.
    fn listed(manifest: Manifest, dir: &Path) -> Files {
        let files = manifest.files().map(|segment| Segment {
            path: dir.join(&segment.file),
            start_offset: segment.start_offset,
            preamble: segment.preamble,
        });
        Files {
            files: files.collect(),
            manifest: Some(manifest),
        }
    }

    /// The snapshot, if there is one.
    fn snapshot(params: &Params) -> Files {
        let file = has_snapshot(params).then(|| Segment {
            path: PathBuf::from(&params.dbfilename),
            start_offset: None,
            preamble: 0,
        });
        Files {
            manifest: None,
            files: file.into_iter().collect(),
        }
    }

    /// The snapshot, as the base of a new AOF that replaces the files in `history`.
    fn import(params: &Params, history: Vec<aof::Segment>) -> Files {
        let dir = Path::new(&params.appenddirname);
        let manifest = Manifest {
            history,
            coverage: Coverage::Behind,
            ..Log::plan_import(&RealDisk, dir, &params.appendfilename)
        };
        Files {
            manifest: Some(manifest),
            ..Files::snapshot(params)
        }
    }
}

/// Whether there may be an AOF or RDB file to load.
pub fn has_files(params: &Params) -> bool {
    params.appendonly || has_snapshot(params)
}

fn has_snapshot(params: &Params) -> bool {
    !params.dbfilename.is_empty() && RealDisk.exists(Path::new(&params.dbfilename))
}

/// Releases up to `f4e7d92f` listed the first increment of an AOF that was turned on at run time before its base
/// existed. If `manifest` is what a crash during that rewrite left, returns the previous AOF's manifest, if any.
fn without_unfinished_aof(manifest: Manifest, params: &Params) -> Option<Manifest> {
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
