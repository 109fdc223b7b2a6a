//! Compatibility with the settings of Microsoft Garnet.
//!
//! A `garnet.conf` has Garnet's meanings. Flags with a direct equivalent are aliases in the parameter table and have
//! that parameter's meaning, so `differences.rs` warns where Garnet's is another.

mod differences;
mod file;
mod settings;
mod translation;
mod tuning;

use std::ffi::OsStr;
use std::path::Path;

use almandine_catalog::params::Params;
use clap::Arg;

pub(crate) use self::differences::warnings;
pub(crate) use self::file::is_json;
pub(crate) use self::settings::{Origin, SettingError, Settings};
pub(crate) use self::translation::{MissingDir, Replacement, Translation, reconcile};
use crate::cli::multi_value_flag;

/// The flags that are neither parameter aliases nor ignored.
const TRANSLATED: &[&str] = &[
    "aad-audiences",
    "aad-authority",
    "aad-authorized-app-ids",
    "aad-issuers",
    "aad-validate-acl-username",
    "aof-commit-wait",
    "aof-null-device",
    "auth",
    "checkpoint-freq",
    "cluster-password",
    "cluster-timeout",
    "cluster-username",
    "config-import-format",
    "config-import-path",
    "logdir",
    "lua-allowed-functions",
    "storage-tier",
    "tls",
    "use-azure-storage",
    "use-azure-storage-for-config-import",
];
/// Switches for features that need no flag here.
const ALREADY_ON: [&str; 6] = [
    "recover",
    "fail-on-recovery-error",
    "lua",
    "latency-monitor",
    "commandstats-monitor",
    "enable-vector-set-preview",
];
/// The paths of Garnet's checkpoints and AOF within its directory.
const DATA_PATHS: [&str; 2] = ["Store/checkpoints", "AOF/aof.log.0"];

/// Returns the long form of a Garnet short flag.
pub(crate) fn long_flag(short: u8) -> Option<&'static str> {
    Some(match short {
        b'm' => "--memory",
        b'c' => "--checkpointdir",
        b'q' => "--quiet",
        b'p' => "--page",
        b's' => "--segment",
        b'i' => "--index",
        b'l' => "--logdir",
        b'r' => "--recover",
        _ => return None,
    })
}

/// Translates Garnet's `true` and `false` to `yes` and `no`.
pub(crate) fn yes_or_no(word: &OsStr) -> &OsStr {
    match word {
        _ if word.eq_ignore_ascii_case("true") => OsStr::new("yes"),
        _ if word.eq_ignore_ascii_case("false") => OsStr::new("no"),
        _ => word,
    }
}

/// Translates the log levels of .NET.
pub(crate) fn log_level(word: &OsStr) -> &OsStr {
    let levels = [
        ("trace", "debug"),
        ("information", "notice"),
        ("error", "warning"),
        ("critical", "warning"),
        ("none", "nothing"),
    ];
    levels
        .into_iter()
        .find(|(theirs, _)| word.eq_ignore_ascii_case(theirs))
        .map_or(word, |(_, ours)| OsStr::new(ours))
}

/// Returns whether the flag is accepted only for compatibility, and has no effect.
pub(crate) fn is_ignored(name: &str) -> bool {
    tuning::ignored().any(|(flag, _)| flag == name)
}

/// Returns the Garnet flags that are not parameter aliases.
fn flag_names() -> impl Iterator<Item = &'static str> {
    TRANSLATED
        .iter()
        .copied()
        .chain(ALREADY_ON)
        .chain(tuning::ignored().map(|(flag, _)| flag))
}

pub(crate) fn args() -> impl Iterator<Item = Arg> {
    flag_names().map(|name| multi_value_flag(name).num_args(0..).hide(true))
}

/// Fails if Garnet would find its data with these settings, while the node would start empty.
pub(crate) fn check_dirs(settings: &Settings, params: &Params) -> Result<(), String> {
    if settings.lacks_checkpoint_dir(&params.dir) {
        check_dir(params, settings.flag("logdir").unwrap_or_default())?;
    }
    // During a check, an ancestor stands in for a directory that is still to be created.
    let is_missing = |dir: &&str| !Path::new(dir).exists() && settings.flag("dir").is_none();
    check_dir(
        params,
        settings
            .get("checkpointdir")
            .filter(is_missing)
            .unwrap_or(&params.dir),
    )
}

fn has_file(params: &Params, name: &str) -> bool {
    !name.is_empty() && Path::new(&params.dir).join(name).exists()
}

fn has_aof_files(params: &Params) -> bool {
    has_file(params, &params.appenddirname) || has_file(params, &params.appendfilename)
}

fn check_dir(params: &Params, dir: &str) -> Result<(), String> {
    let has_aof = params.appendonly && has_aof_files(params);
    let is_member = params.runs_raft() && has_file(params, &params.cluster_config_file);
    match DATA_PATHS
        .into_iter()
        .find(|path| Path::new(dir).join(path).exists())
    {
        Some(path) if !has_aof && !is_member && !has_file(params, &params.dbfilename) => {
            Err(format!(
                "{dir} holds Garnet's data ({path}), which Almandine cannot load. Name another directory with \
             --checkpointdir, and copy the keys from the running Garnet server with `almandine import`"
            ))
        }
        _ => Ok(()),
    }
}
