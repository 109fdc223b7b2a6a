//! The HELP subcommands, which are generated from the command table.

use almandine_catalog::{Command, Handlers, docs};
use almandine_protocol::Reply;

use super::{Call, CommandResult, NodeCall, table};

/// One subcommand.
#[derive(Debug)]
pub(crate) struct Entry<'a> {
    /// The ways to call it, each starting with its name.
    pub(crate) forms: Vec<String>,
    pub(crate) description: &'a [&'a str],
}

pub(super) fn reply(call: &mut NodeCall<'_>) -> CommandResult {
    write_for(&mut call.reply, call.command.name);
    Ok(())
}

pub(super) fn reply_in_keyspace(call: &mut Call<'_>) -> CommandResult {
    write_for(&mut call.reply, call.command.name);
    Ok(())
}

/// Describes the container of `subcommand`, which is a name such as `client|help`.
fn write_for(reply: &mut Reply<'_>, subcommand: &str) {
    let name = subcommand.split('|').next().unwrap_or_default();
    let id = table::index().find_canonical(name.as_bytes());
    let container = table::entry(id.expect("a subcommand has a container"));
    write_generated(reply, name, container.subcommands());
}

/// Describes `subcommands` in the order of their names, with HELP last.
pub(crate) fn write_generated<H: Handlers>(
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

pub(crate) fn write<'a>(
    reply: &mut Reply<'_>,
    container: &str,
    entries: impl Iterator<Item = Entry<'a>>,
) {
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

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(subcommand: &str) -> String {
        let mut out = Vec::new();
        let mut reply = Reply::new(&mut out, almandine_protocol::Version::Resp2);
        write_for(&mut reply, subcommand);
        String::from_utf8(out).expect("text")
    }

    #[test]
    fn every_subcommand_is_listed_with_its_summary() {
        let commands = table::index().ids().map(table::entry);
        for (command, (_, name)) in commands.filter_map(|it| Some((it, it.name.split_once('|')?))) {
            let text = lines(command.name);
            assert!(text.contains(&format!("\n+{}", name.to_ascii_uppercase())));
            assert!(text.contains(&format!("\n+    {}\r", command.summary)));
        }
    }

    #[test]
    fn a_synopsis_shows_options_repetitions_and_alternatives() {
        for (subcommand, form) in [
            ("memory|help", "USAGE <key> [SAMPLES <count>]"),
            (
                "config|help",
                "SET <parameter> <value> [<parameter> <value> ...]",
            ),
            ("latency|help", "RESET [<event> ...]"),
            ("client|help", "PAUSE <timeout> [WRITE|ALL]"),
            (
                "xgroup|help",
                "SETID <key> <group> (<id>|$) [ENTRIESREAD <entriesread>]",
            ),
            ("cluster|help", "QUARANTINE DROP <file>"),
        ] {
            let text = lines(subcommand);
            assert!(text.contains(&format!("\n+{form}\r")), "{text}");
        }
    }
}
