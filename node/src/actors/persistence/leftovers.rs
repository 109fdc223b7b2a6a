//! Removes the temporary files that a crash left behind. Each can be as large as the dataset, and would take the space
//! that the next rewrite needs.

use std::fs;
use std::path::Path;

use almandine_catalog::params::Params;
use almandine_journal::quarantine::Quarantine;
use almandine_storage::formats::aof::{is_temporary_base, is_unlisted_increment};
use tracing::{info, warn};

/// Removes the leftovers of the files whose locks the node took at startup.
pub(super) fn remove(params: &Params) {
    // `temp-copy-` and `temp-base-` files are snapshots received from a primary.
    let is_received = |file: &str, name: &str| {
        let prefixes = ["temp-copy-", "temp-base-"];
        prefixes
            .iter()
            .any(|prefix| is_named(file, prefix, &format!("{name}.rdb")))
    };
    if params.appendonly {
        let name = &params.appendfilename;
        remove_in(Path::new(&params.appenddirname), |file| {
            is_temporary_base(file, name)
                || is_unlisted_increment(file, name)
                || is_received(file, name)
        });
    }
    if !params.save.is_empty() {
        let name = &params.dbfilename;
        remove_in(Path::new("."), |file| {
            is_named(file, "temp-", name) || is_received(file, name)
        });
    }
    if (params.runs_raft() || params.replicaof.is_some())
        && let Err(error) = Quarantine::default().remove_unfinished()
    {
        warn!(%error, "Cannot remove an unfinished quarantine file");
    }
}

/// Returns whether `file` is `prefix`, the numbers that identify a process, a dash and `name`.
fn is_named(file: &str, prefix: &str, name: &str) -> bool {
    let rest = file.strip_prefix(prefix).and_then(|it| it.split_once('-'));
    rest.is_some_and(|(process, rest)| {
        process.split('.').all(|it| it.parse::<u64>().is_ok()) && rest == name
    })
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
