//! ACL state shared by all threads of a node.

use std::convert::Infallible;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use almandine_catalog::CommandIndex;
use almandine_catalog::params::{Params, PasswordHash};

use super::Reason;
use super::log::{Event, Log};
use super::snapshot::AclSnapshot;
use super::user::User;

/// Bounds the earlier versions of users that wait for [`Accounts::take_restricted`].
const RESTRICTED_MAX: usize = 1024;

/// The current ACL. Threads check [`Accounts::version`] at the start of a batch of requests and take the lock only if
/// it has changed.
#[derive(Debug)]
pub struct Accounts {
    acl: Mutex<Arc<AclSnapshot>>,
    version: AtomicU64,
    restricted: Mutex<Vec<Arc<User>>>,
    /// Denied requests and failed authentication attempts.
    pub log: Log,
    denied: DenialCounters,
}

#[derive(Debug, Default)]
struct DenialCounters {
    auth: AtomicU64,
    /// Indexed by [`Reason`].
    requests: [AtomicU64; 4],
}

impl Accounts {
    /// Creates an ACL with only the default user.
    pub fn new(params: &Params, commands: &'static CommandIndex) -> Self {
        Accounts::from_snapshot(AclSnapshot::new(params, commands))
    }

    pub fn from_snapshot(acl: AclSnapshot) -> Self {
        Accounts {
            acl: Mutex::new(Arc::new(acl)),
            version: AtomicU64::new(1),
            restricted: Mutex::default(),
            log: Log::default(),
            denied: DenialCounters::default(),
        }
    }

    /// Returns a counter that increases with every ACL change.
    #[inline]
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    pub fn acl(&self) -> Arc<AclSnapshot> {
        self.lock().clone()
    }

    /// Returns the current ACL and its version.
    pub(super) fn versioned(&self) -> (Arc<AclSnapshot>, u64) {
        let acl = self.lock();
        (acl.clone(), self.version())
    }

    /// Applies `change` atomically for all threads and returns the old and the new ACL.
    ///
    /// # Errors
    /// Returns the error of `change` and leaves the ACL unchanged.
    pub fn change<E>(
        &self,
        change: impl FnOnce(&mut AclSnapshot) -> Result<(), E>,
    ) -> Result<(Arc<AclSnapshot>, Arc<AclSnapshot>), E> {
        let mut acl = self.lock();
        let mut changed = AclSnapshot::clone(&acl);
        change(&mut changed)?;
        let after = Arc::new(changed);
        let before = std::mem::replace(&mut *acl, after.clone());
        let mut restricted = self.restricted();
        let is_restricted = |old: &&Arc<User>| {
            (after.current_version_of(old)).is_some_and(|new| accepts_less(new, old))
        };
        restricted.extend(before.users().filter(is_restricted).cloned());
        let excess = restricted.len().saturating_sub(RESTRICTED_MAX);
        restricted.drain(..excess);
        self.version.fetch_add(1, Ordering::Release);
        Ok((before, after))
    }

    /// Returns the earlier versions of the users that have lost a way to log in since the last call, oldest first. A
    /// comparison of two snapshots would miss a password that was added and removed between them.
    pub fn take_restricted(&self) -> Vec<Arc<User>> {
        std::mem::take(&mut self.restricted())
    }

    fn restricted(&self) -> MutexGuard<'_, Vec<Arc<User>>> {
        (self.restricted.lock()).unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the default user's password from `requirepass`.
    pub fn set_default_password(&self, params: &Params) {
        let changed: Result<_, Infallible> = self.change(|acl| {
            acl.set_default_password(params);
            Ok(())
        });
        let Ok(_) = changed;
    }

    /// Counts a denial and adds it to the ACL log.
    pub fn record_denial(&self, event: Event, max_entries: i64) {
        let counter = match event.reason {
            Some(reason) => &self.denied.requests[reason as usize],
            None => &self.denied.auth,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        self.log
            .add(event, usize::try_from(max_entries).unwrap_or(0));
    }

    /// Returns the number of failed authentication attempts since the last [`Accounts::reset_stats`].
    pub fn auth_failures(&self) -> u64 {
        self.denied.auth.load(Ordering::Relaxed)
    }

    /// Returns the number of requests denied for `reason`.
    pub fn denied(&self, reason: Reason) -> u64 {
        self.denied.requests[reason as usize].load(Ordering::Relaxed)
    }

    /// Resets the denial counters, for CONFIG RESETSTAT.
    pub fn reset_stats(&self) {
        let counters = self.denied.requests.iter().chain([&self.denied.auth]);
        counters.for_each(|counter| counter.store(0, Ordering::Relaxed));
    }

    fn lock(&self) -> MutexGuard<'_, Arc<AclSnapshot>> {
        self.acl.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn accepts_less(new: &User, old: &User) -> bool {
    let (mut passwords, mut token_rules) = (old.passwords().iter(), old.token_rules().iter());
    let is_removed = |hash: &PasswordHash| !new.passwords().contains(hash);
    old.is_enabled
        && (!new.is_enabled
            || (!new.is_nopass && (old.is_nopass || passwords.any(is_removed)))
            || token_rules.any(|it| !new.token_rules().contains(it)))
}
