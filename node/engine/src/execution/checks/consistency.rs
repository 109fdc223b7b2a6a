//! Keeps a primary from showing a value that has been replaced, or that can still be lost.
//!
//! Two rules do that. A request that can reveal the dataset runs only while no other node can be acknowledging writes,
//! which the primary's lease, a time-limited grant from the Raft voters, guarantees ([`ReadBarrier`]). And in durable
//! mode or with `appendfsync always`, whatever it produces (its reply, the reply to a blocked client, pub/sub messages)
//! is held until the journal is confirmed up to the last write that it can reveal ([`RecentWrites`]).

use almandine_catalog::params::AofDurability;
use almandine_catalog::{Args, Cause, CommandError, Flags, Traits};
use almandine_cluster::view::{Down, Redirection};
use almandine_journal::journal::{ReplyStatus, WriteBarrier};

use super::admission::redirect_to_primary;
use super::missing_data::MissingData;
use super::recent_writes::RecentWrites;
use crate::clients::session::Session;
use crate::cluster::errors::redirection_error;
use crate::commands::{Command, table};
use crate::execution::{Core, Journalled, Requests};

/// A write on a primary without a lease. It starts like the error of a replica, which makes clients look for the primary.
const NOT_SERVING: CommandError = CommandError::new(
    "READONLY You can't write against a read only replica. This node is waiting for others before it serves as the primary; see `almandine status`.",
)
.because(Cause::ReadOnly);

/// Flags of the commands whose reply depends on the dataset.
const ACCESSES_DATA: Flags = Flags::READONLY
    .union(Flags::WRITE)
    .union(Flags::SCRIPT_RUNNER);

const NO_LEASE: CommandError =
    CommandError::new("MASTERDOWN This primary has no lease: another node may have newer data.")
        .because(Cause::MasterDown);
const NOT_PRIMARY: CommandError = CommandError::new(
    "MASTERDOWN This node is a replica: its data may be stale. Connect to the primary.",
)
.because(Cause::MasterDown);
const UNCONFIRMED: CommandError =
    CommandError::new("NOREPLICAS Not enough good replicas to confirm the last writes.")
        .because(Cause::NoReplicas);

/// Why a member cannot serve the reads that its mode promises.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::execution) enum ReadBarrier {
    /// The node has the primary role but no lease, so it may have been replaced.
    NoLease,
    /// Fewer than `min-insync` nodes are in sync, and the node holds writes that a failover could still undo.
    UnconfirmedWrites,
    /// The node is a replica in a durable group, which has no redirects to send clients to the primary.
    GroupReplica,
}

/// What the node may show, as of the start of the batch, and what the batch has seen.
#[derive(Debug, Default)]
pub(in crate::execution) struct Consistency {
    /// The shard is durable and this node has the primary role, with or without a lease.
    pub(in crate::execution) is_durable_primary: bool,
    /// Fewer than `min-insync` nodes are in sync.
    lacks_replicas: bool,
    pub(in crate::execution) barrier: Option<ReadBarrier>,
    pub(in crate::execution) missing_data: Option<MissingData>,
    /// Set while reads wait for writes: on a primary in durable mode or with `appendfsync always`.
    recent_writes: Option<RecentWrites>,
    /// The journal's count of ID changes when `recent_writes` was created.
    id_changes: u64,
    /// Reads wait for writes, and no further write can be stored.
    is_disk_full: bool,
    /// The journal may still remember the offset of the last client write, which it uses to detect unconfirmed writes.
    /// That offset is cleared when the node stops being a durable primary.
    has_recorded_writes: bool,
    /// The acknowledgement epoch when the batch started. An epoch ends when the node stops waiting for its replicas to
    /// confirm pending writes, because it is demoted or has too few replicas.
    ack_epoch: u64,
    /// The journal offset after the last write of an earlier batch that the output of this batch can reveal, or `None` if
    /// the output does not depend on the dataset.
    seen: Option<u64>,
    /// Whether the batch has output for other clients of the endpoint, which takes the barrier for its position in the journal.
    pub(in crate::execution) has_forwarded_output: bool,
    /// The journal offset after a standby's marker that starts this batch. Output does not wait for a marker alone,
    /// because it may be the handshake of the very replica that would have to confirm it.
    pub(in crate::execution) marker_end: Option<u64>,
    /// In any mode: a migration's target may have the final state of some slots, so it would miss a further change.
    pub(in crate::execution) is_handing_over: bool,
}

impl Consistency {
    #[inline]
    pub(in crate::execution) fn set_ack_epoch(&mut self, epoch: u64) {
        self.ack_epoch = epoch;
    }

    /// Records that the output of the batch may depend on any part of the dataset.
    #[inline]
    pub(in crate::execution) fn observe_dataset(&mut self) {
        let recent = self.recent_writes.as_ref();
        self.seen = Some(recent.map_or(u64::MAX, RecentWrites::latest));
    }

    /// Records what the output of a request depends on.
    #[inline]
    pub(in crate::execution) fn observe_request(&mut self, command: &Command, args: Args<'_>) {
        // On a cache, the first request of a batch settles this.
        if self.seen == Some(u64::MAX) || !waits_for_writes(command) {
            return;
        }
        let seen = match &self.recent_writes {
            None => u64::MAX,
            // The writers have their errors already, so a message has no write left to announce.
            Some(_) if self.is_disk_full && command.flags.contains(Flags::PUBSUB) => return,
            Some(recent) => recent.seen_by(command, args),
        };
        self.seen = self.seen.max(Some(seen));
    }

    /// Whether this primary has data that it may not show.
    pub(in crate::execution) fn hides_data(&self) -> bool {
        self.is_durable_primary && self.barrier.is_some()
    }

    /// Whether expired keys are kept: their `expired` events would describe hidden data, a migration's target would
    /// repeat them, or reads would wait for deletions that cannot be stored.
    pub(super) fn suspends_expiry(&self) -> bool {
        self.hides_data() || self.is_handing_over || (self.is_durable_primary && self.is_disk_full)
    }

    /// Returns the error that replaces the reply to a blocked `command`, if that reply could reveal unconfirmed writes
    /// that the node has given up on, or the node has no dataset any more.
    pub(in crate::execution) fn error_for_blocked(
        &self,
        command: &Command,
    ) -> Option<CommandError> {
        let is_barred = self.barrier == Some(ReadBarrier::UnconfirmedWrites);
        let missing = self.missing_data.map(MissingData::error);
        let error = is_barred.then_some(UNCONFIRMED).or(missing);
        error.filter(|_| accesses_data(command))
    }
}

/// Whether the reply to `command` depends on the dataset.
#[inline]
pub(in crate::execution) fn accesses_data(command: &Command) -> bool {
    command.flags.intersects(ACCESSES_DATA) || command.traits.contains(Traits::INSPECTS_DATA)
}

/// Whether the output of `command` waits for earlier writes. PUBLISH does too: a message usually announces a write.
#[inline]
fn waits_for_writes(command: &Command) -> bool {
    accesses_data(command) || command.flags.contains(Flags::MAY_REPLICATE)
}

/// Like [`accesses_data`], but for EXEC also considers its queued commands, watched keys and conditions.
pub(super) fn request_accesses_data(command: &Command, args: Args<'_>, session: &Session) -> bool {
    match &session.transaction {
        Some(transaction) if command.runs_transaction() => {
            let mut queued = transaction.queued.iter();
            args.len() > 1
                || session.watched > 0
                || queued.any(|queued| accesses_data(table::entry(queued.id)))
        }
        _ => accesses_data(command),
    }
}

impl Core {
    /// Returns the journal's acknowledgement epoch at the start of the batch.
    #[inline]
    pub fn ack_epoch(&self) -> u64 {
        self.consistency.ack_epoch
    }

    /// Returns the journal position that must be confirmed before output that depends on this batch's data is sent, or
    /// `None` if it need not wait. Call at the end of the batch, with the result of the journal flush.
    #[inline]
    pub fn take_output_barrier(&mut self, journalled: Option<Journalled>) -> Option<WriteBarrier> {
        let has_changed_keys = self.record_recent_writes(journalled);
        let (journal, state) = (&self.node.journal, &mut self.consistency);
        let (seen, marker_end) = (state.seen.take(), state.marker_end.take());
        let needs_position = std::mem::take(&mut state.has_forwarded_output) && !state.is_disk_full;
        // A shard that is becoming durable waits for its replicas even before that change is committed.
        let is_durable = state.is_durable_primary || journal.awaits_replicas();
        // Only replicas need what is neither a client's write nor a change to a key, and a full disk can confirm none of it.
        let awaits_all_bytes = has_changed_keys || (is_durable && !state.is_disk_full);
        let journalled = journalled
            .filter(|it| it.is_awaited || (awaits_all_bytes && Some(it.offset) != marker_end));
        let must_wait = match seen {
            Some(_) => is_durable || state.recent_writes.is_some(),
            None => state.is_durable_primary && journalled.is_some(),
        };
        // A lagging replica confirms nothing any more, so a read cannot wait for the keys that have expired since.
        let reads_confirmed_data = || {
            state.lacks_replicas
                && !journalled.is_some_and(|it| it.is_awaited)
                && journal.are_writes_confirmed()
        };
        if !must_wait || reads_confirmed_data() {
            return None;
        }
        // While replicas are lacking, writes are refused, so new journal bytes come from PUBLISH, which changes no
        // data. The exception is a script that started before, in an earlier epoch.
        let ack_epoch = state.ack_epoch;
        let is_write = |journalled: &Journalled| {
            let has_ack_epoch_changed = ack_epoch != journal.ack_epoch();
            is_durable && journalled.is_awaited && (!state.lacks_replicas || has_ack_epoch_changed)
        };
        if let Some(Journalled { offset, .. }) = journalled.filter(is_write) {
            journal.record_write(WriteBarrier { offset, ack_epoch });
        }
        let offset = journal.offset();
        if journalled.is_some() || has_changed_keys || needs_position {
            journal.record_awaited(offset);
            return Some(WriteBarrier { offset, ack_epoch });
        }
        let offset = seen.map_or(offset, |seen| seen.min(offset));
        self.unless_confirmed(WriteBarrier { offset, ack_epoch })
    }

    /// Narrows the `barrier` of a round for one of its batches, whose first `count` requests have run and written nothing.
    pub fn narrow_barrier(
        &self,
        barrier: WriteBarrier,
        requests: Requests<'_>,
        count: usize,
    ) -> Option<WriteBarrier> {
        let Some(recent) = &self.consistency.recent_writes else {
            return Some(barrier);
        };
        let seen_by = |args| match table::resolve_entry(args) {
            Ok((_, command)) => recent.seen_by(command, args),
            Err(_) => barrier.offset,
        };
        let offset = (0..count).map(|i| seen_by(requests.args(i))).max()?;
        self.unless_confirmed(WriteBarrier { offset, ..barrier })
    }

    #[inline]
    fn unless_confirmed(&self, barrier: WriteBarrier) -> Option<WriteBarrier> {
        let (journal, durability) = (&self.node.journal, self.params.durability());
        if journal.reply_status(durability, barrier) == ReplyStatus::Safe
            || journal.was_confirmed(durability, barrier.offset)
        {
            return None;
        }
        journal.record_awaited(barrier.offset);
        Some(barrier)
    }

    /// Makes later reads wait for the writes of this batch. Returns whether those have changed keys.
    #[inline]
    fn record_recent_writes(&mut self, journalled: Option<Journalled>) -> bool {
        // The writes of a suspended script are not in the journal yet, so its keys are recorded again when it ends.
        let is_complete = !self.has_suspended_script();
        let (state, keys) = (&mut self.consistency, &mut self.keyspace.changes.keys);
        let has_changed_keys = !keys.is_empty();
        // While replicas are lacking, only messages are awaited, and no read depends on those.
        let is_awaited = journalled.is_some_and(|it| it.is_awaited) && !state.lacks_replicas;
        if let Some(recent) = &mut state.recent_writes
            && (has_changed_keys || is_awaited)
        {
            recent.record(keys, self.node.journal.offset());
        }
        if has_changed_keys && is_complete {
            keys.clear();
        }
        has_changed_keys
    }
}

/// Refreshes [`Consistency`] at the start of a batch, after the role and the lease.
#[inline]
pub(in crate::execution) fn refresh_consistency(core: &mut Core) {
    refresh_member_state(core);
    refresh_recent_writes(core);
    let missing_data = MissingData::of(core);
    let previous = std::mem::replace(&mut core.consistency.missing_data, missing_data);
    if missing_data.is_some() && previous.is_none() {
        core.registries.invalidate_client_caches(&core.node.clients);
    }
}

#[inline]
fn refresh_recent_writes(core: &mut Core) {
    let (journal, state) = (&core.node.journal, &mut core.consistency);
    let changes = &mut core.keyspace.changes;
    let syncs_writes = core.params.durability() == AofDurability::Synced;
    let holds_reads = state.is_durable_primary || (syncs_writes && !core.role.is_replica());
    changes.keys.is_enabled = holds_reads;
    changes.keys.includes_expiry = state.is_durable_primary;
    state.is_disk_full = holds_reads && journal.is_disk_full();
    if !holds_reads {
        state.recent_writes = None;
    } else if state.recent_writes.is_none() || state.id_changes != journal.id_changes() {
        // The node has loaded, inherited or made writes without recording their keys.
        state.id_changes = journal.id_changes();
        state.recent_writes = Some(RecentWrites::new(journal.offset()));
        journal.record_awaited(journal.offset());
        if changes.writes.as_ref().is_some_and(|it| !it.is_empty()) {
            changes.keys.add_all();
        }
    }
}

/// Whether this node is a replica with `ack-mode durable` in its local configuration, which is all that a new
/// replica knows until it learns its shard's mode.
fn joins_durable_shard(core: &Core) -> bool {
    core.role.is_replica() && core.params.ack_mode.is_durable()
}

fn refresh_member_state(core: &mut Core) {
    let Some(view) = core.cluster.cluster_view() else {
        return;
    };
    let is_joining = joins_durable_shard(core) && !core.cluster.is_cluster();
    let (journal, state) = (&core.node.journal, &mut core.consistency);
    let is_durable = view.in_sync_count.is_some();
    let is_primary_in_topology = view.topology.is_primary(view.myself);
    if is_durable && is_primary_in_topology {
        state.has_recorded_writes = true;
    } else if view.is_current && std::mem::take(&mut state.has_recorded_writes) {
        journal.clear_last_write();
    }
    let min_insync = view.min_insync(&core.params);
    state.lacks_replicas = view.in_sync_count.is_some_and(|count| count < min_insync);
    state.is_durable_primary = is_durable && !core.role.is_replica();
    // In a failover the topology changes first, so ignore a remaining lease once it lists another primary.
    let has_lease = is_primary_in_topology && !core.role.lacks_lease();
    let is_cluster = core.cluster.is_cluster();
    let has_no_slots = is_cluster
        && (view.own_shard().is_none() || (is_primary_in_topology && !view.routing.owns_slots()));
    let barrier = if has_no_slots || core.params.witness {
        None
    } else if core.role.is_replica() && (!is_primary_in_topology || view.replicates_external()) {
        ((is_durable || is_joining) && !is_cluster).then_some(ReadBarrier::GroupReplica)
    } else if !has_lease {
        Some(ReadBarrier::NoLease)
    } else {
        (state.lacks_replicas && journal.has_abandoned_writes())
            .then_some(ReadBarrier::UnconfirmedWrites)
    };
    let previous = std::mem::replace(&mut state.barrier, barrier);
    if barrier == Some(ReadBarrier::NoLease) && previous != barrier {
        // Writes on a new primary would never invalidate what clients have cached from this node.
        core.registries.invalidate_client_caches(&core.node.clients);
    }
}

/// Refuses a request that would reveal data while `barrier` forbids reads.
///
/// # Errors
/// The reply to the client. The request has not been executed.
pub(super) fn check_read_barrier(
    core: &Core,
    barrier: ReadBarrier,
    command: &Command,
    args: Args<'_>,
    session: &mut Session,
) -> Result<(), CommandError> {
    if !request_accesses_data(command, args, session) {
        return Ok(());
    }
    let writes = core
        .scripting
        .has_any_flag(command, args, session, Flags::WRITE);
    // PFCOUNT may replicate its cached result, but is a read to its client.
    let may_write = writes
        || (!command.flags.contains(Flags::READONLY)
            && core
                .scripting
                .has_any_flag(command, args, session, Flags::MAY_REPLICATE));
    match barrier {
        ReadBarrier::NoLease if !writes && core.params.cluster_allow_reads_when_down => Ok(()),
        ReadBarrier::NoLease if core.cluster.is_cluster() => Err(redirection_error(
            Redirection::Down(Down::Cluster),
            &session.client,
        )),
        // Client libraries look for another primary when they see this error.
        ReadBarrier::NoLease if may_write => Err(NOT_SERVING),
        ReadBarrier::NoLease => Err(NO_LEASE),
        ReadBarrier::UnconfirmedWrites if reads_confirmed_keys(core, command, args) => Ok(()),
        ReadBarrier::UnconfirmedWrites => Err(UNCONFIRMED),
        ReadBarrier::GroupReplica if session.is_readonly => Ok(()),
        ReadBarrier::GroupReplica if session.follows_redirects => {
            Err(redirect_to_primary(core).unwrap_or(NOT_PRIMARY))
        }
        ReadBarrier::GroupReplica if session.has_seen_primary => {
            // Close the connection, or the client would assume that later replies also come from the primary.
            session.closing = true;
            Err(if may_write {
                CommandError::READ_ONLY
            } else {
                NOT_PRIMARY
            })
        }
        ReadBarrier::GroupReplica => Ok(()),
    }
}

/// Whether the replicas had confirmed all that a request can reveal when the node gave up on its last writes.
fn reads_confirmed_keys(core: &Core, command: &Command, args: Args<'_>) -> bool {
    let (recent, journal) = (core.consistency.recent_writes.as_ref(), &core.node.journal);
    recent.is_some_and(|it| {
        journal.was_confirmed(core.params.durability(), it.seen_by(command, args))
    })
}

/// A restarted primary acts as a replica until it may serve, but `almandine status` lists it as the primary.
pub(super) fn read_only_error(core: &Core) -> CommandError {
    let view = core.cluster.cluster_view();
    let is_following = view.is_some_and(|it| it.replicates_external());
    match core.role.rejects_writes() || (core.role.is_fenced() && !is_following) {
        true => NOT_SERVING,
        false => CommandError::READ_ONLY,
    }
}

/// Records the dataset that was loaded from disk as unconfirmed: its last writes may have reached no replica.
pub(in crate::execution) fn record_loaded_writes(core: &mut Core) {
    core.node.journal.record_loaded_writes();
    core.consistency.has_recorded_writes = true;
}
