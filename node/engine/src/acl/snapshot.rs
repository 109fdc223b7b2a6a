//! All users and roles as they are at one moment.

use std::collections::BTreeMap;
use std::sync::Arc;

use almandine_catalog::CommandIndex;
use almandine_catalog::params::{Params, PasswordHash, sha256_hex};

use super::role::Role;
use super::rules::{has_blanks, without_password};
use super::selector::Reader;
use super::user::User;
use super::{DEFAULT_USER, Defaults, RuleError, join_selectors};

/// See the module. There is always a default user.
#[derive(Debug, Clone)]
pub struct AclSnapshot {
    users: BTreeMap<Vec<u8>, Arc<User>>,
    roles: BTreeMap<Vec<u8>, Arc<Role>>,
    next_serial: u64,
}

/// Why rules of ACL SETUSER and ACL SETROLE are not taken.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChangeError {
    /// Nobody can have this name, for this reason.
    Name(&'static str),
    /// A selector that begins with this does not end.
    Open(Vec<u8>),
    /// A rule, without the password that may stand in it.
    Rule(Vec<u8>, RuleError),
}

impl AclSnapshot {
    /// Only the default user, who may everything with the password of `requirepass`.
    pub fn new(params: &Params, commands: &'static CommandIndex) -> Self {
        let defaults = Defaults::of(params, commands);
        let mut acl = AclSnapshot {
            users: BTreeMap::new(),
            roles: BTreeMap::new(),
            next_serial: 0,
        };
        let mut user = acl.new_user(DEFAULT_USER, defaults);
        for rule in [b"on".as_slice(), b"allkeys", b"allchannels", b"allcommands"] {
            let applied = user.apply(rule, defaults);
            debug_assert!(applied.is_ok(), "{rule:?}");
        }
        set_password(&mut user, params.default_password());
        let settled = acl.put(user);
        debug_assert!(settled.is_ok(), "it has no roles");
        acl
    }

    pub(super) fn new_user(&mut self, name: &[u8], defaults: Defaults) -> User {
        self.next_serial += 1;
        User::new(name, self.next_serial, defaults)
    }

    /// Takes a user in place of the one of its name.
    ///
    /// # Errors
    /// It has a role that does not exist.
    pub(super) fn put(&mut self, mut user: User) -> Result<(), RuleError> {
        user.settle(&self.roles)?;
        self.users.insert(user.name.clone(), Arc::new(user));
        Ok(())
    }

    /// The user of this name.
    pub fn user(&self, name: &[u8]) -> Option<&Arc<User>> {
        self.users.get(name)
    }

    /// The same user with the rules of now; none if it is no more, though another one may have its name.
    pub fn same(&self, user: &User) -> Option<&Arc<User>> {
        self.user(&user.name)
            .filter(|known| known.serial == user.serial)
    }

    /// All users by name.
    pub fn users(&self) -> impl Iterator<Item = &Arc<User>> {
        self.users.values()
    }

    /// The role of this name.
    pub fn role(&self, name: &[u8]) -> Option<&Arc<Role>> {
        self.roles.get(name)
    }

    /// All roles by name.
    pub fn roles(&self) -> impl Iterator<Item = &Arc<Role>> {
        self.roles.values()
    }

    /// Names of the users that have a role.
    pub fn users_of<'a>(&'a self, role: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
        let has_it = move |user: &&Arc<User>| user.roles.iter().any(|name| name == role);
        self.users().filter(has_it).map(|user| user.name.as_slice())
    }

    /// Whether connections need not log in: the default user is on and has no password.
    pub fn is_open(&self) -> bool {
        self.user(DEFAULT_USER)
            .is_some_and(|user| user.is_on && user.is_free)
    }

    /// Whether this user takes any password.
    pub fn is_free(&self, name: &[u8]) -> bool {
        self.user(name).is_some_and(|user| user.is_free)
    }

    /// Who logs in by this name and password. To find out takes as long whether there is such a user or not.
    pub fn log_in(&self, name: &[u8], password: &[u8]) -> Option<&Arc<User>> {
        let given = PasswordHash::of(password);
        let user = self.user(name).filter(|user| user.is_on)?;
        user.takes(&given).then_some(user)
    }

    /// The password of the default user is another one, or none is asked.
    pub fn set_default_password(&mut self, password: Option<PasswordHash>) {
        if let Some(user) = self.users.get_mut(DEFAULT_USER) {
            set_password(Arc::make_mut(user), password);
        }
    }

    /// Whoever has this name is somebody else from now on: the next rules begin with nothing.
    pub(super) fn forget_user(&mut self, name: &[u8]) {
        self.users.remove(name);
    }

    /// ACL SETUSER: all rules are applied or none.
    ///
    /// # Errors
    /// The first thing that is wrong.
    pub fn set_user<'a>(
        &mut self,
        name: &[u8],
        rules: impl Iterator<Item = &'a [u8]>,
        defaults: Defaults,
    ) -> Result<(), ChangeError> {
        check_user_name(name)?;
        let rules = joined(rules)?;
        let mut user = match self.users.get(name) {
            Some(user) => User::clone(user),
            None => self.new_user(name, defaults),
        };
        let mut last_roles = &[][..];
        for rule in &rules {
            let applied = user.apply(rule, defaults);
            applied.map_err(|error| ChangeError::Rule(without_password(rule), error))?;
            if rule.len() > 5 && rule[..5].eq_ignore_ascii_case(b"role=") {
                last_roles = rule;
            }
        }
        self.put(user)
            .map_err(|error| ChangeError::Rule(last_roles.to_vec(), error))
    }

    /// ACL SETROLE: all rules are applied or none. It holds for all who have the role.
    ///
    /// # Errors
    /// The first thing that is wrong.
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
            applied.map_err(|error| ChangeError::Rule(without_password(rule), error))?;
        }
        self.roles.insert(name.to_vec(), Arc::new(role));
        let holders: Vec<Vec<u8>> = self.users_of(name).map(<[u8]>::to_vec).collect();
        for holder in holders {
            if let Some(user) = self.users.get_mut(&holder) {
                let settled = Arc::make_mut(user).settle(&self.roles);
                debug_assert!(settled.is_ok(), "roles in use stay");
            }
        }
        Ok(())
    }

    /// Whether there was such a user; the default one stays.
    pub fn remove_user(&mut self, name: &[u8]) -> bool {
        name != DEFAULT_USER && self.users.remove(name).is_some()
    }

    /// Whether there was such a role; nobody may have it.
    pub fn remove_role(&mut self, name: &[u8]) -> bool {
        self.users_of(name).next().is_none() && self.roles.remove(name).is_some()
    }

    /// Becomes what a file says. Users who were there before are still who they were: they need not log in again.
    pub fn replace_by(&mut self, mut read: AclSnapshot) {
        for (name, user) in &mut read.users {
            let known = self.users.get(name);
            self.next_serial += 1;
            Arc::make_mut(user).serial = known.map_or(self.next_serial, |known| known.serial);
        }
        read.next_serial = self.next_serial;
        *self = read;
    }

    /// A line for each role, then for each user.
    pub fn lines(&self, reader: Reader) -> impl Iterator<Item = Vec<u8>> {
        let roles = self.roles().map(move |role| role.line(reader));
        roles.chain(self.users().map(move |user| user.line(reader)))
    }

    /// 64 hex digits that are the same where [`AclSnapshot::lines`] are.
    pub fn digest(&self) -> String {
        let lines: Vec<Vec<u8>> = self.lines(Reader::People).collect();
        sha256_hex(&lines.join(&b'\n'))
    }
}

fn set_password(user: &mut User, password: Option<PasswordHash>) {
    let rule = match password {
        Some(hash) => format!("#{hash}"),
        None => "nopass".to_owned(),
    };
    let none = Defaults {
        commands: user.commands(),
        all_channels: false,
    };
    for rule in ["resetpass", &rule] {
        let applied = user.apply(rule.as_bytes(), none);
        debug_assert!(applied.is_ok(), "a rule about passwords");
    }
}

fn joined<'a>(rules: impl Iterator<Item = &'a [u8]>) -> Result<Vec<Vec<u8>>, ChangeError> {
    let rules: Vec<&[u8]> = rules.collect();
    join_selectors(rules.iter().copied())
        .map_err(|number| ChangeError::Open(without_password(rules[number])))
}

/// Users of any name but one that no file could hold.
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
