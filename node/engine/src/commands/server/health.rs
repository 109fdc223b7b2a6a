//! HEALTH: rehearsals and the history of incidents.

use almandine_catalog::{Acl, Flags, Group};

use crate::commands::{Command, CommandResult, NodeCall, Run, help, write_bulks};
use crate::node::effects::Effect;

fn rehearse(call: &mut NodeCall<'_>) -> CommandResult {
    let number = call.services.rehearsals().request();
    call.services.effects().emit(Effect::Rehearse);
    call.reply.integer(number as i64);
    Ok(())
}

fn history(call: &mut NodeCall<'_>) -> CommandResult {
    let lines = call.services.incidents().encode();
    write_bulks(&mut call.reply, &lines);
    Ok(())
}

const FAMILY: Command = Command {
    arity: 2,
    flags: Flags::LOADING.union(Flags::NOSCRIPT).union(Flags::STALE),
    group: Group::Server,
    since: "8.0.0",
    complexity: "O(1)",
    ..Command::DEFAULTS
};

pub(super) const HEALTH: Command = Command {
    name: "health",
    arity: -2,
    flags: Flags::empty(),
    summary: "Groups the subcommands that check a node and list its incidents.",
    complexity: "Depends on the subcommand.",
    run: Run::Container(&[
        Command {
            name: "health|help",
            flags: Flags::LOADING.union(Flags::STALE),
            summary: "Describes the subcommands.",
            run: Run::Node(help::reply),
            ..FAMILY
        },
        Command {
            name: "health|history",
            acl: Acl::DANGEROUS,
            summary: "Returns the failovers, quarantined writes and pauses that the node has recorded, as JSON.",
            complexity: "O(N) with N incidents",
            tips: &["request_policy:all_nodes", "nondeterministic_output"],
            run: Run::Node(history),
            ..FAMILY
        },
        Command {
            name: "health|rehearse",
            acl: Acl::DANGEROUS,
            summary: "Starts a rehearsal, and returns the value that `rehearsals` in INFO has when it is done.",
            tips: &["request_policy:all_nodes", "nondeterministic_output"],
            run: Run::Node(rehearse),
            ..FAMILY
        },
    ]),
    ..FAMILY
};
