//! The shard's side of MIGRATE: watches the keys during the transfer and deletes them afterwards.

use almandine_catalog::OwnedRequest;
use almandine_protocol::Reply;

use super::Shard;
use crate::clients::session::Session;

/// Distinguishes a migration's ticket from client IDs, which count from 1, in the WATCH table.
const WATCHERS: u64 = 1 << 63;

/// The result of a MIGRATE transfer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Moved {
    /// Whether the target accepted each key. Keys beyond the end got no reply.
    pub taken: Vec<bool>,
    /// The error reply for the client, if any.
    pub error: Option<String>,
}

impl Shard {
    /// Watches the keys of the migration that has just started. Changes that cannot be delayed (serving a blocked
    /// command, expiry) must not be lost.
    pub(super) fn watch_migration(&mut self) {
        if let Some((ticket, migration)) = self.others.migrations.latest() {
            for key in &migration.keys {
                self.others
                    .watches
                    .watch(WATCHERS | ticket, migration.db, key);
            }
            self.changes.watched = true;
        }
    }

    /// Deletes the keys that the target accepted and replies to the client. Called when the transfer has finished or
    /// failed.
    pub fn finish_migration(&mut self, ticket: u64, moved: Moved) {
        let Some(migration) = self.others.migrations.end(ticket) else {
            return;
        };
        let has_changed = self.others.watches.unwatch(WATCHERS | ticket);
        let Moved { taken, mut error } = moved;
        let gone = migration.keys.iter().zip(taken);
        let gone: Vec<&[u8]> = gone
            .filter(|(_, taken)| *taken)
            .map(|(key, _)| key.as_slice())
            .collect();
        if has_changed && !gone.is_empty() && !migration.copies {
            let reason = "ERR a key was changed while it was on its way: it is on both servers";
            error.get_or_insert_with(|| reason.to_owned());
        } else if !gone.is_empty() && !migration.copies {
            self.remove_moved(migration.db, &gone);
        }
        let mut answer = Vec::new();
        if let Some(waiter) = self.others.blocked.get(migration.client) {
            let mut reply = Reply::new(&mut answer, waiter.session.version);
            match &error {
                Some(text) => reply.error(text.as_bytes()),
                None => reply.ok(),
            }
            self.release(migration.client, answer);
        }
    }

    fn remove_moved(&mut self, db: usize, keys: &[&[u8]]) {
        let words = [&[b"DEL".as_slice()], keys].concat();
        let request = OwnedRequest::new(words.into_iter());
        let mut session = Session::internal();
        session.db = db;
        // DEL cannot fail.
        let _ = self.replay(request.args(), &mut session, &mut Vec::new());
    }
}
