//! Conversion of a table entry to a handler-free description.

use crate::{Command, Description, Handlers, Run};

impl<H: Handlers> Command<H> {
    /// Returns a copy without handlers. Leaks the subcommand descriptions.
    pub(super) fn description(&self) -> Description {
        let subcommands =
            || Vec::from_iter(self.subcommands().iter().map(Command::description)).leak();
        Command {
            name: self.name,
            arity: self.arity,
            flags: self.flags,
            acl: self.acl,
            keys: self.keys,
            key_parser: self.key_parser,
            databases: self.databases,
            channels: self.channels,
            group: self.group,
            since: self.since,
            summary: self.summary,
            complexity: self.complexity,
            args: self.args,
            traits: self.traits,
            value_use: self.value_use,
            secrets: self.secrets,
            tips: self.tips,
            deprecated: self.deprecated,
            notes: self.notes,
            run: match self.run {
                Run::Keyspace(_) => Run::Keyspace(()),
                Run::Node(_) => Run::Node(()),
                Run::Container(_) => Run::Container(subcommands()),
                Run::ContainerOr(..) => Run::ContainerOr((), subcommands()),
            },
        }
    }
}
