//! Finds the variables and files of other images whose password, persistence or restriction would have no effect.
//!
//! They are refused and not applied: the official images ignore them, so clients may rely on either behaviour.

use std::ffi::{OsStr, OsString};
use std::path::Path;

use almandine_catalog::params::directives::AccountKind;

use super::variables;
use crate::cli::StartupConfig;

/// A variable of Bitnami's images.
struct Variable {
    /// The name after `REDIS_` or `VALKEY_`.
    suffix: &'static str,
    /// The values that need no setting.
    harmless: &'static [&'static str],
    /// Whether the configuration has an equivalent.
    is_applied: fn(&StartupConfig) -> bool,
    equivalent: &'static str,
}

const OFF: &[&str] = &["no", "false", "0"];

const VARIABLES: [Variable; 9] = [
    Variable {
        suffix: "PASSWORD",
        harmless: &[],
        is_applied: defines_default_user,
        equivalent: "--requirepass PASSWORD or --requirepass-file FILE",
    },
    Variable {
        suffix: "ACLFILE",
        harmless: &[],
        is_applied: |it| !it.params.aclfile.is_empty(),
        equivalent: "--aclfile FILE",
    },
    Variable {
        suffix: "DISABLE_COMMANDS",
        harmless: &[],
        is_applied: disables_commands,
        equivalent: "--rename-command COMMAND \"\" in the command, for each one",
    },
    Variable {
        suffix: "TLS_ENABLED",
        harmless: OFF,
        is_applied: |it| it.params.tls_port != 0,
        equivalent: "--port 0 --tls-port 6379 with the other --tls flags",
    },
    Variable {
        suffix: "ALLOW_REMOTE_CONNECTIONS",
        harmless: &["yes", "true", "1"],
        is_applied: |it| it.flags.contains(&"bind"),
        equivalent: "--bind 127.0.0.1",
    },
    Variable {
        suffix: "AOF_ENABLED",
        harmless: OFF,
        is_applied: |it| it.params.appendonly,
        equivalent: "--appendonly yes",
    },
    Variable {
        suffix: "RDB_POLICY",
        harmless: &[],
        is_applied: |it| it.flags.contains(&"save"),
        equivalent: "--save SECONDS CHANGES",
    },
    Variable {
        suffix: "REPLICATION_MODE",
        harmless: &["master", "primary"],
        is_applied: |it| it.params.replicaof.is_some(),
        equivalent: "--replicaof HOST PORT and --masterauth PASSWORD",
    },
    Variable {
        suffix: "OVERRIDES_FILE",
        harmless: &[],
        is_applied: |it| it.config_file.is_some(),
        equivalent: "the file as the first argument",
    },
];

/// The files that Bitnami's images and the script `redis-stack-server` read without being told to.
const FILES: [&str; 10] = [
    "/etc/redis-stack.conf",
    "/opt/redis-stack/etc/redis-stack.conf",
    "/opt/bitnami/redis/etc/redis.conf",
    "/opt/bitnami/redis/etc/overrides.conf",
    "/opt/bitnami/redis/mounted-etc/redis.conf",
    "/opt/bitnami/redis/mounted-etc/overrides.conf",
    "/opt/bitnami/valkey/etc/valkey.conf",
    "/opt/bitnami/valkey/etc/overrides.conf",
    "/opt/bitnami/valkey/mounted-etc/valkey.conf",
    "/opt/bitnami/valkey/mounted-etc/overrides.conf",
];

fn defines_default_user(config: &StartupConfig) -> bool {
    let mut accounts = config.accounts.iter();
    config.params.default_password().is_some()
        || !config.params.aclfile.is_empty()
        || accounts.any(|it| it.kind == AccountKind::User && it.words[0] == b"default")
}

fn disables_commands(config: &StartupConfig) -> bool {
    let lists = variables("DISABLE_COMMANDS");
    let is_renamed = |name: &str| name.is_empty() || config.renames.name_of(name).is_some();
    let is_applied = |list: &OsStr| {
        let list = list.to_string_lossy().to_lowercase();
        list.split([',', ' ']).all(is_renamed)
    };
    !lists.is_empty() && lists.iter().all(|it| is_applied(&it.1))
}

/// Returns what to change, for each such variable and file. No value is shown, because it may be a secret.
pub(super) fn problems(config: &StartupConfig, args: &[OsString]) -> Vec<String> {
    let mut problems = Vec::new();
    for variable in VARIABLES.iter().filter(|it| !(it.is_applied)(config)) {
        let is_harmless =
            |value: &OsStr| (variable.harmless.iter()).any(|it| value.eq_ignore_ascii_case(it));
        let mut set = variables(variable.suffix);
        set.extend(variables(&format!("{}_FILE", variable.suffix)));
        for (name, _) in set.iter().filter(|it| !is_harmless(&it.1)) {
            problems.push(format!(
                "{name} is set, but would have no effect. Pass {}, or make the variable empty.",
                variable.equivalent
            ));
        }
    }
    for file in FILES.into_iter().filter(|it| Path::new(it).is_file()) {
        // A file that the command names takes the place of the image's main file, but not of its overrides.
        let is_replaced = config.config_file.is_some() && !file.ends_with("/overrides.conf");
        if !is_replaced && !args.iter().any(|arg| arg == file) {
            problems.push(format!(
                "{file} exists, but would not be read. Pass --include {file}, or do not mount it."
            ));
        }
    }
    problems
}
