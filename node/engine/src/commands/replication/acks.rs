//! WAIT and WAITAOF: block until the connection's writes have reached enough replicas and, optionally, the local disk.
//! COMMITAOF waits for the writes of all connections.

use almandine_catalog::{Args, CommandError};
use almandine_cluster::topology::AckMode;
use almandine_journal::replication::KeyCountStatus;
use almandine_protocol::Reply;

use crate::commands::blocking::deadline_after;
use crate::commands::{CommandResult, NodeCall, Services};
use crate::node::effects::{Effect, PersistenceRequest};
use crate::registries::wait::{Acknowledgements, Deadline, Fsync, Wait};

/// How long COMMITAOF waits for a disk that is full or hangs.
const COMMIT_TIMEOUT_MS: i64 = 60_000;

pub(super) fn wait(call: &mut NodeCall<'_>) -> CommandResult {
    if call.services.replication().is_replica() {
        return Err(CommandError::new(
            "ERR WAIT cannot be used with replica instances. Please also note that since Redis 4.0 if a replica is configured \
             to be writable (which is not the default) writes to replicas are just local and are not propagated.",
        ));
    }
    let replicas = call.args.integer(1)?;
    let deadline = deadline(call.args, 2, call.now_ms)?;
    wait_for_acks(call, Fsync::Nowhere, replicas, deadline)
}

pub(super) fn waitaof(call: &mut NodeCall<'_>) -> CommandResult {
    let local = call.args.integer(1)?;
    if !(0..=1).contains(&local) {
        return Err(CommandError::text(
            "ERR value is out of range, value must between 0 and 1",
        ));
    }
    let replicas = call.args.integer(2).ok().filter(|count| *count >= 0);
    let replicas = replicas.ok_or(CommandError::NOT_POSITIVE)?;
    let deadline = deadline(call.args, 3, call.now_ms)?;
    if call.services.replication().is_replica() {
        return Err(CommandError::new(
            "ERR WAITAOF cannot be used with replica instances. Please also note that writes to replicas are just local and \
             are not propagated.",
        ));
    }
    if local > 0 && !call.params.appendonly {
        return Err(Acknowledgements::AOF_DISABLED);
    }
    let fsync = [Fsync::Replicas, Fsync::ReplicasAndLocal][usize::from(local > 0)];
    wait_for_acks(call, fsync, replicas, deadline)
}

/// All databases share the AOF, so the optional database number is only checked.
pub(super) fn commitaof(call: &mut NodeCall<'_>) -> CommandResult {
    if call.args.len() > 2 {
        return Err(CommandError::SYNTAX);
    }
    if call.args.len() == 2 && !(0..call.dbs.count() as i64).contains(&call.args.integer(1)?) {
        return Err(CommandError::new("ERR DB index is out of range"));
    }
    if !call.params.appendonly {
        return Err(CommandError::new("ERR COMMITAOF needs appendonly yes"));
    }
    wait_for_acks(
        call,
        Fsync::Local,
        0,
        Deadline::At(call.now_ms + COMMIT_TIMEOUT_MS),
    )
}

fn wait_for_acks(
    call: &mut NodeCall<'_>,
    fsync: Fsync,
    replicas: i64,
    deadline: Deadline,
) -> CommandResult {
    // Earlier writes in this batch of pipelined requests have no replication offset yet.
    let has_pending_writes = call
        .changes
        .writes
        .as_ref()
        .is_some_and(|writes| !writes.is_empty());
    let (offset, request) = match fsync {
        Fsync::Local => (
            call.services.journal().offset(),
            Effect::Persistence(PersistenceRequest::Fsync),
        ),
        _ => (call.session.last_write_offset, Effect::RequestAcks),
    };
    let required = Acknowledgements {
        fsync,
        replicas: usize::try_from(replicas).unwrap_or(0),
        offset: (!has_pending_writes).then_some(offset),
    };
    if call.in_exec || required.is_satisfied(call.services) {
        required.write_reply(call.services, &mut call.reply);
        return Ok(());
    }
    call.services.effects().emit(request);
    call.wait(Wait::Acknowledgements(required, deadline))
}

/// Converts the millisecond timeout at argument `i` to a deadline. 0 means no timeout.
fn deadline(args: Args<'_>, i: usize, now_ms: i64) -> Result<Deadline, CommandError> {
    let millis = args
        .integer(i)
        .map_err(|_| CommandError::new("ERR timeout is not an integer or out of range"))?;
    deadline_after(millis, now_ms)
}

/// Counts the replicas that have reached `offset`. None counts while an automatic failover could still lose that write.
fn count_confirmations(services: Services<'_>, offset: u64, on_disk: bool) -> usize {
    let count = services.replication().count_acknowledged(offset, on_disk);
    match count > 0 && may_be_lost(services, offset, on_disk) {
        true => 0,
        false => count,
    }
}

fn may_be_lost(services: Services<'_>, offset: u64, on_disk: bool) -> bool {
    let Some(cluster) = services.cluster() else {
        return false;
    };
    let view = cluster.cluster_view();
    let Some((id, shard)) = view.shard_id().zip(view.own_shard()) else {
        return false;
    };
    let can_fail_over = view.voters.voters.len() > 2 && view.serves_keys();
    if shard.ack_mode == AckMode::Durable || !can_fail_over {
        return false;
    }
    // Without a lease, the Raft leader may already have chosen another replica.
    if !cluster.may_act_as_primary(services.uptime_ms()) {
        return true;
    }
    let detector = cluster.detector.get();
    let replicas = view.topology.replicas(id).map(|(node, _)| node);
    let successors = Vec::from_iter(replicas.filter(|&node| {
        let declines = detector
            .peers
            .get(&node)
            .is_some_and(|it| it.declines_promotion);
        !declines && !shard.is_stale(node)
    }));
    let is_with_successor = services.replication().replicas().iter().any(|replica| {
        replica.node.is_some_and(|node| successors.contains(&node))
            && replica.key_count_status() != KeyCountStatus::Differing
            && replica.has_reached(offset, on_disk)
    });
    !successors.is_empty() && !is_with_successor
}

impl Acknowledgements {
    pub const AOF_DISABLED: CommandError = CommandError::new(
        "ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.",
    );

    /// Returns whether the required acknowledgements have arrived.
    pub fn is_satisfied(&self, services: Services<'_>) -> bool {
        let Some(offset) = self.offset else {
            return false;
        };
        let on_disk = self.fsync != Fsync::Nowhere;
        let is_synced = matches!(self.fsync, Fsync::Nowhere | Fsync::Replicas)
            || services.journal().is_synced(offset);
        is_synced && count_confirmations(services, offset, on_disk) >= self.replicas
    }

    /// Writes the current acknowledgement counts.
    pub fn write_reply(&self, services: Services<'_>, reply: &mut Reply<'_>) {
        let offset = self.offset.unwrap_or_else(|| services.journal().offset());
        match self.fsync {
            Fsync::Local if services.journal().is_synced(offset) => {
                return reply.simple("AOF file committed");
            }
            Fsync::Local => {
                return reply.error(b"ERR The AOF has not been fsynced; see INFO persistence");
            }
            _ => {}
        }
        let replicas = count_confirmations(services, offset, self.fsync != Fsync::Nowhere);
        if self.fsync != Fsync::Nowhere {
            reply.array(2);
            reply.integer(i64::from(services.journal().is_synced(offset)));
        }
        reply.length(replicas);
    }
}
