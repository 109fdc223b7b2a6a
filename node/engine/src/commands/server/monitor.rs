//! MONITOR.

use almandine_catalog::{CommandError, Group};

use crate::commands::{ADMIN_FLAGS, Command, CommandResult, NodeCall, Run};

fn monitor(call: &mut NodeCall<'_>) -> CommandResult {
    if call.in_exec {
        let error = "ERR MONITOR isn't allowed for DENY BLOCKING client";
        return Err(CommandError::new(error));
    }
    if call.session.client.profile().is_monitor {
        // As in Redis, a repeated MONITOR gets no reply.
        return Ok(());
    }
    call.registries.outgoing.monitors.add(&call.session.client);
    call.session.client.profile().is_monitor = true;
    call.reply.ok();
    Ok(())
}

pub(super) const MONITOR: Command = Command {
    name: "monitor",
    arity: 1,
    flags: ADMIN_FLAGS,
    group: Group::Server,
    since: "1.0.0",
    summary: "Streams every command that the node runs.",
    complexity: "O(1), then O(N) for each later command, where N is the number of monitors",
    run: Run::Node(monitor),
    ..Command::DEFAULTS
};
