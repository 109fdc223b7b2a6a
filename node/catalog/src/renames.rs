//! `rename-command`: renames or disables commands.

/// Looks up a lowercase name in the command table.
pub type CommandNames = fn(&[u8]) -> Option<&'static str>;

/// The accumulated `rename-command` directives.
#[derive(Debug, Clone)]
pub struct Renames {
    commands: CommandNames,
    /// Pairs of original and lowercase new name. An empty new name disables the command.
    entries: Vec<(&'static str, Vec<u8>)>,
}

impl Renames {
    /// Creates an empty set of renames.
    pub fn new(commands: CommandNames) -> Self {
        Renames {
            commands,
            entries: Vec::new(),
        }
    }

    /// Renames the command currently called `name` to `new`, or disables it if `new` is empty.
    ///
    /// # Errors
    /// Fails if `name` is unknown or `new` is taken. Unlike in Redis, an original name can never be reused for another
    /// command, because the AOF and replication stream use original names.
    pub fn add(&mut self, name: &[u8], new: &[u8]) -> Result<(), String> {
        let (name, new) = (name.to_ascii_lowercase(), new.to_ascii_lowercase());
        let renamed = self.entries.iter().find(|(_, known)| *known == name);
        let command = match renamed {
            Some((command, _)) if !name.is_empty() => Some(*command),
            _ => (self.commands)(&name).filter(|command| self.name_of(command).is_none()),
        };
        let Some(command) = command else {
            return Err("No such command in rename-command".to_owned());
        };
        let is_taken = |new: &[u8]| match (self.commands)(new) {
            Some(other) => other != command,
            None => self.entries.iter().any(|(_, known)| known == new),
        };
        if !new.is_empty() && new != name && is_taken(&new) {
            return Err("Target command name already exists".to_owned());
        }
        self.entries.retain(|(known, _)| *known != command);
        if new != command.as_bytes() {
            self.entries.push((command, new));
        }
        Ok(())
    }

    /// Returns the new name of `command`, if it was renamed.
    pub fn name_of(&self, command: &str) -> Option<&[u8]> {
        let renamed = self.entries.iter().find(|(known, _)| *known == command);
        renamed.map(|(_, new)| new.as_slice())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::lookup_command;

    #[test]
    fn renames_and_disables_like_redis() {
        let mut renames = Renames::new(lookup_command);
        let mut add = |name: &str, new: &str| renames.add(name.as_bytes(), new.as_bytes());
        assert_eq!(add("FlushAll", ""), Ok(()));
        assert_eq!(add("config", "SECRET"), Ok(()));
        assert_eq!(add("secret", "other"), Ok(()));
        assert_eq!(add("get", "Get"), Ok(()));
        assert_eq!(add("keys", "k"), Ok(()));
        assert_eq!(add("k", "keys"), Ok(()));
        let unknown = Err("No such command in rename-command".to_owned());
        for name in ["flushall", "config", "secret", "nothing", "", "config|get"] {
            assert_eq!(add(name, "x"), unknown, "{name}");
        }
        let taken = Err("Target command name already exists".to_owned());
        for new in ["set", "other", "flushall"] {
            assert_eq!(add("get", new), taken, "{new}");
        }
        assert_eq!(renames.name_of("flushall"), Some(b"".as_slice()));
        assert_eq!(renames.name_of("config"), Some(b"other".as_slice()));
        assert_eq!(
            (renames.name_of("get"), renames.name_of("keys")),
            (None, None)
        );
    }
}
