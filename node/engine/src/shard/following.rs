//! Applies the primary's replication stream on a replica and appends it unchanged to the journal. Also installs a full
//! resync.
//!
//! No key expires while the stream is applied; the primary sends the deletions. A transaction is applied only when it
//! is complete. Until then it does not advance the offset, so it is sent again if the link breaks.

use std::mem;

use almandine_catalog::{Args, OwnedRequest};
use almandine_storage::{Databases, Removed};

use super::replay::Refusal;
use super::requests::Requests;
use super::{Phase, Shard};
use crate::clients::session::Session;
use crate::journal::changes::Effects;
use crate::journal::{History, Id};
use crate::process::moment::Moment;
use crate::replication::Obstacle;

/// The state of the incoming replication stream.
#[derive(Debug)]
pub struct Following {
    /// Tracks the database that the stream has selected.
    session: Session,
    /// The requests of an incomplete transaction.
    queued: Option<Vec<OwnedRequest>>,
    /// The raw bytes of the incomplete transaction.
    open: Vec<u8>,
    out: Vec<u8>,
}

/// The result of applying a chunk of the stream.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Followed {
    /// Whether the primary sent REPLCONF GETACK.
    pub wants_acknowledgement: bool,
}

/// The dataset received in a full resync.
#[derive(Debug)]
pub struct Copy {
    pub dbs: Databases,
    /// The replication IDs of the primary's stream.
    pub history: History,
    /// The offset at which the stream continues.
    pub offset: u64,
    /// The database selected at that offset.
    pub db: usize,
    /// The source code of each function library.
    pub functions: Vec<Vec<u8>>,
}

impl Default for Following {
    fn default() -> Self {
        Following {
            session: Session::internal(),
            queued: None,
            open: Vec::new(),
            out: Vec::new(),
        }
    }
}

impl Shard {
    /// Applies a chunk of the replication stream and buffers it unchanged for the journal.
    ///
    /// # Errors
    /// Describes the first request that cannot be applied. All earlier ones have been applied.
    pub fn follow(&mut self, now: Moment, requests: Requests<'_>) -> Result<Followed, Obstacle> {
        self.end_program();
        self.begin(now);
        let access = self.access();
        self.now_ms = 0;
        self.dbs.set_now(0, access);
        self.dbs.set_keeps_expired(false);
        let mut following = mem::take(&mut self.following);
        let mut effects = Effects::default();
        let outcome = self.follow_all(requests, &mut following, &mut effects);
        if outcome.is_err() {
            // A transaction may be half applied, so change the replication ID to rule out a partial resync.
            self.node.journal.rename(Id::new(self.rng.bits()));
        }
        self.following = following;
        self.changes.effects = Some(effects);
        self.now_ms = now.ms;
        self.dbs.set_now(now.ms, access);
        self.serve_ready();
        outcome
    }

    fn follow_all(
        &mut self,
        requests: Requests<'_>,
        following: &mut Following,
        effects: &mut Effects,
    ) -> Result<Followed, Obstacle> {
        let mut followed = Followed::default();
        // Bytes before this position have been copied to `writes` or to the incomplete transaction.
        let mut taken = 0;
        let mut start = 0;
        self.ahead
            .begin(&self.dbs[following.session.db], requests, 0);
        for i in 0..requests.len() {
            self.ahead
                .look(&self.dbs[following.session.db], requests, i);
            let args = requests.args(i);
            let end = start + requests.size(i);
            if let Some(queued) = &mut following.queued {
                if !args.is(0, "exec") {
                    queued.push(OwnedRequest::copy(args));
                    start = end;
                    continue;
                }
                let queued = following.queued.take().unwrap_or_default();
                // Errors report the offset at which the transaction starts.
                let before = effects.bytes().len();
                for request in &queued {
                    let known = self.knows(request.args());
                    known.map_err(|refusal| self.obstacle(&refusal, before))?;
                }
                for request in &queued {
                    self.follow_one(request.args(), before, following)?;
                }
                effects.pass_on(&mem::take(&mut following.open));
            } else if args.is(0, "multi") {
                effects.pass_on(&requests.buffer[taken..start]);
                taken = start;
                following.queued = Some(Vec::new());
                start = end;
                continue;
            } else if args.is(0, "replconf") {
                followed.wants_acknowledgement |= args.is(1, "getack");
            } else if let Err(reason) =
                self.follow_one(args, effects.bytes().len() + start - taken, following)
            {
                effects.pass_on(&requests.buffer[taken..start]);
                return Err(reason);
            }
            start = end;
            if following.queued.is_none() && args.is(0, "exec") {
                effects.pass_on(&requests.buffer[taken..start]);
                taken = start;
            }
        }
        match following.queued {
            None => effects.pass_on(&requests.buffer[taken..start]),
            Some(_) => following
                .open
                .extend_from_slice(&requests.buffer[taken..start]),
        }
        Ok(followed)
    }

    /// Applies one request. `unjournaled` is the number of preceding stream bytes that are not in the journal yet.
    fn follow_one(
        &mut self,
        args: Args<'_>,
        before: usize,
        following: &mut Following,
    ) -> Result<(), Obstacle> {
        if args.is(0, "ping") {
            return Ok(());
        }
        let Following { session, out, .. } = following;
        let replayed = self.replay(args, session, out);
        replayed.map_err(|refusal| self.obstacle(&refusal, before))
    }

    fn obstacle(&self, refusal: &Refusal, before: usize) -> Obstacle {
        let offset = self.node.journal.offset() + before as u64;
        Obstacle {
            what: refusal.to_string(),
            place: format!("offset {offset} of the stream"),
        }
    }

    /// Resumes the stream after a partial resync, possibly under a new replication ID. Discards an incomplete
    /// transaction, which is sent again.
    pub fn continue_stream(&mut self, id: Option<Id>, history: Option<History>) {
        self.end_program();
        self.following.queued = None;
        self.following.open = Vec::new();
        match (history, id) {
            (Some(history), _) => self.node.journal.adopt_history(history),
            (None, Some(id)) => self.node.journal.begin_term(id),
            (None, None) => {}
        }
        self.node.call_writer();
    }

    /// Rewinds the stream to `offset`. A new term starts there, so no replication ID covers the undone bytes.
    pub fn rewind_stream(&mut self, offset: u64) {
        let mut history = self.node.journal.history();
        history.begin(Id::new(self.rng.bits()), offset);
        self.node.journal.restart(history, offset);
    }

    /// Drops all keys and functions before they are loaded again. Clients get `-LOADING` until
    /// [`Shard::finish_reload`].
    pub fn unload(&mut self) {
        self.end_program();
        self.node.saving.set_loading(true);
        self.node.replication.set_emptied(true);
        self.set_whole(false);
        self.phase = Phase::Loading;
        let empty = self.node.empty_databases(self.rng.bits());
        self.replace_all(empty);
        self.replace_functions(&[]);
    }

    /// Serves the data that was loaded after [`Shard::unload`].
    pub fn end_reload(&mut self, is_whole: bool) {
        self.set_whole(is_whole);
        self.node.replication.set_emptied(false);
        self.node.saving.set_loading(false);
        self.phase = Phase::Serving;
    }

    /// Returns the database that is selected at the end of the journal.
    pub fn stream_db(&self) -> usize {
        let own = self.changes.effects.as_ref().and_then(Effects::db);
        own.unwrap_or(self.following.session.db)
    }

    /// Resets the stream state with `db` selected, as left by the loaded files or by this node's own stream.
    pub fn follow_in(&mut self, db: usize) {
        self.following = Following::default();
        self.following.session.db = db.min(self.dbs.count() - 1);
    }

    /// Drops all keys to free memory for a full resync. Clients get `-LOADING` meanwhile. Files on disk are not
    /// changed.
    pub fn make_room_for_copy(&mut self) {
        self.end_program();
        // A group that replicates from an external primary discards its old data on purpose, so no replica should be
        // promoted to restore it.
        let cluster_view = self.cluster.cluster_view();
        let is_given_up = cluster_view.is_some_and(|cluster_view| cluster_view.leads_copy());
        self.node.replication.set_emptied(true);
        if !is_given_up {
            self.set_whole(false);
        }
        self.phase = Phase::Emptied;
        let empty = self.node.empty_databases(self.rng.bits());
        self.replace_all(empty);
    }

    /// Replaces all keys, functions and the replication history with those of a full resync.
    pub fn adopt(&mut self, copy: Copy) {
        self.end_program();
        let Copy {
            dbs,
            history,
            offset,
            db,
            functions,
        } = copy;
        self.replace_all(dbs);
        self.replace_functions(&functions);
        self.follow_in(db);
        self.node.journal.restart(history, offset);
        self.node.journal.turn_on();
        self.set_whole(true);
        self.node.replication.set_emptied(false);
        self.phase = Phase::Serving;
        self.serve_ready();
    }

    /// Resumes serving with an empty dataset after a failed full resync. If the node is promoted before another one
    /// succeeds, its stream starts with FLUSHALL.
    pub fn give_copy_up(&mut self) {
        self.phase = Phase::Serving;
        self.node.journal.begin_term(Id::new(self.rng.bits()));
        self.follow_in(0);
    }

    /// Whether the keyspace is the node's real dataset and may overwrite its files. False while loading or emptied for
    /// a resync.
    pub fn holds_data(&self) -> bool {
        self.is_serving() && !self.node.replication.is_emptied()
    }

    /// Aborts the full resync for which the shard was emptied, if any. Called when the primary changes.
    pub(super) fn await_no_copy(&mut self) {
        if self.phase == Phase::Emptied {
            self.give_copy_up();
        }
    }

    /// Whether the node has a key or a function.
    pub fn has_data(&self) -> bool {
        let has_functions = self.scripting.functions.codes().next().is_some();
        self.holds_data() && (self.key_count() > 0 || has_functions)
    }

    /// Publishes whether the node has all of its data: the cluster promotes only such nodes.
    pub fn set_whole(&self, is_whole: bool) {
        if let Some(cluster) = &self.node.cluster {
            cluster.set_whole(is_whole);
        }
    }

    fn replace_all(&mut self, dbs: Databases) {
        for db in 0..self.dbs.count() {
            for key in self.others.watches.keys_of(db) {
                self.others.watches.touch(db, key);
            }
        }
        self.others
            .tracking
            .flushed(&self.node.clients, &mut self.others.outgoing);
        let keys: usize = self.dbs.iter().map(almandine_storage::Db::len).sum();
        let old: Vec<Removed> = self.dbs.adopt(dbs);
        self.node.lazyfree.discard(old, keys as u64);
    }
}

#[cfg(test)]
mod tests;
