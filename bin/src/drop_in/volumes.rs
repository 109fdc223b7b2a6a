//! Finds the data directory among the volumes of Redis Stack and Bitnami, and the configured one.

use std::fs;
use std::path::{Path, PathBuf};

use almandine_catalog::params::Params;
use almandine_platform::fs::{canonicalize, share_volume};

use super::variables;
use crate::cli::StartupConfig;

/// The image has none of these directories, so one that exists is on a volume.
const VOLUMES: [&str; 3] = [
    "/var/lib/redis-stack",
    "/bitnami/redis/data",
    "/bitnami/valkey/data",
];
const BITNAMI: &str = "/bitnami";

/// Sets `dir` to the only directory that has data, or else to another image's volume. The flag `--dir` is final.
///
/// # Errors
/// Fails if several directories have data, or if an AOF would be ignored.
pub(super) fn select(config: &mut StartupConfig) -> Result<(), String> {
    let configured = PathBuf::from(&config.params.dir);
    let dir = match config.flags.contains(&"dir") {
        true => configured.clone(),
        false => choose(&configured, config)?,
    };
    let (params, is_moved) = (&mut config.params, dir != configured);
    if is_moved {
        params.dir = dir.display().to_string();
        params.resolve().map_err(|error| error.to_string())?;
    }
    let is_bitnami = dir.starts_with(BITNAMI);
    let needs_aof = match has_aof(&dir, params) {
        true => is_bitnami || is_moved,
        false => is_bitnami && is_moved,
    };
    let is_waived = variables("AOF_ENABLED").iter().any(|it| it.1 == "no");
    match needs_aof && !params.appendonly && !is_waived {
        true => Err(format!(
            "{} is meant for an AOF, but appendonly is off. Pass --appendonly yes, or set \
             REDIS_AOF_ENABLED=no to load only the snapshot.",
            params.dir
        )),
        false => Ok(()),
    }
}

fn choose(configured: &Path, config: &mut StartupConfig) -> Result<PathBuf, String> {
    let mut candidates = foreign_volumes(&mut config.warnings)?;
    if !candidates.iter().any(|it| it == configured) {
        candidates.push(configured.to_owned());
    }
    let used = Vec::from_iter(candidates.iter().filter(|it| has_data(it, &config.params)));
    let chosen = match used[..] {
        [] => &candidates[0],
        [only] => only,
        [first, second, ..] => {
            return Err(format!(
                "Both {} and {} have data. Choose one with --dir, in the command or in REDIS_ARGS.",
                first.display(),
                second.display()
            ));
        }
    };
    for unused in candidates.iter().filter(|it| *it != chosen) {
        config.warnings.push(format!(
            "Keeping the data in {}, and not in {}, which has none; pass --dir to choose",
            chosen.display(),
            unused.display()
        ));
    }
    Ok(chosen.clone())
}

/// Returns the existing directories in which another image would keep its data, the likeliest first.
fn foreign_volumes(warnings: &mut Vec<String>) -> Result<Vec<PathBuf>, String> {
    let mut found = Vec::new();
    for (name, value) in variables("DATA_DIR") {
        let dir = Path::new(&value);
        let nearest = dir.ancestors().find(|it| it.exists());
        if dir.is_absolute() && nearest.is_some_and(|it| !share_volume(it, Path::new("/"))) {
            fs::create_dir_all(dir).map_err(|error| {
                format!(
                    "Cannot create {name}={}: {error}. Create it, or pass --dir.",
                    dir.display()
                )
            })?;
        }
        match canonicalize(dir) {
            Ok(dir) => found.push(dir),
            // A shared env_file often has this name for a path on the host.
            Err(error) => warnings.push(format!("Ignoring {name}={}: {error}", value.display())),
        }
    }
    found.extend((VOLUMES.iter()).filter_map(|it| canonicalize(Path::new(it)).ok()));
    if found.is_empty() && Path::new(BITNAMI).exists() {
        // A new volume is mounted above the data directory.
        let is_valkey = Path::new("/bitnami/valkey").exists();
        let dir = VOLUMES[if is_valkey { 2 } else { 1 }];
        fs::create_dir_all(dir).map_err(|error| {
            format!("Cannot create {dir} on Bitnami's volume: {error}. Create it, or pass --dir.")
        })?;
        found.push(dir.into());
    }
    let mut distinct = Vec::new();
    for dir in found {
        if !distinct.contains(&dir) {
            distinct.push(dir);
        }
    }
    Ok(distinct)
}

/// A directory that cannot be searched counts as having the file, so that its data is never passed over.
fn has_file(dir: &Path, name: &str) -> bool {
    !name.is_empty() && Path::new(name).is_relative() && dir.join(name).try_exists().unwrap_or(true)
}

fn has_aof(dir: &Path, params: &Params) -> bool {
    has_file(dir, &params.appenddirname) || has_file(dir, &params.appendfilename)
}

fn has_data(dir: &Path, params: &Params) -> bool {
    has_aof(dir, params)
        || has_file(dir, &params.dbfilename)
        || has_file(dir, &params.cluster_config_file)
}
