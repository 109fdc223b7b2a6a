//! Which commands a set of rules allows.

use std::collections::BTreeMap;

use almandine_catalog::{Acl, Args, CommandId, CommandIndex, Flags};

use super::RuleError;

/// See the module.
#[derive(Debug, Clone)]
pub(super) struct Commands {
    /// All that there are.
    pub(super) index: &'static CommandIndex,
    /// A bit for each number of a command.
    bits: Vec<u64>,
    /// Whether the rules begin with `+@all`, else with `-@all`.
    begins_with_all: bool,
    /// The rules behind that, as lists show them: sign and name.
    rules: Vec<String>,
    /// Commands that are allowed with these first arguments only, in lower case.
    first_arguments: BTreeMap<CommandId, Vec<Vec<u8>>>,
}

impl Commands {
    /// Allows nothing.
    pub(super) fn none(index: &'static CommandIndex) -> Self {
        Commands {
            index,
            bits: vec![0; index.count().div_ceil(64)],
            begins_with_all: false,
            rules: Vec::new(),
            first_arguments: BTreeMap::new(),
        }
    }

    /// `+@all` or `-@all`: forgets all other rules.
    pub(super) fn set_all(&mut self, is_allowed: bool) {
        *self = Commands::none(self.index);
        self.begins_with_all = is_allowed;
        if is_allowed {
            for id in self.index.ids() {
                self.set_bit(id, true);
            }
        }
    }

    /// Whether nothing is forbidden.
    pub(super) fn allows_all(&self) -> bool {
        self.begins_with_all && self.index.ids().all(|id| self.has(id))
    }

    /// Whether a request for `id` is allowed, whatever it is about. Who may not log in could do nothing.
    #[inline]
    pub(super) fn allows(&self, id: CommandId, args: Args<'_>) -> bool {
        self.has(id) || self.allows_at_second_sight(id, args)
    }

    #[inline(never)]
    fn allows_at_second_sight(&self, id: CommandId, args: Args<'_>) -> bool {
        let is_known = || {
            let words = self.first_arguments.get(&id)?;
            let first = args.get(1)?;
            Some(words.iter().any(|word| first.eq_ignore_ascii_case(word)))
        };
        self.index[id].flags.contains(Flags::NO_AUTH) || is_known().unwrap_or(false)
    }

    /// `+name`, `-name`, `+container|subcommand` or `+name|first-argument`.
    pub(super) fn set(&mut self, name: &[u8], is_allowed: bool) -> Result<(), RuleError> {
        if let (true, Some(bar)) = (is_allowed, name.iter().rposition(|byte| *byte == b'|')) {
            let command = self
                .index
                .find_own(&name[..bar])
                .ok_or(RuleError::Unknown)?;
            if self.index[command].name.contains('|') {
                return Err(RuleError::FirstArgumentOfSubcommand);
            }
            let first = name[bar + 1..].to_ascii_lowercase();
            if first.is_empty() {
                return Err(RuleError::Syntax);
            }
            if self.index[command].subcommands().is_empty() {
                let known = self.first_arguments.entry(command).or_default();
                if !known.contains(&first) {
                    known.push(first);
                }
                self.note(&String::from_utf8_lossy(name).to_lowercase(), true);
                return Ok(());
            }
        }
        let id = self.index.find_own(name).ok_or(RuleError::Unknown)?;
        self.set_with_subcommands(id, is_allowed);
        self.note(self.index[id].name, is_allowed);
        Ok(())
    }

    /// `+@category` or `-@category`.
    pub(super) fn set_category(&mut self, name: &[u8], is_allowed: bool) -> Result<(), RuleError> {
        let category = Acl::named(name).ok_or(RuleError::Unknown)?;
        for id in self.index.ids() {
            if self.index[id].categories().contains(category) {
                self.set_with_subcommands(id, is_allowed);
            }
        }
        let name = String::from_utf8_lossy(name).to_lowercase();
        self.note(&format!("@{name}"), is_allowed);
        Ok(())
    }

    /// `+@all -get`: rules that make the same of a new user.
    pub(super) fn describe(&self) -> String {
        let mut text = match self.begins_with_all {
            true => "+@all".to_owned(),
            false => "-@all".to_owned(),
        };
        for rule in &self.rules {
            text.push(' ');
            text.push_str(rule);
        }
        text
    }

    /// Remembers a rule in the place of those that it makes superfluous: about the same, or about a part of it.
    fn note(&mut self, name: &str, is_allowed: bool) {
        self.rules.retain(|rule| {
            let rest = rule[1..].strip_prefix(name);
            !rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('|'))
        });
        let sign = if is_allowed { '+' } else { '-' };
        self.rules.push(format!("{sign}{name}"));
    }

    fn set_with_subcommands(&mut self, id: CommandId, is_allowed: bool) {
        self.set_bit(id, is_allowed);
        self.first_arguments.remove(&id);
        if !self.index[id].subcommands().is_empty() {
            for id in self.index.subcommands(id) {
                self.set_bit(id, is_allowed);
            }
        }
    }

    fn set_bit(&mut self, id: CommandId, is_allowed: bool) {
        let (word, bit) = (&mut self.bits[id.index() / 64], 1 << (id.index() % 64));
        match is_allowed {
            true => *word |= bit,
            false => *word &= !bit,
        }
    }

    /// Whether every request for `id` is allowed.
    #[inline]
    pub(super) fn has(&self, id: CommandId) -> bool {
        let word = self.bits.get(id.index() / 64).copied().unwrap_or(0);
        word >> (id.index() % 64) & 1 == 1
    }
}
