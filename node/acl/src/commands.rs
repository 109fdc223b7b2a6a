//! Command permissions of a selector.

use std::collections::{BTreeMap, BTreeSet};

use almandine_catalog::{Acl, Args, CommandId, CommandIndex, Flags};

use super::RuleError;
use super::absent::is_absent;

#[derive(Debug, Clone)]
pub(super) struct Commands {
    /// The table of all commands.
    pub(super) index: &'static CommandIndex,
    /// One bit per command ID.
    bits: Vec<u64>,
    /// Whether the rules start with `+@all` rather than `-@all`.
    starts_with_all: bool,
    /// The rules after `+@all` or `-@all`, by the name that follows their sign.
    rules: BTreeMap<String, Rule>,
    next_position: u64,
    /// Commands that are allowed only with specific first arguments (lowercase).
    first_arguments: BTreeMap<CommandId, BTreeSet<Vec<u8>>>,
}

#[derive(Debug, Clone, Copy)]
struct Rule {
    /// Orders the rules in ACL LIST.
    position: u64,
    is_allowed: bool,
}

impl Commands {
    /// Allows nothing.
    pub(super) fn none(index: &'static CommandIndex) -> Self {
        Commands {
            index,
            bits: vec![0; index.count().div_ceil(64)],
            starts_with_all: false,
            rules: BTreeMap::new(),
            next_position: 0,
            first_arguments: BTreeMap::new(),
        }
    }

    /// Applies `+@all` or `-@all`, discarding all other rules.
    pub(super) fn set_all(&mut self, is_allowed: bool) {
        *self = Commands::none(self.index);
        self.starts_with_all = is_allowed;
        if is_allowed {
            for id in self.index.ids() {
                self.set_bit(id, true);
            }
        }
    }

    pub(super) fn allows_all(&self) -> bool {
        self.starts_with_all && self.index.ids().all(|id| self.has(id))
    }

    /// Returns whether command `id` is allowed, regardless of keys and channels. `NO_AUTH` commands always are, or the
    /// client could not authenticate.
    #[inline]
    pub(super) fn allows(&self, id: CommandId, args: Args<'_>) -> bool {
        self.has(id) || self.allows_slow(id, args)
    }

    #[inline(never)]
    fn allows_slow(&self, id: CommandId, args: Args<'_>) -> bool {
        let matches_first_arg = || {
            let words = self.first_arguments.get(&id)?;
            let first = args.get(1)?;
            Some(words.iter().any(|word| first.eq_ignore_ascii_case(word)))
        };
        self.index[id].flags.contains(Flags::NO_AUTH) || matches_first_arg().unwrap_or(false)
    }

    /// Applies `+name`, `-name`, `+container|subcommand` or `+name|first-argument`.
    pub(super) fn set(&mut self, name: &[u8], is_allowed: bool) -> Result<(), RuleError> {
        let lowercase = String::from_utf8_lossy(name).to_lowercase();
        if is_absent(&lowercase) {
            self.push_rule(&lowercase, is_allowed);
            return Ok(());
        }
        if let (true, Some(bar)) = (is_allowed, name.iter().rposition(|byte| *byte == b'|')) {
            let command = self
                .index
                .find_canonical(&name[..bar])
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
                known.insert(first);
                self.push_rule(&lowercase, true);
                return Ok(());
            }
        }
        let id = self.index.find_canonical(name).ok_or(RuleError::Unknown)?;
        self.set_with_subcommands(id, is_allowed);
        self.push_rule(self.index[id].name, is_allowed);
        Ok(())
    }

    /// Applies `+@category` or `-@category`.
    pub(super) fn set_category(&mut self, name: &[u8], is_allowed: bool) -> Result<(), RuleError> {
        let category = Acl::by_name(name).ok_or(RuleError::Unknown)?;
        for id in self.index.ids() {
            if self.index[id].categories().contains(category) {
                self.set_with_subcommands(id, is_allowed);
            }
        }
        let name = String::from_utf8_lossy(name).to_lowercase();
        self.push_rule(&format!("@{name}"), is_allowed);
        Ok(())
    }

    /// Returns the rules that would give a new user these permissions, such as `+@all -get`.
    pub(super) fn describe(&self) -> String {
        let mut text = match self.starts_with_all {
            true => "+@all".to_owned(),
            false => "-@all".to_owned(),
        };
        let mut rules = Vec::from_iter(&self.rules);
        rules.sort_unstable_by_key(|(_, rule)| rule.position);
        for (name, rule) in rules {
            text.push_str(if rule.is_allowed { " +" } else { " -" });
            text.push_str(name);
        }
        text
    }

    /// Drops the rules that name a command that we lack.
    pub(super) fn drop_absent(&mut self) {
        self.rules.retain(|name, _| !is_absent(name));
    }

    /// Appends a rule and drops the ones it supersedes: those for the same name or one of its subcommands.
    fn push_rule(&mut self, name: &str, is_allowed: bool) {
        // `}` is the character after `|`.
        let subcommands = format!("{name}|")..format!("{name}}}");
        self.rules
            .extract_if(subcommands, |_, _| true)
            .for_each(drop);
        let rule = Rule {
            position: self.next_position,
            is_allowed,
        };
        self.rules.insert(name.to_owned(), rule);
        self.next_position += 1;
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

    /// Returns whether command `id` is allowed with any arguments.
    #[inline]
    pub(super) fn has(&self, id: CommandId) -> bool {
        let word = self.bits.get(id.index() / 64).copied().unwrap_or(0);
        word >> (id.index() % 64) & 1 == 1
    }
}
