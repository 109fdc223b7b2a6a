//! The small files in which a node keeps state beside `cluster-config-file`. Nodes that share a directory have different
//! values of that parameter.

use std::path::{Path, PathBuf};
use std::{fs, io};

use almandine_catalog::params::Params;
use almandine_storage::formats::disk::sync_parent;

/// Returns the path of the file `CLUSTER-CONFIG-FILE.EXTENSION`. It is relative to `dir`, the working directory.
pub(super) fn path(params: &Params, extension: &str) -> PathBuf {
    Path::new(&params.cluster_config_file).with_added_extension(extension)
}

/// Returns the path of the record that the primary of a pair has continued alone; see `failure_detector/solo_record.rs`.
pub(super) fn solo_record_path(params: &Params) -> PathBuf {
    path(params, "alone")
}

/// Removes such a file durably, if it exists.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result.and_then(|()| sync_parent(path)),
    }
}
