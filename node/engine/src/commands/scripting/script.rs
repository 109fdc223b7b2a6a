//! SCRIPT: manages the script cache.

use almandine_catalog::{Acl, CommandError, Flags, Group};
use almandine_lua::Dialect;

use crate::commands::help;
use crate::commands::{Command, CommandResult, NodeCall, Run};
use crate::scripting::kept::Origin;
use crate::scripting::scripts;

pub(super) fn origin(call: &NodeCall<'_>) -> Origin {
    match call.origin.is_replay() {
        true => Origin::Dataset,
        false => Origin::Client,
    }
}

fn debug(call: &mut NodeCall<'_>) -> CommandResult {
    match ["no", "yes", "sync"]
        .iter()
        .any(|word| call.args.is(2, word))
    {
        true if !call.args.is(2, "no") => {
            Err(CommandError::new("ERR Script debugging is not supported"))
        }
        true => {
            call.reply.ok();
            Ok(())
        }
        false => Err(CommandError::new("ERR Use SCRIPT DEBUG YES/SYNC/NO")),
    }
}

fn exists(call: &mut NodeCall<'_>) -> CommandResult {
    call.reply.array(call.args.len() - 2);
    for digest in call.args.from(2) {
        let digest = scripts::parse_digest(digest);
        let is_cached = digest.is_some_and(|digest| call.scripting.scripts.contains(&digest));
        call.reply.integer(i64::from(is_cached));
    }
    Ok(())
}

fn flush(call: &mut NodeCall<'_>) -> CommandResult {
    let is_valid = match call.args.len() {
        2 => true,
        3 => call.args.is(2, "sync") || call.args.is(2, "async"),
        _ => false,
    };
    if !is_valid {
        return Err(CommandError::new(
            "ERR SCRIPT FLUSH only support SYNC|ASYNC option",
        ));
    }
    call.scripting.scripts.clear(origin(call));
    call.reply.ok();
    Ok(())
}

fn kill(call: &mut NodeCall<'_>) -> CommandResult {
    call.scripting.kill(Dialect::Scripts)?;
    call.reply.ok();
    Ok(())
}

fn load(call: &mut NodeCall<'_>) -> CommandResult {
    // `true` pins the script: it stays cached until SCRIPT FLUSH.
    let digest = call.scripting.scripts.add(call.args.at(2), true)?;
    call.scripting.scripts.keep(&digest, origin(call));
    call.reply.bulk(&digest);
    Ok(())
}

fn show(call: &mut NodeCall<'_>) -> CommandResult {
    let digest = scripts::parse_digest(call.args.at(2));
    let source = digest.and_then(|digest| call.scripting.scripts.source(&digest));
    match source {
        Some(source) => call.reply.bulk(source),
        None => return Err(CommandError::new("NOSCRIPT No matching script.")),
    }
    Ok(())
}

/// Defaults for the subcommands.
const SUBCOMMAND: Command = Command {
    acl: Acl::SCRIPTING,
    group: Group::Scripting,
    complexity: "O(N) where N is the number of scripts involved",
    ..Command::DEFAULTS
};

const BASE_FLAGS: Flags = Flags::NOSCRIPT;
const ALL_NODES: &[&str] = &["request_policy:all_nodes", "response_policy:all_succeeded"];
const EXISTS_TIPS: &[&str] = &[
    "request_policy:all_shards",
    "response_policy:agg_logical_and",
];
pub(super) const KILL_TIPS: &[&str] =
    &["request_policy:all_shards", "response_policy:one_succeeded"];

pub static COMMANDS: &[Command] = &[Command {
    name: "script",
    arity: -2,
    flags: Flags::empty(),
    acl: Acl::empty(),
    keys: &[],
    group: Group::Scripting,
    since: "2.6.0",
    summary: "Groups the subcommands that manage Lua scripts.",
    complexity: "Depends on subcommand.",
    args: "",
    run: Run::Container(&[
        Command {
            name: "script|debug",
            arity: 3,
            flags: BASE_FLAGS,
            since: "3.2.0",
            summary: "Sets the script debugging mode. Only NO is supported.",
            args: "mode=<YES|SYNC|NO>",
            run: Run::Node(debug),
            ..SUBCOMMAND
        },
        Command {
            name: "script|exists",
            arity: -3,
            flags: BASE_FLAGS,
            since: "2.6.0",
            summary: "Returns whether each given script is cached.",
            args: "sha1...",
            tips: EXISTS_TIPS,
            run: Run::Node(exists),
            ..SUBCOMMAND
        },
        Command {
            name: "script|flush",
            arity: -2,
            flags: BASE_FLAGS,
            since: "2.6.0",
            summary: "Empties the script cache.",
            args: "[flush-type=<ASYNC|SYNC>]",
            tips: ALL_NODES,
            run: Run::Node(flush),
            ..SUBCOMMAND
        },
        Command {
            name: "script|help",
            arity: 2,
            flags: Flags::LOADING.union(Flags::STALE),
            since: "5.0.0",
            summary: "Describes the subcommands.",
            run: Run::Node(help::reply),
            ..SUBCOMMAND
        },
        Command {
            name: "script|kill",
            arity: 2,
            flags: BASE_FLAGS.union(Flags::ALLOW_BUSY),
            since: "2.6.0",
            summary: "Stops the running script, unless it has performed a write.",
            tips: KILL_TIPS,
            run: Run::Node(kill),
            ..SUBCOMMAND
        },
        Command {
            name: "script|load",
            arity: 3,
            flags: BASE_FLAGS.union(Flags::STALE),
            since: "2.6.0",
            summary: "Caches a script without running it.",
            args: "script",
            tips: ALL_NODES,
            run: Run::Node(load),
            ..SUBCOMMAND
        },
        Command {
            name: "script|show",
            arity: 3,
            flags: BASE_FLAGS.union(Flags::STALE),
            since: "8.0.0",
            summary: "Returns the source of a cached script.",
            args: "sha1",
            run: Run::Node(show),
            ..SUBCOMMAND
        },
    ]),
    ..Command::DEFAULTS
}];
