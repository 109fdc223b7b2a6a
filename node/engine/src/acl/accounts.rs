//! The users of the node, as all its threads see them.

use std::convert::Infallible;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use almandine_catalog::CommandIndex;
use almandine_catalog::params::Params;

use super::Reason;
use super::log::{Event, Log};
use super::snapshot::AclSnapshot;

/// See the module. Threads look at [`Accounts::version`] when a batch begins, and at the rest only if that is a new one.
#[derive(Debug)]
pub struct Accounts {
    acl: Mutex<Arc<AclSnapshot>>,
    version: AtomicU64,
    /// Requests and log-ins that were refused.
    pub log: Log,
    denied: Denied,
}

/// How often something was refused.
#[derive(Debug, Default)]
struct Denied {
    log_ins: AtomicU64,
    /// By [`Reason`].
    requests: [AtomicU64; 4],
}

impl Accounts {
    /// Only the default user.
    pub fn new(params: &Params, commands: &'static CommandIndex) -> Self {
        Accounts::of(AclSnapshot::new(params, commands))
    }

    /// These.
    pub fn of(acl: AclSnapshot) -> Self {
        Accounts {
            acl: Mutex::new(Arc::new(acl)),
            version: AtomicU64::new(1),
            log: Log::default(),
            denied: Denied::default(),
        }
    }

    /// Rises with every change.
    #[inline]
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// All users as they are.
    pub fn acl(&self) -> Arc<AclSnapshot> {
        self.lock().clone()
    }

    /// The same, with their version.
    pub(super) fn versioned(&self) -> (Arc<AclSnapshot>, u64) {
        let acl = self.lock();
        (acl.clone(), self.version())
    }

    /// Changes them for all threads, unless `change` fails; what they were before and after.
    ///
    /// # Errors
    /// That of `change`.
    pub fn change<E>(
        &self,
        change: impl FnOnce(&mut AclSnapshot) -> Result<(), E>,
    ) -> Result<(Arc<AclSnapshot>, Arc<AclSnapshot>), E> {
        let mut acl = self.lock();
        let mut changed = AclSnapshot::clone(&acl);
        change(&mut changed)?;
        let after = Arc::new(changed);
        let before = std::mem::replace(&mut *acl, after.clone());
        self.version.fetch_add(1, Ordering::Release);
        Ok((before, after))
    }

    /// `requirepass` is another one: that is the password of the default user.
    pub fn set_default_password(&self, params: &Params) {
        let changed: Result<_, Infallible> = self.change(|acl| {
            acl.set_default_password(params.default_password());
            Ok(())
        });
        let Ok(_) = changed;
    }

    /// Counts a refusal and writes it down.
    pub fn refused(&self, event: Event, most: i64) {
        let counter = match event.reason {
            Some(reason) => &self.denied.requests[reason as usize],
            None => &self.denied.log_ins,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        self.log.add(event, usize::try_from(most).unwrap_or(0));
    }

    /// How many log-ins were refused since the last [`Accounts::forget_counts`].
    pub fn denied_log_ins(&self) -> u64 {
        self.denied.log_ins.load(Ordering::Relaxed)
    }

    /// How many requests, for this reason.
    pub fn denied(&self, reason: Reason) -> u64 {
        self.denied.requests[reason as usize].load(Ordering::Relaxed)
    }

    /// CONFIG RESETSTAT.
    pub fn forget_counts(&self) {
        let counters = self.denied.requests.iter().chain([&self.denied.log_ins]);
        counters.for_each(|counter| counter.store(0, Ordering::Relaxed));
    }

    fn lock(&self) -> MutexGuard<'_, Arc<AclSnapshot>> {
        self.acl.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
