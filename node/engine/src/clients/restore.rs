//! Reserves the keyspace for a client that replays a backup.

use std::sync::{Arc, Weak};

use almandine_catalog::{Cause, CommandError};

/// While the lock is held, no key expires and no other client writes, because a recorded command has its original
/// effect only on its original data.
#[derive(Debug, Default)]
pub struct RestoreLock(Option<Weak<()>>);

/// Holds the lock for as long as its session lasts.
#[derive(Debug, Clone)]
pub struct RestoreGuard(Arc<()>);

impl RestoreLock {
    pub(crate) const ERROR: CommandError =
        CommandError::new("LOADING A backup is being restored").because(Cause::Loading);

    pub(crate) fn acquire(&mut self) -> RestoreGuard {
        let guard = RestoreGuard(Arc::new(()));
        self.0 = Some(Arc::downgrade(&guard.0));
        guard
    }

    /// Notices a closed connection. Called between batches, because sessions end on other threads.
    #[inline]
    pub(crate) fn refresh(&mut self) {
        self.0.take_if(|holder| holder.strong_count() == 0);
    }

    #[inline]
    pub(crate) fn is_held(&self) -> bool {
        self.0.is_some()
    }
}
