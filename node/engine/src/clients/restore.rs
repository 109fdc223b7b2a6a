//! Reserves the keyspace, or one database, for a client that replays a backup.

use std::sync::{Arc, Weak};

use almandine_catalog::databases::{self, Database};
use almandine_catalog::{Args, Cause, Command, CommandError, Flags, Handlers};

/// The databases that one client has locked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    All,
    Database(usize),
}

/// In a locked database no key expires and no other client writes, because a recorded command has its original effect
/// only on its original data. The scopes of the holders do not overlap.
#[derive(Debug, Default)]
pub struct RestoreLock(Vec<(Scope, Weak<()>)>);

/// Holds the lock for as long as its session lasts.
#[derive(Debug, Clone)]
pub struct RestoreGuard {
    scope: Scope,
    holder: Arc<()>,
}

impl Scope {
    fn overlaps(self, other: Scope) -> bool {
        self == other || self == Scope::All || other == Scope::All
    }

    /// Whether `test` holds for `db`, which the client has selected, or for a database that the request names.
    fn any_of(
        command: &Command<impl Handlers>,
        args: Args<'_>,
        db: usize,
        test: impl Fn(Scope) -> bool,
    ) -> bool {
        let mut is_found = test(Scope::Database(db));
        databases::for_each(command, args, |database| {
            is_found |= test(match database {
                Database::Selected => Scope::Database(db),
                Database::Named { number, .. } => Scope::Database(number as usize),
                Database::All => Scope::All,
            });
        });
        is_found
    }
}

impl RestoreGuard {
    /// Whether a request in database `db` changes only what this client has locked.
    pub(crate) fn covers(
        &self,
        command: &Command<impl Handlers>,
        args: Args<'_>,
        db: usize,
    ) -> bool {
        self.scope == Scope::All || !Scope::any_of(command, args, db, |it| it != self.scope)
    }
}

impl RestoreLock {
    pub(crate) const ERROR: CommandError =
        CommandError::new("LOADING A backup is being restored").because(Cause::Loading);

    pub(crate) fn acquire(&mut self, scope: Scope) -> Result<RestoreGuard, CommandError> {
        if self.overlaps(scope) {
            return Err(Self::ERROR);
        }
        let guard = RestoreGuard {
            scope,
            holder: Arc::new(()),
        };
        self.0.push((scope, Arc::downgrade(&guard.holder)));
        Ok(guard)
    }

    /// Notices a closed connection. Called between batches, because sessions end on other threads.
    #[inline]
    pub(crate) fn refresh(&mut self) {
        if self.is_held() {
            self.0.retain(|(_, holder)| holder.strong_count() > 0);
        }
    }

    /// Whether any database is locked.
    #[inline]
    pub(crate) fn is_held(&self) -> bool {
        !self.0.is_empty()
    }

    #[inline]
    pub(crate) fn locks_all(&self) -> bool {
        matches!(self.0[..], [(Scope::All, _)])
    }

    pub(crate) fn locks(&self, db: usize) -> bool {
        self.overlaps(Scope::Database(db))
    }

    fn overlaps(&self, scope: Scope) -> bool {
        self.0.iter().any(|(held, _)| held.overlaps(scope))
    }

    /// Whether a request in database `db` reaches a locked database.
    #[cold]
    pub(crate) fn is_reached_by(
        &self,
        command: &Command<impl Handlers>,
        args: Args<'_>,
        db: usize,
    ) -> bool {
        Scope::any_of(command, args, db, |it| self.overlaps(it))
    }

    /// Checks one command of a transaction or a script, which may have selected a locked database since it started.
    #[inline]
    pub(crate) fn check_nested(
        &self,
        command: &Command<impl Handlers>,
        args: Args<'_>,
        db: usize,
    ) -> Result<(), CommandError> {
        if self.is_held()
            && command
                .flags
                .intersects(Flags::WRITE | Flags::MAY_REPLICATE)
            && !command.flags.contains(Flags::PUBSUB)
            && self.is_reached_by(command, args, db)
        {
            return Err(Self::ERROR);
        }
        Ok(())
    }
}
