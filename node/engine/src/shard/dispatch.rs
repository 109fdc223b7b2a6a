//! The request loop: admits each request of a batch, runs or queues it, and propagates its changes.

use std::time::Instant;

use almandine_catalog::channels::Kind;
use almandine_catalog::databases::DatabaseSpec;
use almandine_catalog::{Args, CommandId, Fault, Flags, OwnedRequest, Traits};
use almandine_cluster::frame::Publish;
use almandine_protocol::{Reply, peek_argument};

use super::admission::has_any;
use super::admission::may_write;
use super::ahead::likely_key;
use super::consistency::follows_writes;
use super::executor::{conclude_program, execute_in_sight};
use super::requests::{Progress, Requests, Stop};

use super::{Shard, foreign};
use crate::clients::session::{Queued, Replies, Session};
use crate::commands::{Command, table};
use crate::others::Parcel;
use crate::process::moment::Moment;
use crate::scripting::Program;

/// A batch pauses to send its replies once they exceed this size.
const REPLIES_PER_TURN: usize = 1 << 20;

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
        self.ahead.begin(&self.dbs[session.db], requests, first);
    }

    /// Runs the second stage of [`Shard::prefetch`]. Best called about 100 ns later.
    #[inline]
    pub fn prefetch_more(&mut self, session: &Session) {
        self.ahead.go_on(&self.dbs[session.db]);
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
        self.authorizer().look_at_login(session);
        self.dbs.set_touches(!session.no_touch);
        if session.subscriptions > 0 && self.cluster.shows_slots() {
            self.look_at_subscriptions(session);
        }
        self.stats.meter.begin(at, first, requests.buffer.len());
        self.others.outgoing.begin(Some(session.id()));
        let before = out.len();
        let progress = self.run_all(requests, first, session, out);
        let bytes = requests.buffer.len() + out.len() - before;
        self.ahead.learn(progress.done - first, bytes);
        if !self.others.tracking.is_empty() {
            self.tell_trackers();
            out.append(self.others.outgoing.own());
        }
        self.others.outgoing.begin(None);
        self.timer().close_run(requests, session);
        self.stats.meter.end();
        if progress.done > first {
            // A node that loads its files has no role yet, and ROLE, HELLO and INFO call it a primary.
            let has_no_role = !self.is_serving() && !self.role.is_replica();
            session.has_seen_primary |= self.consistency.is_durable_primary || has_no_role;
            self.show(session);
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
        let full = out.len() + REPLIES_PER_TURN;
        for i in first..requests.len() {
            if !self.partition.has_all_slots() && self.stops_before(requests.args(i), session) {
                return Progress {
                    done: i,
                    stop: Stop::Elsewhere,
                };
            }
            self.ahead.look(&self.dbs[session.db], requests, i);
            if self.cluster.shows_slots() {
                self.hint_hash(requests, i);
            }
            let stop = self.request(requests, i, session, out);
            if self.cluster.shows_slots() {
                self.dbs.forget_hash(0);
            }
            if !self.others.outgoing.own().is_empty() {
                out.append(self.others.outgoing.own());
            }
            match stop {
                None if out.len() > full || !session.attached.is_empty() => {
                    return Progress {
                        done: i + 1,
                        stop: Stop::Full,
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
    fn hint_hash(&mut self, requests: Requests<'_>, i: usize) {
        if let (Some(hash), Some(key)) = (
            self.ahead.hash(i),
            likely_key(|at| requests.args(i).get(at)),
        ) {
            self.dbs.remember_hash(0, key, hash);
        }
    }

    fn request(
        &mut self,
        requests: Requests<'_>,
        i: usize,
        session: &mut Session,
        out: &mut Vec<u8>,
    ) -> Option<Stop> {
        let (args, start) = (requests.args(i), out.len());
        let (id, command) = match table::resolve_entry(args) {
            Ok(found) => found,
            Err(_) if foreign::is_http(args) => {
                self.last = None;
                self.timer().interrupt_run(requests, session);
                self.foreign.note(session, self.now_ms);
                return Some(Stop::Closing);
            }
            Err(fault) => {
                self.last = None;
                self.refuse(None, requests, args, fault, session, out);
                return None;
            }
        };
        if let Err(fault) = self.admit((id, command), args, session) {
            if self.will_lead_soon(&fault) {
                return Some(Stop::Paused);
            }
            self.last = Some(id);
            self.refuse(Some(id), requests, args, fault, session, out);
            return self.stop_if_closing(session);
        }
        if self.is_paused(command, args, session) {
            return Some(Stop::Paused);
        }
        self.last = Some(id);
        self.consistency
            .observe(follows_writes(command) || session.transaction.is_some());
        if session.transaction.is_some() && !command.traits.contains(Traits::NEVER_QUEUED) {
            self.timer().interrupt_run(requests, session);
            queue(session, id, args);
            Reply::new(out, session.version).simple("QUEUED");
            self.silence(session, out, start);
            return None;
        }
        let is_blocked = if self.stats.meter.joins(id, || requests.size(i)) {
            // Fast path: the command neither blocks nor is administrative. `args` is reused as it is, because
            // rebuilding it right before the call would stall the CPU.
            let db = session.db;
            execute_in_sight(&mut self.call(command, args, session, out));
            debug_assert!(self.waiting.is_none(), "{} waits", command.name);
            self.settle(db, args);
            self.stats.meter.join(id, i);
            let written = out.len() - start + session.attached.len_from(start);
            if written > self.stats.meter.limits.reply {
                self.timer().close_large(requests, written, session);
            }
            if !self.others.blocked.is_empty() {
                self.serve_after(requests, session);
            }
            false
        } else {
            self.execute_alone(id, requests, i, session, out)
        };
        self.silence(session, out, start);
        match is_blocked {
            true => Some(Stop::Blocked),
            false => self.stop_if_closing(session),
        }
    }

    #[inline]
    fn stop_if_closing(&mut self, session: &Session) -> Option<Stop> {
        session.closing.then(|| {
            self.forget(session.id());
            Stop::Closing
        })
    }

    /// Replies with an error instead of running the command. `id` is `None` for an unknown command.
    #[cold]
    fn refuse(
        &mut self,
        id: Option<CommandId>,
        requests: Requests<'_>,
        args: Args<'_>,
        fault: Fault,
        session: &mut Session,
        out: &mut Vec<u8>,
    ) {
        self.timer().interrupt_run(requests, session);
        session.is_asking &= session.transaction.is_some();
        let fault = self.spoil_transaction(args, fault, session);
        self.stats.rejected(id, &fault);
        let start = out.len();
        Reply::new(out, session.version).error(fault.text_bytes());
        self.silence(session, out, start);
    }

    /// Makes a later EXEC fail after a rejected request. A rejected EXEC discards the transaction.
    #[cold]
    fn spoil_transaction(&mut self, args: Args<'_>, fault: Fault, session: &mut Session) -> Fault {
        if !args.is(0, "exec") {
            if let Some(transaction) = &mut session.transaction {
                transaction.aborted = true;
            }
            return fault;
        }
        session.transaction = None;
        if session.watched > 0 {
            session.watched = 0;
            session.client.profile().watched = 0;
            self.others.watches.unwatch(session.id());
        }
        if fault.is_redirection() {
            return fault;
        }
        let reason = fault.text_bytes();
        let reason = reason.strip_prefix(b"ERR ").unwrap_or(reason);
        Fault::quoting("EXECABORT Transaction discarded because of: ", reason, "")
    }

    fn is_paused(&mut self, command: &Command, args: Args<'_>, session: &Session) -> bool {
        let pause = &self.node.pause;
        pause.stops(self.now_ms, || may_write(command, session))
            || std::mem::take(&mut self.eviction.holds_request)
            || (self.holds_keys() && self.must_wait(command, args, session))
            || (self.cluster.shows_slots() && self.waits_for_relay(command, session))
    }

    /// Whether a request may publish while the queues to other nodes are full. Scripts wait only if their client has published before.
    #[inline]
    fn waits_for_relay(&self, command: &Command, session: &Session) -> bool {
        (session.has_published || command.flags.contains(Flags::PUBSUB))
            && self
                .node
                .cluster
                .as_ref()
                .is_some_and(|cluster| cluster.relay.is_full())
            && has_any(command, session, Flags::MAY_REPLICATE)
    }

    /// Runs a command on the slow path, where it is timed individually. Returns whether the client is now blocked.
    #[inline(never)]
    fn execute_alone(
        &mut self,
        id: CommandId,
        requests: Requests<'_>,
        i: usize,
        session: &mut Session,
        out: &mut Vec<u8>,
    ) -> bool {
        let (args, start, db) = (requests.args(i), out.len(), session.db);
        self.timer().close_run(requests, session);
        self.show(session);
        self.stats.resume_meter();
        execute_in_sight(&mut self.call(table::entry(id), args, session, out));
        let mut wait = self.waiting.take();
        if let Some(program) = &self.program {
            let is_transaction = matches!(program, Program::Transaction(_));
            wait = self.run_program(args, session, out);
            let mut call = self.call(table::entry(id), args, session, out);
            conclude_program(&mut call, is_transaction);
        }
        if !self.cluster.is_idle() {
            wait = self
                .begin_cluster_requests(id, session, out, start)
                .or(wait);
        }
        if wait.is_some() && !self.others.migrations.is_empty() {
            self.watch_migration();
        }
        self.settle(db, args);
        if table::entry(id).flags.contains(Flags::ADMIN) {
            // Refresh the time and parameters: the command may have been slow, and new settings apply immediately, even
            // to its own log entry. The earlier requests of the batch still belong to the acknowledgement epoch in
            // which they ran.
            let ack_epoch = self.ack_epoch();
            self.begin(Moment::now());
            self.consistency.set_ack_epoch(ack_epoch);
            self.authorizer().look_at_login(session);
        }
        let written = out.len() - start + session.attached.len_from(start);
        let waiting = self
            .timer()
            .measure_alone(id, requests, i, written, wait, session);
        if !self.others.blocked.is_empty() {
            self.serve_after(requests, session);
        }
        let Some(waiting) = waiting else { return false };
        self.block(waiting, session);
        true
    }

    /// Propagates a command's changes, including lazily expired keys, to the write buffer, watchers and subscribers.
    pub(super) fn settle(&mut self, db: usize, args: Args<'_>) {
        self.note_expired();
        if self.changes.is_quiet() {
            return;
        }
        self.changes.settle(db, args);
        if !self.changes.is_quiet() {
            self.tell();
        }
    }

    /// Delivers the events collected in [`super::Changes`] to WATCH, client tracking and keyspace notifications.
    pub(super) fn tell(&mut self) {
        for (db, key) in self.changes.touched.drain(..) {
            self.others
                .tracking
                .changed(&key, &self.node.clients, &mut self.others.outgoing);
            self.others.watches.touch(db, key);
        }
        for notification in self.changes.take_notifications() {
            let (pubsub, outgoing) = (self.others.pubsub.borrow(), &mut self.others.outgoing);
            notification.publish(self.changes.classes, &mut |channel, message| {
                pubsub.publish(Kind::Channel, channel, message, &mut |client, bytes| {
                    outgoing.push(client, bytes)
                });
            });
        }
    }

    /// Discards the reply that starts at `start` if CLIENT REPLY OFF or SKIP is in effect.
    #[inline]
    pub(crate) fn silence(&self, session: &mut Session, out: &mut Vec<u8>, start: usize) {
        let next = match session.replies {
            Replies::On => return,
            Replies::Off => Replies::Off,
            Replies::SkipNext => Replies::SkipThis,
            Replies::SkipThis => Replies::On,
        };
        session.replies = next;
        session.attached.truncate(start);
        out.truncate(start);
    }

    /// Trims the tracking table and sends broadcast invalidations at the end of a batch.
    #[cold]
    fn tell_trackers(&mut self) {
        let (clients, outgoing) = (&self.node.clients, &mut self.others.outgoing);
        let most = self.params.tracking_table_max_keys;
        self.others.tracking.forget_beyond(most, clients, outgoing);
        let accounts = &self.node.accounts;
        self.others.tracking.broadcast(accounts, clients, outgoing);
    }

    /// Takes the pending output for other connections.
    pub fn take_parcels(&mut self) -> Vec<Parcel> {
        if !self.others.tracking.is_empty() {
            self.tell_trackers();
        }
        match self.is_busy() && self.consistency.is_durable_primary {
            // The writes of a suspended script are not in the journal yet, so its messages have nothing to wait for.
            true => self.others.outgoing.take_replies(),
            false => self.others.outgoing.take(),
        }
    }

    /// Takes the messages for other nodes. On a durable primary, those of a suspended script stay until it ends.
    #[inline]
    pub fn take_broadcasts(&mut self) -> Vec<Publish> {
        match self.is_busy() && self.consistency.is_durable_primary {
            true => Vec::new(),
            false => self.others.outgoing.take_broadcasts(),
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
