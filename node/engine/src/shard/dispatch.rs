//! The request loop: checks each request of a batch, runs or queues it, and propagates its changes.
//!
//! A compound is a transaction or script. A run is a series of fast commands that are timed together.

use std::time::Instant;

use almandine_catalog::channels::Kind;
use almandine_catalog::databases::DatabaseSpec;
use almandine_catalog::{Args, CommandError, CommandId, Flags, OwnedRequest, Traits};
use almandine_cluster::frame::Publish;
use almandine_protocol::{Reply, peek_argument};

use super::consistency::waits_for_writes;
use super::executor::{execute_monitored, finish_compound};
use super::prefetch::{likely_hash, likely_key};
use super::requests::{Progress, Requests, Stop};

use super::{Shard, cross_protocol};
use crate::clients::session::{Queued, ReplyMode, Session};
use crate::commands::{Command, settings, table};
use crate::process::moment::Moment;
use crate::registries::Delivery;
use crate::scripting::Compound;

/// A batch pauses to send its replies once they exceed this size.
const REPLY_FLUSH_BYTES: usize = 1 << 20;
/// Flags of the requests that wait while writes are paused.
const MAY_WRITE: Flags = Flags::WRITE.union(Flags::MAY_REPLICATE);

impl Shard {
    /// Prefetches the first key in each of several clients' read buffers, assuming database 0. A wrong guess only
    /// wastes a prefetch.
    pub fn prefetch_first_keys<'b>(&self, bytes: impl Iterator<Item = &'b [u8]>) {
        self.dbs[0].prefetch(bytes.filter_map(|bytes| likely_key(|at| peek_argument(bytes, at))));
    }

    /// Starts prefetching the keys of the requests from index `first`. The earlier it is called, the less
    /// [`Shard::run`] stalls.
    #[inline]
    pub fn prefetch(&mut self, requests: Requests<'_>, first: usize, session: &Session) {
        self.prefetcher.start(
            &self.dbs[session.db],
            first..requests.len(),
            likely_hash(requests),
        );
    }

    /// Runs the second stage of [`Shard::prefetch`]. Best called about 100 ns later.
    #[inline]
    pub fn prefetch_more(&mut self, session: &Session) {
        self.prefetcher
            .prefetch_first_buckets(&self.dbs[session.db]);
    }

    /// Runs the requests from index `first` and appends their replies to `out`. Call [`Shard::prefetch`] first, and
    /// [`Shard::start_batch`] with the time that corresponds to `at`.
    pub fn run(
        &mut self,
        at: Instant,
        requests: Requests<'_>,
        first: usize,
        session: &mut Session,
        out: &mut Vec<u8>,
    ) -> Progress {
        self.authorizer().refresh_auth(session);
        if self.params.maxmemory > 0 {
            // Replies take memory too, so even reads can make eviction necessary.
            self.check_maxmemory();
        }
        self.dbs.set_updates_lru_lfu(!session.no_touch);
        if session.subscriptions > 0 && self.cluster.is_cluster() {
            self.refresh_subscription_count(session);
        }
        self.stats
            .meter
            .start_batch(at, first, requests.buffer.len());
        self.registries
            .outgoing
            .set_current_client(Some(session.id()));
        let before = out.len();
        let progress = self.run_all(requests, first, session, out);
        let bytes = requests.buffer.len() + out.len() - before;
        self.prefetcher.record_batch(progress.done - first, bytes);
        if !self.registries.tracking.is_empty() {
            self.flush_tracking();
            out.append(self.registries.outgoing.current_messages());
        }
        self.registries.outgoing.set_current_client(None);
        self.timer().close_run(requests, session);
        self.stats.meter.finish_batch();
        if progress.done > first {
            // A loading node has no role yet, but ROLE, HELLO and INFO report it as a primary. A client that takes the
            // node for a primary expects linearizable reads, and is disconnected if the node becomes a replica.
            let has_no_role = !self.is_serving() && !self.role.is_replica();
            session.has_seen_primary |= self.consistency.is_durable_primary || has_no_role;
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
        let flush_at = out.len() + REPLY_FLUSH_BYTES;
        for i in first..requests.len() {
            self.prefetcher
                .advance(&self.dbs[session.db], i, likely_hash(requests));
            if self.cluster.is_cluster() {
                self.cache_prefetched_hash(requests, i);
            }
            let stop = self.run_request(requests, i, session, out);
            if self.cluster.is_cluster() {
                self.dbs.clear_cached_hash(0);
            }
            if !self.registries.outgoing.current_messages().is_empty() {
                out.append(self.registries.outgoing.current_messages());
            }
            match stop {
                // `spliced` holds large values that the replies reference instead of copying.
                None if out.len() > flush_at || !session.spliced.is_empty() => {
                    return Progress {
                        done: i + 1,
                        stop: Stop::OutputFull,
                    };
                }
                None => {}
                Some(Stop::Paused) => {
                    return Progress {
                        done: i,
                        stop: Stop::Paused,
                    };
                }
                Some(stop) => return Progress { done: i + 1, stop },
            }
        }
        Progress {
            done: requests.len(),
            stop: Stop::Finished,
        }
    }

    /// Caches the prefetcher's key hash for request `i`. In a cluster the key is looked up more than once, and
    /// computing its slot costs more than hashing it.
    #[inline]
    fn cache_prefetched_hash(&mut self, requests: Requests<'_>, i: usize) {
        if let (Some(hash), Some(key)) = (
            self.prefetcher.hash(i),
            likely_key(|at| requests.args(i).get(at)),
        ) {
            self.dbs.cache_hash(0, key, hash);
        }
    }

    fn run_request(
        &mut self,
        requests: Requests<'_>,
        i: usize,
        session: &mut Session,
        out: &mut Vec<u8>,
    ) -> Option<Stop> {
        let (args, start) = (requests.args(i), out.len());
        let (id, command) = match table::resolve_entry(args) {
            Ok(found) => found,
            Err(_) if cross_protocol::is_http(args) => {
                self.last_command = None;
                self.timer().interrupt_run(requests, session);
                self.cross_protocol.log(session, self.now_ms);
                return Some(Stop::Closing);
            }
            Err(error) => {
                self.last_command = None;
                self.reject(None, requests, args, error, session, out);
                return None;
            }
        };
        if let Err(error) = self.admit((id, command), args, session) {
            if self.should_await_role(&error) || self.awaits_import(&error, command, args) {
                return Some(Stop::Paused);
            }
            self.last_command = Some(id);
            self.reject(Some(id), requests, args, error, session, out);
            return self.stop_if_closing(session);
        }
        if self.is_paused(command, args, session) {
            return Some(Stop::Paused);
        }
        self.last_command = Some(id);
        self.consistency
            .observe(waits_for_writes(command) || session.transaction.is_some());
        if session.transaction.is_some() && !command.traits.contains(Traits::NEVER_QUEUED) {
            self.timer().interrupt_run(requests, session);
            queue(session, id, args);
            Reply::new(out, session.version).simple("QUEUED");
            self.apply_reply_mode(session, out, start);
            return None;
        }
        let is_blocked = if self.stats.meter.can_join(id, || requests.size(i)) {
            // Fast path: the command joins the current run, so it neither blocks nor is administrative. Reusing `args`
            // is faster than building it again from `requests`.
            let db = session.db;
            execute_monitored(&mut self.call(command, args, session, out));
            debug_assert!(
                self.pending_wait.is_none(),
                "{} blocked on the fast path",
                command.name
            );
            self.finish_command(db, args);
            self.stats.meter.join(id, i);
            let written = out.len() - start + session.spliced.len_from(start);
            if written > self.stats.meter.limits.reply {
                self.timer()
                    .close_run_on_large_reply(requests, written, session);
            }
            if !self.registries.blocked.is_empty() {
                self.serve_blocked_after_command(requests, session);
            }
            false
        } else {
            self.execute_slow_path(id, requests, i, session, out)
        };
        self.apply_reply_mode(session, out, start);
        match is_blocked {
            true => Some(Stop::Blocked),
            false => self.stop_if_closing(session),
        }
    }

    #[inline]
    fn stop_if_closing(&mut self, session: &Session) -> Option<Stop> {
        session.closing.then(|| {
            self.remove_client(session.id());
            Stop::Closing
        })
    }

    /// Replies with an error instead of running the command. `id` is `None` for an unknown command.
    #[cold]
    fn reject(
        &mut self,
        id: Option<CommandId>,
        requests: Requests<'_>,
        args: Args<'_>,
        error: CommandError,
        session: &mut Session,
        out: &mut Vec<u8>,
    ) {
        self.timer().interrupt_run(requests, session);
        session.is_asking &= session.transaction.is_some();
        let error = self.abort_transaction(args, error, session);
        self.stats.rejected(id, &error);
        let start = out.len();
        Reply::new(out, session.version).error(error.text_bytes());
        self.apply_reply_mode(session, out, start);
    }

    /// Makes a later EXEC fail after a rejected request. A rejected EXEC discards the transaction.
    #[cold]
    fn abort_transaction(
        &mut self,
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
            self.registries.watches.unwatch(session.id());
        }
        if error.is_redirection() {
            return error;
        }
        let reason = error.text_bytes();
        let reason = reason.strip_prefix(b"ERR ").unwrap_or(reason);
        CommandError::quoting("EXECABORT Transaction discarded because of: ", reason, "")
    }

    fn is_paused(&mut self, command: &Command, args: Args<'_>, session: &Session) -> bool {
        let pause = &self.node.pause;
        pause.blocks(self.now_ms, || {
            self.has_any_flag(command, args, session, MAY_WRITE)
                || settings::changes_library(command, args)
        }) || std::mem::take(&mut self.eviction.delays_request)
            || (self.slot_transfers.is_running()
                && self.waits_for_migration(command, args, session))
            || (self.may_have_busy_keys() && self.must_wait_for_keys(command, args, session))
            || (self.cluster.is_cluster() && self.waits_for_pubsub_queues(command, args, session))
    }

    /// Whether a request must wait because it could publish and the pub/sub queues to other nodes are full. Scripts
    /// wait only if their client has published before.
    #[inline]
    fn waits_for_pubsub_queues(
        &self,
        command: &Command,
        args: Args<'_>,
        session: &Session,
    ) -> bool {
        (session.has_published || command.flags.contains(Flags::PUBSUB))
            && self
                .node
                .cluster
                .as_ref()
                .is_some_and(|cluster| cluster.relay.is_full())
            && self.has_any_flag(
                command,
                args,
                session,
                Flags::MAY_REPLICATE | Flags::SCRIPT_RUNNER,
            )
    }

    /// Runs a command on the slow path, where it is timed individually. Returns whether the client is now blocked.
    #[inline(never)]
    fn execute_slow_path(
        &mut self,
        id: CommandId,
        requests: Requests<'_>,
        i: usize,
        session: &mut Session,
        out: &mut Vec<u8>,
    ) -> bool {
        let (args, start, db) = (requests.args(i), out.len(), session.db);
        self.timer().close_run(requests, session);
        self.publish_client_state(session);
        self.stats.resume_meter();
        execute_monitored(&mut self.call(table::entry(id), args, session, out));
        let mut wait = self.pending_wait.take();
        if let Some(compound) = &self.compound {
            let is_transaction = matches!(compound, Compound::Transaction(_));
            wait = self.run_compound(args, session, out);
            let mut call = self.call(table::entry(id), args, session, out);
            finish_compound(&mut call, is_transaction);
        }
        if !self.cluster.is_idle() {
            wait = self.submit_cluster_changes(session, out, start).or(wait);
        }
        if wait.is_some() && !self.registries.migrations.is_empty() {
            self.watch_migration();
        }
        self.finish_command(db, args);
        if table::entry(id).flags.contains(Flags::ADMIN) {
            // Refresh the time and parameters: the command may have been slow, and new settings apply immediately, even
            // to its own SLOWLOG entry. Keep `ack_epoch`, which changes when the node stops waiting for replicas to
            // confirm pending writes: the earlier writes of this batch belong to the old value.
            let ack_epoch = self.ack_epoch();
            self.start_batch(Moment::now());
            self.consistency.set_ack_epoch(ack_epoch);
            self.authorizer().refresh_auth(session);
        }
        self.journal_scripts();
        let written = out.len() - start + session.spliced.len_from(start);
        let blocked = self
            .timer()
            .record_single(id, requests, i, written, wait, session);
        if !self.registries.blocked.is_empty() {
            self.serve_blocked_after_command(requests, session);
        }
        let Some(blocked) = blocked else { return false };
        self.block(blocked, session);
        true
    }

    /// Propagates a command's changes, including lazily expired keys, to the write buffer, watchers and subscribers.
    pub(super) fn finish_command(&mut self, db: usize, args: Args<'_>) {
        self.record_expired();
        if self.changes.is_unchanged() {
            return;
        }
        self.changes.finish_command(db, args);
        if !self.changes.is_unchanged() {
            self.notify_changes();
        }
    }

    /// Delivers the events collected in [`super::Changes`] to WATCH, client tracking and keyspace notifications.
    pub(super) fn notify_changes(&mut self) {
        self.registries
            .signal_touched_keys(&mut self.changes, &self.dbs, &self.node.clients);
        for notification in self.changes.take_notifications() {
            let (pubsub, outgoing) = (
                self.registries.pubsub.borrow(),
                &mut self.registries.outgoing,
            );
            notification.publish(self.changes.classes, &mut |channel, message| {
                pubsub.publish(Kind::Channel, channel, message, &mut |client, bytes| {
                    outgoing.push(client, bytes)
                });
            });
        }
    }

    /// Discards the reply that starts at `start` if CLIENT REPLY OFF or SKIP is in effect.
    #[inline]
    pub(crate) fn apply_reply_mode(&self, session: &mut Session, out: &mut Vec<u8>, start: usize) {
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

    /// Trims the tracking table and sends broadcast invalidations at the end of a batch.
    #[cold]
    fn flush_tracking(&mut self) {
        let (clients, outgoing) = (&self.node.clients, &mut self.registries.outgoing);
        let max_keys = self.params.tracking_table_max_keys;
        self.registries
            .tracking
            .evict_to_limit(max_keys, clients, outgoing);
        let accounts = &self.node.accounts;
        self.registries
            .tracking
            .broadcast(accounts, clients, outgoing);
    }

    /// Takes the pending output for other connections.
    pub fn take_deliveries(&mut self) -> Vec<Delivery> {
        if !self.registries.tracking.is_empty() {
            self.flush_tracking();
        }
        match self.has_suspended_script() && self.consistency.is_durable_primary {
            // With `ack-mode durable`, messages are sent only once the replicas have the preceding writes. Those of a
            // suspended script are not in the journal yet, so its messages stay queued until it ends.
            true => self.registries.outgoing.take_replies(),
            false => self.registries.outgoing.take(),
        }
    }

    /// Takes the messages for other nodes. On a durable primary, those of a suspended script stay until it ends.
    #[inline]
    pub fn take_broadcasts(&mut self) -> Vec<Publish> {
        match self.has_suspended_script() && self.consistency.is_durable_primary {
            true => Vec::new(),
            false => self.registries.outgoing.take_broadcasts(),
        }
    }
}

fn queue(session: &mut Session, id: CommandId, args: Args<'_>) {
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
