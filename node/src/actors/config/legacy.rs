//! Imports the `nodes.conf` of a Redis or Valkey node. If it cannot be imported, the node does not start. The original
//! file is always preserved.

use std::fs::{self, File, TryLockError};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use almandine_cluster::nodes_conf::{self, Found, NodesConf};
use almandine_storage::vault::export;
use tracing::info;

/// Maximum file size. It must fit in a bus frame; a file with a thousand nodes is about 200 KB.
const BYTES_MAX: u64 = 2 << 20;
/// The suffix of the backup that is made on import.
const KEPT: &str = "redis";

/// Parses and backs up the file at `path` if Redis or Valkey wrote it. The file itself is unchanged.
///
/// # Errors
/// Fails if the file cannot be read or its server is still running.
pub(super) fn find(path: &Path) -> Result<Option<NodesConf>, String> {
    let found = read(path).map_err(|why| {
        let path = path.display();
        format!(
            "{path} is of a Redis or Valkey node, and is not taken over: {why}. It is left as it is; \
             to begin anew without it, start the node once with --clean-cluster-config"
        )
    })?;
    match found {
        Some((conf, text)) => {
            let kept = beside(path, KEPT);
            export(&kept, &text).map_err(|error| format!("{}: {error}", kept.display()))?;
            info!(node = %conf.myself, nodes = conf.nodes.len(), "The cluster in nodes.conf is taken over");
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
    let conf = match nodes_conf::read(&text).map_err(|flaw| flaw.to_string())? {
        Found::Foreign(conf) => conf,
        Found::Nothing | Found::Copy => return Ok(None),
    };
    // Redis holds a lock on the file while it runs.
    match file.try_lock_shared() {
        Ok(()) => Ok(Some((conf, text))),
        Err(TryLockError::WouldBlock) => {
            Err("the server that has written it still runs".to_owned())
        }
        Err(TryLockError::Error(error)) => Err(error.to_string()),
    }
}

/// Moves the file at `path` aside unless it has Almandine's marker. `epoch` is the highest epoch in the node's own Raft
/// log.
///
/// The first release wrote no marker, so its file looks like that of Redis 7.0. Only the epoch shows whether Redis has
/// run here since.
///
/// # Errors
/// Fails if another server has run in this directory and recorded a later epoch.
pub(super) fn retire(path: &Path, epoch: u64, stamp: &str) -> Result<(), String> {
    if let Ok(Some((conf, _))) = read(path)
        && conf.current_epoch > epoch
    {
        return Err(format!(
            "{path} is of a Redis or Valkey node that has gone on without this one: it knows epoch {}, and this node epoch \
             {epoch}. To take it over, move the directory {} away; to go on without it, move {path} away",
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
    if matches!(found, Ok(Found::Copy | Found::Nothing)) {
        return Ok(());
    }
    let aside = beside(path, &format!("old-{stamp}"));
    fs::rename(path, &aside).map_err(|error| format!("{}: {error}", path.display()))?;
    info!(moved = %aside.display(), "nodes.conf was written by another server or an earlier release; moved it aside");
    Ok(())
}

fn beside(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".");
    name.push(suffix);
    PathBuf::from(name)
}
