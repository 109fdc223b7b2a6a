//! EVAL, EVALSHA, FCALL and their read-only variants.

use almandine_catalog::{
    Acl, BeginSearch, CommandError, FindKeys, Flags, Group, KeyFlags, KeySpec,
};
use almandine_cluster::slot::Slot;
use almandine_lua::Dialect;

use super::script::origin;
use crate::cluster::databases::slot_of;
use crate::commands::{Command, CommandResult, NodeCall, Run};
use crate::scripting::scripts::{self, Digest};
use crate::scripting::{Compound, Script};

const NO_SCRIPT: CommandError = CommandError::new("NOSCRIPT No matching script. Please use EVAL.");

fn eval(call: &mut NodeCall<'_>) -> CommandResult {
    evaluate(call, false)
}

fn eval_ro(call: &mut NodeCall<'_>) -> CommandResult {
    evaluate(call, true)
}

fn evalsha(call: &mut NodeCall<'_>) -> CommandResult {
    evaluate_digest(call, false)
}

fn evalsha_ro(call: &mut NodeCall<'_>) -> CommandResult {
    evaluate_digest(call, true)
}

fn evaluate(call: &mut NodeCall<'_>, is_read_only: bool) -> CommandResult {
    let keys = key_count(call, CommandError::NOT_INTEGER)?;
    // `false`: unlike with SCRIPT LOAD, the script may be evicted from the cache.
    let digest = call.scripting.scripts.add(call.args.at(1), false)?;
    run_script(call, &digest, keys, is_read_only)
}

fn evaluate_digest(call: &mut NodeCall<'_>, is_read_only: bool) -> CommandResult {
    let digest = scripts::parse_digest(call.args.at(1)).ok_or(NO_SCRIPT)?;
    let keys = key_count(call, CommandError::NOT_INTEGER)?;
    call.scripting.scripts.keep(&digest, origin(call));
    run_script(call, &digest, keys, is_read_only)
}

fn run_script(
    call: &mut NodeCall<'_>,
    digest: &Digest,
    keys: usize,
    is_read_only: bool,
) -> CommandResult {
    let (chunk, flags) = call.scripting.scripts.find(digest)?.ok_or(NO_SCRIPT)?;
    run(
        call,
        Script {
            command: call.command.name,
            dialect: Dialect::Scripts,
            chunk,
            name: digest.to_vec(),
            keys,
            slot: declared_slot(call, keys),
            flags,
            is_read_only,
        },
    )
}

fn fcall(call: &mut NodeCall<'_>) -> CommandResult {
    call_function(call, false)
}

fn fcall_ro(call: &mut NodeCall<'_>) -> CommandResult {
    call_function(call, true)
}

fn call_function(call: &mut NodeCall<'_>, is_read_only: bool) -> CommandResult {
    let name = call.args.at(1);
    let found = call.scripting.functions.find(name)?;
    let (chunk, flags) = found
        .map(|function| (function.chunk, function.flags))
        .ok_or(CommandError::new("ERR Function not found"))?;
    let keys = key_count(call, CommandError::new("ERR Bad number of keys provided"))?;
    run(
        call,
        Script {
            command: call.command.name,
            dialect: Dialect::Functions,
            chunk,
            name: name.to_vec(),
            keys,
            slot: declared_slot(call, keys),
            flags,
            is_read_only,
        },
    )
}

fn declared_slot(call: &NodeCall<'_>, keys: usize) -> Option<Slot> {
    (keys > 0 && call.cluster.is_cluster()).then(|| slot_of(&call.dbs[call.db], call.args.at(3)))
}

/// Parses and validates `numkeys` at argument 2.
fn key_count(call: &NodeCall<'_>, parse_error: CommandError) -> Result<usize, CommandError> {
    let count = call.args.integer(2).map_err(|_| parse_error)?;
    let max_keys = call.args.len() as i64 - 3;
    if count > max_keys {
        return Err(CommandError::new(
            "ERR Number of keys can't be greater than number of args",
        ));
    }
    usize::try_from(count).map_err(|_| CommandError::new("ERR Number of keys can't be negative"))
}

/// Passes the keys and arguments to Lua, and leaves the script in `call.compound` for the command thread to run after
/// this handler returns.
fn run(call: &mut NodeCall<'_>, script: Script) -> CommandResult {
    let arguments = call.scripting.lua(script.dialect).get()?.arguments();
    arguments.clear();
    call.args
        .from(3)
        .for_each(|argument| arguments.push(argument));
    *call.compound = Some(Compound::Script(script));
    Ok(())
}

const fn keys(flags: KeyFlags) -> KeySpec {
    KeySpec {
        flags,
        begin: BeginSearch::Index(2),
        find: FindKeys::KeyNum {
            at: 0,
            first: 1,
            step: 1,
        },
    }
}

const FLAGS: Flags = Flags::NOSCRIPT
    .union(Flags::SCRIPT_RUNNER)
    .union(Flags::SKIP_MONITOR)
    .union(Flags::NO_MANDATORY_KEYS)
    .union(Flags::STALE)
    .union(Flags::MOVABLEKEYS);
const KEYS: &[KeySpec] = &[keys(KeyFlags::RW_ACCESS_UPDATE)];
const READ_KEYS: &[KeySpec] = &[keys(KeyFlags::RO_ACCESS)];
const COMPLEXITY: &str = "Depends on the script or function.";

const FAMILY: Command = Command {
    acl: Acl::SCRIPTING,
    group: Group::Scripting,
    since: "7.0.0",
    complexity: COMPLEXITY,
    ..Command::DEFAULTS
};

pub static COMMANDS: &[Command] = &[
    Command {
        name: "eval",
        arity: -3,
        flags: FLAGS.union(Flags::MAY_REPLICATE),
        keys: KEYS,
        since: "2.6.0",
        summary: "Runs a Lua script.",
        args: "script numkeys:integer [key:key...] [arg...]",
        run: Run::Node(eval),
        ..FAMILY
    },
    Command {
        name: "eval_ro",
        arity: -3,
        flags: FLAGS.union(Flags::READONLY),
        keys: READ_KEYS,
        summary: "Runs a read-only Lua script.",
        args: "script numkeys:integer [key:key...] [arg...]",
        run: Run::Node(eval_ro),
        ..FAMILY
    },
    Command {
        name: "evalsha",
        arity: -3,
        flags: FLAGS.union(Flags::MAY_REPLICATE),
        keys: KEYS,
        since: "2.6.0",
        summary: "Runs a cached script by its SHA1 digest.",
        args: "sha1 numkeys:integer [key:key...] [arg...]",
        run: Run::Node(evalsha),
        ..FAMILY
    },
    Command {
        name: "evalsha_ro",
        arity: -3,
        flags: FLAGS.union(Flags::READONLY),
        keys: READ_KEYS,
        summary: "Runs a cached read-only script by its SHA1 digest.",
        args: "sha1 numkeys:integer [key:key...] [arg...]",
        run: Run::Node(evalsha_ro),
        ..FAMILY
    },
    Command {
        name: "fcall",
        arity: -3,
        flags: FLAGS.union(Flags::MAY_REPLICATE),
        keys: KEYS,
        summary: "Calls a function.",
        args: "function numkeys:integer [key:key...] [arg...]",
        run: Run::Node(fcall),
        ..FAMILY
    },
    Command {
        name: "fcall_ro",
        arity: -3,
        flags: FLAGS.union(Flags::READONLY),
        keys: READ_KEYS,
        summary: "Calls a read-only function.",
        args: "function numkeys:integer [key:key...] [arg...]",
        run: Run::Node(fcall_ro),
        ..FAMILY
    },
];
