//! The server in the drop-in image. It honours the conventions of the images that it replaces, or refuses to start.
//!
//! ```text
//!   volumes.rs  finds the data directory    ignored.rs  refuses settings that would have no effect
//! ```

mod ignored;
mod volumes;

use std::ffi::OsString;
use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;
use std::{env, iter, process};

use almandine_acl::AclSnapshot;
use almandine_catalog::params::layers::Layers;
use almandine_catalog::params::{Params, TABLE};
use almandine_platform::fs::restore_umask;
use almandine_platform::process::argument_from_bytes;

use crate::aliases::{self, Alias};
use crate::cli::{self, StartupConfig};

/// The first argument with which `deploy/drop-in/entrypoint` requests [`print_paths`].
pub(crate) const PATHS_FLAG: &str = "--print-drop-in-paths";
/// Set by `deploy/drop-in/Containerfile`. It is not a parameter, so it avoids their prefix.
const IMAGE_VARIABLE: &str = "ALMANDINEIMAGE";
/// The variables from which other images take more arguments, and the arguments that precede them.
const ARGUMENT_VARIABLES: [(&str, &[&str]); 5] = [
    ("REDIS_ARGS", &[]),
    ("REDIS_EXTRA_FLAGS", &[]),
    ("VALKEY_EXTRA_FLAGS", &[]),
    // These come last, because `--loadmodule` would take a configuration file for its argument.
    ("REDISEARCH_ARGS", &["--loadmodule", "redisearch.so"]),
    (
        "REDISTIMESERIES_ARGS",
        &["--loadmodule", "redistimeseries.so"],
    ),
];

/// A link named `redis-server` on an ordinary host has none of the image's conventions.
fn is_drop_in_server() -> bool {
    Alias::of_process() == Some(Alias::Server)
        && env::var_os(IMAGE_VARIABLE).is_some_and(|it| it == "drop-in")
}

/// Returns the name and value of `REDIS_suffix` and `VALKEY_suffix`, unless they are empty.
fn variables(suffix: &str) -> Vec<(String, OsString)> {
    let names = ["REDIS", "VALKEY"].map(|prefix| format!("{prefix}_{suffix}"));
    let read = |name: String| {
        let value = env::var_os(&name).filter(|it| !it.is_empty())?;
        Some((name, value))
    };
    names.into_iter().filter_map(read).collect()
}

/// Appends the arguments in the image's variables, split at whitespace as an unquoted shell variable is.
pub(crate) fn extend_arguments(args: &mut Vec<OsString>) {
    if !is_drop_in_server() {
        return;
    }
    for (name, prefix) in ARGUMENT_VARIABLES {
        let value = env::var_os(name).unwrap_or_default();
        let words = value
            .as_encoded_bytes()
            .split(u8::is_ascii_whitespace)
            .filter(|it| !it.is_empty());
        let words = Vec::from_iter(words.map(|it| argument_from_bytes(it.to_vec())));
        // `sh -c 'redis-server $REDIS_ARGS'` has passed them already.
        if !words.is_empty() && !args.windows(words.len()).any(|it| it == words) {
            args.extend(prefix.iter().map(OsString::from).chain(words));
        }
    }
}

/// Applies the image's defaults. Call before all other layers, so that each of them overrides these.
pub(crate) fn set_defaults(layers: &mut Layers) -> Result<(), String> {
    match is_drop_in_server() {
        true => layers.change_default("protected-mode", &[b"no"]),
        false => Ok(()),
    }
}

/// Adapts the configuration that `args` gave to the container's volumes and variables.
///
/// # Errors
/// Lists what to change if data, a password or another protection would be ignored.
pub(crate) fn adapt(mut config: StartupConfig, args: &[OsString]) -> Result<StartupConfig, String> {
    if !is_drop_in_server() {
        return Ok(config);
    }
    // Redis Stack's script overrides the file, but not a flag.
    let is_overridden = aliases::program_name().is_some_and(|it| it == "redis-stack-server")
        && !config.flags.contains(&"daemonize");
    if config.params.daemonize && (is_overridden || process::id() == 1) {
        config.params.daemonize = false;
        let warning = "'daemonize' has no effect: the container would exit";
        config.warnings.push(warning.to_owned());
    }
    let mut problems = Vec::from_iter(volumes::select(&mut config).err());
    problems.extend(ignored::problems(&config, args));
    match problems.is_empty() {
        true => Ok(config),
        false => Err(format!(
            "The drop-in image refuses to start:\n- {}",
            problems.join("\n- ")
        )),
    }
}

/// Completes [`adapt`] once the ACL file is loaded, which need not give the default user a password.
///
/// # Errors
/// Fails if a variable has a password, and clients need none.
pub(crate) fn check_users(params: &Params, users: &AclSnapshot) -> Result<(), String> {
    let is_open = is_drop_in_server() && !params.aclfile.is_empty() && users.allows_anonymous();
    let mut set = ["PASSWORD", "PASSWORD_FILE"]
        .into_iter()
        .flat_map(variables);
    match set.next().filter(|_| is_open) {
        Some((name, _)) => Err(format!(
            "The drop-in image refuses to start: {name} is set, but the ACL file lets clients connect without a \
             password. Give the default user a password there, or make the variable empty."
        )),
        None => Ok(()),
    }
}

/// Returns a warning for each port that the image's default leaves open.
pub(crate) fn warnings(params: &Params, users: &AclSnapshot) -> Vec<String> {
    if !is_drop_in_server() || params.protected_mode {
        return Vec::new();
    }
    let is_bus_open = params.runs_raft()
        && params.cluster_secret.is_empty()
        && !params.tls_cluster
        && users.member_passwords(params).is_none();
    let risks = [
        users
            .allows_anonymous()
            .then_some("other hosts can connect without a password; set requirepass"),
        is_bus_open
            .then_some("other hosts can join the cluster bus; set requirepass or cluster-secret"),
    ];
    let risks = risks.into_iter().flatten();
    risks
        .map(|risk| format!("protected-mode is off by default in the drop-in image, so {risk}"))
        .collect()
}

/// Prints a line `KIND PATH` for each path that a server with `args` would use, so that the entry point changes the
/// owner of no other. Prints nothing if `args` start no server, because the real run reports why.
pub(crate) fn print_paths(mut args: Vec<OsString>) -> ExitCode {
    // This runs as root, and may create the directories above `dir`, which the server's user must be able to enter.
    restore_umask();
    extend_arguments(&mut args);
    let Ok(config) = cli::parse(args.iter().cloned()) else {
        return ExitCode::SUCCESS;
    };
    let params = match adapt(config, &args) {
        Ok(config) => config.params,
        Err(reason) => return crate::fail(&reason),
    };
    let dir = Path::new(&params.dir);
    let state = Path::new(&params.cluster_config_file).with_extension("db");
    let state = state.to_string_lossy();
    let written: [&str; 11] = [
        &params.dbfilename,
        &params.appenddirname,
        &params.appendfilename,
        &params.cluster_config_file,
        &state,
        &params.backupdirname,
        &params.tier_dir,
        &params.logfile,
        &params.aclfile,
        &params.unixsocket,
        "quarantine",
    ];
    let is_input = |name: &str| {
        name == "aclfile"
            || name == "tls-ca-cert-dir"
            || (name.contains("tls-") && name.ends_with("-file"))
    };
    let inputs = TABLE.iter().filter(|param| is_input(param.name));
    let read = inputs.map(|param| String::from_utf8_lossy(&param.get(&params)).into_owned());
    let resolve = |name: &str| (!name.is_empty()).then(|| dir.join(name));
    let written = written.into_iter().filter_map(resolve).filter(|path| {
        !dir.starts_with(path) && (path.starts_with(dir) || path.starts_with("/data"))
    });
    let read = read.filter_map(|name| resolve(&name));
    let printed = iter::once(("dir", dir.to_owned()))
        .chain(written.map(|path| ("write", path)))
        .chain(read.map(|path| ("read", path)))
        .try_for_each(|(kind, path)| writeln!(io::stdout(), "{kind} {}", path.display()));
    ExitCode::from(u8::from(printed.is_err()))
}
