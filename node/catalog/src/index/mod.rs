//! Command lookup by name and by ID, without handlers.
//!
//! Names are compared as lowercase 64-bit words, so most lookups take one comparison. Commands and subcommands share
//! one [`CommandId`] space, which lets statistics and permissions use plain arrays.

mod errors;
mod names;

use std::ops::Index;

pub use self::errors::{
    check_arity, not_for_subscribers, unknown_command, unknown_subcommand, wrong_subcommand_syntax,
};
use self::names::NameTable;
use crate::{Args, Command, CommandError, Description, Handlers, Renames};

/// Identifies a command or subcommand. IDs are dense in `0..`[`CommandIndex::count`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct CommandId(u16);

impl CommandId {
    /// Returns the index into per-command arrays.
    #[inline]
    pub fn index(self) -> usize {
        usize::from(self.0)
    }
}

/// An immutable index of all commands, built once per process.
pub struct CommandIndex {
    entries: Vec<Entry>,
    /// Commands that have not been renamed.
    names: NameTable,
    /// Names assigned by `rename-command`.
    renamed: Vec<(Vec<u8>, CommandId)>,
    /// Original names of renamed or disabled commands, which clients cannot use.
    hidden: Vec<(&'static str, CommandId)>,
}

struct Entry {
    command: &'static Description,
    /// Present only for container commands.
    subcommands: Option<NameTable>,
    is_callable: bool,
}

impl CommandIndex {
    /// Assigns IDs, and returns the index and all commands and subcommands in ID order. Leaks the descriptions.
    pub fn build<H: Handlers>(
        commands: impl Iterator<Item = &'static Command<H>>,
        renames: &Renames,
    ) -> (CommandIndex, Vec<&'static Command<H>>) {
        let mut by_id: Vec<_> = commands.collect();
        let described = by_id.iter().map(|command| command.map_handlers(drop, drop));
        let (mut entries, mut top) = (Vec::new(), Vec::new());
        for command in &*Vec::from_iter(described).leak() {
            let is_callable = renames.name_of(command.name) != Some(b"");
            top.push((command.name, push(&mut entries, command, is_callable)));
        }
        for (name, id) in &top {
            let Entry {
                command,
                is_callable,
                ..
            } = entries[id.index()];
            let subs = command.subcommands().iter();
            let subs: Vec<_> = subs
                .map(|sub| {
                    let id = push(&mut entries, sub, is_callable);
                    (&sub.name[name.len() + 1..], id)
                })
                .collect();
            entries[id.index()].subcommands = (!subs.is_empty()).then(|| NameTable::build(&subs));
            by_id.extend(by_id[id.index()].subcommands());
        }
        let new_name =
            |(name, id): &(&str, CommandId)| Some((renames.name_of(name)?.to_vec(), *id));
        let renamed = top.iter().filter_map(new_name);
        let renamed = renamed.filter(|(name, _)| !name.is_empty()).collect();
        let (unchanged, hidden): (Vec<_>, _) = top
            .into_iter()
            .partition(|(name, _)| renames.name_of(name).is_none());
        let index = CommandIndex {
            names: NameTable::build(&unchanged),
            entries,
            renamed,
            hidden,
        };
        (index, by_id)
    }

    /// Creates an index with no commands.
    pub fn empty() -> CommandIndex {
        CommandIndex::build::<()>(std::iter::empty(), &Renames::new(|_| None)).0
    }

    /// Returns the number of commands and subcommands.
    pub fn count(&self) -> usize {
        self.entries.len()
    }

    /// The inverse of [`CommandId::index`].
    pub fn id_at(&self, index: usize) -> Option<CommandId> {
        let id = u16::try_from(index).ok()?;
        (index < self.count()).then_some(CommandId(id))
    }

    /// Iterates over all IDs. Containers precede their subcommands.
    pub fn ids(&self) -> impl Iterator<Item = CommandId> {
        (0..self.count()).filter_map(|index| self.id_at(index))
    }

    /// Iterates over the commands that `rename-command` has not disabled.
    pub fn callable(&self) -> impl Iterator<Item = CommandId> {
        self.ids().filter(|id| self.entries[id.index()].is_callable)
    }

    /// Looks up a command by its client-visible name, ignoring case.
    pub fn find(&self, name: &[u8]) -> Option<CommandId> {
        let found = self.names.find(name, &self.entries);
        found.or_else(|| find_among(&self.renamed, name))
    }

    /// Looks up a subcommand by its short name (`get` for `config|get`), ignoring case.
    pub fn find_subcommand(&self, container: CommandId, name: &[u8]) -> Option<CommandId> {
        let subcommands = self.entries[container.index()].subcommands.as_ref()?;
        subcommands.find(name, &self.entries)
    }

    /// Looks up a full name such as `get` or `config|get`, ignoring case.
    pub fn find_full(&self, name: &[u8]) -> Option<CommandId> {
        match name.iter().position(|byte| *byte == b'|') {
            None => self.find(name),
            Some(bar) => self.find_subcommand(self.find(&name[..bar])?, &name[bar + 1..]),
        }
    }

    /// Looks up a full name, ignoring case and `rename-command`, so that ACL rules survive renames.
    pub fn find_canonical(&self, name: &[u8]) -> Option<CommandId> {
        let has_name = |id: &CommandId| self[*id].name.as_bytes().eq_ignore_ascii_case(name);
        self.ids().find(has_name)
    }

    /// Iterates over a container's subcommands.
    pub fn subcommands(&self, container: CommandId) -> impl Iterator<Item = CommandId> {
        let name = self[container].name;
        self.ids().filter(move |id| {
            let rest = self[*id].name.strip_prefix(name);
            rest.is_some_and(|rest| rest.starts_with('|'))
        })
    }

    /// Resolves a request to its command or subcommand, without checking arity. A container with no arguments resolves
    /// to itself.
    ///
    /// # Errors
    /// Fails if the command or subcommand is unknown.
    #[inline]
    pub fn resolve(&self, args: Args<'_>) -> Result<CommandId, CommandError> {
        if let Some((word, length)) = args.name_word()
            && let Some(id) = self.names.find_word(word, length)
            && self.entries[id.index()].subcommands.is_none()
        {
            return Ok(id);
        }
        self.resolve_slow(args)
    }

    /// Resolves a request from the AOF or the replication stream. Unlike [`CommandIndex::resolve`], also accepts the
    /// original names of renamed commands.
    ///
    /// # Errors
    /// Fails if the command or subcommand is unknown.
    pub fn resolve_with_original_names(&self, args: Args<'_>) -> Result<CommandId, CommandError> {
        self.resolve(args).or_else(|error| {
            let name = args.get(0).unwrap_or_default();
            let id = find_among(&self.hidden, name).ok_or(error)?;
            self.resolve_subcommand(id, args)
        })
    }

    /// Slow path for long or unknown names and for containers.
    #[inline(never)]
    fn resolve_slow(&self, args: Args<'_>) -> Result<CommandId, CommandError> {
        match self.find(args.get(0).unwrap_or_default()) {
            Some(id) => self.resolve_subcommand(id, args),
            None => Err(unknown_command(args)),
        }
    }

    /// Resolves the subcommand if `id` is a container; otherwise returns `id`.
    fn resolve_subcommand(&self, id: CommandId, args: Args<'_>) -> Result<CommandId, CommandError> {
        if args.len() == 1 || self.entries[id.index()].subcommands.is_none() {
            return Ok(id);
        }
        self.find_subcommand(id, args.at(1))
            .ok_or_else(|| unknown_subcommand(args.at(0), args.at(1)))
    }
}

impl Index<CommandId> for CommandIndex {
    type Output = Description;

    #[inline]
    fn index(&self, id: CommandId) -> &Description {
        self.entries[id.index()].command
    }
}

impl std::fmt::Debug for CommandIndex {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "CommandIndex({} commands)", self.count())
    }
}

fn find_among<N: AsRef<[u8]>>(names: &[(N, CommandId)], name: &[u8]) -> Option<CommandId> {
    let mut names = names.iter();
    let (_, id) = names.find(|(known, _)| known.as_ref().eq_ignore_ascii_case(name))?;
    Some(*id)
}

fn push(entries: &mut Vec<Entry>, command: &'static Description, is_callable: bool) -> CommandId {
    let id = u16::try_from(entries.len()).expect("fewer than 65536 commands");
    entries.push(Entry {
        command,
        subcommands: None,
        is_callable,
    });
    CommandId(id)
}
