//! What the shard does when keys leave for another server (MIGRATE), and when that has answered.

use almandine_catalog::OwnedRequest;
use almandine_protocol::Reply;

use super::Shard;
use crate::clients::session::Session;

/// Stands for a migration among those who watch keys; ids of clients count from 1.
const WATCHERS: u64 = 1 << 63;

/// What has come of a migration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Moved {
    /// Whether the other server has taken the key, for the first keys; it has said nothing of the others.
    pub taken: Vec<bool>,
    /// What the client is told, if not all went well.
    pub error: Option<String>,
}

impl Shard {
    /// The keys of migrations that begin in this batch are watched: a change that nobody could hold back (a blocked command
    /// that is served, a key that expires) must not be lost.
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

    /// The other server has answered, or cannot be reached: keys that it has taken are removed, the client is told.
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
        // DEL refuses nothing.
        let _ = self.replay(request.args(), &mut session, &mut Vec::new());
    }
}
