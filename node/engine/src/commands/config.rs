//! CONFIG: gets and sets parameters and rewrites the configuration file.

use std::sync::{Arc, mpsc};

use almandine_acl::Access;
use almandine_acl::rewrite::rewrite_configuration;
use almandine_catalog::params::{Change, Param, Params, TABLE, rewrite as conf};
use almandine_catalog::{Args, CommandError};
use almandine_cluster::topology::HOME_REGION;
use almandine_datatypes::work;
use almandine_storage::primitives::glob::Glob;

use super::{CommandResult, NodeCall, settings};
use crate::commands::table;
use crate::node::database_settings;
use crate::node::effects::{Effect, Rebind};
use crate::process::open_files;

/// The value in effect can differ from that of these parameters, so an operator's request counts as a change in any case.
const ACT_WHEN_SET: [&str; 2] = ["ack-mode", "maxmemory"];

/// The parameters that decide the client ports.
const ADDRESSES: [&str; 3] = ["port", "tls-port", "bind"];
/// The parameters that decide which files the node locks.
const FILES: [&str; 4] = ["dir", "dbfilename", "save", "appendonly"];

/// Why parameters are assigned.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Occasion {
    /// The node applies the cluster-wide settings that it had stored.
    #[default]
    Startup,
    Request,
}

/// Handles CONFIG GET. As in Redis, a name without wildcards is echoed as the client spelled it.
pub fn get(call: &mut NodeCall<'_>) -> CommandResult {
    let mut params = call.services.latest_params();
    // The endpoint looks like a standalone server, whose clients take this for the range of SELECT.
    if let Some(topology) = call.cluster.topology()
        && call.cluster.is_cluster()
        && call.session.forwarded.is_some()
    {
        Arc::make_mut(&mut params).databases = topology.databases().count();
    }
    let mut found: Vec<(&str, &[u8], &Param)> = Vec::new();
    let mut budget = work::budget(&call.keys());
    for pattern in call.args.from(2) {
        if !pattern.iter().any(|byte| b"[*?".contains(byte)) {
            found.extend(Params::find(pattern).map(|(param, name)| (name, pattern, param)));
            continue;
        }
        // Each name may be kept, after the pattern was compared at each of its bytes.
        budget.spend(TABLE.len() * (128 + 32 * pattern.len().min(512)))?;
        let pattern = Glob::new(pattern.to_ascii_lowercase());
        for param in TABLE {
            let names = param.names();
            let names = names.filter(|name| pattern.matches(name.as_bytes()));
            found.extend(names.map(|name| (name, name.as_bytes(), param)));
        }
    }
    found.sort_by_key(|(name, ..)| *name);
    found.dedup_by_key(|(name, ..)| *name);
    call.reply.map(found.len());
    for (_, spelling, param) in found {
        call.reply.bulk(spelling);
        call.reply.bulk(&param.get(&params));
    }
    Ok(())
}

/// A parameter, the name or alias that selected it, and its new value.
pub(super) type Assignment<'a> = (&'static Param, &'static str, &'a [u8]);

/// Handles CONFIG SET atomically.
pub fn set(call: &mut NodeCall<'_>) -> CommandResult {
    if call.session.login.access() == Access::None {
        settings::password::check_repeated(call)?;
    }
    let chosen = parse_assignments(call, call.args)?;
    let is_shared = settings::changes_all_nodes(call)
        && (call.session.forwarded.is_some()
            || chosen
                .iter()
                .any(|(param, ..)| param.reason_not_cluster_wide().is_none()));
    // A home region that only one node knew of would move the primaries depending on which node is asked.
    // Likewise, a failover would change the mode, or end the protection of a database.
    let needs_all = |name| {
        [HOME_REGION, "ack-mode"].contains(&name) || database_settings::PARAMETERS.contains(&name)
    };
    let is_always_shared = chosen.iter().any(|(param, ..)| needs_all(param.name))
        && call.params.runs_raft()
        && !settings::is_nested(call);
    if is_shared || is_always_shared {
        return settings::change(call, call.command.name, call.args);
    }
    // A password on one member would leave the others open.
    let is_member = call.cluster.topology().is_some();
    if is_member && settings::password::is_among(&chosen) && !settings::is_nested(call) {
        return settings::password::set(call, &chosen);
    }
    assign(call, &chosen, Occasion::Request)?;
    call.reply.ok();
    Ok(())
}

/// Resolves the names in a CONFIG SET request. Errors use the client's spelling of the name.
pub(super) fn parse_assignments<'a>(
    call: &NodeCall<'_>,
    args: Args<'a>,
) -> Result<Vec<Assignment<'a>>, CommandError> {
    if !args.len().is_multiple_of(2) {
        return Err(CommandError::SYNTAX);
    }
    let pairs = (2..args.len()).step_by(2);
    let mut chosen = Vec::new();
    for i in pairs {
        let (param, name) = Params::find(args.at(i)).ok_or_else(|| unknown(args.at(i)))?;
        let spelling = String::from_utf8_lossy(args.at(i));
        check_settable(call, param, &spelling)?;
        if chosen.iter().any(|(_, other, _)| *other == name) {
            return Err(failed(&spelling, "duplicate parameter"));
        }
        chosen.push((param, name, args.at(i + 1)));
    }
    Ok(chosen)
}

/// Validates the new values, and returns the resulting configuration.
pub(super) fn with_assignments(
    before: &Params,
    chosen: &[Assignment<'_>],
) -> Result<Params, CommandError> {
    let mut after = before.clone();
    for (param, name, value) in chosen {
        let result = param.set(&mut after, &[value]);
        result.map_err(|error| failed(name, &error.to_string()))?;
    }
    if after.dir != before.dir {
        let resolved = after.resolve_dir();
        resolved.map_err(|error| failed("dir", &error.to_string()))?;
    }
    if after.maxclients > before.maxclients {
        let capacity = open_files::raise_limit(&after).map_or(0, |capacity| capacity.clients);
        if capacity < after.maxclients {
            let reason = format!(
                "The operating system is not able to handle the specified number of clients, try with {capacity}"
            );
            return Err(failed("maxclients", &reason));
        }
    }
    Ok(after)
}

/// Changes the parameters of this node atomically.
pub(super) fn assign(
    call: &NodeCall<'_>,
    chosen: &[Assignment<'_>],
    occasion: Occasion,
) -> CommandResult {
    let before = call.services.latest_params();
    let after = with_assignments(&before, chosen)?;
    let mut changed: Vec<String> = chosen
        .iter()
        .filter(|(param, ..)| {
            param.source(&before) != param.source(&after)
                || (occasion == Occasion::Request && ACT_WHEN_SET.contains(&param.name))
        })
        .map(|(param, ..)| param.name.to_owned())
        .collect();
    changed.dedup();
    if !changed.is_empty() {
        let load = |name: &String| {
            call.services.load_credentials(&after).map_err(|reason| {
                failed(
                    name,
                    &format!("Unable to update TLS configuration. {reason}"),
                )
            })
        };
        let tls_param = changed.iter().find(|name| name.starts_with("tls-"));
        let credentials = tls_param.map(load).transpose()?;
        store_database_settings(call, &after, &changed)?;
        rebind(call, &before, &after, &changed)?;
        // No later step may fail: this releases the locks on the old RDB and AOF paths, which is not rolled back.
        if let Err(error) = switch_file_locks(call, &after, &changed) {
            rebind(call, &after, &before, &changed)?;
            return Err(error);
        }
        if let Some(credentials) = credentials {
            call.services.replace_credentials(credentials);
        }
        call.services.publish_params(after, changed);
    }
    Ok(())
}

/// Whether [`assign`] can fail for a valid value of `param`, because it opens a file or a socket.
pub(super) fn may_fail_to_apply(param: &Param) -> bool {
    param.name.starts_with("tls-") || ADDRESSES.contains(&param.name) || FILES.contains(&param.name)
}

fn store_database_settings(
    call: &NodeCall<'_>,
    after: &Params,
    changed: &[String],
) -> CommandResult {
    let is_stored = |name: &&String| database_settings::PARAMETERS.contains(&name.as_str());
    match changed.iter().find(is_stored) {
        Some(name) if !after.runs_raft() && call.services.effects().has_handler() => {
            let stored = database_settings::store(after);
            stored.map_err(|error| failed(name, &format!("can't store it in 'dir': {error}")))
        }
        _ => Ok(()),
    }
}

/// Moves the client ports, if any of the `changed` parameters affects them.
fn rebind(
    call: &NodeCall<'_>,
    before: &Params,
    after: &Params,
    changed: &[String],
) -> CommandResult {
    let is_address = |name: &&String| ADDRESSES.contains(&name.as_str());
    let Some(name) = changed.iter().find(is_address) else {
        return Ok(());
    };
    if call.services.cluster().is_some() {
        return Err(failed(
            name,
            "needs a restart in a cluster or replication group",
        ));
    }
    let (result, is_bound) = mpsc::channel();
    call.services.effects().emit(Effect::Rebind(Rebind {
        before: Box::new(before.clone()),
        after: Box::new(after.clone()),
        result,
    }));
    match is_bound.recv() {
        Ok(true) => Ok(()),
        _ if name == "bind" => Err(failed(name, "Failed to bind to specified addresses.")),
        _ => Err(failed(
            name,
            "Unable to listen on this port. Check server logs.",
        )),
    }
}

/// Locks the RDB and AOF paths of the new configuration `after` against other processes. `changed` lists the modified
/// parameters.
fn switch_file_locks(call: &NodeCall<'_>, after: &Params, changed: &[String]) -> CommandResult {
    let first_of = |names: &[&str]| changed.iter().find(|name| names.contains(&name.as_str()));
    if let Some(name) = first_of(&["dir", "dbfilename"])
        && call.services.persistence().is_loading()
    {
        return Err(failed(
            name,
            "can't be changed while the dataset is loading",
        ));
    }
    match first_of(&FILES) {
        // A node embedded in a test or tool has no handler for background I/O, so it writes no files.
        Some(name) if call.services.effects().has_handler() => {
            let locked = call.services.file_locks().acquire_configured(after);
            locked.map_err(|error| failed(name, &error.to_string()))
        }
        _ => Ok(()),
    }
}

/// Handles CONFIG REWRITE. Blocks until the file is on disk, as in Redis, so that OK means it survives a power loss.
pub fn rewrite(call: &mut NodeCall<'_>) -> CommandResult {
    let Some(path) = &call.services.process().config_file else {
        return Err(CommandError::new(
            "ERR The server is running without a config file",
        ));
    };
    let (params, acl) = (
        call.services.latest_params(),
        call.services.accounts().acl(),
    );
    match rewrite_configuration(
        path,
        &params,
        table::index(),
        &acl,
        conf::RewriteScope::Changed,
    ) {
        Ok(()) => {
            settings::acl_file::record_rewrite(call, &params, &acl);
            tracing::info!("CONFIG REWRITE executed with success.");
            call.reply.ok();
            Ok(())
        }
        Err(error) => {
            tracing::warn!(%error, "CONFIG REWRITE failed");
            Err(CommandError::text(format!(
                "ERR Rewriting config file: {error}"
            )))
        }
    }
}

/// CONFIG RESETSTAT.
pub fn resetstat(call: &mut NodeCall<'_>) -> CommandResult {
    let baseline = call.services.counter_baseline();
    call.services.accounts().reset_stats();
    call.stats.reset(baseline, call.dbs);
    call.reply.ok();
    Ok(())
}

/// Rejects a parameter that is immutable, or protected from this client.
fn check_settable(call: &NodeCall<'_>, param: &Param, name: &str) -> CommandResult {
    let permission = call.params.enable_protected_configs;
    match param.change {
        Change::Startup => Err(failed(name, "can't set immutable config")),
        Change::Protected if !permission.allows(call.session.client.is_local()) => {
            Err(failed(name, "can't set protected config"))
        }
        _ => Ok(()),
    }
}

fn unknown(name: &[u8]) -> CommandError {
    CommandError::quoting(
        "ERR Unknown option or number of arguments for CONFIG SET - '",
        name,
        "'",
    )
}

fn failed(name: &str, reason: &str) -> CommandError {
    CommandError::text(format!(
        "ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}"
    ))
}

#[cfg(test)]
mod tests {
    use crate::commands::testing::Fixture;

    #[test]
    fn set_is_atomic() {
        let mut fixture = Fixture::new();
        assert_eq!(fixture.run("config set HZ 15 Maxmemory 3mb"), "+OK\r\n");
        assert_eq!(
            fixture.run("config set maxmemory 7 hz foo"),
            "-ERR CONFIG SET failed (possibly related to argument 'hz') - argument couldn't be parsed into an integer\r\n"
        );
        assert_eq!(fixture.node.params().maxmemory, 3 << 20);
        assert_eq!(fixture.node.params().hz, 15);
    }

    #[test]
    fn set_validates_names_before_values() {
        let mut fixture = Fixture::new();
        let mut assert_rejected = |line: &str, reason: &str| {
            assert_eq!(fixture.run(line), format!("-ERR {reason}\r\n"), "{line}");
        };
        let unknown = "Unknown option or number of arguments for CONFIG SET - ";
        let failed = |name: &str, reason: &str| {
            format!("CONFIG SET failed (possibly related to argument '{name}') - {reason}")
        };
        assert_rejected("config set foo bar", &format!("{unknown}'foo'"));
        assert_rejected(
            "config set maxmemory 7 hz foo bogus x",
            &format!("{unknown}'bogus'"),
        );
        assert_rejected(
            "config set databases 4 foo bar",
            &failed("databases", "can't set immutable config"),
        );
        assert_rejected(
            "config set dir /",
            &failed("dir", "can't set protected config"),
        );
        assert_rejected(
            "config set hz 1 hz foo",
            &failed("hz", "duplicate parameter"),
        );
        assert_rejected("config set hz 1 maxmemory", "syntax error");
        assert_rejected(
            "config set hz",
            "wrong number of arguments for 'config|set' command",
        );
    }

    #[test]
    fn get_accepts_globs_and_aliases_without_duplicates() {
        let mut fixture = Fixture::new();
        assert_eq!(
            fixture.run("config get HASH-max-ziplist-entries port PORT nothing"),
            "*4\r\n$24\r\nHASH-max-ziplist-entries\r\n$3\r\n512\r\n$4\r\nport\r\n$4\r\n6379\r\n"
        );
        assert_eq!(
            fixture.run("config get MAXMEMORY-p* maxmemory-polic?"),
            "*2\r\n$16\r\nmaxmemory-policy\r\n$10\r\nnoeviction\r\n"
        );
        assert_eq!(fixture.run("config get no*thing"), "*0\r\n");
    }

    #[test]
    fn rewrite_requires_config_file() {
        assert_eq!(
            Fixture::new().run("config rewrite"),
            "-ERR The server is running without a config file\r\n"
        );
    }
}
