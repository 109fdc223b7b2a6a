//! Imports the `nodes.conf` of a Redis or Valkey node. If it cannot be imported, the node does not start. The original
//! file is always preserved.

use std::fs::{self, File, TryLockError};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use almandine_cluster::nodes_conf::{self, NodesConf, ParsedFile};
use almandine_storage::formats::disk::replace_file;
use tracing::info;

/// Maximum file size. It must fit in a bus frame; a file with a thousand nodes is about 200 KB.
const BYTES_MAX: u64 = 2 << 20;
/// The suffix of the backup that is made on import.
const BACKUP_SUFFIX: &str = "redis";

/// Parses and backs up the file at `path` if Redis or Valkey wrote it. The file itself is unchanged.
///
/// # Errors
/// Fails if the file cannot be read or its server is still running.
pub(super) fn import(path: &Path) -> Result<Option<NodesConf>, String> {
    let found = read(path).map_err(|reason| {
        let path = path.display();
        format!(
            "cannot import {path}, which belongs to a Redis or Valkey node: {reason}. The file is unchanged; to start \
             without it, run the node once with --clean-cluster-config"
        )
    })?;
    match found {
        Some((conf, text)) => {
            let backup = with_suffix(path, BACKUP_SUFFIX);
            replace_file(&backup, &[text.as_bytes()])
                .map_err(|error| format!("{}: {error}", backup.display()))?;
            info!(node = %conf.myself, nodes = conf.nodes.len(), "Importing the cluster from nodes.conf");
            Ok(Some(conf))
        }
        None => Ok(None),
    }
}

fn read(path: &Path) -> Result<Option<(NodesConf, String)>, String> {
    let file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(|error| error.to_string())?,
    };
    let mut text = String::new();
    let length = (&file).take(BYTES_MAX + 1).read_to_string(&mut text);
    if length.map_err(|error| error.to_string())? as u64 > BYTES_MAX {
        return Err(format!("it has more than {BYTES_MAX} bytes"));
    }
    let conf = match nodes_conf::read(&text).map_err(|error| error.to_string())? {
        ParsedFile::Foreign(conf) => conf,
        ParsedFile::Empty | ParsedFile::Exported => return Ok(None),
    };
    // Redis holds a lock on the file while it runs.
    match file.try_lock_shared() {
        Ok(()) => Ok(Some((conf, text))),
        Err(TryLockError::WouldBlock) => {
            Err("the server that wrote it is still running".to_owned())
        }
        Err(TryLockError::Error(error)) => Err(error.to_string()),
    }
}

/// Moves the file at `path` aside unless it has Almandine's marker. `epoch` is the highest epoch in the node's own Raft
/// log.
///
/// The marker identifies a file that Almandine exported. A file without it may still be Almandine's
/// own, so only a higher epoch shows that Redis has run in this directory since.
///
/// # Errors
/// Fails if another server has run in this directory and recorded a later epoch.
pub(super) fn set_aside_unless_newer(path: &Path, epoch: u64, stamp: &str) -> Result<(), String> {
    if let Ok(Some((conf, _))) = read(path)
        && conf.current_epoch > epoch
    {
        return Err(format!(
            "{path} was written by a Redis or Valkey node with newer cluster state: its epoch is {}, and this node's \
             is {epoch}. To import it, move the directory {} away; to ignore it, move {path} away",
            conf.current_epoch,
            path.with_extension("db").display(),
            path = path.display(),
        ));
    }
    set_aside(path, stamp)
}

/// Renames a file that Almandine did not export, so that it is not overwritten. `stamp` makes the new name unique.
pub(super) fn set_aside(path: &Path, stamp: &str) -> Result<(), String> {
    let text = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        read => read.map_err(|error| format!("{}: {error}", path.display()))?,
    };
    let found = nodes_conf::read(&String::from_utf8_lossy(&text));
    if matches!(found, Ok(ParsedFile::Exported | ParsedFile::Empty)) {
        return Ok(());
    }
    let aside = with_suffix(path, &format!("old-{stamp}"));
    fs::rename(path, &aside).map_err(|error| format!("{}: {error}", path.display()))?;
    info!(moved = %aside.display(), "nodes.conf lacks Almandine's marker; moved it aside");
    Ok(())
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".");
    name.push(suffix);
    PathBuf::from(name)
}
