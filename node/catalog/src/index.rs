//! Every command by its name and by its number, without its handler.
//!
//! A name is read as machine words in lower case: the first eight bytes decide most look-ups with one comparison. Commands and
//! subcommands are numbered together by [`CommandId`], so that statistics and permissions are plain arrays.

mod describe;
mod errors;
mod names;

use std::ops::Index;

pub use self::errors::{
    check_arity, not_for_subscribers, unknown_command, unknown_subcommand, wrong_subcommand_syntax,
};
use self::names::Names;
use crate::{Args, Command, Description, Fault, Renames};

/// The number of a command or subcommand in its [`CommandIndex`]: dense from 0 to [`CommandIndex::count`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct CommandId(u16);

impl CommandId {
    /// For arrays that hold something per command.
    #[inline]
    pub fn index(self) -> usize {
        usize::from(self.0)
    }
}

/// See the module. Built once for a process, and never written again.
pub struct CommandIndex {
    entries: Vec<Entry>,
    /// Those that are called as the table calls them.
    names: Names,
    /// Names that the configuration has given.
    renamed: Vec<(Vec<u8>, CommandId)>,
    /// Names of the table that are no client's.
    withdrawn: Vec<(&'static str, CommandId)>,
}

struct Entry {
    command: &'static Description,
    /// Of a container.
    subcommands: Option<Names>,
    is_callable: bool,
}

impl CommandIndex {
    /// Numbers commands and their subcommands; returns them too, in the order of their numbers. The descriptions are never freed.
    pub fn build<H: Copy>(
        commands: impl Iterator<Item = &'static Command<H>>,
        renames: &Renames,
    ) -> (CommandIndex, Vec<&'static Command<H>>) {
        let mut numbered: Vec<_> = commands.collect();
        let described = numbered.iter().map(|command| command.description());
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
            entries[id.index()].subcommands = (!subs.is_empty()).then(|| Names::build(&subs));
            numbered.extend(numbered[id.index()].subcommands());
        }
        let given = |(name, id): &(&str, CommandId)| Some((renames.name_of(name)?.to_vec(), *id));
        let renamed = top.iter().filter_map(given);
        let renamed = renamed.filter(|(name, _)| !name.is_empty()).collect();
        let (own, withdrawn): (Vec<_>, _) = top
            .into_iter()
            .partition(|(name, _)| renames.name_of(name).is_none());
        let index = CommandIndex {
            names: Names::build(&own),
            entries,
            renamed,
            withdrawn,
        };
        (index, numbered)
    }

    /// Knows no command.
    pub fn empty() -> CommandIndex {
        CommandIndex::build::<()>(std::iter::empty(), &Renames::of(|_| None)).0
    }

    /// How many commands and subcommands there are.
    pub fn count(&self) -> usize {
        self.entries.len()
    }

    /// The inverse of [`CommandId::index`].
    pub fn id_at(&self, index: usize) -> Option<CommandId> {
        let id = u16::try_from(index).ok()?;
        (index < self.count()).then_some(CommandId(id))
    }

    /// Every number, each container before its subcommands.
    pub fn ids(&self) -> impl Iterator<Item = CommandId> {
        (0..self.count()).filter_map(|index| self.id_at(index))
    }

    /// The numbers of those that clients have a name for.
    pub fn callable(&self) -> impl Iterator<Item = CommandId> {
        self.ids().filter(|id| self.entries[id.index()].is_callable)
    }

    /// The number of a command by the name that clients have for it, in any letter case.
    pub fn find(&self, name: &[u8]) -> Option<CommandId> {
        let found = self.names.find(name, &self.entries);
        found.or_else(|| find_among(&self.renamed, name))
    }

    /// The number of a subcommand by its own name (`get` of `config`) in any letter case.
    pub fn find_subcommand(&self, container: CommandId, name: &[u8]) -> Option<CommandId> {
        let subcommands = self.entries[container.index()].subcommands.as_ref()?;
        subcommands.find(name, &self.entries)
    }

    /// A command or subcommand by its full name as COMMAND prints it, `get` or `config|get`, in any letter case.
    pub fn find_full(&self, name: &[u8]) -> Option<CommandId> {
        match name.iter().position(|byte| *byte == b'|') {
            None => self.find(name),
            Some(bar) => self.find_subcommand(self.find(&name[..bar])?, &name[bar + 1..]),
        }
    }

    /// The number of a command or subcommand by its name in the table, `get` or `config|get`, in any letter case and whatever
    /// clients call it: rules about commands outlive new names.
    pub fn find_own(&self, name: &[u8]) -> Option<CommandId> {
        let is_it = |id: &CommandId| self[*id].name.as_bytes().eq_ignore_ascii_case(name);
        self.ids().find(is_it)
    }

    /// The numbers of the subcommands of a container.
    pub fn subcommands(&self, container: CommandId) -> impl Iterator<Item = CommandId> {
        let name = self[container].name;
        self.ids().filter(move |id| {
            let rest = self[*id].name.strip_prefix(name);
            rest.is_some_and(|rest| rest.starts_with('|'))
        })
    }

    /// What a request asks for: of a container the subcommand that its second argument names, or the container itself if
    /// there is no second argument. The arity is not checked.
    ///
    /// # Errors
    /// There is no such command or subcommand.
    #[inline]
    pub fn resolve(&self, args: Args<'_>) -> Result<CommandId, Fault> {
        if let Some((word, length)) = args.name_word()
            && let Some(id) = self.names.find_word(word, length)
            && self.entries[id.index()].subcommands.is_none()
        {
            return Ok(id);
        }
        self.resolve_any(args)
    }

    /// As [`CommandIndex::resolve`], for a request out of a file or a stream: it may call a command by the name of the table too,
    /// whatever clients call it.
    ///
    /// # Errors
    /// There is no such command or subcommand.
    pub fn resolve_written(&self, args: Args<'_>) -> Result<CommandId, Fault> {
        self.resolve(args).or_else(|fault| {
            let name = args.get(0).unwrap_or_default();
            let id = find_among(&self.withdrawn, name).ok_or(fault)?;
            self.resolve_within(id, args)
        })
    }

    /// For names that are long or unknown, and for containers.
    #[inline(never)]
    fn resolve_any(&self, args: Args<'_>) -> Result<CommandId, Fault> {
        match self.find(args.get(0).unwrap_or_default()) {
            Some(id) => self.resolve_within(id, args),
            None => Err(unknown_command(args)),
        }
    }

    /// The command `id`, or the subcommand of it that is asked for.
    fn resolve_within(&self, id: CommandId, args: Args<'_>) -> Result<CommandId, Fault> {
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
    let id = u16::try_from(entries.len()).expect("the commands are written by hand, hundreds");
    entries.push(Entry {
        command,
        subcommands: None,
        is_callable,
    });
    CommandId(id)
}
