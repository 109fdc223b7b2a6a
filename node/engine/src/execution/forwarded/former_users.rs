//! The passwords that users have lost. A client that has logged in stays logged in when its password changes, also when
//! its session comes to this node only afterwards.

use std::collections::VecDeque;
use std::sync::Arc;

use almandine_acl::{Accounts, AclSnapshot, User};

const USERS_MAX: usize = 1024;

pub(super) struct FormerUsers {
    acl: Arc<AclSnapshot>,
    version: u64,
    /// Earlier versions of users, each with the Unix time in milliseconds of its replacement.
    replaced: VecDeque<(i64, Arc<User>)>,
}

impl FormerUsers {
    pub(super) fn new(accounts: &Accounts) -> FormerUsers {
        FormerUsers {
            version: accounts.version(),
            acl: accounts.acl(),
            replaced: VecDeque::new(),
        }
    }

    pub(super) fn refresh(&mut self, accounts: &Accounts, now_ms: i64) {
        let version = accounts.version();
        if std::mem::replace(&mut self.version, version) == version {
            return;
        }
        let before = std::mem::replace(&mut self.acl, accounts.acl());
        for old in before.users().filter(|old| old.is_enabled) {
            let accepts_less = |new: &Arc<User>| {
                !new.is_enabled
                    || (old.is_nopass && !new.is_nopass)
                    || old.passwords().iter().any(|it| !new.accepts_password(it))
                    || old
                        .token_rules()
                        .iter()
                        .any(|it| !new.has_token_rule(it.text()))
            };
            if self.acl.current_version_of(old).is_some_and(accepts_less) {
                self.replaced.push_back((now_ms, old.clone()));
            }
        }
        self.replaced
            .drain(..self.replaced.len().saturating_sub(USERS_MAX));
    }

    /// Returns the current user `name` if it has satisfied `accepts` at any time since `since_ms`, and was not deleted.
    pub(super) fn find(
        &self,
        name: &[u8],
        since_ms: i64,
        accepts: impl Fn(&User) -> bool,
    ) -> Option<Arc<User>> {
        self.replaced
            .iter()
            .filter(|(at_ms, old)| *at_ms >= since_ms && old.name == name && accepts(old))
            .find_map(|(_, old)| self.acl.current_version_of(old).cloned())
    }
}
