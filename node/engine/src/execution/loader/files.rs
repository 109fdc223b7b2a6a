//! Finds the files that hold the dataset: the AOF or the snapshot, whichever is newer.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

use almandine_catalog::params::Params;
use almandine_cluster::planted::Bug;
use almandine_storage::formats::aof::{self, Coverage, Log, Manifest, ReadError};
use almandine_storage::formats::disk::{Disk, RealDisk};
use tracing::info;

use super::damage::set_aof_aside;
use super::migrations::without_unfinished_aof;
use super::newest::{self, Newest};
use super::{Access, LoadError};

/// The files that a loader chooses from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Candidates {
    Both,
    /// The running node is writing the AOF.
    Aof,
    /// There is no AOF, or it belongs to another node.
    Snapshot,
}

impl Candidates {
    pub(super) fn of(params: &Params) -> Candidates {
        match may_have_aof(params) {
            true => Candidates::Both,
            false => Candidates::Snapshot,
        }
    }
}

/// The files to load.
pub(super) struct Files {
    /// The manifest of the AOF that is loaded, or of the one that starts with a copy of the snapshot.
    pub(super) manifest: Option<Manifest>,
    pub(super) files: VecDeque<Segment>,
    pub(super) is_snapshot: bool,
    /// The offset at which a clean stop has ended the AOF.
    pub(super) closed_at: Option<u64>,
}

/// A file to be read.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) path: PathBuf,
    pub(super) start_offset: Option<u64>,
    pub(super) preamble: u64,
    pub(super) has_checksums: bool,
}

impl Files {
    /// Lists the files, and moves a legacy single-file AOF that is chosen into the AOF directory if `access` allows.
    pub(super) fn find(
        params: &Params,
        candidates: Candidates,
        access: Access,
    ) -> Result<Files, LoadError> {
        let is_decided_by_flag = Bug::FlagChoosesFiles.is_planted();
        if candidates == Candidates::Snapshot || (is_decided_by_flag && !params.appendonly) {
            return Ok(Files::snapshot(params));
        }
        let may_write = access == Access::Exclusive && params.appendonly;
        let Some((mut manifest, dir)) = find_aof(params, may_write)? else {
            return Ok(Files::without_aof(params, Vec::new()));
        };
        let closed_at = Log::take_end_marker(&RealDisk, dir, &mut manifest);
        let newest = if candidates == Candidates::Aof || is_decided_by_flag {
            Newest::Aof
        } else if has_snapshot(params) {
            newest::choose(&manifest, dir, closed_at, params)
        } else if may_write
            && newest::names_other_snapshot(&manifest, params)
            && !params.has_explicit_aof()
        {
            // The neighbour is stopped, or its lock would have ended this start.
            Newest::Neighbour
        } else {
            Newest::Aof
        };
        let is_legacy = dir.as_os_str().is_empty();
        let snapshot = PathBuf::from(&params.dbfilename);
        let aof = match is_legacy {
            true => PathBuf::from(&params.appendfilename),
            false => dir.to_owned(),
        };
        match newest {
            Newest::Aof if is_legacy && may_write => {
                Ok(Files::listed(manifest, move_legacy_aof(params)?))
            }
            Newest::Aof => Ok(Files {
                closed_at,
                ..Files::listed(manifest, dir)
            }),
            Newest::Snapshot => {
                info!("'{}' is newer than the AOF; loading it", params.dbfilename);
                // Only the times of the files may have superseded an AOF that has no record of a snapshot.
                let may_be_only_copy = manifest.snapshot.is_none()
                    && matches!(manifest.coverage, Coverage::SupersededBy(_));
                if !may_write || !may_be_only_copy {
                    return Ok(Files::without_aof(params, manifest.retired()));
                }
                let kept = set_aof_aside("superseded", params)
                    .map_err(|error| LoadError::File(aof, ReadError::Io(error)))?;
                info!(dir = %kept.display(), "Moved the superseded AOF aside");
                Ok(Files::without_aof(params, Vec::new()))
            }
            Newest::Unknown => Err(LoadError::Ambiguous { snapshot, aof }),
            Newest::Neighbour => Err(LoadError::Shared { snapshot, aof }),
        }
    }

    /// The snapshot, if there is one. With `appendonly yes` it becomes the base of an AOF that replaces `history`.
    fn without_aof(params: &Params, history: Vec<aof::Segment>) -> Files {
        if !params.appendonly || !has_snapshot(params) {
            return Files::snapshot(params);
        }
        info!("Creating the AOF from a copy of '{}'", params.dbfilename);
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

    /// The files of `manifest`, which are in `dir`.
    fn listed(manifest: Manifest, dir: &Path) -> Files {
        let files = manifest.files().map(|segment| Segment {
            path: dir.join(&segment.file),
            start_offset: segment.start_offset,
            preamble: segment.preamble,
            has_checksums: segment.has_checksums,
        });
        Files {
            files: files.collect(),
            manifest: Some(manifest),
            is_snapshot: false,
            closed_at: None,
        }
    }

    /// The snapshot, if there is one.
    fn snapshot(params: &Params) -> Files {
        let file = has_snapshot(params).then(|| Segment {
            path: PathBuf::from(&params.dbfilename),
            start_offset: None,
            preamble: 0,
            has_checksums: false,
        });
        Files {
            manifest: None,
            is_snapshot: file.is_some(),
            files: file.into_iter().collect(),
            closed_at: None,
        }
    }
}

/// Returns the manifest of the AOF, if there is one, and the directory of its files.
fn find_aof(params: &Params, may_write: bool) -> Result<Option<(Manifest, &Path)>, LoadError> {
    let (dir, name) = (Path::new(&params.appenddirname), &params.appendfilename);
    if may_write {
        Log::finish_discard(&RealDisk, dir, name).map_err(LoadError::Aof)?;
    }
    if let Some(manifest) = Log::plan_upgrade(&RealDisk, dir, name).map_err(LoadError::Aof)? {
        return Ok(Some((manifest, Path::new(""))));
    }
    let found = Log::find(&RealDisk, dir, name).map_err(LoadError::Aof)?;
    let found = found.and_then(|it| without_unfinished_aof(it, params));
    Ok(found.map(|manifest| (manifest, dir)))
}

/// Moves a single-file AOF into the AOF directory, and returns that.
fn move_legacy_aof(params: &Params) -> Result<&Path, LoadError> {
    let (dir, name) = (Path::new(&params.appenddirname), &params.appendfilename);
    Log::upgrade(&RealDisk, dir, name).map_err(LoadError::Aof)?;
    info!(
        "Moved the legacy AOF '{name}' into '{}' as its base file",
        dir.display()
    );
    Ok(dir)
}

/// Whether there may be an AOF or RDB file to load.
pub fn has_files(params: &Params) -> bool {
    may_have_aof(params) || has_snapshot(params)
}

/// Whether the node writes an AOF, or finds its own although `appendonly` is off.
fn may_have_aof(params: &Params) -> bool {
    let (dir, name) = (Path::new(&params.appenddirname), &params.appendfilename);
    let exists = || Path::new(name).is_file() || dir.join(format!("{name}.manifest")).is_file();
    let is_neighbours = || {
        let manifest = Log::find(&RealDisk, dir, name).ok().flatten();
        manifest.is_some_and(|it| newest::names_other_snapshot(&it, params))
    };
    params.appendonly || (!params.witness && exists() && !is_neighbours())
}

fn has_snapshot(params: &Params) -> bool {
    !params.dbfilename.is_empty() && RealDisk.exists(Path::new(&params.dbfilename))
}
