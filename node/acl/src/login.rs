//! Authentication state of a connection.

use std::sync::{Arc, LazyLock};

use almandine_catalog::CommandIndex;

use super::accounts::Accounts;
use super::user::User;
use super::{DEFAULT_USER, Defaults};

/// A connection's user and access level, cached between calls to [`Login::refresh`].
#[derive(Debug, Clone)]
pub struct Login {
    user: Arc<User>,
    /// Whether the client has authenticated, or connected while no password was required.
    has_authenticated: bool,
    /// Version of [`Accounts`] at the last refresh, or `None` for an internal client.
    version: Option<u64>,
    access: Access,
    /// Whether the client has proved the cluster secret. Its user is not in the ACL.
    is_member: bool,
}

/// The checks that a connection's requests need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// The user is unrestricted; no check is needed.
    Full,
    /// Each request is checked against the user's rules.
    Limited,
    /// The client must authenticate first.
    None,
}

impl Login {
    /// Creates the state of a new connection, as the default user.
    pub fn new(accounts: &Accounts) -> Self {
        let (acl, version) = accounts.versioned();
        let user = acl.user(DEFAULT_USER).cloned();
        let mut login = Login {
            user: user.unwrap_or_else(|| Login::internal().user),
            has_authenticated: acl.allows_anonymous(),
            version: Some(version),
            access: Access::None,
            is_member: false,
        };
        login.update_access(acl.allows_anonymous());
        login
    }

    /// Creates the state of an internal client, which bypasses all checks.
    pub fn internal() -> Self {
        static NO_COMMANDS: LazyLock<CommandIndex> = LazyLock::new(CommandIndex::empty);
        let defaults = Defaults {
            commands: &NO_COMMANDS,
            all_channels: true,
            implicit_access: false,
        };
        let placeholder = User::new(DEFAULT_USER, 0, defaults);
        Login {
            user: Arc::new(placeholder),
            has_authenticated: true,
            version: None,
            access: Access::Full,
            is_member: false,
        }
    }

    /// Marks the connection as authenticated as `user`, which must come from the current ACL.
    pub fn set_user(&mut self, user: Arc<User>) {
        (self.user, self.has_authenticated, self.is_member) = (user, true, false);
        self.update_access(true);
    }

    /// Marks the connection as that of a member, with the user from `member.rs`.
    pub fn set_member(&mut self, user: Arc<User>) {
        self.set_user(user);
        self.is_member = true;
    }

    /// Picks up ACL changes. Returns `false` if the user was deleted and the connection must be closed.
    #[inline]
    pub fn refresh(&mut self, accounts: &Accounts) -> bool {
        self.version == Some(accounts.version()) || self.refresh_slow(accounts)
    }

    #[cold]
    fn refresh_slow(&mut self, accounts: &Accounts) -> bool {
        if self.version.is_none() || self.is_member {
            return true;
        }
        let (acl, version) = accounts.versioned();
        self.version = Some(version);
        match acl.current_version_of(&self.user) {
            Some(user) => {
                self.user = user.clone();
                self.update_access(acl.allows_anonymous());
                true
            }
            None => {
                (self.has_authenticated, self.access) = (false, Access::None);
                false
            }
        }
    }

    fn update_access(&mut self, allows_anonymous: bool) {
        self.access = match self.has_authenticated || allows_anonymous {
            false => Access::None,
            true if self.user.is_unrestricted() => Access::Full,
            true => Access::Limited,
        };
    }

    #[inline]
    pub fn access(&self) -> Access {
        self.access
    }

    /// Returns whether the client can run commands without further authentication.
    #[inline]
    pub fn is_authenticated(&self) -> bool {
        self.access != Access::None
    }

    /// Returns the connection's user, which is the default user before authentication.
    pub fn user(&self) -> &Arc<User> {
        &self.user
    }
}
