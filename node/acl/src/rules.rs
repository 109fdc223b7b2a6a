//! ACL rule syntax, shared by users, roles and selectors.

use almandine_catalog::CommandIndex;
use almandine_catalog::params::{DefaultChannels, Params, conf};

use super::databases::Databases;
use super::keys::Permissions;
use super::selector::Selector;

/// The reason that a rule was rejected. Displays the same text as Redis.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    /// No such command or category.
    #[error("Unknown command or category name in ACL")]
    Unknown,
    #[error("Syntax error")]
    Syntax,
    /// A key pattern was added after `allkeys`.
    #[error(
        "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have any effect. \
         Try 'resetkeys' to start with an empty list of patterns"
    )]
    PatternAfterAllKeys,
    /// A channel pattern was added after `allchannels`.
    #[error(
        "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not have any effect. \
         Try 'resetchannels' to start with an empty list of channels"
    )]
    PatternAfterAllChannels,
    /// The user does not have the password to be removed.
    #[error("The password you are trying to remove from the user does not exist")]
    NoSuchPassword,
    /// The password hash is not a hex-encoded SHA-256.
    #[error(
        "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters"
    )]
    InvalidHash,
    /// A rule restricts the first argument of a subcommand, as in `+config|get|x`.
    #[error("Allowing first-arg of a subcommand is not supported")]
    FirstArgumentOfSubcommand,
    /// A database number is negative or too large, as in `db=-1`.
    #[error("The provided database ID is out of range")]
    DatabaseOutOfRange,
    /// `role=` names a role that does not exist.
    #[error("The role does not exist")]
    NoSuchRole,
}

/// Initial settings for new users and selectors.
#[derive(Debug, Clone, Copy)]
pub struct Defaults {
    /// The commands that rules may name.
    pub commands: &'static CommandIndex,
    /// `acl-pubsub-default allchannels`.
    pub all_channels: bool,
    /// `acl-implicit-access`.
    pub implicit_access: bool,
}

impl Defaults {
    pub fn from_params(params: &Params, commands: &'static CommandIndex) -> Self {
        Defaults {
            commands,
            all_channels: params.acl_pubsub_default == DefaultChannels::All,
            implicit_access: params.acl_implicit_access,
        }
    }
}

impl Selector {
    /// Applies one rule.
    ///
    /// # Errors
    /// Fails if the rule is invalid, leaving the selector unchanged.
    pub(super) fn apply(&mut self, rule: &[u8]) -> Result<(), RuleError> {
        match rule.to_ascii_lowercase().as_slice() {
            b"" => {}
            b"allkeys" | b"~*" => self.keys.reset(true),
            b"resetkeys" => self.keys.reset(false),
            b"allchannels" | b"&*" => self.channels.reset(true),
            b"resetchannels" => self.channels.reset(false),
            b"alldbs" => self.databases = Databases::All,
            b"resetdbs" => self.databases = Databases::Only(Vec::new()),
            b"allcommands" | b"+@all" => self.commands.set_all(true),
            b"nocommands" | b"-@all" => self.commands.set_all(false),
            [b'd', b'b', b'=', ..] => self.databases = Databases::parse(&rule[3..])?,
            [sign @ (b'+' | b'-'), b'@', ..] => {
                self.commands.set_category(&rule[2..], *sign == b'+')?;
            }
            [sign @ (b'+' | b'-'), ..] => self.commands.set(&rule[1..], *sign == b'+')?,
            [b'~', ..] => self.add_keys(&rule[1..], Permissions::BOTH)?,
            [b'%', ..] => {
                if self.keys.all_allowed {
                    return Err(RuleError::PatternAfterAllKeys);
                }
                let (permissions, pattern) = permissions(&rule[1..])?;
                self.add_keys(pattern, permissions)?;
            }
            [b'&', ..] if self.channels.all_allowed => {
                return Err(RuleError::PatternAfterAllChannels);
            }
            [b'&', ..] if has_blanks(rule) => return Err(RuleError::Syntax),
            [b'&', ..] => self.channels.add(&rule[1..]),
            _ => return Err(RuleError::Syntax),
        }
        Ok(())
    }

    fn add_keys(&mut self, pattern: &[u8], permissions: Permissions) -> Result<(), RuleError> {
        if self.keys.all_allowed {
            return Err(RuleError::PatternAfterAllKeys);
        }
        if has_blanks(pattern) {
            return Err(RuleError::Syntax);
        }
        self.keys.add(pattern, permissions);
        Ok(())
    }

    /// Parses a selector in parentheses.
    ///
    /// # Errors
    /// Fails on unbalanced quotes or at the first invalid rule.
    pub(super) fn parse(rule: &[u8], defaults: Defaults) -> Result<Selector, RuleError> {
        let inside = &rule[1..rule.len() - 1];
        let rules = conf::split(inside).map_err(|_| RuleError::Syntax)?;
        let mut selector = Selector::new(defaults);
        for rule in rules {
            selector.apply(&rule)?;
        }
        Ok(selector)
    }
}

/// Parses the text after `%` into permissions (each letter at most once) and the pattern after `~`.
fn permissions(rule: &[u8]) -> Result<(Permissions, &[u8]), RuleError> {
    let end = rule.iter().position(|byte| *byte == b'~');
    let (letters, pattern) = match end {
        Some(tilde) => (&rule[..tilde], &rule[tilde + 1..]),
        None => (rule, &[][..]),
    };
    let mut permissions = Permissions::NONE;
    for letter in letters {
        let permission = match letter.to_ascii_lowercase() {
            b'r' => Permissions::READ,
            b'w' => Permissions::WRITE,
            _ => return Err(RuleError::Syntax),
        };
        if permissions.contains(permission) {
            return Err(RuleError::Syntax);
        }
        permissions = permissions.with(permission);
    }
    match permissions {
        Permissions::NONE => Err(RuleError::Syntax),
        permissions => Ok((permissions, pattern)),
    }
}

/// Returns whether `text` contains whitespace or NUL, which a rule list cannot represent.
pub(super) fn has_blanks(text: &[u8]) -> bool {
    let is_blank = |byte: &u8| byte.is_ascii_whitespace() || matches!(byte, 0 | 0x0b);
    text.iter().any(is_blank)
}

pub(super) fn is_selector(rule: &[u8]) -> bool {
    matches!(rule, [b'(', .., b')'])
}

/// Joins the words of each selector, from `(` to `)`, into one rule.
///
/// # Errors
/// Returns the index of the word that opens an unclosed selector.
pub(super) fn join_selectors<'a>(
    words: impl Iterator<Item = &'a [u8]>,
) -> Result<Vec<Vec<u8>>, usize> {
    let (mut rules, mut open) = (Vec::<Vec<u8>>::new(), None);
    for (index, word) in words.enumerate() {
        match (open, rules.last_mut()) {
            (Some(_), Some(selector)) => {
                selector.push(b' ');
                selector.extend_from_slice(word);
                if word.ends_with(b")") {
                    open = None;
                }
            }
            _ => {
                if word.starts_with(b"(") && !word.ends_with(b")") {
                    open = Some(index);
                }
                rules.push(word.to_vec());
            }
        }
    }
    match open {
        None => Ok(rules),
        Some(index) => Err(index),
    }
}

/// Redacts passwords in `rule` for error messages, even in positions where a password is invalid.
pub(super) fn redact_passwords(rule: &[u8]) -> Vec<u8> {
    let shown = |word: &[u8]| match word {
        [sign @ (b'>' | b'<' | b'#' | b'!'), ..] => [&[*sign], b"(redacted)".as_slice()].concat(),
        word => word.to_vec(),
    };
    match rule {
        [b'(', inside @ ..] => {
            let words = inside.split(|byte| *byte == b' ').map(shown);
            [b"(", words.collect::<Vec<_>>().join(&b' ').as_slice()].concat()
        }
        rule => shown(rule),
    }
}

/// Returns the rules that `acl-implicit-access` adds to the definition of a user.
pub(super) fn implied_by(definition: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let mut keys = Some(b"allkeys".to_vec());
    let mut channels = Some(b"allchannels".to_vec());
    for rule in definition {
        match rule.to_ascii_lowercase().as_slice() {
            b"resetkeys" | [b'~' | b'%', ..] => keys = None,
            b"resetchannels" | [b'&', ..] => channels = None,
            // Every line that a node saves has one of these flags, so loading it again grants nothing more.
            b"sanitize-payload" | b"skip-sanitize-payload" => return Vec::new(),
            rule if is_selector(rule) || rule.starts_with(b"role=") => return Vec::new(),
            _ => {}
        }
    }
    keys.into_iter().chain(channels).collect()
}

#[cfg(test)]
mod tests {
    use super::redact_passwords;

    #[test]
    fn redacts_passwords_in_rules() {
        for (rule, shown) in [
            (">secret", ">(redacted)"),
            ("!secret", "!(redacted)"),
            ("+get", "+get"),
            ("(+get >secret ~a)", "(+get >(redacted) ~a)"),
            ("(>secret", "(>(redacted)"),
        ] {
            assert_eq!(redact_passwords(rule.as_bytes()), shown.as_bytes());
        }
    }
}
