//! MOVE, and COPY into another database, in a cluster.

use almandine_catalog::{Cause, CommandError};

use crate::cluster::databases::{require_open, slot_of};
use crate::commands::NodeCall;

const OTHER_SLOT: CommandError = CommandError::new(
    "ERR A key cannot be moved or copied into or out of a whole database, which can be on another shard. Use DUMP and RESTORE",
);

pub(super) struct Crossing<'a> {
    db: usize,
    key: &'a [u8],
    /// Whether a migration is sending the slot. Its target may have only one of the two databases, so it gets the result.
    pub(super) is_exported: bool,
}

impl<'a> Crossing<'a> {
    pub(super) fn admit(
        call: &NodeCall<'_>,
        source: &[u8],
        (db, key): (usize, &'a [u8]),
    ) -> Result<Crossing<'a>, CommandError> {
        let mut is_exported = false;
        if let Some(view) = call
            .cluster
            .cluster_mode_view()
            .filter(|_| db != call.db && !call.origin.is_replay())
        {
            require_open(view, db)?;
            let slot = slot_of(&call.dbs[call.db], source);
            if [db, call.db]
                .iter()
                .any(|&it| call.dbs[it].tables.home().is_some())
            {
                return Err(OTHER_SLOT);
            } else if view.routing.is_migrating_or_importing(slot) {
                return Err(Cause::TryAgain.error("Multiple keys request during rehashing of slot"));
            }
            let mut migrations = view.topology.migrations().active().iter();
            is_exported = migrations.any(|it| it.slots.contains(slot));
        }
        Ok(Crossing {
            db,
            key,
            is_exported,
        })
    }

    /// Journals the new key instead of the request, if the slot is being sent.
    pub(super) fn journal_arrival(&self, call: &mut NodeCall<'_>) {
        let (keys, changes, key) = (&call.dbs[self.db], &mut *call.changes, self.key);
        let Some(value) = keys.view(key).filter(|_| self.is_exported) else {
            return;
        };
        changes.journal_select(self.db);
        changes.journal(&[b"UNLINK", key]);
        changes.journal_value(key, value);
        if let Some(at) = keys.tables.stored_expire_at(key).flatten() {
            changes.journal(&[b"PEXPIREAT", key, at.to_string().as_bytes()]);
        }
        changes.journal_select(call.db);
    }
}
