//! Formats HELP replies from table entries.

use almandine_catalog::{Command, Handlers, docs};
use almandine_protocol::Reply;

use crate::{Call, CommandResult};

/// One subcommand.
#[derive(Debug)]
pub struct Entry<'a> {
    /// The ways to call it, each starting with its name.
    pub forms: Vec<String>,
    pub description: &'a [&'a str],
}

/// Runs the HELP subcommand of a container that is among `commands`.
pub fn reply<H: Handlers>(call: &mut Call<'_>, commands: &[Command<H>]) -> CommandResult {
    let name = call.command.name.split('|').next().unwrap_or_default();
    let container = commands.iter().find(|command| command.name == name);
    let container = container.expect("a subcommand has a container");
    write_generated(&mut call.reply, name, container.subcommands());
    Ok(())
}

/// Describes `subcommands` in the order of their names, with HELP last.
pub fn write_generated<H: Handlers>(
    reply: &mut Reply<'_>,
    container: &str,
    subcommands: &[Command<H>],
) {
    let mut sorted = Vec::from_iter(subcommands);
    sorted.sort_by_key(|command| (command.name.ends_with("|help"), command.name));
    let entries = sorted.into_iter().map(|command| Entry {
        forms: docs::usage(command),
        description: std::slice::from_ref(&command.summary),
    });
    write(reply, container, entries);
}

pub fn write<'a>(reply: &mut Reply<'_>, container: &str, entries: impl Iterator<Item = Entry<'a>>) {
    // Clients recognise a help text by this line.
    let mut lines = vec![format!(
        "{} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
        container.to_ascii_uppercase()
    )];
    for entry in entries {
        lines.extend(entry.forms);
        lines.extend(entry.description.iter().map(|line| format!("    {line}")));
    }
    reply.array(lines.len());
    lines.iter().for_each(|line| reply.simple(line));
}
