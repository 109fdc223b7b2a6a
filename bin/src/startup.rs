//! The steps of startup that `almandine check` takes too. None of them changes a node's files.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::path::Path;
use std::sync::Arc;

use almandine_acl::AclSnapshot;
use almandine_catalog::Renames;
use almandine_catalog::params::layers::Account;
use almandine_catalog::params::{Params, ValkeyVersion};
use almandine_engine::commands::table;
use almandine_engine::node::database_settings;
use almandine_engine::process::open_files;
use almandine_platform::fs::{is_exposed, share_volume};
use almandine_platform::process;
use almandine_resources::memory;
use almandine_storage::keyspace::tier::{Size, Tier};
use tracing::warn;

/// Renames commands, enters `dir` and loads the users. Also returns a warning, if any. A process can call this once.
pub(crate) fn prepare(
    params: &Params,
    renames: &Renames,
    accounts: &[Account],
) -> Result<(AclSnapshot, Option<String>), String> {
    let renamed = table::rename(renames);
    assert!(renamed, "renames must precede the first lookup");
    enter_dir(params)?;
    check_aof_access(params)?;
    almandine_acl::file::load_at_startup(params, table::index(), accounts)
}

/// Applies the name of the program, the stored settings of databases, and the limit on open files. Returns a warning, if any.
pub(crate) fn complete_params(params: &mut Params) -> Result<Option<String>, String> {
    if params.valkey_version == ValkeyVersion::Unset && crate::aliases::has_valkey_name() {
        params.valkey_version = ValkeyVersion::OfProgramName;
    }
    database_settings::load(params)?;
    open_files::fit_maxclients(params)
}

pub(crate) fn enter_dir(params: &Params) -> Result<(), String> {
    std::env::set_current_dir(&params.dir)
        .map_err(|error| format!("Can't chdir to '{}': {error}", params.dir))
}

/// Fails if the AOF's directory cannot be entered, which the loader would take for a missing AOF.
fn check_aof_access(params: &Params) -> Result<(), String> {
    let dir = &params.appenddirname;
    match Path::new(dir).join(&params.appendfilename).try_exists() {
        Err(error) if params.appendonly && error.kind() == io::ErrorKind::PermissionDenied => {
            Err(format!(
                "Can't read the AOF directory '{dir}': {error}; run as its owner, or change the owner"
            ))
        }
        _ => Ok(()),
    }
}

pub(crate) fn log_file_error(params: &Params, error: &io::Error) -> String {
    format!("Can't open the log file '{}': {error}", params.logfile)
}

/// Seeds table hashing, and returns the seed of everything else that is random.
pub(crate) fn init_seeds() -> u64 {
    // SipHash under a key from the operating system: no output reveals another.
    let random = RandomState::new();
    almandine_storage::primitives::table::seed_hashing([random.hash_one(1), random.hash_one(2)]);
    random.hash_one(0)
}

/// Creates an empty tier in `dir`, if the node has one.
pub(crate) fn create_tier(params: &Params, dir: &Path) -> Result<Option<Arc<Tier>>, String> {
    let tier = params
        .has_tier()
        .then(|| Tier::create(dir, tier_size(params, dir)));
    tier.transpose()
        .map_err(|error| format!("tier-dir {}: {error}", params.tier_dir))
}

fn tier_size(params: &Params, tier_dir: &Path) -> Size {
    if params.tier_size > 0 {
        return Size::Bytes(params.tier_size);
    }
    let dir = Path::new(&params.dir);
    // The tier's directory may not exist yet.
    let volume = tier_dir
        .ancestors()
        .find(|path| path.exists())
        .unwrap_or(dir);
    let logs = dir
        .join(&params.appenddirname)
        .read_dir()
        .into_iter()
        .flatten()
        .flatten();
    let files = logs
        .map(|entry| entry.path())
        .chain([dir.join(&params.dbfilename)]);
    let sizes = files
        .filter(|file| share_volume(file, volume))
        .filter_map(|file| file.metadata().ok());
    Size::Default {
        own_files: sizes.map(|metadata| metadata.len()).sum(),
    }
}

/// Warns of existing files that let the users of the host bypass the password. They keep their mode, which may be intended.
pub(crate) fn warn_of_exposed_files(params: &Params, users: &AclSnapshot) {
    let store = Path::new(&params.cluster_config_file).with_extension("db");
    let paths = [
        Path::new(&params.dbfilename),
        Path::new(&params.appenddirname),
        &store,
    ];
    if !users.allows_anonymous()
        && let Some(path) = paths.into_iter().find(|it| is_exposed(it))
    {
        warn!(
            file = %path.display(),
            dir = params.dir,
            "Every user of this host can read the data files; restrict them with chmod -R go="
        );
    }
}

/// Warns of a `maxmemory` that cannot work. Call before the dataset is loaded.
pub(crate) fn warn_of_memory_limits(params: &Params) {
    let (maxmemory, empty) = (params.maxmemory, memory::used() as u64);
    if params.witness {
        return;
    }
    if let Some(limit) = process::memory_limit().filter(|&limit| !(1..limit).contains(&maxmemory)) {
        warn!(
            limit,
            maxmemory,
            "The kernel will kill or throttle this node at its container's memory limit; set maxmemory to two thirds of that"
        );
    }
    if params.has_tier() && maxmemory == 0 && !params.tier_spill_all {
        warn!("tier-dir has no effect until maxmemory is set");
    }
    if params.runs_raft() && (1..empty + empty / 10).contains(&maxmemory) {
        warn!(
            maxmemory,
            used_without_keys = empty,
            "maxmemory leaves little or no room for keys"
        );
    }
}
