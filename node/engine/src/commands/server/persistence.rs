//! SAVE, BGSAVE, BGREWRITEAOF and LASTSAVE.

use almandine_catalog::{Acl, CommandError, Flags, Group};

use crate::commands::{Command, CommandResult, NodeCall, Run};
use crate::node::effects::{Effect, PersistenceRequest};
use crate::registries::wait::Wait;

const SAVING: CommandError = CommandError::new("ERR Background save already in progress");

/// Blocks only the calling client; other clients are served during the save.
fn save(call: &mut NodeCall<'_>) -> CommandResult {
    {
        let mut state = call.services.persistence().lock();
        if state.snapshot.started.is_some() {
            return Err(SAVING);
        }
        state.snapshot.start();
    }
    let client = call.session.id();
    submit_and_wait(call, PersistenceRequest::Save { client })
}

/// Fails while the dataset is loading. DEBUG itself is allowed then, but its subcommands that read or write data files
/// are not.
pub(super) fn require_dataset(call: &NodeCall<'_>) -> CommandResult {
    match call.services.lacks_dataset() {
        true => Err(CommandError::LOADING),
        false => Ok(()),
    }
}

/// DEBUG LOADAOF.
pub(in crate::commands::server) fn load_aof(call: &mut NodeCall<'_>) -> CommandResult {
    require_dataset(call)?;
    if !call.services.journal().has_aof() {
        return Err(CommandError::new(
            "ERR there is no append-only file to load",
        ));
    }
    let client = call.session.id();
    submit_and_wait(call, PersistenceRequest::Reload { client })
}

/// Submits a file operation and blocks the client until it completes.
pub(super) fn submit_and_wait(
    call: &mut NodeCall<'_>,
    request: PersistenceRequest,
) -> CommandResult {
    submit(call, request);
    call.wait(Wait::Completion)
}

fn bgsave(call: &mut NodeCall<'_>) -> CommandResult {
    let may_schedule = match call.args.len() {
        1 => false,
        2 if call.args.is(1, "schedule") => true,
        2 if call.args.is(1, "cancel") => return cancel(call),
        _ => return Err(CommandError::SYNTAX),
    };
    let mut state = call.services.persistence().lock();
    if state.snapshot.started.is_some() {
        return Err(SAVING);
    }
    let is_deferred = state.rewrite.started.is_some() || call.in_exec;
    if is_deferred && !may_schedule && !call.in_exec {
        return Err(CommandError::new(
            "ERR Another child process is active (AOF?): can't BGSAVE right now. Use BGSAVE SCHEDULE in order to schedule a \
             BGSAVE whenever possible.",
        ));
    }
    if !is_deferred {
        state.snapshot.start();
    }
    drop(state);
    submit(call, PersistenceRequest::SaveInBackground);
    call.reply.simple(match is_deferred {
        true => "Background saving scheduled",
        false => "Background saving started",
    });
    Ok(())
}

/// Only the persistence actor knows the purpose of the running snapshot, so it replies.
fn cancel(call: &mut NodeCall<'_>) -> CommandResult {
    if call.in_exec {
        return Err(CommandError::new(
            "ERR BGSAVE CANCEL is not allowed in a transaction",
        ));
    }
    let client = call.session.id();
    submit_and_wait(call, PersistenceRequest::CancelSave { client })
}

fn bgrewriteaof(call: &mut NodeCall<'_>) -> CommandResult {
    let mut state = call.services.persistence().lock();
    if state.rewrite.started.is_some() {
        return Err(CommandError::new(
            "ERR Background append only file rewriting already in progress",
        ));
    }
    let must_wait = state.snapshot.started.is_some() || state.backup.needs_aof();
    let is_deferred = must_wait || call.in_exec;
    if !is_deferred {
        state.rewrite.start();
    }
    drop(state);
    submit(call, PersistenceRequest::Rewrite);
    call.reply.simple(match is_deferred {
        true => "Background append only file rewriting scheduled",
        false => "Background append only file rewriting started",
    });
    Ok(())
}

pub(super) fn submit(call: &NodeCall<'_>, request: PersistenceRequest) {
    // `emit` returns whether a background task received the request. That needs no check: clients are served only after
    // the background tasks that write files have started.
    call.services.effects().emit(Effect::Persistence(request));
}

fn lastsave(call: &mut NodeCall<'_>) -> CommandResult {
    let saved_ms = call.services.persistence().lock().saved_ms;
    call.reply.integer(saved_ms / 1000);
    Ok(())
}

pub(super) const BGREWRITEAOF: Command = Command {
    name: "bgrewriteaof",
    arity: 1,
    flags: Flags::ADMIN
        .union(Flags::NO_ASYNC_LOADING)
        .union(Flags::NOSCRIPT),
    group: Group::Server,
    since: "1.0.0",
    summary: "Rewrites the AOF in the background.",
    complexity: "O(1)",
    run: Run::Node(bgrewriteaof),
    ..Command::DEFAULTS
};

pub(super) const BGSAVE: Command = Command {
    name: "bgsave",
    arity: -1,
    flags: Flags::ADMIN
        .union(Flags::NO_ASYNC_LOADING)
        .union(Flags::NOSCRIPT),
    group: Group::Server,
    since: "1.0.0",
    summary: "Saves an RDB snapshot in the background, or cancels that.",
    complexity: "O(1)",
    args: "[operation=<SCHEDULE|CANCEL>]",
    run: Run::Node(bgsave),
    ..Command::DEFAULTS
};

pub(super) const LASTSAVE: Command = Command {
    name: "lastsave",
    arity: 1,
    flags: Flags::FAST.union(Flags::LOADING).union(Flags::STALE),
    acl: Acl::ADMIN.union(Acl::DANGEROUS),
    group: Group::Server,
    since: "1.0.0",
    summary: "Returns the Unix time, in seconds, of the last successful save.",
    complexity: "O(1)",
    tips: &["nondeterministic_output"],
    run: Run::Node(lastsave),
    ..Command::DEFAULTS
};

pub(super) const SAVE: Command = Command {
    name: "save",
    arity: 1,
    flags: Flags::ADMIN
        .union(Flags::NO_ASYNC_LOADING)
        .union(Flags::NO_MULTI)
        .union(Flags::NOSCRIPT),
    group: Group::Server,
    since: "1.0.0",
    summary: "Saves an RDB snapshot and replies when it is complete.",
    complexity: "O(N) with N keys; only this client waits",
    run: Run::Node(save),
    ..Command::DEFAULTS
};
