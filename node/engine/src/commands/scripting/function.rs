//! FUNCTION: manages the libraries of functions that FCALL runs.

use almandine_catalog::index::wrong_subcommand_syntax;
use almandine_catalog::{Acl, Args, CommandError, Flags, Group, Traits};
use almandine_lua::Dialect;
use almandine_storage::formats::rdb::{dump_functions, restore_functions};
use almandine_storage::primitives::glob::NameFilter;

use super::script::KILL_TIPS;
use crate::commands::help;
use crate::commands::settings;
use crate::commands::{Command, CommandResult, NodeCall, Run};
use crate::scripting::functions::{Functions, RestorePolicy};

fn delete(call: &mut NodeCall<'_>) -> CommandResult {
    if settings::changes_all_nodes(call) {
        return settings::change(call, call.command.name, call.args);
    }
    call.scripting.functions.delete(call.args.at(2))?;
    mark_dirty(call);
    call.reply.ok();
    Ok(())
}

/// Marks the command for verbatim propagation to replicas and the AOF.
fn mark_dirty(call: &mut NodeCall<'_>) {
    call.changes.dirty += 1;
}

fn dump(call: &mut NodeCall<'_>) -> CommandResult {
    let mut payload = Vec::new();
    dump_functions(call.scripting.functions.codes(), &mut payload);
    call.reply.bulk(&payload);
    Ok(())
}

fn restore(call: &mut NodeCall<'_>) -> CommandResult {
    let policy = match call.args.len() {
        3 => RestorePolicy::Append,
        4 if call.args.is(3, "append") => RestorePolicy::Append,
        4 if call.args.is(3, "replace") => RestorePolicy::Replace,
        4 if call.args.is(3, "flush") => RestorePolicy::Flush,
        4 => {
            return Err(CommandError::new(
                "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.",
            ));
        }
        _ => return Err(wrong_subcommand_syntax(call.args)),
    };
    let codes = restore_functions(call.args.at(2)).map_err(CommandError::new)?;
    call.scripting.functions.restore(&codes, policy)?;
    mark_dirty(call);
    call.reply.ok();
    Ok(())
}

fn flush(call: &mut NodeCall<'_>) -> CommandResult {
    match call.args.len() {
        2 => {}
        3 if call.args.is(2, "sync") || call.args.is(2, "async") => {}
        3 => {
            return Err(CommandError::new(
                "ERR FUNCTION FLUSH only supports SYNC|ASYNC option",
            ));
        }
        _ => return Err(wrong_subcommand_syntax(call.args)),
    }
    call.scripting.functions.clear();
    mark_dirty(call);
    call.reply.ok();
    Ok(())
}

fn kill(call: &mut NodeCall<'_>) -> CommandResult {
    call.scripting.kill(Dialect::Functions)?;
    call.reply.ok();
    Ok(())
}

/// Returns the code in a FUNCTION LOAD request, and whether it has the REPLACE option.
pub(in crate::commands) fn parse_load(args: Args<'_>) -> Result<(&[u8], bool), CommandError> {
    let last = args.len() - 1;
    let mut replaces = false;
    for i in 2..last {
        if !args.is(i, "replace") {
            return Err(CommandError::quoting(
                "ERR Unknown option given: ",
                args.at(i),
                "",
            ));
        }
        replaces = true;
    }
    Ok((args.at(last), replaces))
}

fn load(call: &mut NodeCall<'_>) -> CommandResult {
    if settings::changes_all_nodes(call) {
        return settings::change(call, call.command.name, call.args);
    }
    let (code, replaces) = parse_load(call.args)?;
    let name = call.scripting.functions.load(code, replaces)?;
    mark_dirty(call);
    call.reply.bulk(&name);
    Ok(())
}

fn list(call: &mut NodeCall<'_>) -> CommandResult {
    let (mut pattern, mut with_code, mut i) = (None, false, 2);
    while let Some(word) = call.args.get(i) {
        if !with_code && call.args.is(i, "withcode") {
            with_code = true;
        } else if pattern.is_none() && call.args.is(i, "libraryname") {
            i += 1;
            let given = call.args.get(i);
            pattern =
                Some(given.ok_or(CommandError::new("ERR library name argument was not given"))?);
        } else {
            return Err(CommandError::quoting("ERR Unknown argument ", word, ""));
        }
        i += 1;
    }
    let NodeCall {
        scripting, reply, ..
    } = call;
    let functions = &scripting.functions;
    let pattern = pattern.map(<[u8]>::to_ascii_lowercase);
    let mut filter = NameFilter::new(pattern.as_deref());
    let libraries = functions.libraries().iter();
    let matching: Vec<_> = libraries
        .filter(|(name, _)| filter.passes(&name.to_ascii_lowercase()))
        .collect();
    filter.finish()?;
    reply.array(matching.len());
    for (name, library) in matching {
        reply.map(if with_code { 4 } else { 3 });
        reply.bulk(b"library_name");
        reply.bulk(name);
        reply.bulk(b"engine");
        reply.bulk(b"LUA");
        reply.bulk(b"functions");
        reply.array(library.functions.len());
        for name in &library.functions {
            write_function(reply, functions, name);
        }
        if with_code {
            reply.bulk(b"library_code");
            reply.bulk(&library.code);
        }
    }
    Ok(())
}

fn write_function(reply: &mut almandine_protocol::Reply<'_>, functions: &Functions, name: &[u8]) {
    let function = functions.function(name);
    reply.map(3);
    reply.bulk(b"name");
    reply.bulk(name);
    reply.bulk(b"description");
    match function.and_then(|function| function.description.as_deref()) {
        Some(description) => reply.bulk(description),
        None => reply.null(),
    }
    reply.bulk(b"flags");
    let flags = function.map_or(&[][..], |function| &function.flag_names);
    reply.set(flags.len());
    flags.iter().for_each(|flag| reply.simple(flag));
}

fn stats(call: &mut NodeCall<'_>) -> CommandResult {
    let NodeCall {
        scripting, reply, ..
    } = call;
    reply.map(2);
    reply.bulk(b"running_script");
    match &scripting.running {
        None => reply.null(),
        Some(running) => {
            reply.map(3);
            reply.bulk(b"name");
            reply.bulk(&running.name);
            reply.bulk(b"command");
            reply.array(running.command.len());
            running.command.iter().for_each(|word| reply.bulk(word));
            reply.bulk(b"duration_ms");
            reply.integer(i64::try_from(running.since.elapsed().as_millis()).unwrap_or(i64::MAX));
        }
    }
    reply.bulk(b"engines");
    reply.map(1);
    reply.bulk(b"LUA");
    reply.map(2);
    reply.bulk(b"libraries_count");
    reply.length(scripting.functions.libraries().len());
    reply.bulk(b"functions_count");
    reply.length(scripting.functions.count());
    Ok(())
}

const fn entry(
    name: &'static str,
    arity: i32,
    flags: Flags,
    summary: &'static str,
    args: &'static str,
    tips: &'static [&'static str],
    run: Run,
) -> Command {
    Command {
        name,
        arity,
        flags,
        acl: Acl::SCRIPTING,
        keys: &[],
        group: Group::Scripting,
        since: "7.0.0",
        summary,
        complexity: "O(N) where N is the number of functions involved",
        args,
        tips,
        run,
        ..Command::DEFAULTS
    }
}

const BASE_FLAGS: Flags = Flags::NOSCRIPT;
const ALL_SHARDS: &[&str] = &["request_policy:all_shards", "response_policy:all_succeeded"];
const LIST_TIPS: &[&str] = &["nondeterministic_output_order"];
const STATS_TIPS: &[&str] = &[
    "nondeterministic_output",
    "request_policy:all_shards",
    "response_policy:special",
];
const WRITES: Flags = BASE_FLAGS.union(Flags::WRITE);
const WRITES_DENYOOM: Flags = WRITES.union(Flags::DENYOOM);

pub static COMMANDS: &[Command] = &[Command {
    name: "function",
    arity: -2,
    flags: Flags::empty(),
    acl: Acl::empty(),
    keys: &[],
    group: Group::Scripting,
    since: "7.0.0",
    summary: "Groups the subcommands that manage function libraries.",
    complexity: "Depends on subcommand.",
    args: "",
    run: Run::Container(&[
        entry(
            "function|delete",
            3,
            WRITES,
            "Deletes a function library.",
            "library-name",
            ALL_SHARDS,
            Run::Node(delete),
        ),
        Command {
            traits: Traits::INSPECTS_DATA,
            ..entry(
                "function|dump",
                2,
                BASE_FLAGS,
                "Serializes all libraries for FUNCTION RESTORE.",
                "",
                &[],
                Run::Node(dump),
            )
        },
        entry(
            "function|flush",
            -2,
            WRITES,
            "Deletes all function libraries.",
            "[flush-type=<ASYNC|SYNC>]",
            ALL_SHARDS,
            Run::Node(flush),
        ),
        entry(
            "function|help",
            2,
            Flags::LOADING.union(Flags::STALE),
            "Describes the subcommands.",
            "",
            &[],
            Run::Node(help::reply),
        ),
        entry(
            "function|kill",
            2,
            BASE_FLAGS.union(Flags::ALLOW_BUSY),
            "Stops the running function, unless it has performed a write.",
            "",
            KILL_TIPS,
            Run::Node(kill),
        ),
        Command {
            traits: Traits::INSPECTS_DATA,
            ..entry(
                "function|list",
                -2,
                BASE_FLAGS,
                "Lists the libraries and their functions.",
                "[LIBRARYNAME library-name-pattern] [WITHCODE]",
                LIST_TIPS,
                Run::Node(list),
            )
        },
        entry(
            "function|load",
            -3,
            WRITES_DENYOOM,
            "Loads a function library.",
            "[REPLACE] function-code",
            ALL_SHARDS,
            Run::Node(load),
        ),
        entry(
            "function|restore",
            -3,
            WRITES_DENYOOM,
            "Loads libraries from a FUNCTION DUMP payload.",
            "serialized-value [policy=<FLUSH|APPEND|REPLACE>]",
            ALL_SHARDS,
            Run::Node(restore),
        ),
        entry(
            "function|stats",
            2,
            BASE_FLAGS.union(Flags::ALLOW_BUSY),
            "Returns the running function and the number of libraries and functions.",
            "",
            STATS_TIPS,
            Run::Node(stats),
        ),
    ]),
    ..Command::DEFAULTS
}];
