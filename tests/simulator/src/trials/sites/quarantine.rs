//! Checks that the writes which a promotion has abandoned are in quarantine.

use std::fs;
use std::path::{Path, PathBuf};

use super::missing_on;
use crate::trials::host::Host;
use crate::trials::keys::{Key, moving_slot};
use crate::trials::trial::{Done, Trial};

/// Fails unless a quarantine file has the write of each key, or the key itself.
pub(super) fn check(old: &Trial, promoted: &Trial, mut keys: Vec<Key>) -> Done {
    for path in files(old, "resp") {
        let bytes = fs::read(&path).map_err(|error| error.to_string())?;
        let text = String::from_utf8_lossy(&bytes);
        keys.retain(|key| !has_write(&text, key));
    }
    for path in files(old, "rdb") {
        keys = missing_in(&path, "dump.rdb", &[], keys)?;
    }
    // A write to the target of an unfinished migration may have reached the standby. The sites then share it, and the
    // promoted one saves it with the rest of the import.
    if keys.iter().all(|key| key.slot() == moving_slot()) {
        for path in files(promoted, "resp") {
            keys = missing_in(&path, "appendonly.aof", &["--appendonly", "yes"], keys)?;
        }
    }
    keys.first().map_or(Ok(()), |key| {
        Err(format!(
            "{} acknowledged writes, such as {}, are missing and in no quarantine file",
            keys.len(),
            key.name
        ))
    })
}

fn files(site: &Trial, extension: &str) -> Vec<PathBuf> {
    let folders = site
        .nodes
        .iter()
        .flat_map(|node| fs::read_dir(node.path("quarantine")));
    let paths = folders.flatten().flatten().map(|entry| entry.path());
    paths
        .filter(|path| path.extension().is_some_and(|it| it == extension))
        .collect()
}

/// A write has the key's name as a value too, unless it is an increment. The deletion after a migration does not.
fn has_write(commands: &str, key: &Key) -> bool {
    let word = format!("\n{}\r", key.name);
    commands.split("\n*").any(|command| {
        command.matches(&word).count()
            > usize::from(!command.to_lowercase().contains("\nts.incrby\r"))
    })
}

/// Returns the keys that a new node lacks after it has loaded the file under `name`.
fn missing_in(path: &Path, name: &str, args: &[&str], keys: Vec<Key>) -> Result<Vec<Key>, String> {
    if keys.is_empty() {
        return Ok(keys);
    }
    let mut node = Host::for_node("scratch");
    node.add_args(args);
    fs::copy(path, node.path(name)).map_err(|error| error.to_string())?;
    node.start_and_connect()?;
    let missing = missing_on(&node, keys);
    node.kill();
    missing
}
