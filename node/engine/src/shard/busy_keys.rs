//! Delays writes to keys that a snapshot has not saved yet or that MIGRATE is transferring.

use almandine_catalog::databases::DatabaseSpec;
use almandine_catalog::{Args, Flags, keys};

use super::Shard;
use crate::clients::session::Session;
use crate::commands::{Command, table};

impl Shard {
    /// Whether a snapshot or a migration is in progress.
    #[inline]
    pub(super) fn may_have_busy_keys(&self) -> bool {
        self.is_saving() || !self.registries.migrations.is_empty()
    }

    /// Whether a request must wait because a key that it writes is migrating or not yet saved. An unsaved key delays it
    /// if the value is large or the snapshot's buffer is full.
    #[cold]
    pub(super) fn must_wait_for_keys(
        &mut self,
        command: &Command,
        args: Args<'_>,
        session: &Session,
    ) -> bool {
        let transaction = session.transaction.as_ref();
        let Some(transaction) = transaction.filter(|_| command.runs_transaction()) else {
            return self.writes_busy_key(command, args, session.db);
        };
        let (mut db, mut is_busy) = (session.db, false);
        for queued in &transaction.queued {
            let (command, args) = (table::entry(queued.id), queued.request.args());
            if command.databases == DatabaseSpec::Selects {
                let index = args.integer(1).ok().and_then(|n| usize::try_from(n).ok());
                db = index.filter(|n| *n < self.dbs.count()).unwrap_or(db);
            }
            is_busy |= self.writes_busy_key(command, args, db);
        }
        is_busy
    }

    fn writes_busy_key(&mut self, command: &Command, args: Args<'_>, db: usize) -> bool {
        if !command.flags.contains(Flags::WRITE) {
            return false;
        }
        // FLUSHALL and SWAPDB change every key.
        let mut is_busy = command.keys.is_empty() && !self.registries.migrations.is_empty();
        let (keyspace, migrations) = (&mut self.dbs[db], &self.registries.migrations);
        // If the keys cannot be extracted, the handler rejects the request.
        let _ = keys::for_each(command, args, |key| {
            let Some(key) = args.get(key.at) else { return };
            is_busy |=
                keyspace.write_must_wait_for_snapshot(key) || migrations.is_migrating(db, key);
        });
        is_busy
    }
}
