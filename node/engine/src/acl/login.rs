//! Who a connection is, and what that allows.

use std::sync::{Arc, LazyLock};

use almandine_catalog::CommandIndex;

use super::accounts::Accounts;
use super::user::User;
use super::{DEFAULT_USER, Defaults};

/// See the module. Between two looks at [`Accounts`] it stands still.
#[derive(Debug, Clone)]
pub struct Login {
    user: Arc<User>,
    /// Whether it has given a password, or came when none was asked.
    is_proven: bool,
    /// Of the accounts when it looked at them; none = it is the node itself.
    version: Option<u64>,
    access: Access,
}

/// What must be asked before a request of a connection is run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Nothing: its user may everything.
    Full,
    /// What its user may.
    Limited,
    /// It must log in first.
    None,
}

impl Login {
    /// A new connection.
    pub fn new(accounts: &Accounts) -> Self {
        let (acl, version) = accounts.versioned();
        let user = acl.user(DEFAULT_USER).cloned();
        let mut login = Login {
            user: user.unwrap_or_else(|| Login::internal().user),
            is_proven: acl.is_open(),
            version: Some(version),
            access: Access::None,
        };
        login.settle(acl.is_open());
        login
    }

    /// The node itself, who is asked nothing.
    pub fn internal() -> Self {
        static NONE: LazyLock<CommandIndex> = LazyLock::new(CommandIndex::empty);
        let defaults = Defaults {
            commands: &NONE,
            all_channels: true,
        };
        let nobody = User::new(DEFAULT_USER, 0, defaults);
        Login {
            user: Arc::new(nobody),
            is_proven: true,
            version: None,
            access: Access::Full,
        }
    }

    /// The connection has said who it is: somebody of the accounts of just now.
    pub fn enter(&mut self, user: Arc<User>) {
        (self.user, self.is_proven) = (user, true);
        self.settle(true);
    }

    /// Looks whether the users have changed; false = the connection must end, for its user is no more.
    #[inline]
    pub fn look(&mut self, accounts: &Accounts) -> bool {
        self.version == Some(accounts.version()) || self.look_again(accounts)
    }

    #[cold]
    fn look_again(&mut self, accounts: &Accounts) -> bool {
        if self.version.is_none() {
            return true;
        }
        let (acl, version) = accounts.versioned();
        self.version = Some(version);
        match acl.same(&self.user) {
            Some(user) => {
                self.user = user.clone();
                self.settle(acl.is_open());
                true
            }
            None => {
                (self.is_proven, self.access) = (false, Access::None);
                false
            }
        }
    }

    fn settle(&mut self, is_open: bool) {
        self.access = match self.is_proven || is_open {
            false => Access::None,
            true if self.user.may_all() => Access::Full,
            true => Access::Limited,
        };
    }

    /// See [`Access`].
    #[inline]
    pub fn access(&self) -> Access {
        self.access
    }

    /// Whether it need not log in any more.
    #[inline]
    pub fn is_in(&self) -> bool {
        self.access != Access::None
    }

    /// Who it is; before it has logged in, the default user.
    pub fn user(&self) -> &Arc<User> {
        &self.user
    }
}
