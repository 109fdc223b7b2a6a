//! The command thread's side of MIGRATE: watches the keys during the transfer and deletes them afterwards.

use almandine_protocol::Reply;

use super::Core;
use crate::registries::watch::KeyState;

/// Distinguishes a migration's ID (its `ticket`) from client IDs, which count from 1, in the WATCH table.
const MIGRATION_WATCHER_BIT: u64 = 1 << 63;

/// The result of a MIGRATE transfer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MigrationResult {
    /// Whether the target accepted each key. Keys beyond the end got no reply.
    pub accepted: Vec<bool>,
    /// The error reply for the client, if any.
    pub error: Option<String>,
}

impl Core {
    /// Deletes the keys that the target accepted and replies to the client. Called when the transfer has finished or
    /// failed.
    pub fn finish_migration(&mut self, ticket: u64, result: MigrationResult) {
        let Some(migration) = self.registries.migrating_keys.finish(ticket) else {
            return;
        };
        let has_changed = self
            .registries
            .watches
            .unwatch(MIGRATION_WATCHER_BIT | ticket);
        let MigrationResult {
            accepted,
            mut error,
        } = result;
        let migrated = migration.keys.iter().zip(accepted);
        let migrated: Vec<&[u8]> = migrated
            .filter(|(_, accepted)| *accepted)
            .map(|(key, _)| key.as_slice())
            .collect();
        if has_changed && !migrated.is_empty() && !migration.keeps_local_keys {
            let reason =
                "ERR a key was modified during the migration and now exists on both servers";
            error.get_or_insert_with(|| reason.to_owned());
        } else if !migrated.is_empty() && !migration.keeps_local_keys {
            self.run_own(migration.db, "DEL", &migrated);
        }
        let mut out = Vec::new();
        if let Some(waiter) = self.registries.blocked.get(migration.client) {
            let mut reply = Reply::new(&mut out, waiter.session.version);
            match &error {
                Some(text) => reply.error(text.as_bytes()),
                None => reply.ok(),
            }
            self.unblock(migration.client, out);
        }
    }
}

/// Watches the keys of the migration that has just started. Client writes to them wait, but expiry or an unblocked
/// command can still change one. The watch detects that, and the local keys are then kept.
pub(super) fn watch_migration(core: &mut Core) {
    if let Some((ticket, migration)) = core.registries.migrating_keys.latest() {
        for key in &migration.keys {
            core.registries.watches.watch(
                MIGRATION_WATCHER_BIT | ticket,
                migration.db,
                key,
                KeyState::Live,
            );
        }
        core.keyspace.changes.watched = true;
    }
}
