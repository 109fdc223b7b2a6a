//! DEBUG: tools for testing the server, guarded by `enable-debug-command`.

mod control;
mod digest;
mod inspect;
mod protocol;
mod reload;

use std::ops::RangeInclusive;

use almandine_catalog::params::Params;
use almandine_catalog::{CommandError, Group, Traits};
use almandine_datatypes::help;

use super::persistence;
use crate::clients::session::Session;
use crate::commands::{ADMIN_FLAGS, Command, CommandResult, NodeCall, NodeHandler, Run};

/// A DEBUG subcommand. As in Redis, these are not in the command table, so COMMAND does not list them.
struct Subcommand {
    name: &'static str,
    /// Allowed argument counts, including DEBUG and the subcommand name.
    arity: RangeInclusive<usize>,
    run: NodeHandler,
    synopsis: &'static str,
    explanation: &'static [&'static str],
}

const fn subcommand(
    name: &'static str,
    arity: RangeInclusive<usize>,
    run: NodeHandler,
    synopsis: &'static str,
    explanation: &'static [&'static str],
) -> Subcommand {
    Subcommand {
        name,
        arity,
        run,
        synopsis,
        explanation,
    }
}

const UNLIMITED: usize = usize::MAX;

#[rustfmt::skip]
const SUBCOMMANDS: &[Subcommand] = &[
    subcommand("assert", 2..=UNLIMITED, control::assert, "ASSERT", &["Crash the node with a failed assertion."]),
    subcommand("change-repl-id", 2..=2, control::change_replication_id, "CHANGE-REPL-ID", &["Generate a new replication ID."]),
    subcommand("client-eviction", 2..=UNLIMITED, control::client_eviction, "CLIENT-EVICTION", &["Not supported."]),
    subcommand("clusterlink", 3..=UNLIMITED, control::cluster_link, "CLUSTERLINK KILL <to|from|all> <node-id>", &["Not supported."]),
    subcommand("config-rewrite-force-all", 2..=2, control::rewrite_all, "CONFIG-REWRITE-FORCE-ALL", &["Like CONFIG REWRITE, but write all parameters."]),
    subcommand("dict-resizing", 3..=3, control::dict_resizing, "DICT-RESIZING <0|1>", &["Accepted without effect: tables grow a bucket at a time."]),
    subcommand("digest", 2..=2, digest::digest, "DIGEST", &["Return a digest of all keys and values."]),
    subcommand("digest-value", 2..=UNLIMITED, digest::digest_value, "DIGEST-VALUE <key> [<key> ...]", &["Return a digest of each value, or zeros for a missing key."]),
    subcommand("error", 3..=3, control::error, "ERROR <text>", &["Reply with the given error."]),
    subcommand("htstats", 3..=4, inspect::htstats, "HTSTATS <dbid> [full]", &["Show hash table statistics for a database."]),
    subcommand("htstats-key", 3..=4, inspect::htstats_key, "HTSTATS-KEY <key> [full]", &["Show hash table statistics for a value."]),
    subcommand("io-uring-delay", 3..=3, control::delay_io_uring, "IO-URING-DELAY <milliseconds>", &["Delay io_uring completions by the given time, as some kernels do."]),
    subcommand("listpack", 3..=3, inspect::listpack, "LISTPACK <key>", &["Log the layout of a listpack-encoded value."]),
    subcommand("loadaof", 2..=2, persistence::load_aof, "LOADAOF", &["Delete all keys and reload the AOF."]),
    subcommand("log", 3..=3, control::log, "LOG <message>", &["Write <message> to the log."]),
    subcommand("object", 3..=3, inspect::object, "OBJECT <key>", &["Show how a value is stored."]),
    subcommand("oom", 2..=UNLIMITED, control::out_of_memory, "OOM", &["Crash the node with a simulated out-of-memory error."]),
    subcommand("panic", 2..=UNLIMITED, control::panic, "PANIC", &["Crash the node with a panic."]),
    subcommand("pause-cron", 3..=3, control::pause_cron, "PAUSE-CRON <0|1>", &["Pause (1) or resume (0) periodic tasks."]),
    subcommand("populate", 3..=5, control::populate, "POPULATE <count> [<prefix>] [<size>]", &[
        "Create <count> strings of <size> bytes named <prefix>:<n> (default prefix: `key`).",
        "They are not replicated.",
    ]),
    subcommand("protocol", 3..=3, protocol::protocol, "PROTOCOL <type>", &[
        "Reply with a sample of a RESP type. The scalars are bignum, double, false, integer, null, string, true",
        "and verbatim. The aggregates are array, attrib, map, push and set.",
    ]),
    subcommand("quicklist", 3..=4, inspect::quicklist, "QUICKLIST <key> [<0|1>]", &["Log the layout of a quicklist-encoded list."]),
    subcommand("quicklist-packed-threshold", 3..=3, control::packed_threshold, "QUICKLIST-PACKED-THRESHOLD <size>", &["Accepted without effect: every node of a list is packed."]),
    subcommand("reload", 2..=UNLIMITED, reload::reload, "RELOAD [MERGE] [NOFLUSH] [NOSAVE]", &[
        "Save the RDB file, delete all keys and load it again. MERGE overwrites existing keys, NOFLUSH skips the deletion,",
        "and NOSAVE loads the existing file.",
    ]),
    subcommand("replicate", 3..=UNLIMITED, control::replicate, "REPLICATE <command> [<arg> ...]", &["Send a command to replicas and the AOF without running it."]),
    subcommand("replybuffer", 4..=4, control::reply_buffer, "REPLYBUFFER <PEAK-RESET-TIME <NEVER|RESET|ms> | RESIZING <0|1>>", &["Accepted without effect: a connection keeps no buffer for replies."]),
    subcommand("sdslen", 3..=3, inspect::sdslen, "SDSLEN <key>", &["Show the lengths and allocated sizes of a key and its string value."]),
    subcommand("segfault", 2..=UNLIMITED, control::segfault, "SEGFAULT", &["Crash the node with SIGSEGV."]),
    subcommand("set-active-expire", 3..=3, control::set_active_expire, "SET-ACTIVE-EXPIRE <0|1>", &["Enable (1) or disable (0) background expiry of keys."]),
    subcommand("sleep", 3..=3, control::sleep, "SLEEP <seconds>", &["Block command processing for <seconds>, which may be fractional."]),
    subcommand("structsize", 2..=2, inspect::structsize, "STRUCTSIZE", &["Show the sizes of the internal data structures."]),
    subcommand("tls-skip-records", 3..=3, control::skip_tls_records, "TLS-SKIP-RECORDS <count>", &["Count additional records toward the limit of each TLS 1.2 client."]),
];

/// Redis and Valkey subcommands that are not supported, grouped by reason.
const UNSUPPORTED: &[(&str, &[&str])] = &[
    (
        "Almandine has no such setting",
        &["aof-flush-sleep", "set-skip-checksum-validation"],
    ),
    (
        "this replication test hook is not implemented",
        &[
            "repl-pause",
            "pause-after-fork",
            "delay-rdb-client-free-second",
            "delay-rdb-client-free-seconds",
        ],
    ),
    (
        "cluster bus packet filtering is not implemented",
        &[
            "drop-cluster-packet-filter",
            "close-cluster-link-on-packet-drop",
        ],
    ),
    (
        "script command restrictions cannot be disabled",
        &["set-disable-deny-scripts"],
    ),
];

/// Enforces `enable-debug-command`. The dispatcher calls this, so that MULTI cannot queue a forbidden DEBUG either.
///
/// # Errors
/// If the client may not run DEBUG.
pub(crate) fn guard(
    command: &Command,
    session: &Session,
    params: &Params,
) -> Result<(), CommandError> {
    if !command.traits.contains(Traits::PROTECTED)
        || params
            .enable_debug_command
            .allows(session.client.is_local())
    {
        return Ok(());
    }
    Err(CommandError::new(
        "ERR DEBUG command not allowed. If the enable-debug-command option is set to \"local\", you can run it from a \
         local connection, otherwise you need to set this option in the configuration file, and then restart the server.",
    ))
}

fn debug(call: &mut NodeCall<'_>) -> CommandResult {
    let name = call.args.at(1);
    let is_named = |other: &str| name.eq_ignore_ascii_case(other.as_bytes());
    if call.args.len() == 2 && is_named("help") {
        return debug_help(call);
    }
    let found = SUBCOMMANDS.iter().find(|subcommand| {
        is_named(subcommand.name) && subcommand.arity.contains(&call.args.len())
    });
    if let Some(subcommand) = found {
        return (subcommand.run)(call);
    }
    for (reason, names) in UNSUPPORTED {
        if let Some(name) = names.iter().find(|name| is_named(name)) {
            let name = name.to_ascii_uppercase();
            return Err(CommandError::text(format!(
                "ERR DEBUG {name} is not supported: {reason}"
            )));
        }
    }
    let name = &name[..name.len().min(QUOTED_MAX)];
    Err(CommandError::quoting(
        "ERR unknown subcommand or wrong number of arguments for '",
        name,
        "'. Try DEBUG HELP.",
    ))
}

/// Maximum number of request bytes echoed in an error.
const QUOTED_MAX: usize = 128;

fn debug_help(call: &mut NodeCall<'_>) -> CommandResult {
    let entries = SUBCOMMANDS
        .iter()
        .map(|subcommand| (subcommand.synopsis, subcommand.explanation))
        .chain([("HELP", &["Describe the subcommands."][..])]);
    let entries = entries.map(|(synopsis, lines)| help::Entry {
        forms: vec![synopsis.to_owned()],
        description: lines,
    });
    help::write(&mut call.reply, "debug", entries);
    Ok(())
}

pub(super) const DEBUG: Command = Command {
    name: "debug",
    arity: -2,
    flags: ADMIN_FLAGS,
    group: Group::Server,
    since: "1.0.0",
    summary: "Groups the subcommands for testing and debugging the server.",
    complexity: "Depends on the subcommand.",
    traits: Traits::SYSTEM.union(Traits::PROTECTED),
    run: Run::Node(debug),
    ..Command::DEFAULTS
};

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::testing::Fixture;

    #[test]
    fn subcommands_are_sorted_and_unambiguous() {
        let names: Vec<&str> = SUBCOMMANDS
            .iter()
            .map(|subcommand| subcommand.name)
            .collect();
        assert!(names.is_sorted(), "{names:?}");
        for (_, unsupported) in UNSUPPORTED {
            assert!(unsupported.iter().all(|name| !names.contains(name)));
        }
        for subcommand in SUBCOMMANDS {
            let word = subcommand.synopsis.split(' ').next();
            assert_eq!(word, Some(subcommand.name.to_ascii_uppercase().as_str()));
        }
    }

    #[test]
    fn requires_enable_debug_command() {
        let (fixture, mut params) = (Fixture::new(), Params::default());
        let guarded = |fixture: &Fixture, params: &Params| guard(&DEBUG, &fixture.session, params);
        assert!(guarded(&fixture, &params).is_err_and(|error| {
            error.text_bytes().starts_with(b"ERR DEBUG command not allowed. If the enable-debug-command option is set to \"local\", you")
        }));
        for (value, allows_remote) in [("yes", true), ("local", false)] {
            params
                .set("enable-debug-command", &[value.as_bytes()])
                .unwrap();
            assert_eq!(guarded(&fixture, &params), Ok(()));
            let remote = Fixture::with_peer("192.0.2.7:50000");
            assert_eq!(guarded(&remote, &params).is_ok(), allows_remote, "{value}");
        }
    }

    #[test]
    fn unsupported_subcommands_give_reason() {
        let mut fixture = Fixture::new();
        assert_eq!(
            fixture.run("debug loadaof"),
            "-ERR there is no append-only file to load\r\n"
        );
        assert_eq!(
            fixture.run("debug repl-pause clear"),
            "-ERR DEBUG REPL-PAUSE is not supported: this replication test hook is not implemented\r\n"
        );
    }

    #[test]
    fn replicate_propagates_and_populate_does_not() {
        let mut fixture = Fixture::new();
        assert_eq!(
            fixture.side_effects("DEBUG REPLICATE SET a b"),
            "0 |  | SET a b"
        );
        assert_eq!(fixture.run("EXISTS a"), ":0\r\n");
        assert_eq!(fixture.side_effects("DEBUG POPULATE 3"), "0 | ");
        assert_eq!(fixture.run("EXISTS key:0 key:1 key:2"), ":3\r\n");
    }

    #[test]
    fn the_replication_id_changes() {
        let mut fixture = Fixture::new();
        let replid = |fixture: &mut Fixture| {
            let info = fixture.run("INFO replication");
            let line = info
                .lines()
                .find_map(|line| line.strip_prefix("master_replid:"));
            line.expect("INFO should contain master_replid").to_owned()
        };
        let before = replid(&mut fixture);
        assert_eq!(fixture.run("DEBUG CHANGE-REPL-ID"), "+OK\r\n");
        let after = replid(&mut fixture);
        assert_ne!(before, after);
        assert_eq!((before.len(), after.len()), (40, 40));
    }

    #[test]
    fn debug_flags_control_active_expiry() {
        let mut fixture = Fixture::new();
        assert!(fixture.node.debug_flags.allows_active_expiry());
        for (line, allows) in [
            ("DEBUG SET-ACTIVE-EXPIRE 0", false),
            ("DEBUG SET-ACTIVE-EXPIRE 1", true),
            ("DEBUG PAUSE-CRON 1", false),
            ("DEBUG PAUSE-CRON 0", true),
        ] {
            assert_eq!(fixture.run(line), "+OK\r\n");
            assert_eq!(
                fixture.node.debug_flags.allows_active_expiry(),
                allows,
                "{line}"
            );
        }
    }
}
