//! SAVE, BGSAVE, BGREWRITEAOF and LASTSAVE.

use almandine_catalog::{Acl, Fault, Flags, Group};

use crate::commands::{Call, Command, Outcome, Run};
use crate::node::orders::{FileOrder, Order};
use crate::others::wait::Wait;

const SAVING: Fault = Fault::new("ERR Background save already in progress");

/// Blocks only the calling client; other clients are served during the save.
fn save(call: &mut Call<'_>) -> Outcome {
    {
        let mut state = call.services.saving().lock();
        if state.snapshot.began.is_some() {
            return Err(SAVING);
        }
        state.snapshot.begin();
    }
    let client = call.session.id();
    wait_for(call, FileOrder::Save { client })
}

/// DEBUG is admitted while the node is loading, but its subcommands that read or write the files must not run then.
pub(super) fn refuse_without_dataset(call: &Call<'_>) -> Outcome {
    match call.services.lacks_dataset() {
        true => Err(Fault::new("LOADING Redis is loading the dataset in memory")),
        false => Ok(()),
    }
}

/// DEBUG LOADAOF.
pub(in crate::commands::server) fn load_log(call: &mut Call<'_>) -> Outcome {
    refuse_without_dataset(call)?;
    if !call.services.journal().has_log() {
        return Err(Fault::new("ERR there is no append-only file to load"));
    }
    let client = call.session.id();
    wait_for(call, FileOrder::Reload { client })
}

/// Submits a file operation and blocks the client until it completes.
pub(super) fn wait_for(call: &mut Call<'_>, what: FileOrder) -> Outcome {
    order(call, what);
    call.wait(Wait::for_others())
}

fn bgsave(call: &mut Call<'_>) -> Outcome {
    let is_patient = match call.args.len() {
        1 => false,
        2 if call.args.is(1, "schedule") => true,
        _ => return Err(Fault::SYNTAX),
    };
    let mut state = call.services.saving().lock();
    if state.snapshot.began.is_some() {
        return Err(SAVING);
    }
    let is_late = state.rewrite.began.is_some() || call.in_exec;
    if is_late && !is_patient && !call.in_exec {
        return Err(Fault::new(
            "ERR Another child process is active (AOF?): can't BGSAVE right now. Use BGSAVE SCHEDULE in order to schedule a \
             BGSAVE whenever possible.",
        ));
    }
    if !is_late {
        state.snapshot.begin();
    }
    drop(state);
    order(call, FileOrder::SaveInBackground);
    call.reply.simple(match is_late {
        true => "Background saving scheduled",
        false => "Background saving started",
    });
    Ok(())
}

fn bgrewriteaof(call: &mut Call<'_>) -> Outcome {
    let mut state = call.services.saving().lock();
    if state.rewrite.began.is_some() {
        return Err(Fault::new(
            "ERR Background append only file rewriting already in progress",
        ));
    }
    let must_wait = state.snapshot.began.is_some() || state.backup.needs_log();
    let is_late = must_wait || call.in_exec;
    if !is_late {
        state.rewrite.begin();
    }
    drop(state);
    order(call, FileOrder::Rewrite);
    call.reply.simple(match is_late {
        true => "Background append only file rewriting scheduled",
        false => "Background append only file rewriting started",
    });
    Ok(())
}

pub(super) fn order(call: &Call<'_>, order: FileOrder) {
    // The result can be ignored: clients are served only after the actors have started.
    call.services.orders().give(Order::Files(order));
}

fn lastsave(call: &mut Call<'_>) -> Outcome {
    let saved_ms = call.services.saving().lock().saved_ms;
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
    summary: "Writes the append-only file anew, in the background.",
    complexity: "O(1)",
    run: Run::Node(bgrewriteaof),
    ..Command::PLAIN
};

pub(super) const BGSAVE: Command = Command {
    name: "bgsave",
    arity: -1,
    flags: Flags::ADMIN
        .union(Flags::NO_ASYNC_LOADING)
        .union(Flags::NOSCRIPT),
    group: Group::Server,
    since: "1.0.0",
    summary: "Saves all keys to disk, in the background.",
    complexity: "O(1)",
    args: "[SCHEDULE]",
    run: Run::Node(bgsave),
    ..Command::PLAIN
};

pub(super) const LASTSAVE: Command = Command {
    name: "lastsave",
    arity: 1,
    flags: Flags::FAST.union(Flags::LOADING).union(Flags::STALE),
    acl: Acl::ADMIN.union(Acl::DANGEROUS),
    group: Group::Server,
    since: "1.0.0",
    summary: "Returns when the keys were saved last, Unix time in seconds.",
    complexity: "O(1)",
    tips: &["nondeterministic_output"],
    run: Run::Node(lastsave),
    ..Command::PLAIN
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
    summary: "Saves all keys to disk and answers when it is done.",
    complexity: "O(N) with N keys; only this client waits",
    run: Run::Node(save),
    ..Command::PLAIN
};
