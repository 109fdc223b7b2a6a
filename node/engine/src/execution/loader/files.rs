//! Chooses the files that hold the dataset: the AOF if it is enabled and usable, and otherwise the snapshot.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

use almandine_catalog::params::Params;
use almandine_storage::formats::aof::{self, Coverage, Log, Manifest};
use almandine_storage::formats::disk::{Disk, RealDisk};
use tracing::info;

use super::migrations::without_unfinished_aof;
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
