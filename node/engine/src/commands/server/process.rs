//! SHUTDOWN and TIME.

use std::time::{SystemTime, UNIX_EPOCH};

use almandine_catalog::params::ShutdownOptions;
use almandine_catalog::{ArgNote, CommandError, Flags, Group};

use crate::commands::{Command, CommandResult, NodeCall, Run};
use crate::node::effects::{Effect, Shutdown, ShutdownParams};
use crate::registries::wait::Wait;

const SHUTDOWN_FAILED: CommandError =
    CommandError::new("ERR Errors trying to SHUTDOWN. Check logs.");

fn shutdown(call: &mut NodeCall<'_>) -> CommandResult {
    const BOTH: ShutdownOptions = ShutdownOptions::SAVE.union(ShutdownOptions::NOSAVE);
    let (mut options, mut aborts) = (ShutdownOptions::empty(), false);
    for word in call.args.from(1) {
        if word.eq_ignore_ascii_case(b"abort") {
            aborts = true;
        } else {
            options |= ShutdownOptions::parse(word).ok_or(CommandError::SYNTAX)?;
        }
    }
    if (aborts && !options.is_empty()) || options.contains(BOTH) {
        return Err(CommandError::SYNTAX);
    }
    if aborts {
        // The shutdown counts as aborted once the request has been submitted.
        if !call.services.is_shutting_down()
            || !call
                .services
                .effects()
                .emit(Effect::Shutdown(Shutdown::Abort))
        {
            return Err(CommandError::new("ERR No shutdown in progress."));
        }
        call.reply.ok();
        return Ok(());
    }
    let client = Some(call.session.id());
    if !call
        .services
        .effects()
        .emit(Effect::Shutdown(Shutdown::Start(ShutdownParams {
            options,
            client,
        })))
    {
        return Err(SHUTDOWN_FAILED);
    }
    // On success the connection closes. A reply is sent only if the shutdown fails.
    call.wait(Wait::Completion)
}

/// Reads the system clock instead of the time cached for each batch of pipelined requests, because clients use TIME for
/// measurements.
fn time(call: &mut NodeCall<'_>) -> CommandResult {
    let now = match call.in_exec {
        true => *call
            .scripting
            .frozen_time
            .get_or_insert_with(SystemTime::now),
        false => SystemTime::now(),
    };
    let now = now.duration_since(UNIX_EPOCH).unwrap_or_default();
    call.reply.array(2);
    call.reply.bulk(now.as_secs().to_string().as_bytes());
    call.reply.bulk(now.subsec_micros().to_string().as_bytes());
    Ok(())
}

pub(super) const SHUTDOWN: Command = Command {
    name: "shutdown",
    arity: -1,
    flags: Flags::ADMIN
        .union(Flags::ALLOW_BUSY)
        .union(Flags::LOADING)
        .union(Flags::NO_MULTI)
        .union(Flags::NOSCRIPT)
        .union(Flags::STALE),
    group: Group::Server,
    since: "1.0.0",
    summary: "Shuts down the server, first saving the dataset if configured or requested.",
    complexity: "O(N) with N keys to save, else O(1)",
    args: "[save-selector=<NOSAVE|SAVE>] [NOW] [FORCE] [ABORT]",
    notes: &[
        ArgNote::on("now").since("7.0.0"),
        ArgNote::on("force").since("7.0.0"),
        ArgNote::on("abort").since("7.0.0"),
    ],
    run: Run::Node(shutdown),
    ..Command::DEFAULTS
};

pub(super) const TIME: Command = Command {
    name: "time",
    arity: 1,
    flags: Flags::FAST.union(Flags::LOADING).union(Flags::STALE),
    group: Group::Server,
    since: "2.6.0",
    summary: "Returns the time of the server.",
    complexity: "O(1)",
    tips: &["nondeterministic_output"],
    run: Run::Node(time),
    ..Command::DEFAULTS
};
