//! A point-in-time snapshot of all users and roles.

use std::collections::BTreeMap;
use std::sync::Arc;

use almandine_catalog::CommandIndex;
use almandine_catalog::params::{Params, PasswordHash, sha256_hex};

use super::role::Role;
use super::rules::{has_blanks, implied_by, redact_passwords};
use super::selector::RuleFormat;
use super::token_rule::BY_NAME;
use super::user::User;
use super::{DEFAULT_USER, Defaults, RuleError, join_selectors};

/// Users and roles by name. Always contains the default user.
#[derive(Debug, Clone)]
pub struct AclSnapshot {
    users: BTreeMap<Vec<u8>, Arc<User>>,
    roles: BTreeMap<Vec<u8>, Arc<Role>>,
    next_serial: u64,
    /// `acl-token-only`.
    is_token_only: bool,
}

/// An error from ACL SETUSER or ACL SETROLE.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChangeError {
    /// The name is invalid for the given reason.
    Name(&'static str),
    /// The selector that starts with this word has no closing parenthesis.
    UnclosedSelector(Vec<u8>),
    /// An invalid rule, with passwords redacted.
    Rule(Vec<u8>, RuleError),
}

impl AclSnapshot {
    /// Creates an ACL with only the default user, which is unrestricted and has the password from `requirepass`.
    pub fn new(params: &Params, commands: &'static CommandIndex) -> Self {
        let defaults = Defaults::from_params(params, commands);
        let mut acl = AclSnapshot {
            users: BTreeMap::new(),
            roles: BTreeMap::new(),
            next_serial: 0,
            is_token_only: params.acl_token_only,
        };
        let mut user = acl.new_user(DEFAULT_USER, defaults);
        for rule in [b"on".as_slice(), b"allkeys", b"allchannels", b"allcommands"] {
            let applied = user.apply(rule, defaults);
            debug_assert!(applied.is_ok(), "{rule:?}");
        }
        set_password(&mut user, params);
        let resolved = acl.insert_user(user);
        debug_assert!(resolved.is_ok(), "the initial default user has no roles");
        acl
    }

    pub(super) fn new_user(&mut self, name: &[u8], defaults: Defaults) -> User {
        self.next_serial += 1;
        User::new(name, self.next_serial, defaults)
    }

    /// Inserts `user`, replacing any user of the same name.
    ///
    /// # Errors
    /// Fails if the user has a role that does not exist.
    pub(super) fn insert_user(&mut self, mut user: User) -> Result<(), RuleError> {
        user.resolve_roles(&self.roles)?;
        if self.is_token_only {
            apply_generated(&mut user, ["resetpass", BY_NAME]);
        }
        self.users.insert(user.name.clone(), Arc::new(user));
        Ok(())
    }

    pub fn user(&self, name: &[u8]) -> Option<&Arc<User>> {
        self.users.get(name)
    }

    /// Returns the current version of `user`, or `None` if it was deleted, even if its name has been reused.
    pub fn current_version_of(&self, user: &User) -> Option<&Arc<User>> {
        self.user(&user.name)
            .filter(|existing| existing.serial == user.serial)
    }

    /// Returns the first enabled user among the names in a certificate.
    pub fn first_enabled(&self, names: &[String]) -> Option<Arc<User>> {
        let mut users = names.iter().filter_map(|name| self.user(name.as_bytes()));
        users.find(|user| user.is_enabled).cloned()
    }

    /// Iterates over the users in name order.
    pub fn users(&self) -> impl Iterator<Item = &Arc<User>> {
        self.users.values()
    }

    pub fn role(&self, name: &[u8]) -> Option<&Arc<Role>> {
        self.roles.get(name)
    }

    /// Iterates over the roles in name order.
    pub fn roles(&self) -> impl Iterator<Item = &Arc<Role>> {
        self.roles.values()
    }

    /// Returns the names of the users that have `role`.
    pub fn users_of<'a>(&'a self, role: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
        let has_role = move |user: &&Arc<User>| user.roles.iter().any(|name| name == role);
        self.users()
            .filter(has_role)
            .map(|user| user.name.as_slice())
    }

    /// Returns whether clients need not authenticate: the default user is enabled and has `nopass`.
    pub fn allows_anonymous(&self) -> bool {
        self.user(DEFAULT_USER)
            .is_some_and(|user| user.is_enabled && user.is_nopass)
    }

    /// Returns whether the user `name` accepts any password.
    pub fn is_nopass(&self, name: &[u8]) -> bool {
        self.user(name).is_some_and(|user| user.is_nopass)
    }

    /// Returns the user with these credentials. Hashes the password first, so that timing does not reveal whether the
    /// user exists.
    pub fn authenticate(&self, name: &[u8], password: &[u8]) -> Option<&Arc<User>> {
        let given = PasswordHash::of(password);
        let user = self.user(name).filter(|user| user.is_enabled)?;
        user.accepts_password(&given).then_some(user)
    }

    /// Applies a change of `requirepass-accepted` alone. The other passwords stay, because they may come from ACL rules.
    pub fn replace_accepted_password(&mut self, before: &Params, after: &Params) {
        let Some(user) = self
            .users
            .get_mut(DEFAULT_USER)
            .filter(|it| !it.is_nopass && !self.is_token_only)
        else {
            return;
        };
        let defaults = Defaults::from_params(after, user.commands());
        for (sign, password) in [
            ('!', &before.requirepass_accepted),
            ('#', &after.requirepass_accepted),
        ] {
            let hash = PasswordHash::of(password.as_bytes());
            if !password.is_empty() && Some(hash) != after.default_password() {
                // Fails only if an ACL rule has already removed the password.
                let _ = Arc::make_mut(user).apply(format!("{sign}{hash}").as_bytes(), defaults);
            }
        }
    }

    /// Keeps the default user's first password, and replaces the others with `requirepass-accepted`.
    pub fn set_accepted_password(&mut self, params: &Params) {
        if let Some(user) = self.users.get_mut(DEFAULT_USER)
            && let Some(&first) = user.passwords().first()
        {
            set_passwords(Arc::make_mut(user), Some(first), params);
        }
    }

    /// Replaces the default user's passwords with those of `params`, or with `nopass`.
    pub fn set_default_password(&mut self, params: &Params) {
        if !self.is_token_only
            && let Some(user) = self.users.get_mut(DEFAULT_USER)
        {
            set_password(Arc::make_mut(user), params);
        }
    }

    /// Drops a user, even the default one, so that the next rules for its name start from scratch.
    pub(super) fn discard_user(&mut self, name: &[u8]) {
        self.users.remove(name);
    }

    /// Applies the rules of ACL SETUSER atomically.
    ///
    /// # Errors
    /// Returns the first error.
    pub fn set_user<'a>(
        &mut self,
        name: &[u8],
        rules: impl Iterator<Item = &'a [u8]>,
        defaults: Defaults,
    ) -> Result<(), ChangeError> {
        check_user_name(name)?;
        let mut rules = joined(rules)?;
        let reset = rules
            .iter()
            .rposition(|rule| rule.eq_ignore_ascii_case(b"reset"));
        if defaults.implicit_access && (reset.is_some() || !self.users.contains_key(name)) {
            rules.extend(implied_by(&rules[reset.unwrap_or(0)..]));
        }
        let mut user = match self.users.get(name) {
            Some(user) => User::clone(user),
            None => self.new_user(name, defaults),
        };
        let mut last_roles = &[][..];
        for rule in &rules {
            let applied = user.apply(rule, defaults);
            applied.map_err(|error| ChangeError::Rule(redact_passwords(rule), error))?;
            if rule.len() > 5 && rule[..5].eq_ignore_ascii_case(b"role=") {
                last_roles = rule;
            }
        }
        self.insert_user(user)
            .map_err(|error| ChangeError::Rule(last_roles.to_vec(), error))
    }

    /// Applies the rules of ACL SETROLE atomically and updates all users that have the role.
    ///
    /// # Errors
    /// Returns the first error.
    pub fn set_role<'a>(
        &mut self,
        name: &[u8],
        rules: impl Iterator<Item = &'a [u8]>,
        defaults: Defaults,
    ) -> Result<(), ChangeError> {
        check_role_name(name)?;
        let rules = joined(rules)?;
        let mut role = match self.roles.get(name) {
            Some(role) => Role::clone(role),
            None => Role::new(name, defaults),
        };
        for rule in &rules {
            let applied = role.apply(rule, defaults);
            applied.map_err(|error| ChangeError::Rule(redact_passwords(rule), error))?;
        }
        self.roles.insert(name.to_vec(), Arc::new(role));
        let holders: Vec<Vec<u8>> = self.users_of(name).map(<[u8]>::to_vec).collect();
        for holder in holders {
            if let Some(user) = self.users.get_mut(&holder) {
                let resolved = Arc::make_mut(user).resolve_roles(&self.roles);
                debug_assert!(resolved.is_ok(), "roles in use cannot be removed");
            }
        }
        Ok(())
    }

    /// Removes a user and returns whether it did. The default user cannot be removed.
    pub fn remove_user(&mut self, name: &[u8]) -> bool {
        name != DEFAULT_USER && self.users.remove(name).is_some()
    }

    /// Removes a role and returns whether it did. A role in use cannot be removed.
    pub fn remove_role(&mut self, name: &[u8]) -> bool {
        self.users_of(name).next().is_none() && self.roles.remove(name).is_some()
    }

    /// Replaces the ACL with one loaded from a file. Existing users keep their identity, so their clients stay
    /// authenticated.
    pub fn replace_with(&mut self, mut loaded: AclSnapshot) {
        for (name, user) in &mut loaded.users {
            let existing = self.users.get(name);
            self.next_serial += 1;
            Arc::make_mut(user).serial =
                existing.map_or(self.next_serial, |existing| existing.serial);
        }
        loaded.next_serial = self.next_serial;
        *self = loaded;
    }

    /// Returns one line per role, then one per user.
    pub fn lines(&self, format: RuleFormat) -> impl Iterator<Item = Vec<u8>> {
        let roles = self.roles().map(move |role| role.line(format));
        roles.chain(self.users().map(move |user| user.line(format)))
    }

    /// Returns the hex-encoded SHA-256 of [`AclSnapshot::lines`].
    pub fn digest(&self) -> String {
        let lines: Vec<Vec<u8>> = self.lines(RuleFormat::Display).collect();
        sha256_hex(&lines.join(&b'\n'))
    }
}

fn set_password(user: &mut User, params: &Params) {
    set_passwords(user, params.default_password(), params);
}

fn set_passwords(user: &mut User, password: Option<PasswordHash>, params: &Params) {
    let accepted = params.requirepass_accepted.as_bytes();
    let accepted = (password.is_some() && !accepted.is_empty())
        .then(|| format!("#{}", PasswordHash::of(accepted)));
    let rule = match password {
        Some(hash) => format!("#{hash}"),
        None => "nopass".to_owned(),
    };
    apply_generated(
        user,
        ["resetpass", &rule].into_iter().chain(accepted.as_deref()),
    );
}

fn apply_generated<'a>(user: &mut User, rules: impl IntoIterator<Item = &'a str>) {
    let defaults = Defaults {
        commands: user.commands(),
        all_channels: false,
        implicit_access: false,
    };
    for rule in rules {
        let applied = user.apply(rule.as_bytes(), defaults);
        debug_assert!(applied.is_ok(), "generated login rules are valid");
    }
}

fn joined<'a>(rules: impl Iterator<Item = &'a [u8]>) -> Result<Vec<Vec<u8>>, ChangeError> {
    let rules: Vec<&[u8]> = rules.collect();
    join_selectors(rules.iter().copied())
        .map_err(|index| ChangeError::UnclosedSelector(redact_passwords(rules[index])))
}

/// Rejects usernames that an ACL file could not represent.
fn check_user_name(name: &[u8]) -> Result<(), ChangeError> {
    match name {
        [] => Err(ChangeError::Name("Usernames can't be empty")),
        name if has_blanks(name) => Err(ChangeError::Name(
            "Usernames can't contain spaces or null characters",
        )),
        _ => Ok(()),
    }
}

fn check_role_name(name: &[u8]) -> Result<(), ChangeError> {
    let reason = match name {
        [] => "Role names can't be empty",
        name if has_blanks(name) => "Role names can't contain spaces or null characters",
        name if name.contains(&b',') => "Role names can't contain commas",
        name if name.iter().any(|byte| b"\"'\\".contains(byte)) => {
            "Role names can't contain quotes or backslashes"
        }
        name if !name.iter().all(u8::is_ascii_graphic) => {
            "Role names can't contain anything but printable ASCII characters"
        }
        _ => return Ok(()),
    };
    Err(ChangeError::Name(reason))
}
