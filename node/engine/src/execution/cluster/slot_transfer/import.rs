//! The target of a slot migration. Imported commands enter its journal, so they reach its replicas and its AOF.

use almandine_catalog::Args;
use almandine_cluster::id::NodeId;
use almandine_cluster::slot::SlotSet;
use almandine_cluster::topology::{Attempt, Confirmed};
use almandine_cluster::view::Verdict;
use almandine_datatypes::Origin;
use almandine_datatypes::changes::WriteBuffer;
use almandine_journal::journal::{ReplyStatus, WriteBarrier};
use almandine_journal::replication::ReplicaState;
use almandine_resources::moment::Moment;
use almandine_storage::keyspace::tier::{Reads, Spill};
use tracing::{info, warn};

use super::trim::Trim;
use super::{SlotTransfers, TransferError, TransferStep};
use crate::clients::session::Session;
use crate::execution::checks::own_writes::Writer;
use crate::execution::cluster::slot_transfer::trim::trim_unowned;
use crate::execution::cluster::slot_transfer::{flushes_in, slots_of};
use crate::execution::memory::eviction::shrink_values_for;
use crate::execution::memory::eviction::{EvictionProgress, cannot_evict, excess_with};
use crate::execution::replication::replay::ReplayError;
use crate::execution::requests::prefetch::likely_hash;
use crate::execution::{Core, Engine, Requests};
use crate::node::effects::{Effect, PersistenceRequest};
use crate::scripting::functions::RestorePolicy;

/// The import waits while a replica or the AOF is this many bytes behind. Clients' writes queue behind those bytes.
const LAG_MAX: u64 = 4 << 20;
/// A replica that is silent for this long does not slow the import down. Replicas acknowledge at least once a second.
const SILENCE_MAX_MS: i64 = 2000;
/// Without eviction, an import leaves `maxmemory` divided by this free for the target's own clients.
const HEADROOM_DIVISOR: usize = 20;

/// What the source asks the target to confirm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Checkpoint {
    /// The initial copy of the keys is fsynced and on the target's replicas. Later changes may not be.
    Keys,
    /// The later changes are fsynced and on the replicas too.
    Final,
}

/// The state of an attempt that this node is receiving.
#[derive(Debug)]
pub(super) struct Import {
    pub(super) slots: SlotSet,
    /// Deletes what earlier attempts have left in the slots.
    leftovers: Trim,
    /// The journal position after the last imported command.
    written: WriteBarrier,
    /// The journal offset after the last key.
    keys_end: Option<u64>,
    bytes: u64,
    /// The cold values that the next commands change.
    reads: Reads,
    /// The code of the source's function libraries.
    libraries: Vec<Vec<u8>>,
    /// The count of flushes when the attempt started.
    flushes: u64,
    /// Whether a slot is the home of a database. The shard's other applications must not lose keys for that.
    has_whole_database: bool,
    /// The database that the source has selected.
    db: usize,
    /// Whether [`Checkpoint::Final`] was confirmed, so that this node may become the owner at any moment.
    pub(super) is_fully_confirmed: bool,
}

impl SlotTransfers {
    /// Empties the slots of `attempt`, which takes several steps if they have many keys.
    ///
    /// # Errors
    /// Fails if the attempt has ended.
    pub fn prepare_import(&mut self, core: &mut Core, attempt: Attempt) -> TransferStep<()> {
        let slots = slots_of(core, attempt)?;
        let has_strays = !self.strays.slots().is_disjoint(&slots);
        if has_strays || !Writer::Migration.may_write(core) {
            return Ok(None);
        }
        let view = core.cluster.cluster_view();
        let homes = view.map(|it| it.topology.databases().homes());
        let has_whole_database =
            homes.is_some_and(|it| it.iter().any(|(_, home)| slots.contains(home)));
        let mut import = self.imports.remove(&attempt).unwrap_or_else(|| Import {
            leftovers: Trim::new(&slots),
            flushes: flushes_in(&core.keyspace.dbs, &slots),
            has_whole_database,
            db: 0,
            slots,
            written: WriteBarrier {
                offset: 0,
                ack_epoch: core.ack_epoch(),
            },
            keys_end: None,
            bytes: 0,
            reads: Reads::default(),
            libraries: Vec::new(),
            is_fully_confirmed: false,
        });
        trim_unowned(core, &mut import.leftovers);
        let is_ready = import.leftovers.is_done();
        import.written.offset = replicate_now(core);
        self.imports.insert(attempt, import);
        Ok(is_ready.then_some(()))
    }

    /// Returns the state of an attempt whose keys are intact.
    fn import(&mut self, core: &mut Core, attempt: Attempt) -> Result<&mut Import, TransferError> {
        let import = self
            .imports
            .get_mut(&attempt)
            .ok_or_else(TransferError::ended)?;
        if import.flushes != flushes_in(&core.keyspace.dbs, &import.slots) {
            return Err(TransferError::temporary("Data was flushed on the target"));
        }
        match core.node.write_error() {
            Some(error) => Err(TransferError::Permanent(format!(
                "the target cannot write: {error}"
            ))),
            None => Ok(import),
        }
    }

    /// Prepares for all libraries of a source. Applications update only the shards that have slots, so one without keeps
    /// only the libraries of its other sources.
    fn drop_outdated_libraries(
        &mut self,
        core: &mut Core,
        attempt: Attempt,
        mut writes: Option<&mut WriteBuffer>,
    ) {
        let (imports, functions) = (&mut self.imports, &mut core.scripting.functions);
        imports.entry(attempt).and_modify(|it| it.libraries.clear());
        if core
            .cluster
            .cluster_mode_view()
            .is_none_or(|it| it.routing.owns_slots())
        {
            return;
        }
        let libraries = functions.libraries().iter();
        let outdated = libraries
            .filter(|(_, own)| !imports.values().any(|it| it.libraries.contains(&own.code)));
        for name in Vec::from_iter(outdated.map(|(name, _)| name.clone())) {
            info!(library = %name.escape_ascii(), "Dropping a function library in favour of those of the migration's source");
            if let (Ok(()), Some(writes)) = (functions.delete(&name), &mut writes) {
                writes.append(0, [b"FUNCTION".as_slice(), b"DELETE", &name].into_iter());
            }
        }
    }

    /// Confirms `checkpoint` once it holds, and returns which replicas have the keys.
    ///
    /// # Errors
    /// Fails if the attempt has ended, or if a durable shard cannot confirm writes.
    pub fn confirm_import(
        &mut self,
        core: &mut Core,
        attempt: Attempt,
        checkpoint: Checkpoint,
    ) -> TransferStep<Confirmed> {
        let import = self.import(core, attempt)?;
        let (written, keys_end) = (
            import.written,
            *import.keys_end.get_or_insert(import.written.offset),
        );
        let offset = if checkpoint == Checkpoint::Keys {
            keys_end
        } else {
            written.offset
        };
        let (journal, params) = (&core.node.journal, &core.params);
        let status = journal.reply_status(params.durability(), WriteBarrier { offset, ..written });
        if core.role.lacks_replicas() || status == ReplyStatus::Uncertain {
            return Err(TransferError::temporary(
                "the target has too few replicas to confirm writes",
            ));
        }
        // The source may have fsynced these writes, whatever the policy of either node.
        let is_synced = journal.synced_offset().is_none_or(|it| it >= offset);
        if !is_synced {
            core.node
                .effects
                .emit(Effect::Persistence(PersistenceRequest::Fsync));
        }
        let is_safe = status == ReplyStatus::Safe && is_synced && Writer::Migration.may_write(core);
        let confirmed = replicas_at(core, offset).filter(|_| is_safe);
        self.import(core, attempt)?.is_fully_confirmed |=
            checkpoint == Checkpoint::Final && confirmed.is_some();
        Ok(confirmed)
    }
}

impl Engine {
    /// Applies commands from the source.
    ///
    /// # Errors
    /// Fails if the attempt has ended, memory has run out or a command is refused.
    pub fn import_requests(
        &mut self,
        attempt: Attempt,
        now: Moment,
        requests: Requests<'_>,
    ) -> TransferStep<()> {
        let &mut Import {
            bytes: imported,
            db,
            has_whole_database,
            ..
        } = self.slot_transfers.import(&mut self.core, attempt)?;
        let evicts = !cannot_evict(&self.core) && !has_whole_database;
        if !Writer::Migration.may_write(&self.core)
            || are_replicas_or_aof_lagging(&self.core)
            || !self.evict_for_import(requests.buffer.len(), imported, evicts)?
        {
            return Ok(None);
        }
        let mut session = Session::internal();
        session.db = db;
        if self.core.has_tier()
            && self
                .read_ahead_for_import(attempt, requests, &mut session)?
                .is_none()
        {
            return Ok(None);
        }
        // As on a replica, nothing expires and the commands are journalled unchanged.
        self.core.record_expired();
        let mut writes = self.core.keyspace.changes.writes.take();
        self.core.start_replay(Origin::Migration);
        let (keys, hash) = (&self.core.keyspace.dbs[db], || likely_hash(requests));
        self.prefetcher.start(keys, 0..requests.len(), hash());
        let (mut reply, mut unread) = (Vec::new(), requests.buffer);
        let outcome = (0..requests.len()).try_for_each(|i| {
            let keys = &self.core.keyspace.dbs[session.db];
            self.prefetcher.advance(keys, i, hash());
            let (args, encoded) = (
                requests.args(i),
                unread.split_off(..requests.size(i)).unwrap_or_default(),
            );
            let has_changed = if args.is(0, "function") && args.is(1, "flush") {
                self.slot_transfers.drop_outdated_libraries(
                    &mut self.core,
                    attempt,
                    writes.as_mut(),
                );
                false
            } else if args.is(0, "function") {
                self.import_library(attempt, args)
            } else if args.is(0, "script") {
                args.get(2)
                    .is_some_and(|it| self.core.scripting.scripts.restore(it))
            } else {
                self.compounds()
                    .replay(args, &mut session, &mut reply)
                    .map(|()| !args.is(0, "select"))?
            };
            writes
                .iter_mut()
                .filter(|_| has_changed)
                .for_each(|writes| writes.append_imported(session.db, encoded));
            Ok(())
        });
        self.core.keyspace.changes.writes = writes;
        self.core.set_now(now.ms);
        self.core.publish_change_count();
        outcome.map_err(|error: ReplayError| {
            TransferError::Permanent(format!("on the target, {error}"))
        })?;
        let offset = replicate_now(&mut self.core);
        let import = self.slot_transfers.import(&mut self.core, attempt)?;
        (import.written.offset, import.db) = (offset, session.db);
        import.bytes += requests.buffer.len() as u64;
        Ok(Some(()))
    }

    /// Reads the cold values that `requests` need into `session`. Returns `None` while the reads are running.
    fn read_ahead_for_import(
        &mut self,
        attempt: Attempt,
        requests: Requests<'_>,
        session: &mut Session,
    ) -> TransferStep<()> {
        let import = self.slot_transfers.import(&mut self.core, attempt)?;
        session.cold_reads = std::mem::take(&mut import.reads);
        self.core.read_ahead(&[], requests, session);
        if !session.cold_reads.are_done() {
            import.reads = std::mem::take(&mut session.cold_reads);
            return Ok(None);
        }
        Ok(Some(()))
    }

    /// Adds the library of a FUNCTION LOAD, unless the target has it or a conflicting one. Returns whether it was
    /// added.
    fn import_library(&mut self, attempt: Attempt, args: Args<'_>) -> bool {
        if let Some(import) = self.slot_transfers.imports.get_mut(&attempt) {
            import.libraries.extend(args.get(2).map(<[u8]>::to_vec));
        }
        let functions = &mut self.core.scripting.functions;
        let Some(code) = args
            .get(2)
            .filter(|&code| !functions.codes().any(|own| own == code))
        else {
            return false;
        };
        let loaded = functions.restore(&[code.to_vec()], RestorePolicy::Append);
        if let Err(error) = &loaded {
            warn!(reason = %error.text_bytes().escape_ascii(), "A function library of the migration's source was not imported");
        } else {
            self.core.keyspace.changes.total += 1;
            // The library may have been deleted cluster-wide since the source sent it; if so, delete it again.
            self.settings.recheck_libraries();
        }
        loaded.is_ok()
    }

    /// Evicts keys if `evicts` is set. Returns whether `bytes` more fit now.
    fn evict_for_import(
        &mut self,
        bytes: usize,
        imported: u64,
        evicts: bool,
    ) -> Result<bool, TransferError> {
        let limit = self.core.params.maxmemory;
        let needed = if evicts {
            bytes
        } else {
            bytes + limit as usize / HEADROOM_DIVISOR
        };
        if excess_with(&self.core, needed) == 0 {
            return Ok(true);
        }
        let spills = self
            .core
            .node
            .tier
            .as_ref()
            .is_some_and(|it| !it.is_exhausted() && it.store.obstacle() != Some(Spill::Full));
        // Imported keys cannot be evicted, so stop evicting at half of `maxmemory`, or they could displace all others.
        let progress = if evicts && (spills || imported < limit / 2) {
            self.eviction.evict_for(&mut self.core, needed)
        } else if spills || self.core.keyspace.dbs.compresses() {
            shrink_values_for(&mut self.core, needed)
        } else {
            EvictionProgress::Exhausted
        };
        match progress {
            EvictionProgress::WithinLimit => Ok(true),
            EvictionProgress::InProgress | EvictionProgress::Waiting => Ok(false),
            EvictionProgress::Exhausted => Err(TransferError::Permanent(format!(
                "Ran out of memory (OOM) during slot import: the target's maxmemory is {limit} bytes"
            ))),
        }
    }
}

/// Journals the buffered writes, asks the replicas to acknowledge them, and returns the offset after them.
fn replicate_now(core: &mut Core) -> u64 {
    let journalled = core
        .writer
        .flush(&core.node.journal, core.keyspace.changes.writes.as_mut());
    core.writer.carry_over(journalled);
    core.node.effects.emit(Effect::RequestAcks);
    let offset = core.node.journal.offset();
    // A last replica that is down leaves the in-sync set only once something waits for it.
    core.node.journal.record_awaited(offset);
    offset
}

/// Returns the connected members that replicate from this node, with their offsets.
fn replica_offsets(core: &Core) -> Vec<(NodeId, u64)> {
    let links = core.node.replication.replicas();
    let live = links.iter().filter(|it| {
        it.state() == ReplicaState::Online && core.steady_ms - it.last_io_ms() < SILENCE_MAX_MS
    });
    live.filter_map(|link| Some((link.node?, link.acknowledged())))
        .collect()
}

fn are_replicas_or_aof_lagging(core: &Core) -> bool {
    let journal = &core.node.journal;
    journal.unwritten_len() as u64 > LAG_MAX
        || replica_offsets(core)
            .iter()
            .any(|&(_, offset)| offset + LAG_MAX < journal.offset())
}

/// Returns which replicas have reached `offset`, or `None` while a reachable one is behind. This waits even with
/// `ack-mode async`: the source's shard is about to delete the keys, so a failover here would lose them.
fn replicas_at(core: &Core, offset: u64) -> Option<Confirmed> {
    let (view, reached) = (core.cluster.cluster_mode_view()?, replica_offsets(core));
    let detector = core.node.cluster.as_ref()?.detector.get();
    let mut confirmed = Confirmed::AllReplicas;
    for (node, _) in view
        .topology
        .replicas(view.topology.member(view.myself)?.shard)
    {
        if reached.iter().any(|&(it, at)| it == node && at >= offset) {
            continue;
        }
        detector
            .peers
            .get(&node)
            .filter(|peer| peer.verdict != Verdict::Reachable)?;
        // This unreachable replica lacks the keys and must not be promoted. With `ack-mode durable`
        // (`in_sync_count` is set) that is already ensured; otherwise the result must report it.
        if view.in_sync_count.is_none() {
            confirmed = Confirmed::ConnectedReplicas;
        }
    }
    Some(confirmed)
}
