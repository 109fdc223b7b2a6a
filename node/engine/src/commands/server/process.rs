//! SHUTDOWN and TIME.

use std::time::{SystemTime, UNIX_EPOCH};

use almandine_catalog::params::ShutdownOptions;
use almandine_catalog::{Fault, Flags, Group, Note, Traits};

use crate::commands::{Call, Command, Outcome, Run};
use crate::node::orders::{Ending, Order, Shutdown};
use crate::others::wait::Wait;

const SHUTDOWN_FAILED: Fault = Fault::new("ERR Errors trying to SHUTDOWN. Check logs.");

fn shutdown(call: &mut Call<'_>) -> Outcome {
    const BOTH: ShutdownOptions = ShutdownOptions::SAVE.union(ShutdownOptions::NOSAVE);
    let (mut how, mut aborts) = (ShutdownOptions::empty(), false);
    for word in call.args.from(1) {
        if word.eq_ignore_ascii_case(b"abort") {
            aborts = true;
        } else {
            how |= ShutdownOptions::named(word).ok_or(Fault::SYNTAX)?;
        }
    }
    if (aborts && !how.is_empty()) || how.contains(BOTH) {
        return Err(Fault::SYNTAX);
    }
    if aborts {
        // The shutdown counts as aborted once the effect has been submitted.
        if !call.services.is_ending()
            || !call
                .services
                .orders()
                .give(Order::Shutdown(Shutdown::Abort))
        {
            return Err(Fault::new("ERR No shutdown in progress."));
        }
        call.reply.ok();
        return Ok(());
    }
    let client = Some(call.session.id());
    if !call
        .services
        .orders()
        .give(Order::Shutdown(Shutdown::Begin(Ending { how, client })))
    {
        return Err(SHUTDOWN_FAILED);
    }
    // On success the connection closes. A reply is sent only if the shutdown fails.
    call.wait(Wait::for_others())
}

/// Reads the system clock instead of the batch's cached time, because clients use TIME for measurements.
fn time(call: &mut Call<'_>) -> Outcome {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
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
    summary: "Ends the server; saves the data before if it is to be saved.",
    complexity: "O(N) with N keys to save, else O(1)",
    args: "[save-selector=<NOSAVE|SAVE>] [NOW] [FORCE] [ABORT]",
    notes: &[
        Note::on("now").since("7.0.0"),
        Note::on("force").since("7.0.0"),
        Note::on("abort").since("7.0.0"),
    ],
    run: Run::Node(shutdown),
    ..Command::PLAIN
};

pub(super) const TIME: Command = Command {
    name: "time",
    arity: 1,
    flags: Flags::FAST.union(Flags::LOADING).union(Flags::STALE),
    group: Group::Server,
    since: "2.6.0",
    summary: "Returns the time of the server.",
    complexity: "O(1)",
    traits: Traits::LIGHT,
    tips: &["nondeterministic_output"],
    run: Run::Node(time),
    ..Command::PLAIN
};
