//! The HELP subcommands, which are generated from the command table.

use almandine_datatypes::help::write_generated;
use almandine_protocol::Reply;

use super::{CommandResult, NodeCall, table};

pub(super) fn reply(call: &mut NodeCall<'_>) -> CommandResult {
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
