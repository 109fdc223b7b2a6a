//! Keeps reads on a durable primary linearizable.
//!
//! Two rules do that. A request that can reveal the dataset runs only while no other node can be acknowledging writes,
//! which the primary's lease, a time-limited grant from the Raft voters, guarantees ([`ReadBarrier`]). And whatever it
//! produces (its reply, the reply to a blocked client, pub/sub messages) is held until the journal is confirmed up to
//! the state that it saw.

use almandine_catalog::{Args, Cause, CommandError, Flags, Traits};
use almandine_cluster::view::{Down, Redirection};
use almandine_journal::journal::WriteBarrier;

use super::admission::redirect_to_primary;
use crate::clients::session::Session;
use crate::cluster::ClusterView;
use crate::cluster::errors::redirection_error;
use crate::commands::{Command, table};
use crate::execution::{Core, Journalled};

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

/// Why a node of a durable shard cannot serve linearizable reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::execution) enum ReadBarrier {
    /// The node has the primary role but no lease, so it may have been replaced.
    NoLease,
    /// Fewer than `min-insync` nodes are in sync, and the node holds writes that a failover could still undo.
    UnconfirmedWrites,
    /// The node is a replica in a group, which has no redirects to send clients to the primary.
    GroupReplica,
}

/// The node's state in a durable shard, as of the start of the batch. Has its default value outside durable shards.
#[derive(Debug, Default)]
pub(in crate::execution) struct Consistency {
    /// The shard is durable and this node has the primary role, with or without a lease.
    pub(in crate::execution) is_durable_primary: bool,
    /// Fewer than `min-insync` nodes are in sync.
    lacks_replicas: bool,
    pub(in crate::execution) barrier: Option<ReadBarrier>,
    /// The journal may still remember the offset of the last client write, which it uses to detect unconfirmed writes.
    /// That offset is cleared when the node stops being a durable primary.
    has_recorded_writes: bool,
    /// The acknowledgement epoch when the batch started. An epoch ends when the node stops waiting for its replicas to
    /// confirm pending writes, because it is demoted or has too few replicas.
    ack_epoch: u64,
    /// Whether the output of the batch depends on the dataset.
    output_depends_on_data: bool,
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

    /// Records whether a command's output depends on the dataset.
    #[inline]
    pub(in crate::execution) fn observe(&mut self, reveals_data: bool) {
        self.output_depends_on_data |= reveals_data;
    }

    /// Whether this primary has data that it may not show.
    pub(in crate::execution) fn hides_data(&self) -> bool {
        self.is_durable_primary && self.barrier.is_some()
    }

    /// Whether expired keys are kept: their `expired` events would describe hidden data, or a migration's target would
    /// repeat them.
    pub(super) fn suspends_expiry(&self) -> bool {
        self.hides_data() || self.is_handing_over
    }

    /// Returns the error that replaces the reply to a blocked `command`, if that reply could reveal unconfirmed writes
    /// that the node has given up on.
    pub(in crate::execution) fn error_for_blocked(
        &self,
        command: &Command,
    ) -> Option<CommandError> {
        let is_barred = self.barrier == Some(ReadBarrier::UnconfirmedWrites);
        (is_barred && accesses_data(command)).then_some(UNCONFIRMED)
    }
}

/// Whether the reply to `command` depends on the dataset.
#[inline]
pub(in crate::execution) fn accesses_data(command: &Command) -> bool {
    command.flags.intersects(ACCESSES_DATA) || command.traits.contains(Traits::INSPECTS_DATA)
}

/// Whether the output of `command` waits for earlier writes. PUBLISH does too: a message usually announces a write.
#[inline]
pub(in crate::execution) fn waits_for_writes(command: &Command) -> bool {
    accesses_data(command) || command.flags.contains(Flags::MAY_REPLICATE)
}

/// Like [`accesses_data`], but for EXEC also considers its queued commands, watched keys and conditions.
fn request_accesses_data(command: &Command, args: Args<'_>, session: &Session) -> bool {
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

    /// Returns the journal position that must be confirmed before output that depends on this batch's data is sent.
    /// Returns `None` if the batch accessed no data or the shard is not durable. Call at the end of the batch, with the
    /// result of the journal flush.
    #[inline]
    pub fn take_output_barrier(&mut self, journalled: Option<Journalled>) -> Option<WriteBarrier> {
        let output_depends_on_data = std::mem::take(&mut self.consistency.output_depends_on_data);
        let marker_end = self.consistency.marker_end.take();
        let journalled = journalled.filter(|it| it.is_awaited || Some(it.offset) != marker_end);
        let (journal, ack_epoch) = (&self.node.journal, self.consistency.ack_epoch);
        let must_wait = match self.consistency.is_durable_primary {
            true => output_depends_on_data || journalled.is_some(),
            // A shard that is becoming durable waits for its replicas even before that change is committed.
            false => output_depends_on_data && journal.awaits_replicas(),
        };
        // A lagging replica confirms nothing any more, not even heartbeats, so a read cannot wait for the end of the journal.
        let reads_confirmed_data = || {
            self.consistency.lacks_replicas
                && !journalled.is_some_and(|it| it.is_awaited)
                && journal.are_writes_confirmed()
        };
        if !must_wait || reads_confirmed_data() {
            return None;
        }
        // While replicas are lacking, writes are refused, so new journal bytes come from PUBLISH, which changes no
        // data. The exception is a script that started before, in an earlier epoch.
        let is_write = |journalled: &Journalled| {
            let has_ack_epoch_changed = ack_epoch != journal.ack_epoch();
            journalled.is_awaited && (!self.consistency.lacks_replicas || has_ack_epoch_changed)
        };
        if let Some(Journalled { offset, .. }) = journalled.filter(is_write) {
            journal.record_write(WriteBarrier { offset, ack_epoch });
        }
        let offset = journal.offset();
        Some(WriteBarrier { offset, ack_epoch })
    }
}

/// Refreshes [`Consistency`] at the start of a batch, after the role and the lease.
#[inline]
pub(in crate::execution) fn refresh_consistency(core: &mut Core) {
    let view = core.cluster.cluster_view();
    let state = &core.consistency;
    let was_durable =
        state.is_durable_primary || state.barrier.is_some() || state.has_recorded_writes;
    let is_durable = |view: &ClusterView| view.in_sync_count.is_some() || joins_durable_shard(core);
    if view.is_some_and(|view| was_durable || is_durable(view)) {
        refresh_durable_state(core);
    }
}

/// Whether this node is a replica with `ack-mode durable` in its local configuration, which is all that a new
/// replica knows until it learns its shard's mode.
fn joins_durable_shard(core: &Core) -> bool {
    core.role.is_replica() && core.params.ack_mode.is_durable()
}

fn refresh_durable_state(core: &mut Core) {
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
    let min_insync = core.params.min_insync as usize;
    state.lacks_replicas = view.in_sync_count.is_some_and(|count| count < min_insync);
    state.is_durable_primary = is_durable && !core.role.is_replica();
    // In a failover the topology changes first, so ignore a remaining lease once it lists another primary.
    let has_lease = is_primary_in_topology && !core.role.lacks_lease();
    let has_no_slots =
        is_primary_in_topology && core.cluster.is_cluster() && !view.routing.owns_slots();
    let barrier = if !(is_durable || is_joining) || has_no_slots {
        None
    } else if core.role.is_replica() && (!is_primary_in_topology || view.replicates_external()) {
        (!core.cluster.is_cluster()).then_some(ReadBarrier::GroupReplica)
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
