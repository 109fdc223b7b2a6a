//! The command thread's side of MIGRATE: watches the keys during the transfer and deletes them afterwards.

use almandine_catalog::stream::TRIM_TAG;
use almandine_cluster::slot::Slot;
use almandine_protocol::Reply;

use crate::execution::Core;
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
            self.delete_migrated(migration.db, &migrated);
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

    fn delete_migrated(&mut self, db: usize, keys: &[&[u8]]) {
        let count = self.keyspace.dbs[db].len();
        self.run_own(db, "DEL", keys);
        let paired = self
            .cluster
            .cluster_view()
            .filter(|view| view.topology.site().is_some());
        let moves_slot = paired
            .and_then(|view| view.own_shard())
            .is_some_and(|shard| {
                keys.iter()
                    .all(|key| shard.migrating.contains_key(&Slot::of(key)))
            });
        // Without a deletion, the tag would apply to a client's.
        if moves_slot && self.keyspace.dbs[db].len() < count && !self.node.replication.is_replica()
        {
            self.keyspace
                .changes
                .journal_unawaited(&[b"PING", TRIM_TAG]);
        }
    }
}

/// Watches the keys of the migration that has just started. Client writes to them wait, but expiry or an unblocked
/// command can still change one. The watch detects that, and the local keys are then kept.
pub(in crate::execution) fn watch_migration(core: &mut Core) {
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
