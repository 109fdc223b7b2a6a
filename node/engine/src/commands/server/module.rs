//! MODULE, which lists the built-in equivalents of Redis modules.

use almandine_catalog::{Flags, Group, Module};
use almandine_protocol::Reply;

use crate::commands::help;
use crate::commands::{Command, CommandResult, NodeCall, Run};

/// Writes the list of modules for MODULE LIST and HELLO.
pub(crate) fn reply_modules(reply: &mut Reply<'_>) {
    reply.array(Module::ALL.len());
    for module in Module::ALL {
        reply.map(4);
        reply.bulk(b"name");
        reply.bulk(module.name().as_bytes());
        reply.bulk(b"ver");
        reply.integer(module.version().into());
        reply.bulk(b"path");
        reply.bulk(b"");
        reply.bulk(b"args");
        reply.array(0);
    }
}

fn list(call: &mut NodeCall<'_>) -> CommandResult {
    reply_modules(&mut call.reply);
    Ok(())
}

pub(super) const MODULE: Command = Command {
    name: "module",
    arity: -2,
    group: Group::Server,
    since: "4.0.0",
    summary: "Groups the subcommands that describe modules.",
    complexity: "Depends on the subcommand.",
    run: Run::Container(&[
        Command {
            name: "module|help",
            arity: 2,
            flags: Flags::LOADING.union(Flags::STALE),
            group: Group::Server,
            since: "5.0.0",
            summary: "Describes the subcommands.",
            complexity: "O(1)",
            run: Run::Node(help::reply),
            ..Command::DEFAULTS
        },
        Command {
            name: "module|list",
            arity: 2,
            flags: Flags::ADMIN.union(Flags::NOSCRIPT),
            group: Group::Server,
            since: "4.0.0",
            summary: "Returns the names and versions of the built-in modules.",
            complexity: "O(1)",
            tips: &["nondeterministic_output_order"],
            run: Run::Node(list),
            ..Command::DEFAULTS
        },
    ]),
    ..Command::DEFAULTS
};
