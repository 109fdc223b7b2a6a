//! MONITOR.

use almandine_catalog::{Fault, Flags, Group};

use crate::commands::{Call, Command, Outcome, Run};

fn monitor(call: &mut Call<'_>) -> Outcome {
    if call.in_exec {
        let refusal = "ERR MONITOR isn't allowed for DENY BLOCKING client";
        return Err(Fault::new(refusal));
    }
    if call.session.client.profile().monitors {
        // As in Redis, a repeated MONITOR gets no reply.
        return Ok(());
    }
    call.others.outgoing.monitors.add(&call.session.client);
    call.session.client.profile().monitors = true;
    call.reply.ok();
    Ok(())
}

pub(super) const MONITOR: Command = Command {
    name: "monitor",
    arity: 1,
    flags: Flags::ADMIN
        .union(Flags::LOADING)
        .union(Flags::NOSCRIPT)
        .union(Flags::STALE),
    group: Group::Server,
    since: "1.0.0",
    summary: "Shows every command that the node runs from now on.",
    complexity: "O(1), and O(N) for every command from then on, with N monitors",
    run: Run::Session(monitor),
    ..Command::PLAIN
};
