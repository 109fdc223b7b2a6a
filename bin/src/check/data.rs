//! Checks snapshots, AOFs and cluster state.

use std::error::Error;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{env, fs, io};

use almandine_acl::AclSnapshot;
use almandine_catalog::params::Params;
use almandine_engine::commands::table;
use almandine_engine::execution::loader::{self, LoadError};
use almandine_engine::node::Node;
use almandine_engine::report::fields::human;
use almandine_node::actors::config::membership::Membership;
use almandine_storage::formats::disk;

use super::kind::Kind;
use super::{Report, warn};
use crate::startup;
use crate::temp_dir::create_temp_dir;

/// Cluster state that was opened from a temporary copy, because opening it rewrites it.
pub(super) struct StateCopy {
    pub(super) membership: Membership,
    /// Declared last, so that the store is closed first.
    _scratch: Scratch,
}

/// A directory that is removed on drop.
struct Scratch(PathBuf);

impl Drop for Scratch {
    fn drop(&mut self) {
        // Cleanup is best effort.
        let _ = fs::remove_dir_all(&self.0);
    }
}

impl StateCopy {
    pub(super) fn open(params: &Params, seed: u64) -> Result<Self, String> {
        let attempt = || {
            let scratch = Scratch(create_temp_dir("check")?);
            Ok(StateCopy {
                membership: Membership::open_copy(params, &utf8(&scratch.0)?, seed)?,
                _scratch: scratch,
            })
        };
        // A running node may have compacted the store during the first copy.
        attempt().or_else(|_| attempt())
    }
}

/// Lists the data files in a data directory or an AOF directory.
pub(super) fn find(dir: &Path) -> io::Result<Vec<(Kind, PathBuf)>> {
    let mut found = manifests(dir)?;
    if !found.is_empty() {
        return Ok(found);
    }
    for path in entries(dir)? {
        let kind = match path.extension().and_then(OsStr::to_str) {
            Some("db") if path.is_dir() => Kind::ClusterState,
            _ if path.is_dir() => {
                found.extend(manifests(&path)?);
                continue;
            }
            Some("rdb") => Kind::Rdb,
            Some("aof") => Kind::Aof,
            _ if path.ends_with("nodes.conf") && !dir.join("nodes.db").exists() => {
                Kind::ClusterState
            }
            _ => continue,
        };
        found.push((kind, path));
    }
    if found.is_empty() {
        warn(dir, "no data files found; a node would start empty");
    }
    Ok(found)
}

fn manifests(dir: &Path) -> io::Result<Vec<(Kind, PathBuf)>> {
    let paths = entries(dir)?;
    let with_suffix = |suffix| {
        paths
            .iter()
            .filter(move |path| path.to_string_lossy().ends_with(suffix))
    };
    let found: Vec<_> = with_suffix(".manifest")
        .map(|path| (Kind::Manifest, path.clone()))
        .collect();
    if found.is_empty() && with_suffix(".incr.aof").next().is_some() {
        warn(dir, "these AOF files have no manifest; a node ignores them");
    }
    Ok(found)
}

/// Lists `dir` in order, without unfinished files and the file system's `lost+found`.
fn entries(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        // A running node has removed one of its temporary directories.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => {
            return Err(io::Error::other(format!(
                "cannot list {}: {error}",
                dir.display()
            )));
        }
    };
    let mut paths = Vec::new();
    for entry in entries {
        let name = entry?.file_name();
        if !name.as_encoded_bytes().starts_with(b"temp-") && name != "lost+found" {
            paths.push(dir.join(name));
        }
    }
    paths.sort();
    Ok(paths)
}

/// Checks each file with default parameters, in the mode that the cluster state among them records.
pub(super) fn check_all(files: Vec<(Kind, PathBuf)>, report: &mut Report) -> io::Result<()> {
    let (base, seed) = (env::current_dir()?, startup::init_seeds());
    let (stores, datasets): (Vec<_>, Vec<_>) = files
        .into_iter()
        .partition(|(kind, _)| *kind == Kind::ClusterState);
    let mut states = Vec::new();
    for (kind, path) in stores {
        let opened =
            params_for(kind, &base.join(&path)).and_then(|params| StateCopy::open(&params, seed));
        let result = opened.map(|state| {
            let description = format!("cluster state of {}", state.membership.summary());
            states.push(state);
            description
        });
        report.record(&path, result);
    }
    // If nodes share the directory, the owner of a file is unknown.
    let membership = match &states[..] {
        [state] => Some(&state.membership),
        _ => None,
    };
    for (kind, path) in datasets {
        let result = params_for(kind, &base.join(&path)).and_then(|mut params| {
            match membership.map(Membership::group) {
                Some(Some(group)) => group.clone_into(&mut params.replication_group),
                Some(None) => params.cluster_enabled = true,
                None => {}
            }
            startup::enter_dir(&params)?;
            let name = if params.appendonly { "AOF" } else { "snapshot" };
            let users = AclSnapshot::new(&params, table::index());
            let keys = load(
                &path,
                almandine_node::build_node(params, users, seed, membership),
            )?;
            Ok(format!("{name} with {keys}"))
        });
        report.record(&path, result);
    }
    Ok(())
}

/// Returns parameters with which a node reads the file at the absolute `path`, and no other dataset.
fn params_for(kind: Kind, path: &Path) -> Result<Params, String> {
    let name = |path: &Path| utf8(path.file_name().unwrap_or_default().as_ref());
    let mut params = Params {
        dir: utf8(disk::parent(path))?,
        dbfilename: String::new(),
        ..Params::default()
    };
    match kind {
        Kind::ClusterState => params.cluster_config_file = name(&path.with_extension("conf"))?,
        Kind::Manifest => {
            params.appendonly = true;
            params.appenddirname = params.dir.clone();
            params.appendfilename = name(&path.with_extension(""))?;
        }
        Kind::Aof => {
            params.appendonly = true;
            params.appendfilename = name(path)?;
            // A single-file AOF is read only if the AOF directory has no manifest, and a file contains none.
            params.appenddirname = name(path)?;
        }
        _ => {
            params.dbfilename = name(path)?;
            // An AOF next to the snapshot could be the newer of the two.
            params.appendfilename.clear();
        }
    }
    Ok(params)
}

/// Offers no repair while a member trusts its AOF: it would serve the truncated file, and rewind its replicas to that.
fn describe(error: &LoadError) -> String {
    let is_trusted = |file: &&Path| {
        let neighbours = entries(disk::parent(file)).unwrap_or_default();
        (neighbours.iter()).any(|it| it.extension() == Some("synced".as_ref()))
    };
    match (error.damaged_file().filter(is_trusted), error.source()) {
        (Some(file), _) => format!(
            "{} is damaged. Start this member with its files unchanged: it resyncs from a complete copy in its shard, and \
             logs how to repair the file if there is none",
            file.display()
        ),
        (None, Some(cause)) => format!("{error}: {cause}"),
        (None, None) => error.to_string(),
    }
}

/// Loads the dataset of `node` and describes its size.
pub(super) fn load(subject: &Path, node: Node) -> Result<String, String> {
    // The node itself may be running and using its tier.
    let params = node.params();
    let dir = Path::new(&params.tier_dir).join(format!("almandine-check-{}", std::process::id()));
    let _scratch = params.has_tier().then(|| Scratch(dir.clone()));
    let node = node.with_tier(crate::startup::create_tier(&params, &dir)?);
    let checked = loader::check(&Arc::new(node)).map_err(|error| describe(&error))?;
    if let bytes @ 1.. = checked.torn_bytes {
        let warning = format!(
            "the AOF ends with an incomplete command ({bytes} bytes), which startup would remove"
        );
        warn(subject, &warning);
    }
    if let bytes @ 1.. = checked.corrupt_bytes {
        let warning =
            format!("the AOF has a corrupt tail ({bytes} bytes), which startup would move aside");
        warn(subject, &warning);
    }
    for key in &checked.conflicting_keys {
        let warning = format!(
            "startup would skip a command for the key {key}, which conflicts with the data"
        );
        warn(subject, &warning);
    }
    let keys = match checked.keys {
        1 => "1 key".to_owned(),
        keys => format!("{keys} keys"),
    };
    if checked.compressible == 0 {
        return Ok(keys);
    }
    Ok(format!(
        "{keys} in {} of memory, or about {} with value-compression",
        human(checked.memory),
        human(checked.memory.saturating_sub(checked.compressible))
    ))
}

pub(super) fn utf8(path: &Path) -> Result<String, String> {
    let text = path.to_str().map(str::to_owned);
    text.ok_or_else(|| format!("the path {} is not UTF-8", path.display()))
}
