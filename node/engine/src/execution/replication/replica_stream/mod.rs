//! Applies the primary's replication stream on a replica and appends it unchanged to the journal. Also installs a full
//! resync.
//!
//! No key expires while the stream is applied; the primary sends the deletions. A transaction is applied only when it
//! is complete. Until then it does not advance the offset, so it is sent again if the link breaks.

use std::mem;

use almandine_catalog::{Args, CommandId, OwnedRequest};
use almandine_datatypes::Origin;
use almandine_datatypes::changes::WriteBuffer;
use almandine_journal::journal::{History, Id};
use almandine_journal::replication::Incompatibility;
use almandine_resources::moment::Moment;
use almandine_storage::Databases;
use almandine_storage::keyspace::tier::Reads;

use super::replay::{ReplayError, check_replayable};
use crate::clients::session::Session;
use crate::commands::pubsub::published_kind;
use crate::commands::table;
use crate::execution::requests::batch::Requests;
use crate::execution::requests::command_feeds::{self, Source};
use crate::execution::requests::forwarded;
use crate::execution::requests::prefetch::likely_hash;
use crate::execution::{Core, Engine, Phase};
use crate::node::replication_id;

/// The state of the incoming replication stream.
#[derive(Debug)]
pub struct ReplicaStream {
    /// Tracks the database that the stream has selected.
    session: Session,
    /// The requests of an incomplete transaction.
    queued: Option<Vec<OwnedRequest>>,
    /// The raw bytes of the incomplete transaction.
    queued_bytes: Vec<u8>,
    out: Vec<u8>,
}

/// The result of applying a chunk of the stream.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StreamOutcome {
    /// Whether the primary sent REPLCONF GETACK.
    pub wants_ack: bool,
    /// Number of leading requests that have been applied. It is all of them unless the turn is over.
    pub done: usize,
    /// Whether other tasks must run before the next request.
    pub is_turn_over: bool,
}

/// The dataset received in a full resync.
#[derive(Debug)]
pub struct FullResync {
    pub dbs: Databases,
    /// The replication IDs of the primary's stream.
    pub history: History,
    /// The offset at which the stream continues.
    pub offset: u64,
    /// The database selected at that offset.
    pub db: usize,
    /// The source code of each function library.
    pub functions: Vec<Vec<u8>>,
    pub scripts: Vec<Vec<u8>>,
    /// The commands that create the search indexes.
    pub indexes: Vec<u8>,
}

impl ReplicaStream {
    pub(in crate::execution) fn forget_reads(&mut self) {
        self.session.cold_reads = Reads::default();
    }
}

impl Default for ReplicaStream {
    fn default() -> Self {
        ReplicaStream {
            session: Session::internal(),
            queued: None,
            queued_bytes: Vec::new(),
            out: Vec::new(),
        }
    }
}

impl Engine {
    /// Starts reading the cold values of the next requests of the stream. Returns how many requests may be applied once
    /// the future has completed.
    pub fn read_ahead_in_stream(
        &mut self,
        requests: Requests<'_>,
    ) -> (usize, impl Future<Output = ()> + use<>) {
        let ReplicaStream {
            session, queued, ..
        } = &mut self.replica_stream;
        self.eviction.check_maxmemory(&mut self.core);
        (
            self.core
                .read_ahead(queued.as_deref().unwrap_or_default(), requests, session),
            session.cold_reads.done(),
        )
    }

    /// Applies a chunk of the replication stream for at most one turn, and buffers it unchanged for the journal.
    ///
    /// # Errors
    /// Describes the first request that cannot be applied. All earlier ones have been applied.
    pub fn apply_stream(
        &mut self,
        now: Moment,
        requests: Requests<'_>,
    ) -> Result<StreamOutcome, Incompatibility> {
        self.abort_script();
        self.start_batch(now);
        self.core.registries.local_ttls.is_recording = false;
        self.core.keyspace.changes.watched = self.core.registries.needs_touched_keys();
        self.core
            .keyspace
            .set_clock(now.ms, Origin::Primary, &self.core.params);
        self.core.keyspace.dbs.set_keeps_expired(false);
        let mut stream = mem::take(&mut self.replica_stream);
        let mut writes = WriteBuffer::default();
        self.core.registries.sample_times.start_batch(now.ms);
        let was_slow = stream.session.pace.was_slow();
        self.core.stats.meter.turn.start(now.at, 0, was_slow);
        let outcome = self.apply_requests(requests, &mut stream, &mut writes);
        let is_turn_over = outcome.as_ref().is_ok_and(|it| it.is_turn_over);
        stream.session.pace.record_turn(is_turn_over);
        let start = self.core.node.journal.offset();
        self.core.registries.sample_times.finish_batch(
            start..start + writes.bytes().len() as u64,
            &self.core.params,
        );
        if outcome.is_err() {
            // A transaction may be half applied, so change the replication ID to rule out a partial resync.
            self.core.node.journal.reset_id(replication_id(
                &self.core.params,
                self.core.keyspace.rng.bits(),
            ));
        }
        stream.forget_reads();
        self.replica_stream = stream;
        self.core.keyspace.changes.writes = Some(writes);
        self.core.set_now(now.ms);
        self.blocked_clients().serve_ready();
        self.core.publish_change_count();
        outcome
    }

    fn apply_requests(
        &mut self,
        requests: Requests<'_>,
        stream: &mut ReplicaStream,
        writes: &mut WriteBuffer,
    ) -> Result<StreamOutcome, Incompatibility> {
        let (mut wants_ack, mut turn_end) = (false, None);
        // Bytes before this position have been copied to `writes` or to the incomplete transaction.
        let (mut copied, mut start) = (0, 0);
        self.prefetcher.start(
            &self.core.keyspace.dbs[stream.session.db],
            0..requests.len(),
            likely_hash(requests),
        );
        for i in 0..requests.len() {
            self.prefetcher.advance(
                &self.core.keyspace.dbs[stream.session.db],
                i,
                likely_hash(requests),
            );
            let args = requests.args(i);
            let end = start + requests.size(i);
            if let Some(queued) = &mut stream.queued {
                if !args.is(0, "exec") {
                    queued.push(OwnedRequest::copy(args));
                    start = end;
                    continue;
                }
                let queued = stream.queued.take().unwrap_or_default();
                // Errors report the offset at which the transaction starts.
                let unjournalled = writes.bytes().len();
                for request in &queued {
                    let checked = check_replayable(&self.core, request.args());
                    checked.map_err(|error| incompatibility(&self.core, &error, unjournalled))?;
                }
                for request in &queued {
                    self.apply_request(request.args(), unjournalled, stream)?;
                }
                report_marker(&mut self.core, args, stream);
                writes.append_raw(&mem::take(&mut stream.queued_bytes));
            } else if args.is(0, "multi") {
                writes.append_raw(&requests.buffer[copied..start]);
                copied = start;
                report_marker(&mut self.core, args, stream);
                stream.queued = Some(Vec::new());
                start = end;
                continue;
            } else if args.is(0, "replconf") {
                wants_ack |= args.is(1, "getack");
            } else if let Err(reason) =
                self.apply_request(args, writes.bytes().len() + start - copied, stream)
            {
                writes.append_raw(&requests.buffer[copied..start]);
                return Err(reason);
            }
            start = end;
            if stream.queued.is_none() && args.is(0, "exec") {
                writes.append_raw(&requests.buffer[copied..start]);
                copied = start;
            }
            if self.core.stats.ends_turn(i) {
                turn_end = Some(i + 1);
                break;
            }
        }
        match stream.queued {
            None => writes.append_raw(&requests.buffer[copied..start]),
            Some(_) => stream
                .queued_bytes
                .extend_from_slice(&requests.buffer[copied..start]),
        }
        Ok(self.outcome_of_chunk(requests, turn_end, wants_ack))
    }

    fn outcome_of_chunk(
        &self,
        requests: Requests<'_>,
        turn_end: Option<usize>,
        wants_ack: bool,
    ) -> StreamOutcome {
        // The last quick commands may have filled the turn since its last check. A lone write is not worth a clock read.
        let stats = &self.core.stats;
        let is_full = || requests.len() > 1 && stats.meter.turn.is_over(stats.now());
        StreamOutcome {
            wants_ack,
            done: turn_end.unwrap_or(requests.len()),
            is_turn_over: turn_end.is_some() || is_full(),
        }
    }

    /// Applies one request. `unjournalled` is the number of preceding stream bytes that are not in the journal yet.
    fn apply_request(
        &mut self,
        args: Args<'_>,
        unjournalled: usize,
        stream: &mut ReplicaStream,
    ) -> Result<(), Incompatibility> {
        if args.is(0, "ping") {
            self.core.forwarding.observe(args);
            report_marker(&mut self.core, args, stream);
            return Ok(());
        }
        let ReplicaStream { session, out, .. } = stream;
        let checked = check_replayable(&self.core, args);
        let id = checked.map_err(|error| incompatibility(&self.core, &error, unjournalled))?;
        if let Some(kind) = published_kind(table::entry(id)) {
            self.core.check_turn_after_publishing();
            if self.core.params.has_endpoint() {
                let offset = self.core.node.journal.offset() + unjournalled as u64;
                let recent = &mut self.core.registries.recent;
                recent.push(offset, kind, args.at(1), args.at(2));
            }
        }
        let replayed = self.compounds().replay_checked(id, args, session, out);
        if !self.core.stats.meter.is_quick(id) {
            self.core.stats.meter.turn.request_check();
        }
        report_replicated(&mut self.core, id, args, stream);
        replayed.map_err(|error| incompatibility(&self.core, &error, unjournalled))
    }

    /// Resumes the stream after a partial resync, possibly under a new replication ID. Discards an incomplete
    /// transaction, which is sent again.
    pub fn continue_stream(&mut self, id: Option<Id>, history: Option<History>) {
        self.abort_script();
        self.replica_stream.queued = None;
        self.replica_stream.queued_bytes = Vec::new();
        match (history, id) {
            (Some(history), _) => self.core.node.journal.adopt_history(history),
            (None, Some(id)) => self.core.node.journal.switch_id(id),
            (None, None) => {}
        }
        self.core.node.wake_journal_consumers();
    }

    /// Drops all keys and functions before they are loaded again. Clients get `-LOADING` until
    /// [`Core::finish_reload`].
    pub fn unload(&mut self) {
        self.abort_script();
        self.core.node.persistence.set_loading(true);
        self.core.mark_flushed(Refill::FromDisk);
        self.core.phase = Phase::Loading;
        forwarded::restart(&mut self.core, None);
        self.core.clear_databases();
        self.core.scripting.replace_functions(&[]);
        self.core.registries.search.replace(&[]);
    }

    /// Returns the database that is selected at the end of the journal.
    pub fn stream_db(&self) -> usize {
        let buffered = self
            .core
            .keyspace
            .changes
            .writes
            .as_ref()
            .and_then(WriteBuffer::db);
        buffered.unwrap_or(self.replica_stream.session.db)
    }

    /// Resets the stream state with `db` selected, as left by the loaded files or by this node's own stream.
    pub fn reset_stream(&mut self, db: usize) {
        self.replica_stream = ReplicaStream::default();
        self.replica_stream.session.db = db.min(self.core.keyspace.dbs.count() - 1);
    }

    /// Drops all keys to free memory for a full resync. Clients get `-LOADING` meanwhile. Files on disk are not
    /// changed.
    pub fn clear_for_full_resync(&mut self, refill: Refill) {
        self.abort_script();
        self.core.mark_flushed(refill);
        self.core.phase = Phase::Emptied;
        let after = self.core.node.journal.offset() + 1;
        forwarded::restart(&mut self.core, Some(after));
        self.core.clear_databases();
    }

    /// Replaces all keys, functions and the replication history with those of a full resync.
    pub fn install_full_resync(&mut self, sync: FullResync) {
        self.abort_script();
        let FullResync {
            dbs,
            history,
            offset,
            db,
            functions,
            scripts,
            indexes,
        } = sync;
        self.core.registries.search.replace(&indexes);
        self.core.registries.sample_times.clear(&self.core.params);
        self.core.replace_databases(dbs);
        self.core.scripting.replace_functions(&functions);
        self.core.scripting.scripts.replace_kept(&scripts);
        self.reset_stream(db);
        self.core.node.journal.restart(history, offset);
        forwarded::restart(&mut self.core, Some(offset));
        self.core.node.journal.enable();
        self.core.node.replication.verification.finish_resync();
        self.core.set_dataset_complete(true);
        self.core.node.replication.set_flushed_for_resync(false);
        self.core.phase = Phase::Serving;
        self.blocked_clients().serve_ready();
    }

    /// Resumes serving with an empty dataset after a failed full resync. If the node is promoted before another one
    /// succeeds, its stream starts with FLUSHALL.
    pub fn abort_full_resync(&mut self) {
        let cluster = self.core.node.cluster.as_ref();
        let was_incomplete = cluster.is_some_and(|it| it.has_complete_dataset() == Some(false));
        let view = self.core.cluster_view();
        // A member stops counting as loading. The replicas of a standby's primary still have the copy.
        if was_incomplete || view.is_some_and(|view| view.topology.site().is_some()) {
            self.core.set_dataset_complete(false);
        }
        self.core.phase = Phase::Serving;
        self.core.node.journal.switch_id(replication_id(
            &self.core.params,
            self.core.keyspace.rng.bits(),
        ));
        self.reset_stream(0);
    }

    /// Aborts the full resync for which the keyspace was emptied, if any. Called when the primary changes.
    pub(in crate::execution) fn abort_pending_full_resync(&mut self) {
        if self.core.phase == Phase::Emptied {
            self.abort_full_resync();
        }
    }
}

/// Where the data comes from that replaces the keys which a node has dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refill {
    /// A complete file, which the node loads whatever happens to its primary or its role.
    FromDisk,
    FromPrimary,
}

impl Core {
    fn mark_flushed(&self, refill: Refill) {
        self.node.replication.set_flushed_for_resync(true);
        // Marking the dataset incomplete would get a replica with the old data promoted. Skip that if the shard
        // replicates from an external server, because the old data is then discarded on purpose.
        if !self
            .cluster
            .cluster_view()
            .is_some_and(|view| view.replicates_external())
        {
            match (&self.node.cluster, refill) {
                (Some(cluster), Refill::FromDisk) => cluster.set_reloading(),
                _ => self.set_dataset_complete(false),
            }
        }
    }

    pub(in crate::execution) fn clear_databases(&mut self) {
        let empty = self.node.empty_databases(self.keyspace.rng.bits());
        self.replace_databases(empty);
    }

    /// Rewinds the stream to `offset`, to undo writes that the primary lacks. A new replication ID starts there, so
    /// that later bytes cannot be mistaken for the undone ones at the same offsets.
    pub fn rewind_stream(&mut self, offset: u64) {
        let mut history = self.node.journal.history();
        history.switch_id(
            replication_id(&self.params, self.keyspace.rng.bits()),
            offset,
        );
        self.node.journal.restart(history, offset);
    }

    /// Serves the data that was loaded after [`Engine::unload`].
    pub fn finish_reload(&mut self, is_complete: bool) {
        self.set_dataset_complete(is_complete);
        self.node.replication.set_flushed_for_resync(false);
        self.node.persistence.set_loading(false);
        forwarded::finish_loading(self);
        self.report_new_dataset();
        self.phase = Phase::Serving;
    }

    /// Whether the keyspace is the node's real dataset and may overwrite its files. False while loading or emptied for
    /// a resync.
    pub fn has_valid_dataset(&self) -> bool {
        self.is_serving() && !self.node.replication.is_flushed_for_resync()
    }

    /// Whether samples from the stream got their times from this node's clock.
    pub fn has_local_sample_times(&self) -> bool {
        self.registries.sample_times.are_local
    }

    /// Whether the node has a key, a function, or an index that only its dataset defines.
    pub fn has_data(&self) -> bool {
        let has_functions = self.scripting.functions.codes().next().is_some();
        let has_indexes = !self.registries.search.indexes.catalog().is_empty()
            && !self.registries.search.follows_raft();
        self.has_valid_dataset() && (self.keyspace.key_count() > 0 || has_functions || has_indexes)
    }

    /// Publishes whether the node has all of its data: the cluster promotes only such nodes.
    pub fn set_dataset_complete(&self, is_complete: bool) {
        if let Some(cluster) = &self.node.cluster {
            cluster.set_complete(is_complete);
        }
    }

    fn replace_databases(&mut self, dbs: Databases) {
        let keys = self.keyspace.key_count();
        let old = self.keyspace.dbs.replace_with(dbs);
        // During the load, this thread could search only the old databases for values to spill.
        if let Some(tier) = &self.node.tier {
            tier.forget_exhaustion(&mut self.keyspace.dbs);
        }
        self.node.lazyfree.discard(old, keys);
        self.report_new_dataset();
    }
}

/// Reports PING, MULTI or EXEC, whose handlers do not run for the stream.
fn report_marker(core: &mut Core, args: Args<'_>, stream: &mut ReplicaStream) {
    if let Ok(id) = table::index().resolve_with_original_names(args) {
        report_replicated(core, id, args, stream);
    }
}

/// Reports a command from the primary to INFO commandstats and MONITOR.
#[inline]
fn report_replicated(core: &mut Core, id: CommandId, args: Args<'_>, stream: &mut ReplicaStream) {
    core.stats.commands.count_replicated(id);
    if !core.registries.outgoing.monitors.is_empty() {
        let mut call = core.call(table::entry(id), args, &mut stream.session, &mut stream.out);
        command_feeds::feed_monitors(&mut call, Source::Primary);
    }
}

fn incompatibility(core: &Core, error: &ReplayError, unjournalled: usize) -> Incompatibility {
    let offset = core.node.journal.offset() + unjournalled as u64;
    Incompatibility {
        reason: error.to_string(),
        location: format!("offset {offset} of the stream"),
    }
}

#[cfg(test)]
mod tests;
