//! The request loop: checks each request of a batch, runs or queues it, and propagates its changes.
//!
//! A compound is a transaction or script. A run is a series of fast commands that are timed together.

use std::time::{Duration, Instant};

use almandine_acl::Context;
use almandine_catalog::databases::DatabaseSpec;
use almandine_catalog::{Args, Cause, CommandError, CommandId, Flags, OwnedRequest, Traits};
use almandine_protocol::Reply;
use almandine_resources::moment::Moment;
use almandine_storage::keyspace::tier::Reads;

use super::audit::{self, Stage};
use super::batch::{Progress, Requests, Stop};
use super::blocked_clients::block;
use super::command_feeds::finish_compound;
use super::forwarded;
use super::prefetch::{likely_hash, likely_key};
use super::reply_overflow::check_reply;
use crate::clients::reply_limit::{ReplyLimit, client_memory_limit};
use crate::clients::session::{Queued, ReplyMode, Session};
use crate::commands::pubsub::published_kind;
use crate::commands::{Command, Run, table};
use crate::execution::Caller;
use crate::execution::checks::admission::{Refusal, Request, Restrictions};
use crate::execution::checks::cross_protocol;
use crate::execution::checks::routing::{refresh_subscription_count, should_await_role};
use crate::execution::cluster::migrate_command::watch_migration;
use crate::execution::core::Outcome;
use crate::execution::replication::script_journal::journal_scripts;
use crate::execution::{Core, Engine};
use crate::scripting::Compound;

/// A batch pauses to send its replies once they exceed this size.
const REPLY_FLUSH_BYTES: usize = 1 << 20;

impl Engine {
    /// Makes batches, and chunks of the replication stream, end between two commands once they have run for `turn`.
    pub fn limit_turns(&mut self, turn: Duration) {
        self.core.stats.meter.turn.length = turn;
    }

    /// Starts prefetching the keys of the requests from index `first`. The earlier it is called, the less
    /// [`Engine::run`] stalls.
    #[inline]
    pub fn prefetch(&mut self, requests: Requests<'_>, first: usize, session: &Session) {
        self.prefetcher.start(
            &self.core.keyspace.dbs[session.db],
            first..requests.len(),
            likely_hash(requests),
        );
    }

    /// Runs the second stage of [`Engine::prefetch`]. Best called about 100 ns later.
    #[inline]
    pub fn prefetch_more(&mut self, session: &Session) {
        self.prefetcher
            .prefetch_first_buckets(&self.core.keyspace.dbs[session.db]);
    }

    /// Runs the requests from index `first` and appends their replies to `out`. Call [`Engine::prefetch`] first, and
    /// [`Engine::start_batch`] with the time that corresponds to `at`.
    pub fn run(
        &mut self,
        at: Instant,
        requests: Requests<'_>,
        first: usize,
        session: &mut Session,
        out: &mut Vec<u8>,
    ) -> Progress {
        self.client_eviction.check_buffers(&mut self.core);
        if session.client.is_evicted() {
            let (done, stop) = (first, Stop::Closing);
            return Progress { done, stop };
        }
        self.core.authorizer().refresh_auth(session);
        if self.core.params.maxmemory > 0 {
            // Replies take memory too, so even reads can make eviction necessary.
            self.eviction.check_maxmemory(&mut self.core);
        }
        self.core
            .keyspace
            .dbs
            .set_updates_lru_lfu(!session.no_touch);
        if session.subscriptions > 0 && self.core.cluster.is_cluster() {
            refresh_subscription_count(&self.core, session);
        }
        let meter = &mut self.core.stats.meter;
        meter.start_batch(at, first, requests.buffer.len());
        meter.turn.start(at, first, session.pace.was_slow());
        self.core
            .registries
            .outgoing
            .set_current_client(Some(session.id()));
        let before = out.len();
        let mut progress = self.run_all(requests, first, session, out);
        let resumes_soon = progress.done < requests.len()
            && matches!(
                progress.stop,
                Stop::Fetching | Stop::Paused | Stop::OutputFull | Stop::TurnOver
            );
        if self.core.has_tier() && !resumes_soon {
            session.parts.finish();
            (session.cold_reads, session.fetches) = (Reads::default(), 0);
        }
        let bytes = requests.buffer.len() + out.len() - before;
        self.prefetcher.record_batch(progress.done - first, bytes);
        if !self.core.registries.tracking.is_empty() {
            let core = &mut self.core;
            core.registries.flush_tracking(
                &core.node.clients,
                &core.node.accounts,
                core.params.tracking_table_max_keys,
            );
            out.append(self.core.registries.outgoing.current_messages());
        }
        self.core.registries.outgoing.set_current_client(None);
        self.core.timer().close_run(requests, session);
        // The last quick commands may have filled the turn since its last check.
        let is_full = self.core.stats.meter.finish_batch();
        if is_full && matches!(progress.stop, Stop::Finished | Stop::OutputFull) {
            progress.stop = Stop::TurnOver;
        }
        session.pace.record_turn(progress.stop == Stop::TurnOver);
        self.core.stats.databases.of(session.db).requests += (progress.done - first) as u64;
        if progress.done > first {
            // A loading node has no role yet, but ROLE, HELLO and INFO report it as a primary. A client that takes the
            // node for a primary expects linearizable reads, and is disconnected if the node becomes a replica.
            let has_no_role = !self.core.is_serving() && !self.core.role.is_replica();
            session.has_seen_primary |= self.core.consistency.is_durable_primary || has_no_role;
            self.publish_client_state(session);
        }
        progress
    }

    fn run_all(
        &mut self,
        requests: Requests<'_>,
        first: usize,
        session: &mut Session,
        out: &mut Vec<u8>,
    ) -> Progress {
        self.refresh_rules(session);
        // Output counts toward `maxmemory-clients` once it is sent on, which is checked before the batch continues.
        let limit = client_memory_limit(&self.core.params).map(|it| it.min(REPLY_FLUSH_BYTES));
        let flush_at = out.len() + limit.unwrap_or(REPLY_FLUSH_BYTES);
        let messages_max = limit.unwrap_or(usize::MAX);
        for i in first..requests.len() {
            self.prefetcher.advance(
                &self.core.keyspace.dbs[session.db],
                i,
                likely_hash(requests),
            );
            if self.core.cluster.is_cluster() {
                self.cache_prefetched_hash(requests, i, session.db);
            }
            let stop = if session.forwarded.is_none() {
                self.run_request(requests, i, session, out)
            } else {
                self.run_forwarded_request(requests, i, session, out)
            };
            if self.core.cluster.is_cluster() {
                self.core.keyspace.dbs.clear_cached_hash();
            }
            if !self.core.registries.outgoing.current_messages().is_empty() {
                out.append(self.core.registries.outgoing.current_messages());
            }
            match stop {
                None if self.core.stats.ends_turn(i) => {
                    return Progress {
                        done: i + 1,
                        stop: Stop::TurnOver,
                    };
                }
                // `spliced` holds large values that the replies reference instead of copying.
                None if out.len() > flush_at
                    || self.core.registries.outgoing.memory() > messages_max
                    || session.spliced.is_full(flush_at - out.len()) =>
                {
                    return Progress {
                        done: i + 1,
                        stop: Stop::OutputFull,
                    };
                }
                None => {}
                Some(stop @ (Stop::Paused | Stop::Fetching)) => {
                    return Progress { done: i, stop };
                }
                Some(stop) => return Progress { done: i + 1, stop },
            }
        }
        Progress {
            done: requests.len(),
            stop: Stop::Finished,
        }
    }

    /// Reads what applies to the next requests of `session`. Only a node command can change that within a batch.
    #[inline]
    fn refresh_rules(&mut self, session: &Session) {
        self.restrictions = Restrictions::of_node(self).for_session(session);
        self.reply_max = ReplyLimit::of(&self.core.params, session).bytes();
    }

    /// Caches the prefetcher's key hash for request `i`. In a cluster the key is looked up more than once, and
    /// computing its slot costs more than hashing it.
    #[inline]
    fn cache_prefetched_hash(&mut self, requests: Requests<'_>, i: usize, db: usize) {
        if let (Some(hash), Some(key)) = (
            self.prefetcher.hash(i),
            likely_key(|at| requests.args(i).get(at)),
        ) {
            self.core.keyspace.dbs.cache_hash(db, key, hash);
        }
    }

    #[inline(always)]
    #[expect(
        clippy::too_many_lines,
        reason = "the steps of one request are best read in their order"
    )]
    pub(super) fn run_request(
        &mut self,
        requests: Requests<'_>,
        i: usize,
        session: &mut Session,
        out: &mut Vec<u8>,
    ) -> Option<Stop> {
        let (args, start) = (requests.args(i), out.len());
        let (id, command) = match table::resolve_entry(args) {
            Ok(found) => found,
            Err(error) => return self.reject_unknown(requests, args, error, session, out),
        };
        // Admission uses up ASKING, which a request that waits needs again.
        let was_asking = session.is_asking;
        let request = Request {
            engine: self,
            id,
            command,
            args,
            session,
        };
        let wait = match request.admit() {
            Ok(()) if self.core.has_tier() => {
                self.await_tier((id, command, args), requests, i, session)
            }
            Ok(()) => Ok(None),
            Err(Refusal::Error(error)) if !self.is_passing(&error, command, args, session) => {
                Err(error)
            }
            Err(Refusal::Verifying) => Ok(Some(Stop::Fetching)),
            Err(_) => Ok(Some(Stop::Paused)),
        };
        match wait {
            Ok(None) => {}
            Ok(stop) => {
                session.is_asking = was_asking;
                return stop;
            }
            Err(error) if forwarded::decline(&mut self.core, &error) => return Some(Stop::Paused),
            Err(error) => {
                let core = &mut self.core;
                self.last_command = Some(id);
                reject(core, Some(id), requests, args, error, session, out);
                return stop_if_closing(core, session);
            }
        }
        self.last_command = Some(id);
        match session.transaction {
            Some(_) => self.core.consistency.observe_dataset(),
            None => self.core.consistency.observe_request(command, args),
        }
        if session.transaction.is_some() && !command.traits.contains(Traits::NEVER_QUEUED) {
            self.core.timer().interrupt_run(requests, session);
            queue(session, id, args);
            Reply::new(out, session.version).simple("QUEUED");
            apply_reply_mode(session, out, start);
            return None;
        }
        session.reply_end = start.saturating_add(self.reply_max);
        let stop = if self.core.stats.meter.can_join(id, || requests.size(i)) {
            self.execute_fast_path((id, command, args), requests, i, session, out)
        } else {
            self.execute_slow_path(id, requests, i, session, out)
        };
        if matches!(stop, Some(Stop::Fetching | Stop::Paused)) {
            session.is_asking = was_asking;
            return stop;
        }
        if audit::is_watched(&self.core, id) {
            let stage = stop.map_or(Stage::Replied(&out[start..]), |_| Stage::Blocked);
            audit::report(&self.core, (id, args), session, Context::TopLevel, stage);
        }
        if self.core.encodes_all_values {
            self.core.encode_all_values(session.db, command, args);
        }
        if !matches!(command.run, Run::Keyspace(_)) {
            self.refresh_rules(session);
            if published_kind(command).is_some() {
                self.core.check_turn_after_publishing();
            }
        }
        // The reply of a blocked request, such as a suspended transaction, is checked when it is complete.
        if stop.is_none() {
            check_reply(&mut self.core, session, out, start);
        }
        apply_reply_mode(session, out, start);
        stop.or_else(|| stop_if_closing(&mut self.core, session))
    }

    #[cold]
    fn reject_unknown(
        &mut self,
        requests: Requests<'_>,
        args: Args<'_>,
        error: CommandError,
        session: &mut Session,
        out: &mut Vec<u8>,
    ) -> Option<Stop> {
        self.last_command = None;
        if cross_protocol::is_http(args) {
            self.core.timer().interrupt_run(requests, session);
            self.cross_protocol.log(session, self.core.keyspace.now_ms);
            return Some(Stop::Closing);
        }
        reject(&mut self.core, None, requests, args, error, session, out);
        None
    }

    /// Whether a role change or the end of an import is about to lift a refusal.
    #[cold]
    fn is_passing(
        &self,
        error: &CommandError,
        command: &Command,
        args: Args<'_>,
        session: &Session,
    ) -> bool {
        should_await_role(&self.core, error)
            || self
                .slot_transfers
                .awaits_import(&self.core, error, command, args, session)
    }

    /// Runs a command that is timed with its neighbours, so it neither blocks nor is administrative. Reusing `args` is
    /// faster than building it again from `requests`. Returns a reason if the request must be retried.
    #[inline(always)]
    fn execute_fast_path(
        &mut self,
        (id, command, args): (CommandId, &'static Command, Args<'_>),
        requests: Requests<'_>,
        i: usize,
        session: &mut Session,
        out: &mut Vec<u8>,
    ) -> Option<Stop> {
        let (db, start) = (session.db, out.len());
        if self
            .core
            .execute(Caller::Client, command, args, session, out)
            == Outcome::Declined
        {
            out.truncate(start);
            return Some(self.fetch_declined(command, requests, i, session));
        }
        debug_assert!(
            self.core.pending_wait.is_none(),
            "{} blocked on the fast path",
            command.name
        );
        self.core.finish_command(db, args);
        self.core.stats.meter.join(id, i);
        let written = out.len() - start + session.spliced.len_from(start);
        if written > self.core.stats.meter.limits.reply {
            self.core
                .timer()
                .close_run_on_large_reply(requests, written, session);
        }
        if !self.core.registries.blocked.is_empty() {
            self.blocked_clients()
                .serve_blocked_after_command(requests, session);
        }
        None
    }

    /// Runs a command on the slow path, where it is timed individually. Returns why the client must wait, if it must.
    #[inline(never)]
    fn execute_slow_path(
        &mut self,
        id: CommandId,
        requests: Requests<'_>,
        i: usize,
        session: &mut Session,
        out: &mut Vec<u8>,
    ) -> Option<Stop> {
        let (args, start, db) = (requests.args(i), out.len(), session.db);
        self.core.timer().close_run(requests, session);
        self.publish_client_state(session);
        self.core.stats.resume_meter();
        if self
            .core
            .execute(Caller::Client, table::entry(id), args, session, out)
            == Outcome::Declined
        {
            out.truncate(start);
            return Some(self.fetch_declined(table::entry(id), requests, i, session));
        }
        let mut wait = self.core.pending_wait.take();
        if let Some(compound) = &self.core.compound {
            let is_transaction = matches!(compound, Compound::Transaction(_));
            wait = self.compounds().run_compound(args, session, out);
            let mut call = self.core.call(table::entry(id), args, session, out);
            finish_compound(&mut call, is_transaction);
        }
        if !self.core.cluster.is_idle() {
            if wait.is_none() {
                // The reply is about to be set aside.
                check_reply(&mut self.core, session, out, start);
            }
            wait = self
                .cluster_waiters
                .submit_cluster_changes(&mut self.core, session, out, start)
                .or(wait);
        }
        if wait.is_some() && !self.core.registries.migrating_keys.is_empty() {
            watch_migration(&mut self.core);
        }
        self.core.finish_command(db, args);
        if table::entry(id).flags.contains(Flags::ADMIN) {
            // Refresh the time and parameters: the command may have been slow, and new settings apply immediately, even
            // to its own SLOWLOG entry. Keep `ack_epoch`, which changes when the node stops waiting for replicas to
            // confirm pending writes: the earlier writes of this batch belong to the old value.
            let ack_epoch = self.core.ack_epoch();
            self.start_batch(Moment::now());
            self.core.consistency.set_ack_epoch(ack_epoch);
            self.core.authorizer().refresh_auth(session);
        }
        journal_scripts(&mut self.core);
        let written = out.len() - start + session.spliced.len_from(start);
        let blocked = self
            .core
            .timer()
            .record_single(id, requests, i, written, wait, session);
        if !self.core.registries.blocked.is_empty() {
            self.blocked_clients()
                .serve_blocked_after_command(requests, session);
        }
        block(&mut self.core, blocked?, session);
        Some(Stop::Blocked)
    }
}

#[inline]
fn stop_if_closing(core: &mut Core, session: &Session) -> Option<Stop> {
    session.closing.then(|| {
        core.remove_client(session.id());
        Stop::Closing
    })
}

/// Replies with an error instead of running the command. `id` is `None` for an unknown command.
#[cold]
fn reject(
    core: &mut Core,
    id: Option<CommandId>,
    requests: Requests<'_>,
    args: Args<'_>,
    error: CommandError,
    session: &mut Session,
    out: &mut Vec<u8>,
) {
    core.timer().interrupt_run(requests, session);
    session.is_asking &= session.transaction.is_some();
    if let Some(id) = id {
        audit::report(
            core,
            (id, args),
            session,
            Context::TopLevel,
            Stage::Rejected(&error),
        );
    }
    let error = abort_transaction(core, args, error, session);
    core.stats.rejected(id, &error);
    let start = out.len();
    Reply::new(out, session.version).error(error.text_bytes());
    apply_reply_mode(session, out, start);
}

/// Makes a later EXEC fail after a rejected request. A rejected EXEC discards the transaction.
#[cold]
fn abort_transaction(
    core: &mut Core,
    args: Args<'_>,
    error: CommandError,
    session: &mut Session,
) -> CommandError {
    if !args.is(0, "exec") {
        if let Some(transaction) = &mut session.transaction {
            transaction.aborted = true;
        }
        return error;
    }
    session.transaction = None;
    if session.watched > 0 {
        session.set_watched(0, 0);
        core.registries.watches.unwatch(session.id());
    }
    if error.is_redirection() || error.cause() == Some(Cause::Uncertain) {
        return error;
    }
    let reason = error.text_bytes();
    let reason = reason.strip_prefix(b"ERR ").unwrap_or(reason);
    CommandError::quoting("EXECABORT Transaction discarded because of: ", reason, "")
}

/// Discards the reply that starts at `start` if CLIENT REPLY OFF or SKIP is in effect.
#[inline]
pub fn apply_reply_mode(session: &mut Session, out: &mut Vec<u8>, start: usize) {
    let next = match session.replies {
        ReplyMode::On => return,
        ReplyMode::Off => ReplyMode::Off,
        ReplyMode::SkipNext => ReplyMode::SkipThis,
        ReplyMode::SkipThis => ReplyMode::On,
    };
    session.replies = next;
    session.spliced.truncate(start);
    out.truncate(start);
}

pub(super) fn queue(session: &mut Session, id: CommandId, args: Args<'_>) {
    if let Some(transaction) = &mut session.transaction {
        if table::entry(id).databases == DatabaseSpec::Selects {
            let db = args.integer(1).ok().and_then(|db| usize::try_from(db).ok());
            transaction.db = db.or(transaction.db);
        }
        let request = OwnedRequest::copy(args);
        transaction.memory += request.memory();
        transaction.queued.push(Queued { id, request });
    }
}
