//! Removes the temporary files that a crash left behind. Each can be as large as the dataset, and would take the space
//! that the next rewrite needs.

use std::fs;
use std::path::{Path, PathBuf};

use almandine_engine::node::Node;
use almandine_engine::node::file_locks::DataFile;
use almandine_journal::quarantine::Quarantine;
use almandine_storage::formats::aof::{is_temporary_base, is_unlisted_increment};
use tracing::{info, warn};

/// Removes the leftovers of this node's files. A node without save points has them too, after BGSAVE or a resync.
pub(super) fn remove(node: &Node) {
    let params = node.params();
    // `temp-copy-` and `temp-base-` files are snapshots received from a primary.
    let is_received = |file: &str, name: &str| {
        let prefixes = ["temp-copy-", "temp-base-"];
        prefixes
            .iter()
            .any(|prefix| is_named(file, prefix, &format!("{name}.rdb")))
    };
    let name = &params.appendfilename;
    let of_aof = find_in(Path::new(&params.appenddirname), |file| {
        // Until the AOF has been loaded, its temporary files are the evidence that it is unfinished.
        let is_of_rewrite = is_temporary_base(file, name) || is_unlisted_increment(file, name);
        (params.appendonly && is_of_rewrite) || is_received(file, name)
    });
    remove_under_lock(node, DataFile::Aof, &of_aof);
    let name = &params.dbfilename;
    let of_snapshot = find_in(Path::new("."), |file| {
        is_named(file, "temp-", name) || is_received(file, name)
    });
    remove_under_lock(node, DataFile::Snapshot, &of_snapshot);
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

fn find_in(dir: &Path, is_leftover: impl Fn(&str) -> bool) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let leftovers = entries.filter(|it| it.file_name().to_str().is_some_and(&is_leftover));
    leftovers.map(|it| it.path()).collect()
}

/// If another process holds the lock of `file`, it may be writing these paths.
fn remove_under_lock(node: &Node, file: DataFile, paths: &[PathBuf]) {
    let (locks, params) = (&node.file_locks, node.params());
    let was_locked = locks.holds(file, &params);
    if paths.is_empty() || locks.acquire(file, &params).is_err() {
        return;
    }
    for path in paths {
        match fs::remove_file(path) {
            Ok(()) => {
                info!(file = %path.display(), "Removed a temporary file of an earlier process")
            }
            Err(error) => warn!(%error, file = %path.display(), "Cannot remove a temporary file"),
        }
    }
    if !was_locked {
        locks.release(file);
    }
}
