//! The command table of the Sentinel port: commands shared with the data port, and Sentinel-only commands.

use almandine_catalog::{Acl, Args, Command, CommandError, Flags, Group, index};
use almandine_datatypes::help;
use almandine_engine::commands::{CommandResult, NodeCall, table};

use super::control;
use super::general::{self, Listed};
use super::group::{self, Handler, PortContext};

/// A Sentinel-only command. With [`Flags::ADMIN`] it requires a user that may run FAILOVER, if the node has a password.
pub(super) type Entry = Command<SentinelPort>;
type Run = almandine_catalog::Run<SentinelPort>;

#[derive(Debug, Clone, Copy)]
pub(super) struct SentinelPort;

impl almandine_catalog::Handlers for SentinelPort {
    type Key = std::convert::Infallible;
    type Node = Handler;
}

/// Commands that behave as on the data port. Redis Sentinel lacks ECHO, QUIT and SELECT, but older health checks send
/// them.
const SHARED: [&str; 12] = [
    "acl",
    "auth",
    "client",
    "echo",
    "hello",
    "ping",
    "psubscribe",
    "punsubscribe",
    "quit",
    "select",
    "subscribe",
    "unsubscribe",
];

/// CLIENT subcommands that are unavailable because they concern keys or pause commands.
const EXCLUDED_CLIENT_SUBCOMMANDS: [&str; 5] =
    ["capa", "import-source", "no-touch", "pause", "unpause"];

/// The result of a command lookup.
pub(super) enum Found {
    Shared,
    SentinelOnly(&'static Entry),
}

/// Looks up the command of a request without checking its arity.
pub(super) fn find(args: Args<'_>) -> Result<Found, CommandError> {
    let name = args.get(0).unwrap_or_default();
    let matches_name = |known: &str| known.as_bytes().eq_ignore_ascii_case(name);
    if let Some(entry) = SENTINEL_ONLY.iter().find(|entry| matches_name(entry.name)) {
        return find_subcommand(entry, args).map(Found::SentinelOnly);
    }
    // Hide the remaining data port commands. Unknown names fall through and get the usual error.
    if table::index().find(name).is_some() && !SHARED.iter().any(|known| matches_name(known)) {
        return Err(index::unknown_command(args));
    }
    if matches_name("client")
        && EXCLUDED_CLIENT_SUBCOMMANDS
            .iter()
            .any(|word| args.is(1, word))
    {
        return Err(index::unknown_subcommand(name, args.at(1)));
    }
    Ok(Found::Shared)
}

fn sentinel_help(_: &PortContext<'_>, call: &mut NodeCall<'_>) -> CommandResult {
    help::write_generated(&mut call.reply, "sentinel", SENTINEL);
    Ok(())
}

fn find_subcommand(entry: &'static Entry, args: Args<'_>) -> Result<&'static Entry, CommandError> {
    let (subcommands, Some(word)) = (entry.subcommands(), args.get(1)) else {
        return Ok(entry);
    };
    if subcommands.is_empty() {
        return Ok(entry);
    }
    let mut subcommands = subcommands.iter();
    let found = subcommands.find(|sub| subcommand_name(sub).as_bytes().eq_ignore_ascii_case(word));
    found.ok_or_else(|| index::unknown_subcommand(args.at(0), word))
}

/// Returns the subcommand part of a name, such as `masters` for `sentinel|masters`.
fn subcommand_name(entry: &Entry) -> &'static str {
    entry
        .name
        .split_once('|')
        .map_or(entry.name, |(_, name)| name)
}

/// Returns the top-level commands that COMMAND lists.
pub(super) fn listed() -> Vec<&'static dyn Listed> {
    let shared = SHARED.iter().filter_map(|name| shared(name.as_bytes()));
    let sentinel_only = SENTINEL_ONLY.iter().map(|entry| entry as &dyn Listed);
    shared.chain(sentinel_only).collect()
}

/// Looks up a command or subcommand by its full name.
pub(super) fn named(name: &[u8]) -> Option<&'static dyn Listed> {
    let sentinel_only = SENTINEL_ONLY
        .iter()
        .flat_map(|entry| std::iter::once(entry).chain(entry.subcommands()));
    let mut sentinel_only =
        sentinel_only.filter(|entry| entry.name.as_bytes().eq_ignore_ascii_case(name));
    match sentinel_only.next() {
        Some(entry) => Some(entry),
        None => shared(name),
    }
}

fn shared(name: &[u8]) -> Option<&'static dyn Listed> {
    let command = table::entry(table::index().find_full(name)?);
    let top = command.name.split('|').next()?;
    SHARED.contains(&top).then_some(command as &dyn Listed)
}

/// Handles SENTINEL without a subcommand.
fn container(_: &PortContext<'_>, _: &mut NodeCall<'_>) -> CommandResult {
    Err(CommandError::arity("sentinel"))
}

/// Defaults for the table entries.
const QUERY: Entry = Command {
    arity: 3,
    flags: Flags::empty(),
    group: Group::Sentinel,
    since: "2.8.4",
    complexity: "O(1)",
    args: "master-name",
    ..Command::DEFAULTS
};

const QUERY_NO_ARGS: Entry = Command {
    arity: 2,
    args: "",
    ..QUERY
};

const ADMIN_COMMAND: Entry = Command {
    flags: Flags::ADMIN,
    ..QUERY
};

/// `Run::Node` wraps a handler that needs no key. `Run::ContainerOr` has the handler for the bare command, and the
/// subcommands.
static SENTINEL_ONLY: &[Entry] = &[
    Command {
        name: "command",
        arity: -1,
        acl: Acl::CONNECTION,
        group: Group::Server,
        since: "2.8.13",
        summary: "Describes all commands of this port.",
        run: Run::ContainerOr(
            general::command_info,
            &[
                Command {
                    name: "command|count",
                    since: "2.8.13",
                    summary: "Counts the commands.",
                    run: Run::Node(general::command_count),
                    ..QUERY_NO_ARGS
                },
                Command {
                    name: "command|docs",
                    arity: -2,
                    since: "7.0.0",
                    summary: "Returns the documentation of commands.",
                    args: "[command-name...]",
                    run: Run::Node(general::command_docs),
                    ..QUERY_NO_ARGS
                },
                Command {
                    name: "command|info",
                    arity: -2,
                    since: "2.8.13",
                    summary: "Describes commands.",
                    args: "[command-name...]",
                    run: Run::Node(general::command_info),
                    ..QUERY_NO_ARGS
                },
                Command {
                    name: "command|list",
                    arity: -2,
                    since: "7.0.0",
                    summary: "Lists the names of commands.",
                    args: "[FILTERBY filterby=<MODULE module-name|ACLCAT category|PATTERN pattern:pattern>]",
                    run: Run::Node(general::command_list),
                    ..QUERY_NO_ARGS
                },
            ],
        ),
        ..QUERY_NO_ARGS
    },
    Command {
        name: "info",
        arity: -1,
        acl: Acl::DANGEROUS,
        group: Group::Server,
        since: "1.0.0",
        summary: "Returns information about this Sentinel port and its group.",
        args: "[section...]",
        run: Run::Node(general::info),
        ..QUERY_NO_ARGS
    },
    Command {
        name: "publish",
        arity: 3,
        group: Group::Pubsub,
        since: "2.0.0",
        summary: "Accepts and ignores Sentinel hello messages.",
        args: "channel message",
        run: Run::Node(control::publish),
        ..QUERY
    },
    Command {
        name: "role",
        arity: 1,
        acl: Acl::ADMIN,
        group: Group::Server,
        since: "2.8.12",
        summary: "Returns the sentinel role and the name of the group.",
        run: Run::Node(group::role),
        ..QUERY_NO_ARGS
    },
    Command {
        name: "sentinel",
        arity: -2,
        summary: "A container for Sentinel commands.",
        args: "",
        run: Run::ContainerOr(container, SENTINEL),
        ..QUERY
    },
    Command {
        name: "shutdown",
        arity: -1,
        group: Group::Server,
        since: "1.0.0",
        summary: "Not supported on the Sentinel port, because the node holds data.",
        args: "",
        run: Run::Node(control::shutdown),
        ..ADMIN_COMMAND
    },
];

static SENTINEL: &[Entry] = &[
    Command {
        name: "sentinel|ckquorum",
        summary: "Checks whether a quorum is reachable to fail over the primary.",
        run: Run::Node(group::ckquorum),
        ..QUERY
    },
    Command {
        name: "sentinel|config",
        arity: -4,
        since: "6.2.0",
        summary: "Returns parameters under Sentinel's names.",
        args: "action=<GET|SET> parameter...",
        run: Run::Node(group::config),
        ..QUERY
    },
    Command {
        name: "sentinel|debug",
        arity: -2,
        since: "7.0.0",
        summary: "Returns the failure detection intervals.",
        args: "",
        run: Run::Node(group::debug),
        ..QUERY
    },
    Command {
        name: "sentinel|failover",
        arity: -3,
        summary: "Promotes a replica without losing writes.",
        args: "master-name [COORDINATED]",
        run: Run::Node(control::failover),
        ..ADMIN_COMMAND
    },
    Command {
        name: "sentinel|flushconfig",
        summary: "Does nothing: the group's state is always persisted.",
        run: Run::Node(control::flushconfig),
        ..QUERY_NO_ARGS
    },
    Command {
        name: "sentinel|get-master-addr-by-name",
        summary: "Returns the address of the primary.",
        run: Run::Node(group::address),
        ..QUERY
    },
    Command {
        name: "sentinel|get-primary-addr-by-name",
        summary: "Returns the address of the primary.",
        run: Run::Node(group::address),
        ..QUERY
    },
    Command {
        name: "sentinel|help",
        since: "6.2.0",
        summary: "Lists the subcommands.",
        run: Run::Node(sentinel_help),
        ..QUERY_NO_ARGS
    },
    Command {
        name: "sentinel|info-cache",
        arity: -3,
        since: "3.2.0",
        summary: "Lists the data nodes.",
        args: "master-name...",
        run: Run::Node(group::info_cache),
        ..QUERY
    },
    Command {
        name: "sentinel|is-master-down-by-addr",
        arity: 6,
        summary: "Checks whether this node considers the primary down.",
        args: "ip port:integer current-epoch:integer runid",
        run: Run::Node(group::is_down),
        ..QUERY
    },
    Command {
        name: "sentinel|is-primary-down-by-addr",
        arity: 6,
        summary: "Checks whether this node considers the primary down.",
        args: "ip port:integer current-epoch:integer runid",
        run: Run::Node(group::is_down),
        ..QUERY
    },
    Command {
        name: "sentinel|master",
        summary: "Describes the primary.",
        run: Run::Node(group::master),
        ..QUERY
    },
    Command {
        name: "sentinel|masters",
        summary: "Describes the primary, in a list.",
        run: Run::Node(group::masters),
        ..QUERY_NO_ARGS
    },
    Command {
        name: "sentinel|monitor",
        arity: 6,
        summary: "Not supported: a node always monitors exactly its own group.",
        args: "name ip port:integer quorum:integer",
        run: Run::Node(control::monitor),
        ..ADMIN_COMMAND
    },
    Command {
        name: "sentinel|myid",
        since: "6.2.0",
        summary: "Returns the ID of this node.",
        run: Run::Node(group::myid),
        ..QUERY_NO_ARGS
    },
    Command {
        name: "sentinel|pending-scripts",
        summary: "Returns an empty list: notification scripts are not supported.",
        run: Run::Node(group::pending_scripts),
        ..QUERY_NO_ARGS
    },
    Command {
        name: "sentinel|primaries",
        summary: "Describes the primary, in a list.",
        run: Run::Node(group::masters),
        ..QUERY_NO_ARGS
    },
    Command {
        name: "sentinel|primary",
        summary: "Describes the primary.",
        run: Run::Node(group::master),
        ..QUERY
    },
    Command {
        name: "sentinel|remove",
        summary: "Not supported: a node always monitors exactly its own group.",
        run: Run::Node(control::remove),
        ..ADMIN_COMMAND
    },
    Command {
        name: "sentinel|replicas",
        since: "5.0.0",
        summary: "Describes the replicas.",
        run: Run::Node(group::replicas),
        ..QUERY
    },
    Command {
        name: "sentinel|reset",
        summary: "Counts the groups whose name matches, and changes nothing.",
        args: "pattern:pattern",
        run: Run::Node(control::reset),
        ..ADMIN_COMMAND
    },
    Command {
        name: "sentinel|sentinels",
        summary: "Describes the other nodes with a Sentinel port.",
        run: Run::Node(group::sentinels),
        ..QUERY
    },
    Command {
        name: "sentinel|set",
        arity: -5,
        summary: "Accepts Sentinel options, which have no effect.",
        args: "master-name data=(option value)...",
        run: Run::Node(control::set),
        ..ADMIN_COMMAND
    },
    Command {
        name: "sentinel|simulate-failure",
        arity: -3,
        since: "3.2.0",
        summary: "Not supported: use 'almandine drill' instead.",
        args: "mode...",
        run: Run::Node(control::simulate_failure),
        ..ADMIN_COMMAND
    },
    Command {
        name: "sentinel|slaves",
        summary: "Describes the replicas.",
        run: Run::Node(group::replicas),
        ..QUERY
    },
];
