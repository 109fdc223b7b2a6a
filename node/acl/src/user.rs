//! An ACL user: credentials and permissions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use almandine_catalog::CommandIndex;
use almandine_catalog::channels::Kind;
use almandine_catalog::params::PasswordHash;

use super::decisions::Decisions;
use super::keys::Permissions;
use super::ordered_set::OrderedSet;
use super::role::{self, Role, write_selectors};
use super::selector::{RuleFormat, Selector};
use super::token_rule::TokenRule;
use super::{Defaults, RuleError};

#[derive(Debug, Clone)]
pub struct User {
    pub name: Vec<u8>,
    /// Unique ID, never reused even by a later user with the same name.
    pub(super) serial: u64,
    pub is_enabled: bool,
    /// Whether any password is accepted.
    pub is_nopass: bool,
    /// Kept only to be written back to files: RESTORE payloads are always validated.
    skips_sanitizing: bool,
    passwords: OrderedSet<PasswordHash>,
    /// A token logs in if it satisfies one of these.
    token_rules: OrderedSet<TokenRule>,
    /// The root selector, followed by those given in parentheses.
    pub selectors: Vec<Arc<Selector>>,
    /// Names of roles.
    pub roles: Vec<Vec<u8>>,
    /// The selectors of the user and of its roles. A request is allowed if any one allows it.
    pub(super) effective_selectors: Vec<Arc<Selector>>,
    /// Built lazily, because most users in a large ACL file are not connected.
    pub(super) decisions: OnceLock<Decisions>,
    is_unrestricted: bool,
}

impl User {
    /// Creates a disabled user with no permissions.
    pub(super) fn new(name: &[u8], serial: u64, defaults: Defaults) -> Self {
        User {
            name: name.to_vec(),
            serial,
            is_enabled: false,
            is_nopass: false,
            skips_sanitizing: false,
            passwords: OrderedSet::new(),
            token_rules: OrderedSet::new(),
            selectors: vec![Arc::new(Selector::new(defaults))],
            roles: Vec::new(),
            effective_selectors: Vec::new(),
            decisions: OnceLock::new(),
            is_unrestricted: false,
        }
    }

    /// Returns the command table that rules refer to.
    pub(super) fn commands(&self) -> &'static CommandIndex {
        self.selectors[0].commands.index
    }

    /// Applies one rule. Call [`User::resolve_roles`] after the last one.
    ///
    /// # Errors
    /// Fails if the rule is invalid.
    pub(super) fn apply(&mut self, rule: &[u8], defaults: Defaults) -> Result<(), RuleError> {
        match rule.to_ascii_lowercase().as_slice() {
            b"on" => self.is_enabled = true,
            b"off" => self.is_enabled = false,
            b"nopass" => (self.is_nopass, self.passwords) = (true, OrderedSet::new()),
            b"resetpass" => (self.is_nopass, self.passwords) = (false, OrderedSet::new()),
            b"skip-sanitize-payload" => self.skips_sanitizing = true,
            b"sanitize-payload" => self.skips_sanitizing = false,
            b"resetroles" => self.roles.clear(),
            b"resettoken" => self.token_rules.clear(),
            b"token" | [b't', b'o', b'k', b'e', b'n', b':', ..] => {
                self.token_rules.insert(TokenRule::parse(rule)?);
            }
            b"reset" => *self = User::new(&self.name, self.serial, defaults),
            [b'r', b'o', b'l', b'e', b'=', ..] => {
                let names = rule[5..].split(|byte| *byte == b',');
                if names.clone().any(<[u8]>::is_empty) {
                    return Err(RuleError::Syntax);
                }
                let mut seen = BTreeSet::new();
                let distinct = names.filter(|name| seen.insert(*name));
                self.roles = distinct.map(<[u8]>::to_vec).collect();
            }
            [b'>', ..] => self.add_password(PasswordHash::of(&rule[1..])),
            [b'#', ..] => {
                self.add_password(
                    PasswordHash::from_hex(&rule[1..]).ok_or(RuleError::InvalidHash)?,
                );
            }
            [b'<', ..] => self.remove_password(PasswordHash::of(&rule[1..]))?,
            [b'!', ..] => {
                self.remove_password(
                    PasswordHash::from_hex(&rule[1..]).ok_or(RuleError::InvalidHash)?,
                )?;
            }
            _ => role::apply(&mut self.selectors, rule, defaults)?,
        }
        Ok(())
    }

    fn add_password(&mut self, hash: PasswordHash) {
        self.is_nopass = false;
        self.passwords.insert(hash);
    }

    fn remove_password(&mut self, hash: PasswordHash) -> Result<(), RuleError> {
        self.passwords
            .remove(&hash)
            .ok_or(RuleError::NoSuchPassword)?;
        Ok(())
    }

    /// Resolves role names and recomputes the effective permissions.
    ///
    /// # Errors
    /// Fails if a role does not exist.
    pub(super) fn resolve_roles(
        &mut self,
        roles: &BTreeMap<Vec<u8>, Arc<Role>>,
    ) -> Result<(), RuleError> {
        self.effective_selectors = self.selectors.clone();
        for name in &self.roles {
            let role = roles.get(name).ok_or(RuleError::NoSuchRole)?;
            self.effective_selectors
                .extend(role.selectors.iter().cloned());
        }
        self.decisions = OnceLock::new();
        self.is_unrestricted = self
            .effective_selectors
            .iter()
            .any(|selector| selector.allows_all());
        Ok(())
    }

    /// Describes each way to log in as this user, with the permissions that it gives. They are in the order of
    /// [`User::passwords`], followed by the token rules.
    pub(super) fn login_lines(&self) -> Vec<Vec<u8>> {
        if !self.is_enabled {
            return Vec::new();
        }
        // This copy has one credential at a time.
        let mut user = User {
            passwords: OrderedSet::new(),
            token_rules: OrderedSet::new(),
            selectors: Selector::normalised(&self.effective_selectors),
            roles: Vec::new(),
            skips_sanitizing: false,
            ..self.clone()
        };
        if self.is_nopass {
            return vec![user.line(RuleFormat::File)];
        }
        let mut lines = Vec::new();
        for hash in self.passwords.iter() {
            user.passwords.insert(*hash);
            lines.push(user.line(RuleFormat::File));
            user.passwords.clear();
        }
        for rule in self.token_rules.iter() {
            user.token_rules.insert(rule.clone());
            lines.push(user.line(RuleFormat::File));
            user.token_rules.clear();
        }
        lines
    }

    /// Returns whether the user is allowed everything, so that checks can be skipped.
    #[inline]
    pub fn is_unrestricted(&self) -> bool {
        self.is_unrestricted
    }

    /// Returns whether `given` authenticates this user. Compares against every password, each in constant time.
    pub fn accepts_password(&self, given: &PasswordHash) -> bool {
        let is_known = |found: bool, known: &PasswordHash| found | known.constant_time_eq(given);
        self.is_nopass || self.passwords.iter().fold(false, is_known)
    }

    /// Returns whether the user may subscribe or publish to this channel or pattern.
    pub fn may_access_channel(&self, kind: Kind, name: &[u8]) -> bool {
        let mut selectors = self.effective_selectors.iter();
        selectors.any(|selector| selector.channels.allows(kind, name))
    }

    /// Returns whether one selector grants both database `db` and read permission on `key`.
    pub fn may_read_in(&self, db: usize, key: &[u8]) -> bool {
        self.is_unrestricted
            || self.effective_selectors.iter().any(|selector| {
                u32::try_from(db).is_ok_and(|db| selector.databases.allows(db))
                    && selector.keys.allows(key, Permissions::READ)
            })
    }

    /// Returns flags such as `on` and `nopass`.
    pub fn flags(&self) -> Vec<&'static str> {
        let mut flags = vec![if self.is_enabled { "on" } else { "off" }];
        if self.is_nopass {
            flags.push("nopass");
        }
        flags.push(match self.skips_sanitizing {
            true => "skip-sanitize-payload",
            false => "sanitize-payload",
        });
        flags
    }

    /// Returns the SHA-256 hashes of the passwords.
    pub fn passwords(&self) -> &OrderedSet<PasswordHash> {
        &self.passwords
    }

    pub fn token_rules(&self) -> &OrderedSet<TokenRule> {
        &self.token_rules
    }

    pub fn has_token_rule(&self, text: &str) -> bool {
        self.token_rules.iter().any(|rule| rule.text() == text)
    }

    /// Formats the user as `user name rule...`.
    pub fn line(&self, format: RuleFormat) -> Vec<u8> {
        let mut line = [b"user ", self.name.as_slice()].concat();
        for flag in self.flags() {
            line.push(b' ');
            line.extend_from_slice(flag.as_bytes());
        }
        for hash in self.passwords.iter() {
            line.extend(format!(" #{hash}").into_bytes());
        }
        for rule in self.token_rules.iter() {
            line.push(b' ');
            line.extend_from_slice(rule.text().as_bytes());
        }
        if !self.roles.is_empty() {
            line.extend_from_slice(b" role=");
            line.extend(self.roles.join(&b','));
        }
        write_selectors(&self.selectors, format, &mut line);
        line
    }
}
