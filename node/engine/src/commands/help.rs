//! Formats the HELP reply of container commands.

use almandine_protocol::Reply;

/// Writes the synopsis and description of each subcommand, followed by HELP itself. `container` is the uppercase
/// command name.
pub fn help(reply: &mut Reply<'_>, container: &str, subcommands: &[(&str, &[&str])]) {
    let line_count: usize = subcommands.iter().map(|(_, lines)| 1 + lines.len()).sum();
    reply.array(1 + line_count + 2);
    reply.simple(&format!(
        "{container} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"
    ));
    for (synopsis, lines) in subcommands {
        reply.simple(synopsis);
        for line in *lines {
            reply.simple(&format!("    {line}"));
        }
    }
    reply.simple("HELP");
    reply.simple("    Print this help.");
}
