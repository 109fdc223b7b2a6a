//! Conversions of a table entry for code that does not know its handler types.

use std::borrow::Cow;

use crate::{Acl, Command, CommandError, Flags, Group, Handlers, Module, Run};

/// The part of a table entry that a key handler sees.
#[derive(Debug, Clone, Copy)]
pub struct CommandHeader {
    pub name: &'static str,
    pub flags: Flags,
    acl: Acl,
    group: Group,
}

impl CommandHeader {
    /// Returns the name used in replies. Redis reports vector set commands in uppercase.
    pub fn display_name(&self) -> Cow<'static, str> {
        match Module::of(self.group, self.acl) {
            Some(Module::VectorSet) => self.name.to_ascii_uppercase().into(),
            _ => self.name.into(),
        }
    }

    /// Returns the "wrong number of arguments" error for this command.
    #[cold]
    pub fn wrong_arity(&self) -> CommandError {
        CommandError::arity(&self.display_name())
    }
}

impl<H: Handlers> Command<H> {
    #[inline]
    pub fn header(&self) -> CommandHeader {
        CommandHeader {
            name: self.name,
            flags: self.flags,
            acl: self.acl,
            group: self.group,
        }
    }

    /// Returns the "wrong number of arguments" error for this command.
    #[cold]
    pub fn wrong_arity(&self) -> CommandError {
        self.header().wrong_arity()
    }

    /// Returns a copy with converted handlers. Leaks the copies of the subcommands.
    pub fn map_handlers<To: Handlers>(
        &self,
        key: fn(H::Key) -> To::Key,
        node: fn(H::Node) -> To::Node,
    ) -> Command<To> {
        let convert = |command: &Self| command.map_handlers(key, node);
        let subcommands = || Vec::from_iter(self.subcommands().iter().map(convert)).leak();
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
                Run::Keyspace(handler) => Run::Keyspace(key(handler)),
                Run::Node(handler) => Run::Node(node(handler)),
                Run::Container(_) => Run::Container(subcommands()),
                Run::ContainerOr(handler, _) => Run::ContainerOr(node(handler), subcommands()),
            },
        }
    }
}
