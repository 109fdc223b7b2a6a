//! Checks that the writes which a promotion has abandoned are in quarantine.

use std::fs;
use std::path::{Path, PathBuf};

use super::missing_on;
use crate::trials::host::Host;
use crate::trials::keys::{Key, moving_slot};
use crate::trials::trial::{Done, Trial};

/// Returns the keys of which no quarantine file at `site` has the write, or the key itself.
pub(super) fn not_saved(site: &Trial, mut keys: Vec<Key>) -> Result<Vec<Key>, String> {
    for path in files(site, "resp") {
        let bytes = fs::read(&path).map_err(|error| error.to_string())?;
        let text = String::from_utf8_lossy(&bytes);
        keys.retain(|key| !has_write(&text, key));
    }
    for path in files(site, "rdb") {
        keys = missing_in(&path, "dump.rdb", &[], keys)?;
    }
    Ok(keys)
}

/// Fails unless all keys are in quarantine.
pub(super) fn check(old: &Trial, promoted: &Trial, keys: Vec<Key>) -> Done {
    let mut keys = not_saved(old, keys)?;
    // A write to the target of an unfinished migration may have reached the standby. The sites then share it, and the
    // promoted one saves it with the rest of the import.
    if keys.iter().all(|key| key.slot() <= moving_slot()) {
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

/// Whether all files hold writes, and no crash has kept a node from saving the states of their keys.
pub(super) fn has_all_states(site: &Trial) -> bool {
    let has_states = |path: PathBuf| {
        let path = path
            .to_string_lossy()
            .replace("quarantine/", "quarantine-states/");
        fs::metadata(path + ".after").is_ok()
    };
    files(site, "rdb").is_empty() && files(site, "resp").into_iter().all(has_states)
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
