//! The passwords that users have lost. A client that has logged in stays logged in when its password changes, also when
//! its session comes to this node only afterwards.

use std::collections::VecDeque;
use std::sync::Arc;

use almandine_acl::{Accounts, AclSnapshot, User};

const USERS_MAX: usize = 1024;

#[derive(Default)]
pub(super) struct FormerUsers {
    /// Earlier versions of users, each with the Unix time in milliseconds of its replacement.
    replaced: VecDeque<(i64, Arc<User>)>,
}

impl FormerUsers {
    pub(super) fn refresh(&mut self, accounts: &Accounts, now_ms: i64) {
        let restricted = accounts.take_restricted().into_iter();
        self.replaced.extend(restricted.map(|old| (now_ms, old)));
        self.replaced
            .drain(..self.replaced.len().saturating_sub(USERS_MAX));
    }

    /// Returns the current user `name` if it has satisfied `accepts` at any time since `since_ms`, and was not deleted.
    pub(super) fn find(
        &self,
        acl: &AclSnapshot,
        name: &[u8],
        since_ms: i64,
        accepts: impl Fn(&User) -> bool,
    ) -> Option<Arc<User>> {
        self.replaced
            .iter()
            .filter(|(at_ms, old)| *at_ms >= since_ms && old.name == name && accepts(old))
            .find_map(|(_, old)| acl.current_version_of(old).cloned())
    }
}
