//! The command table of the Sentinel port: commands shared with the data port, and Sentinel-only commands.

use almandine_catalog::{Acl, Args, Command, Fault, Flags, Group, Run, index};

use super::control;
use super::general::{self, Listed};
use super::group::{self, Handler, PortContext};
use crate::commands::{Call, Outcome, table};

/// A Sentinel-only command. With [`Flags::ADMIN`] it requires authentication if the node has a password.
pub(super) type Entry = Command<Handler>;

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
const LEFT_OUT: [&str; 5] = ["capa", "import-source", "no-touch", "pause", "unpause"];

/// The result of a command lookup.
pub(super) enum Found {
    Shared,
    Own(&'static Entry),
}

/// Looks up the command of a request without checking its arity.
pub(super) fn find(args: Args<'_>) -> Result<Found, Fault> {
    let name = args.get(0).unwrap_or_default();
    let is_it = |known: &str| known.as_bytes().eq_ignore_ascii_case(name);
    if let Some(entry) = OWN.iter().find(|entry| is_it(entry.name)) {
        return find_within(entry, args).map(Found::Own);
    }
    // Hide the remaining data port commands. Unknown names fall through and get the usual error.
    if table::index().find(name).is_some() && !SHARED.iter().any(|known| is_it(known)) {
        return Err(index::unknown_command(args));
    }
    if is_it("client") && LEFT_OUT.iter().any(|word| args.is(1, word)) {
        return Err(index::unknown_subcommand(name, args.at(1)));
    }
    Ok(Found::Shared)
}

fn find_within(entry: &'static Entry, args: Args<'_>) -> Result<&'static Entry, Fault> {
    let (subcommands, Some(word)) = (entry.subcommands(), args.get(1)) else {
        return Ok(entry);
    };
    if subcommands.is_empty() {
        return Ok(entry);
    }
    let mut subcommands = subcommands.iter();
    let found = subcommands.find(|sub| own_name(sub).as_bytes().eq_ignore_ascii_case(word));
    found.ok_or_else(|| index::unknown_subcommand(args.at(0), word))
}

/// Returns the subcommand part of a name, such as `masters` for `sentinel|masters`.
fn own_name(entry: &Entry) -> &'static str {
    entry
        .name
        .split_once('|')
        .map_or(entry.name, |(_, own)| own)
}

/// Returns the top-level commands that COMMAND lists.
pub(super) fn listed() -> Vec<&'static dyn Listed> {
    let shared = SHARED.iter().filter_map(|name| shared(name.as_bytes()));
    let own = OWN.iter().map(|entry| entry as &dyn Listed);
    shared.chain(own).collect()
}

/// Looks up a command or subcommand by its full name.
pub(super) fn named(name: &[u8]) -> Option<&'static dyn Listed> {
    let own = OWN
        .iter()
        .flat_map(|entry| std::iter::once(entry).chain(entry.subcommands()));
    let mut own = own.filter(|entry| entry.name.as_bytes().eq_ignore_ascii_case(name));
    match own.next() {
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
fn container(_: &PortContext<'_>, _: &mut Call<'_>) -> Outcome {
    Err(Fault::arity("sentinel"))
}

/// Defaults for the table entries.
const ASKS: Entry = Command {
    arity: 3,
    flags: Flags::empty(),
    group: Group::Sentinel,
    since: "2.8.4",
    complexity: "O(1)",
    args: "master-name",
    ..Command::PLAIN
};

const ASKS_NOTHING: Entry = Command {
    arity: 2,
    args: "",
    ..ASKS
};

const CHANGES: Entry = Command {
    flags: Flags::ADMIN,
    ..ASKS
};

static OWN: &[Entry] = &[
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
                    ..ASKS_NOTHING
                },
                Command {
                    name: "command|docs",
                    arity: -2,
                    since: "7.0.0",
                    summary: "Returns the documentation of commands.",
                    args: "[command-name...]",
                    run: Run::Node(general::command_docs),
                    ..ASKS_NOTHING
                },
                Command {
                    name: "command|info",
                    arity: -2,
                    since: "2.8.13",
                    summary: "Describes commands.",
                    args: "[command-name...]",
                    run: Run::Node(general::command_info),
                    ..ASKS_NOTHING
                },
                Command {
                    name: "command|list",
                    arity: -2,
                    since: "7.0.0",
                    summary: "Lists the names of commands.",
                    args: "[FILTERBY filterby=<MODULE module-name|ACLCAT category|PATTERN pattern:pattern>]",
                    run: Run::Node(general::command_list),
                    ..ASKS_NOTHING
                },
            ],
        ),
        ..ASKS_NOTHING
    },
    Command {
        name: "info",
        arity: -1,
        acl: Acl::DANGEROUS,
        group: Group::Server,
        since: "1.0.0",
        summary: "Returns what this port knows about itself and the group.",
        args: "[section...]",
        run: Run::Node(general::info),
        ..ASKS_NOTHING
    },
    Command {
        name: "publish",
        arity: 3,
        group: Group::Pubsub,
        since: "2.0.0",
        summary: "Takes the greetings of Sentinels.",
        args: "channel message",
        run: Run::Node(control::publish),
        ..ASKS
    },
    Command {
        name: "role",
        arity: 1,
        acl: Acl::ADMIN,
        group: Group::Server,
        since: "2.8.12",
        summary: "Says that this is a Sentinel port, and of which group.",
        run: Run::Node(group::role),
        ..ASKS_NOTHING
    },
    Command {
        name: "sentinel",
        arity: -2,
        summary: "Contains the commands around the group.",
        args: "",
        run: Run::ContainerOr(container, SENTINEL),
        ..ASKS
    },
    Command {
        name: "shutdown",
        arity: -1,
        group: Group::Server,
        since: "1.0.0",
        summary: "Is refused: the node holds data.",
        args: "",
        run: Run::Node(control::shutdown),
        ..CHANGES
    },
];

static SENTINEL: &[Entry] = &[
    Command {
        name: "sentinel|ckquorum",
        summary: "Says whether the primary could be replaced.",
        run: Run::Node(group::ckquorum),
        ..ASKS
    },
    Command {
        name: "sentinel|config",
        arity: -4,
        since: "6.2.0",
        summary: "Returns parameters under Sentinel's names.",
        args: "action=<GET|SET> parameter...",
        run: Run::Node(group::config),
        ..ASKS
    },
    Command {
        name: "sentinel|debug",
        arity: -2,
        since: "7.0.0",
        summary: "Returns the times by which nodes watch each other.",
        args: "",
        run: Run::Node(group::debug),
        ..ASKS
    },
    Command {
        name: "sentinel|failover",
        arity: -3,
        summary: "Has a replica take over from the primary, without loss.",
        args: "master-name [COORDINATED]",
        run: Run::Node(control::failover),
        ..CHANGES
    },
    Command {
        name: "sentinel|flushconfig",
        summary: "Does nothing: what is decided is on the disk.",
        run: Run::Node(control::flushconfig),
        ..ASKS_NOTHING
    },
    Command {
        name: "sentinel|get-master-addr-by-name",
        summary: "Returns the address of the primary.",
        run: Run::Node(group::address),
        ..ASKS
    },
    Command {
        name: "sentinel|get-primary-addr-by-name",
        summary: "Returns the address of the primary.",
        run: Run::Node(group::address),
        ..ASKS
    },
    Command {
        name: "sentinel|help",
        since: "6.2.0",
        summary: "Lists the subcommands.",
        run: Run::Node(group::sentinel_help),
        ..ASKS_NOTHING
    },
    Command {
        name: "sentinel|info-cache",
        arity: -3,
        since: "3.2.0",
        summary: "Lists the nodes with data.",
        args: "master-name...",
        run: Run::Node(group::info_cache),
        ..ASKS
    },
    Command {
        name: "sentinel|is-master-down-by-addr",
        arity: 6,
        summary: "Says whether this node hears the primary.",
        args: "ip port:integer current-epoch:integer runid",
        run: Run::Node(group::is_down),
        ..ASKS
    },
    Command {
        name: "sentinel|is-primary-down-by-addr",
        arity: 6,
        summary: "Says whether this node hears the primary.",
        args: "ip port:integer current-epoch:integer runid",
        run: Run::Node(group::is_down),
        ..ASKS
    },
    Command {
        name: "sentinel|master",
        summary: "Describes the primary.",
        run: Run::Node(group::master),
        ..ASKS
    },
    Command {
        name: "sentinel|masters",
        summary: "Describes the primary, in a list.",
        run: Run::Node(group::masters),
        ..ASKS_NOTHING
    },
    Command {
        name: "sentinel|monitor",
        arity: 6,
        summary: "Is refused: a node watches over its own group.",
        args: "name ip port:integer quorum:integer",
        run: Run::Node(control::monitor),
        ..CHANGES
    },
    Command {
        name: "sentinel|myid",
        since: "6.2.0",
        summary: "Returns the id of this node.",
        run: Run::Node(group::myid),
        ..ASKS_NOTHING
    },
    Command {
        name: "sentinel|pending-scripts",
        summary: "Returns nothing: a node runs no scripts.",
        run: Run::Node(group::pending_scripts),
        ..ASKS_NOTHING
    },
    Command {
        name: "sentinel|primaries",
        summary: "Describes the primary, in a list.",
        run: Run::Node(group::masters),
        ..ASKS_NOTHING
    },
    Command {
        name: "sentinel|primary",
        summary: "Describes the primary.",
        run: Run::Node(group::master),
        ..ASKS
    },
    Command {
        name: "sentinel|remove",
        summary: "Is refused: a node watches over its own group.",
        run: Run::Node(control::remove),
        ..CHANGES
    },
    Command {
        name: "sentinel|replicas",
        since: "5.0.0",
        summary: "Describes the replicas.",
        run: Run::Node(group::replicas),
        ..ASKS
    },
    Command {
        name: "sentinel|reset",
        summary: "Counts the groups whose name matches, and changes nothing.",
        args: "pattern:pattern",
        run: Run::Node(control::reset),
        ..CHANGES
    },
    Command {
        name: "sentinel|sentinels",
        summary: "Describes the other nodes with a Sentinel port.",
        run: Run::Node(group::sentinels),
        ..ASKS
    },
    Command {
        name: "sentinel|set",
        arity: -5,
        summary: "Takes Sentinel's options, which have no effect.",
        args: "master-name data=(option value)...",
        run: Run::Node(control::set),
        ..CHANGES
    },
    Command {
        name: "sentinel|simulate-failure",
        arity: -3,
        since: "3.2.0",
        summary: "Is refused: there is a drill for that.",
        args: "mode...",
        run: Run::Node(control::simulate_failure),
        ..CHANGES
    },
    Command {
        name: "sentinel|slaves",
        summary: "Describes the replicas.",
        run: Run::Node(group::replicas),
        ..ASKS
    },
];
