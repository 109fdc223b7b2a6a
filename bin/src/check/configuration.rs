//! Checks a configuration and the files that it refers to.

use std::net::ToSocketAddrs;
use std::path::Path;
use std::{io, iter};

use almandine_catalog::params::Params;
use almandine_engine::commands::table;
use almandine_platform::fs::inherited_output;
use almandine_storage::formats::disk;

use super::data::{self, StateCopy};
use super::warn;
use crate::cli::{self, EarlyExit, StartupConfig};
use crate::{sentinel_conf, startup};

/// How much of a configuration is checked. Each scope includes the previous ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    Parameters,
    Files,
    Dataset,
}

pub(super) fn check_file(path: &Path, loads_data: bool) -> Result<String, String> {
    // The prefix keeps the name from being parsed as a flag.
    match cli::parse(iter::once("--check-config".into()).chain([Path::new(".").join(path).into()]))
    {
        Ok(config) if loads_data => check(path, config, Scope::Dataset),
        Ok(config) => check(path, config, Scope::Files),
        Err(EarlyExit::Configuration(reason)) => Err(sentinel_conf::advice(path).unwrap_or(reason)),
        Err(EarlyExit::Usage(error)) => Err(error.to_string()),
    }
}

/// Takes the steps of startup in order, except those that need ports, locks or resource limits.
pub(super) fn check(subject: &Path, config: StartupConfig, scope: Scope) -> Result<String, String> {
    let mut params = config.params;
    if scope == Scope::Parameters {
        params.aclfile.clear();
    }
    let (users, warning) = startup::prepare(&params, &config.renames, &config.accounts)?;
    for warning in config.warnings.iter().chain(&warning) {
        warn(subject, warning);
    }
    check_addresses(&params)?;
    if scope == Scope::Parameters {
        almandine_node::check_tls_parameters(&params)?;
        return Ok("parameters (files not checked)".into());
    }
    check_permissions(&params)?;
    let seed = startup::init_seeds();
    let state = params
        .runs_raft()
        .then(|| StateCopy::open(&params, seed))
        .transpose()?;
    let membership = state.as_ref().map(|state| &state.membership);
    if let Some(membership) = membership {
        membership.verify_mode(&params)?;
    }
    let mut parts = vec!["configuration"];
    parts.extend((!params.aclfile.is_empty()).then_some("ACL file"));
    parts.extend(params.uses_tls().then_some("certificates"));
    parts.extend(membership.map(|_| "cluster state"));
    let parts = parts.join(", ");
    let node = almandine_node::build_node(params, users, seed, membership);
    almandine_node::load_certificates(&node)?;
    almandine_node::load_token_keys(&node)?;
    Ok(match scope == Scope::Dataset {
        true => format!("{parts}, dataset with {}", data::load(subject, node)?),
        false => format!("{parts} (dataset not checked)"),
    })
}

pub(super) fn check_acl_file(path: &Path) -> Result<String, String> {
    let params = Params {
        aclfile: data::utf8(path)?,
        ..Params::default()
    };
    almandine_acl::file::warn_of_no_break_space(&params).inspect(|it| warn(path, it));
    almandine_acl::file::read(&params, table::index()).map(|_| "ACL file".to_owned())
}

/// Resolves the addresses that are not optional. They need not be this host's.
fn check_addresses(params: &Params) -> Result<(), String> {
    for (parameter, names, port) in [
        ("bind", &params.bind, params.port.max(params.tls_port)),
        ("http-bind", &params.http_bind, params.http_port),
    ] {
        for name in names
            .iter()
            .filter(|it| port != 0 && !it.starts_with('-') && !["*", "::*"].contains(&it.as_str()))
        {
            if name.contains('#') {
                return Err(format!(
                    "{parameter}: '{name}' is not an address; put comments on separate lines"
                ));
            }
            (name.as_str(), port)
                .to_socket_addrs()
                .map_err(|error| format!("{parameter} {name}: {error}"))?;
        }
    }
    Ok(())
}

/// Checks that this user may write where startup does.
fn check_permissions(params: &Params) -> Result<(), String> {
    let may_append = |path: &str| match path {
        "" => Ok(()),
        _ if let Some(opened) = inherited_output(Path::new(path)) => opened.map(drop),
        _ if Path::new(path).is_dir() => Err(io::ErrorKind::IsADirectory.into()),
        _ => may_write(Path::new(path)),
    };
    may_append(&params.logfile).map_err(|error| startup::log_file_error(params, &error))?;
    may_append(&params.audit_log)
        .map_err(|error| crate::logging::audit::file_error(params, &error))?;
    let dir = Path::new(&params.dir);
    let state_dir = params.runs_raft().then(|| dir.to_owned());
    let aof_dir = params.appendonly.then(|| dir.join(&params.appenddirname));
    let tier_dir = params
        .has_tier()
        .then(|| {
            dir.join(&params.tier_dir)
                .ancestors()
                .find(|it| it.exists())
                .map(Path::to_owned)
        })
        .flatten();
    if let Some(file) = tier_dir.as_ref().filter(|it| !it.is_dir()) {
        return Err(format!("tier-dir: {} is not a directory", file.display()));
    }
    for dir in state_dir.iter().chain(&aof_dir).chain(&tier_dir) {
        may_write(dir).map_err(|error| format!("cannot write to {}: {error}", dir.display()))?;
    }
    Ok(())
}

/// Succeeds if `path` could be written, or created if it does not exist.
fn may_write(path: &Path) -> io::Result<()> {
    let path = if path.try_exists()? {
        path
    } else {
        disk::parent(path)
    };
    almandine_platform::fs::may_write(path)
}
