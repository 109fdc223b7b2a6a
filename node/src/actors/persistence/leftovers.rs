//! Removes the temporary files that a crash left behind. Each can be as large as the dataset, and would take the space
//! that the next rewrite needs.

use std::fs;
use std::path::Path;

use almandine_catalog::params::Params;
use almandine_engine::quarantine::Quarantine;
use almandine_storage::aof::is_temporary_base;
use tracing::{info, warn};

/// Removes the leftovers of the files whose locks the node took at startup.
pub(super) fn remove(params: &Params) {
    // `temp-copy-` files are snapshots being received from a primary.
    let is_copy = |file: &str| file.starts_with("temp-copy-") && file.ends_with(".rdb");
    if params.appendonly {
        let name = &params.appendfilename;
        let received = format!("{name}.rdb");
        remove_in(Path::new(&params.appenddirname), |file| {
            is_temporary_base(file, name)
                || is_copy(file)
                || is_named(file, "temp-base-", &received)
        });
    }
    if !params.save.is_empty() {
        remove_in(Path::new("."), |file| {
            is_named(file, "temp-", &params.dbfilename) || is_copy(file)
        });
    }
    if params.runs_raft()
        && let Err(error) = Quarantine::default().remove_unfinished()
    {
        warn!(%error, "Cannot remove an unfinished quarantine file");
    }
}

/// Returns whether `file` is `prefix`, a process ID, a dash and `name`.
fn is_named(file: &str, prefix: &str, name: &str) -> bool {
    let rest = file.strip_prefix(prefix).and_then(|it| it.split_once('-'));
    rest.is_some_and(|(process, rest)| process.parse::<u32>().is_ok() && rest == name)
}

fn remove_in(dir: &Path, is_leftover: impl Fn(&str) -> bool) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        if entry.file_name().to_str().is_some_and(&is_leftover) {
            match fs::remove_file(&path) {
                Ok(()) => {
                    info!(file = %path.display(), "Removed a temporary file of an earlier process")
                }
                Err(error) => {
                    warn!(%error, file = %path.display(), "Cannot remove a temporary file")
                }
            }
        }
    }
}
