//! The state that every command and every component of the [`Engine`](super::Engine) works on.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::cluster::publish_queue::Publish;
use almandine_catalog::CommandError;
use almandine_catalog::channels;
use almandine_catalog::events::Class;
use almandine_catalog::params::Params;
use almandine_catalog::{Args, Flags, OwnedRequest};
use almandine_datatypes::Origin;
use almandine_protocol::Reply;
use almandine_resources::moment::{now_ms, steady_ms};
use almandine_storage::Disposal;

use super::Keyspace;
use super::checks::consistency::{Consistency, record_loaded_writes};
use super::checks::own_writes::permit_for_buffer;
use super::checks::recent_writes::add_written_keys;
use super::keyspace::{KeyRequest, replace_reply};
use super::memory::client_eviction::charge_receivers;
use super::memory::compression::{self, Compression};
use super::memory::tier::pressure::TierPressure;
use super::memory::tier::spilling;
use super::replication::journal_writer::JournalWriter;
use super::requests::command_feeds;
use super::requests::compound::SuspendedExecution;
use super::requests::forwarded::Forwarding;
use super::snapshot::Snapshot;
use crate::clients::session::{Session, TrackingMode};
use crate::cluster::ClusterState;
use crate::commands::{Command, CommandResult, NodeCall, Run, Services, table, unreadable};
use crate::node::Node;
use crate::node::role_state::RoleState;
use crate::process::scheduler::{Priority, Scheduler, TimeSlice, Work};
use crate::registries::pubsub::Subscriptions;
use crate::registries::wait::Wait;
use crate::registries::{ClientRegistries, Delivery, KeyChange};
use crate::scripting::{Compound, Scripting};
use crate::stats::Stats;

pub struct Core {
    pub(super) node: Arc<Node>,
    pub keyspace: Keyspace,
    pub(super) phase: Phase,
    pub(super) snapshot: Option<Snapshot>,
    scheduler: Scheduler,
    pub(super) tier: TierPressure,
    pub(super) compression: Compression,
    pub(super) writer: JournalWriter,
    pub(super) forwarding: Forwarding,
    pub(super) suspended: Option<Box<SuspendedExecution>>,

    // Fixed for the duration of a batch.
    pub(super) steady_ms: i64,
    pub(super) params: Arc<Params>,
    pub(super) cluster: ClusterState,
    pub(super) role: RoleState,
    pub(super) consistency: Consistency,
    has_tier: bool,
    /// Whether a setting for tests compresses or spills values after each command.
    pub(super) encodes_all_values: bool,

    // Lent to node commands.
    pub(super) registries: ClientRegistries,
    pub(super) scripting: Scripting,
    pub(super) stats: Stats,
    pub(super) pending_wait: Option<Wait>,
    pub(super) compound: Option<Compound>,
}

/// Whether the dataset is available to clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// Loading from disk; clients get `-LOADING`.
    Loading,
    /// Emptied for a full resync; clients get `-LOADING`.
    Emptied,
    /// Serving requests.
    Serving,
}

/// What runs a command. This decides whether it may block, and how MONITOR shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Caller {
    Client,
    Transaction,
    Script,
    /// The retry of a blocked command, a replay, or the node itself.
    Internal,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Succeeded,
    Failed,
    /// The command has had no effect, and must run again after a read from the tier. Only a client's own request can.
    Declined,
}

impl Core {
    pub(super) fn new(node: Arc<Node>, pubsub: Rc<RefCell<Subscriptions>>, seed: u64) -> Self {
        let params = node.params();
        let (mut dbs, owner) = (node.empty_databases(seed), Arc::clone(&node));
        dbs.set_disposal(Disposal::new(move |value, bytes| {
            owner.lazyfree.discard_value(value, bytes)
        }));
        Core {
            keyspace: Keyspace::new(dbs, &params, seed),
            phase: Phase::Serving,
            snapshot: None,
            scheduler: Scheduler::default(),
            writer: JournalWriter::new(permit_for_buffer()),
            suspended: None,
            steady_ms: steady_ms(),
            forwarding: Forwarding::new(&node),
            cluster: ClusterState::new(node.cluster.as_ref(), node.mode().is_cluster()),
            role: RoleState::default(),
            consistency: Consistency::default(),
            has_tier: node.tier.is_some(),
            encodes_all_values: params.encodes_all_values(),
            tier: TierPressure::default(),
            compression: Compression::default(),
            registries: ClientRegistries::with_subscriptions(pubsub),
            scripting: Scripting::new(params.redis_version),
            stats: Stats::new(&params, table::index()),
            pending_wait: None,
            compound: None,
            params,
            node,
        }
    }

    #[inline]
    pub(super) fn call<'b>(
        &'b mut self,
        command: &'static Command,
        args: Args<'b>,
        session: &'b mut Session,
        out: &'b mut Vec<u8>,
    ) -> NodeCall<'b> {
        NodeCall {
            command,
            args,
            reply: Reply::new(out, session.version),
            dbs: &mut self.keyspace.dbs,
            db: session.db,
            changes: &mut self.keyspace.changes,
            thresholds: &self.keyspace.thresholds,
            now_ms: self.keyspace.now_ms,
            rng: &mut self.keyspace.rng,
            waiting: &mut self.pending_wait,
            compound: &mut self.compound,
            scripting: &mut self.scripting,
            in_exec: false,
            origin: self.keyspace.origin,
            role: &self.role,
            session,
            services: Services::new(&self.node),
            params: &self.params,
            registries: &mut self.registries,
            cluster: &mut self.cluster,
            stats: &mut self.stats,
        }
    }

    /// Runs an admitted command. The caller then finishes it.
    #[inline(always)]
    pub(super) fn execute(
        &mut self,
        caller: Caller,
        command: &'static Command,
        args: Args<'_>,
        session: &mut Session,
        out: &mut Vec<u8>,
    ) -> Outcome {
        // A client's own request has cold keys only if it has waited for them.
        if self.has_tier && (caller != Caller::Client || !session.cold_reads.is_empty()) {
            return self.execute_with_tier(caller, command, args, session, out);
        }
        let outcome = self.execute_warm(caller, command, args, session, out);
        if self.has_tier && session.parts.is_used() {
            self.release_parts(command, args, session);
        }
        outcome
    }

    #[inline(always)]
    pub(super) fn execute_warm(
        &mut self,
        caller: Caller,
        command: &'static Command,
        args: Args<'_>,
        session: &mut Session,
        out: &mut Vec<u8>,
    ) -> Outcome {
        let in_exec = matches!(caller, Caller::Transaction | Caller::Script);
        let result = if let Run::Keyspace(handler) = command.run {
            let request = KeyRequest {
                command,
                args,
                large_request: session.large_request.as_ref(),
                db: session.db,
                reply: Reply::new(out, session.version).limited_to(session.reply_end),
                spliced: &mut session.spliced,
                parts: &mut session.parts,
                cursors: session.cursors,
            };
            let memory = Services::new(&self.node).memory(&self.stats);
            self.keyspace
                .execute(handler, request, &self.params, memory)
        } else {
            let call = self.call(command, args, session, out);
            let reply = call.reply.limited_to(call.session.reply_end);
            run_node_handler(&mut NodeCall {
                in_exec,
                reply,
                ..call
            })
        };
        if let Err(error) = &result {
            if session.parts.is_declined() {
                return Outcome::Declined;
            }
            self.stats.failed(command.name, error.code());
        }
        if session.tracking != TrackingMode::Off || self.has_monitors() {
            let call = self.call(command, args, session, out);
            command_feeds::report(&mut NodeCall { in_exec, ..call }, caller);
        }
        result.map_or(Outcome::Failed, |()| Outcome::Succeeded)
    }

    /// Runs a command that is not in the command table and changes no key. An error is written as the reply.
    pub fn run_unlisted(
        &mut self,
        command: &'static Command,
        args: Args<'_>,
        session: &mut Session,
        out: &mut Vec<u8>,
        handler: impl FnOnce(&mut NodeCall<'_>) -> CommandResult,
    ) {
        let start = out.len();
        let mut call = self.call(command, args, session, out);
        if let Err(error) = handler(&mut call) {
            call.reply.rewind(start);
            call.reply.error(error.text_bytes());
            self.count_error(&error);
        }
        self.stats.commands.count_other();
    }

    /// Counts an error reply for INFO errorstats.
    pub fn count_error(&mut self, error: &CommandError) {
        self.stats.errors.count(error.code());
    }

    /// Queues a message for this node's subscribers of `channel`.
    pub fn publish_locally(&mut self, channel: &[u8], message: &[u8]) {
        self.registries
            .publish(channels::Kind::Channel, channel, message);
    }

    pub fn start_slice(&mut self, work: Work, priority: Priority) -> TimeSlice {
        self.scheduler.start(work, priority, self.stats.now())
    }

    /// Whether a slice has used up its time. First updates the indexes for its changes, which can cost more than those.
    pub(super) fn is_over(&mut self, slice: &TimeSlice) -> bool {
        if self.registries.has_indexes() {
            self.record_expired();
            self.notify_changes();
        }
        self.stats.now() >= slice.deadline
    }

    /// See [`Scheduler::end`].
    pub fn end_slice(&mut self, slice: &TimeSlice, continues: bool) -> Duration {
        self.scheduler.end(slice, continues, self.stats.now())
    }

    #[inline]
    pub(super) fn has_tier(&self) -> bool {
        self.has_tier
    }

    pub(super) fn configure_storage_of_values(&mut self) {
        self.encodes_all_values = self.params.encodes_all_values();
        let setting = self.params.value_compression;
        self.keyspace.dbs.set_compression(setting);
    }

    /// Implements `value-compression always` and `tier-spill-all`, after a command.
    #[cold]
    pub(super) fn encode_all_values(&mut self, db: usize, command: &Command, args: Args<'_>) {
        if self.params.compresses_all_values() {
            compression::compress_all(self, db, command, args);
        }
        if self.params.tier_spill_all {
            spilling::spill_all(self, db, command, args);
        }
    }

    /// Passes a command's changes, including lazily expired keys, to the write buffer and the observers.
    #[inline]
    pub(super) fn finish_command(&mut self, db: usize, args: Args<'_>) {
        if self.keyspace.finish_command(db, args) {
            self.notify_changes();
        }
        self.keyspace.count_expired(&mut self.stats);
    }

    /// Records the keys and fields that have expired outside a command.
    pub(super) fn record_expired(&mut self) {
        self.keyspace.changes.record_expired(&mut self.keyspace.dbs);
        self.keyspace.count_expired(&mut self.stats);
    }

    /// Runs a command that cannot fail on behalf of the node.
    pub(super) fn run_own(&mut self, db: usize, name: &str, rest: &[impl AsRef<[u8]>]) {
        let rest = rest.iter().map(AsRef::as_ref);
        let words = Vec::from_iter([name.as_bytes()].into_iter().chain(rest));
        let request = OwnedRequest::new(words.into_iter());
        let (args, mut session) = (request.args(), Session::internal());
        let id = table::index().resolve_with_original_names(args);
        let command = table::entry(id.expect("the node's own commands exist"));
        session.db = db;
        self.execute(
            Caller::Internal,
            command,
            args,
            &mut session,
            &mut Vec::new(),
        );
        self.pending_wait = None;
        self.finish_command(db, args);
    }

    pub(super) fn set_now(&mut self, now_ms: i64) {
        self.keyspace.set_clock(now_ms, Origin::Local, &self.params);
    }

    /// Prepares for loaded or imported commands, which send no notifications.
    pub(super) fn start_replay(&mut self, origin: Origin) {
        self.keyspace.set_clock(now_ms(), origin, &self.params);
        // Loading is reported as one change when it is complete.
        let is_observed = origin != Origin::Aof && self.registries.needs_touched_keys();
        self.keyspace
            .changes
            .start_batch(Class::empty(), is_observed);
        self.keyspace.dbs.set_tracks_created(false);
    }

    /// Reports to the observers that any key may have changed.
    pub(super) fn report_new_dataset(&mut self) {
        let (dbs, clients) = (&self.keyspace.dbs, &self.node.clients);
        self.registries.observe(&KeyChange::Replaced, dbs, clients);
        self.node
            .indexes
            .is_rebuilding
            .store(self.registries.has_indexes(), Ordering::Relaxed);
        self.node.indexes.bytes.store(0, Ordering::Relaxed);
    }

    /// Whether the dataset is available to clients.
    #[inline]
    pub fn is_serving(&self) -> bool {
        self.phase == Phase::Serving
    }

    /// Makes clients get `-LOADING` until [`Core::serve_clients`].
    pub fn start_loading(&mut self) {
        self.phase = Phase::Loading;
    }

    /// Starts serving requests after loading.
    pub fn serve_clients(&mut self) {
        self.phase = Phase::Serving;
        record_loaded_writes(self);
        super::requests::forwarded::finish_loading(self);
        self.report_new_dataset();
    }

    /// Returns the sum of `keyspace_hits` and `keyspace_misses`, or `None` while clients wait for changes or messages.
    pub fn reads_without_waiters(&mut self) -> Option<u64> {
        self.stats.collect_lookups(&mut self.keyspace.dbs);
        let registries = &self.registries;
        (registries.blocked.is_empty()
            && registries.tracking.is_empty()
            && registries.pubsub.borrow().is_empty())
        .then_some(self.stats.keyspace.hits + self.stats.keyspace.misses)
    }

    /// Whether any client is in MONITOR.
    #[inline]
    pub fn has_monitors(&self) -> bool {
        !self.registries.outgoing.monitors.is_empty()
    }

    /// Removes all state of a disconnected client.
    pub fn remove_client(&mut self, client: u64) {
        self.registries
            .remove_client(client, &mut self.keyspace.dbs);
    }

    /// Delivers the events collected in `Changes` to WATCH, client tracking and keyspace notifications.
    pub(super) fn notify_changes(&mut self) {
        let Keyspace {
            changes,
            origin,
            dbs,
            ..
        } = &mut self.keyspace;
        self.registries
            .signal_touched_keys(changes, *origin, dbs, &self.node.clients);
        self.registries.publish_notifications(changes);
    }

    /// Takes the pending output for other connections.
    pub fn take_deliveries(&mut self) -> Vec<Delivery> {
        if !self.registries.tracking.is_empty() {
            self.registries.flush_tracking(
                &self.node.clients,
                &self.node.accounts,
                self.params.tracking_table_max_keys,
            );
        }
        let deliveries = match self.has_suspended_script() && self.consistency.is_durable_primary {
            // With `ack-mode durable`, messages are sent only once the replicas have the preceding writes. Those of a
            // suspended script are not in the journal yet, so its messages stay queued until it ends.
            true => self.registries.outgoing.take_replies(),
            false => self.registries.outgoing.take(),
        };
        if !deliveries.is_empty() {
            charge_receivers(&self.params, &deliveries);
            let is_forwarded = |it: &Delivery| it.client.is_forwarded;
            self.consistency.has_forwarded_output = deliveries.iter().any(is_forwarded);
        }
        deliveries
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

fn run_node_handler(call: &mut NodeCall<'_>) -> CommandResult {
    let start = call.reply.position();
    call.dbs
        .set_writing(call.command.flags.contains(Flags::WRITE));
    let result = match call.command.run {
        Run::Node(handler) | Run::ContainerOr(handler, _) => handler(call),
        _ => Err(call.command.wrong_arity()),
    };
    call.dbs.set_writing(false);
    add_written_keys(call.changes, call.command, call.args);
    // A command without declared keys, such as DEBUG OBJECT, thaws values on the spot.
    let failure = call
        .params
        .has_tier()
        .then(|| call.dbs[call.db].take_unreadable())
        .flatten();
    let result = failure.map_or(result, |error| Err(unreadable(error)));
    result.inspect_err(|error| replace_reply(&mut call.reply, start, error))
}
