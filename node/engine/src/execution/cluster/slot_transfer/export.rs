//! The source of a slot migration.

use almandine_catalog::{Args, BeginSearch, Traits, keys};
use almandine_cluster::planted::Bug;
use almandine_cluster::slot::SlotSet;
use almandine_cluster::topology::Attempt;
use almandine_datatypes::changes::Links;
use almandine_protocol::{Batch, Limits, Parser, write_request};
use almandine_resources::buffers::{Account, MemoryCharge};
use almandine_storage::{Databases, DatasetExport, KeyUse};

use super::SlotTransfers;
use super::{TransferError, TransferStep};
use crate::cluster::databases::slot_of;
use crate::commands::table;
use crate::execution::cluster::slot_transfer::{flushes_in, may_transfer, slots_of};
use crate::execution::memory::eviction::overshoot;
use crate::execution::snapshot::has_postponed_clients;
use crate::execution::{Core, Requests};
use crate::scripting::Scripting;
use crate::scripting::kept::ScriptCursor;

/// Bytes of keys per step, which bounds how long a step delays clients.
const STEP_BYTES: usize = 192 << 10;
/// The parts of frozen values that a step spills while memory is short.
const SPILLS_PER_STEP: usize = 16;
/// Writes to the moving slots wait while this many bytes of changes are unsent. Each pass of catching up halves the
/// limit, so that writers that are faster than the link cannot prolong the final pause.
const BACKLOG_MAX: usize = 4 << 20;
const BACKLOG_MIN: usize = 32 << 10;

/// The stages of an export, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ExportStage {
    /// Keys and changes are being sent.
    Copying,
    /// All keys are sent and only changes remain. Counts the passes after which the target was still too far behind for
    /// writes to be paused.
    CatchingUp(u32),
    /// Writes to the slots wait.
    Paused,
    /// The transfer of ownership may be committed at any moment. With `ack-mode durable` reads wait too, because the
    /// target may accept writes before this node learns of the commit.
    Committing,
}

/// Commands for the target.
#[derive(Debug)]
pub struct Chunk {
    pub bytes: Vec<u8>,
    /// Whether all keys have been produced.
    pub is_complete: bool,
}

/// The state of the attempt that this node is sending.
#[derive(Debug)]
pub(super) struct Export {
    pub(super) attempt: Attempt,
    pub(super) slots: SlotSet,
    pub(super) stage: ExportStage,
    pub(super) keys: DatasetExport,
    /// The database that the journal has selected.
    db: usize,
    /// Writes that the target has yet to receive.
    backlog: Vec<u8>,
    /// Exempts the unsent writes from `maxmemory`.
    charge: MemoryCharge,
    /// The count of flushes when the attempt started.
    flushes: u64,
    has_missed_writes: bool,
    /// The version of the function libraries that the target has received.
    sent_libraries: Option<u64>,
    sent_scripts: ScriptCursor,
}

impl Export {
    pub(super) fn is_backlog_full(&self) -> bool {
        let passes = match self.stage {
            ExportStage::CatchingUp(passes) => passes,
            _ => 0,
        };
        self.backlog.len() + self.keys.newly_queued()
            > BACKLOG_MAX.unbounded_shr(passes).max(BACKLOG_MIN)
    }

    /// Adds the relevant ones of the journalled `writes` to the backlog. Returns `None` if they cannot be decoded.
    ///
    /// MULTI and EXEC are dropped: no client sees the target's keys before it has them all.
    fn forward(&mut self, dbs: &Databases, links: &Links, mut writes: &[u8]) -> Option<()> {
        let mut batch = Batch::default();
        while !writes.is_empty() {
            batch.clear();
            Parser::default()
                .parse(writes, &Limits::STREAM, &mut batch)
                .ok()?;
            let requests = Requests {
                buffer: writes,
                batch: &batch,
            };
            batch.requests.first()?;
            for i in 0..requests.len() {
                let encoded = writes.split_off(..requests.size(i))?;
                self.record(dbs, links, requests.args(i), encoded)?;
            }
        }
        self.charge
            .set(self.backlog.capacity() + self.keys.memory());
        Some(())
    }

    /// Appends the function libraries if they have changed, and the new scripts. The target thus compiles nearly all of
    /// them before the pause.
    fn write_code(&mut self, scripting: &Scripting, out: &mut Vec<u8>) {
        let version = scripting.functions.version();
        if self.sent_libraries.replace(version) != Some(version) {
            // A target that owns slots ignores the flush.
            write_request([b"FUNCTION".as_slice(), b"FLUSH"].into_iter(), out);
            for code in scripting.functions.codes() {
                write_request([b"FUNCTION".as_slice(), b"LOAD", code].into_iter(), out);
            }
        }
        for source in scripting.scripts.kept.since(&mut self.sent_scripts) {
            write_request([b"SCRIPT".as_slice(), b"LOAD", source].into_iter(), out);
        }
    }

    fn record(
        &mut self,
        dbs: &Databases,
        links: &Links,
        args: Args<'_>,
        encoded: &[u8],
    ) -> Option<()> {
        if args.is(0, "select") {
            self.db = usize::try_from(args.integer(1).ok()?)
                .ok()
                .filter(|&db| db < dbs.count())?;
            return Some(());
        }
        let command = table::entry(table::index().resolve_with_original_names(args).ok()?);
        let mut names = Vec::new();
        keys::for_each(command, args, |key| names.extend(args.get(key.at))).ok()?;
        let Some(slot) = names
            .first()
            .map(|name| slot_of(&dbs[self.db], name))
            .filter(|&slot| self.slots.contains(slot))
        else {
            return Some(());
        };
        if command.traits.contains(Traits::FOLLOWS_RULES) {
            // The target can run a rule only if it has both series.
            names.sort_unstable();
            names.dedup();
            let links_of = |name: &&[u8]| links.get(&(self.db, name.to_vec()));
            let linked = Vec::from_iter(names.iter().filter_map(links_of).flatten());
            names.extend(linked.into_iter().map(Vec::as_slice));
        }
        let key_use = if command
            .keys
            .iter()
            .any(|spec| matches!(spec.begin, BeginSearch::Unknown))
        {
            // A command such as SORT with patterns may read any key of the slot.
            KeyUse::ReadsSlot
        } else {
            KeyUse::Named
        };
        let (place, out) = ((self.db, slot.into()), &mut self.backlog);
        self.keys
            .record_write(dbs, place, (&names, key_use), encoded, out);
        Some(())
    }
}

impl SlotTransfers {
    /// Enters `stage`, and returns the next commands for the target. The first call starts the export.
    ///
    /// # Errors
    /// Fails if the attempt has ended or the target's copy can no longer become correct.
    pub fn export_step(
        &mut self,
        core: &mut Core,
        attempt: Attempt,
        stage: ExportStage,
    ) -> TransferStep<Chunk> {
        let slots = slots_of(core, attempt)?;
        // A running MIGRATE and blocked commands that wait for a snapshot would still write during the pause.
        let has_pending_writes =
            !core.registries.migrating_keys.is_empty() || has_postponed_clients(core);
        if !may_transfer(core) || (stage == ExportStage::Paused && has_pending_writes) {
            return Ok(None);
        }
        let dbs = &mut core.keyspace.dbs;
        let flushes = flushes_in(dbs, &slots);
        let export = self.export.get_or_insert_with(|| {
            core.node.journal.enable();
            core.writer
                .start_batch(&core.node.journal, &mut core.keyspace.changes);
            core.writer.start_recording();
            core.keyspace.changes.links = Some(Links::new());
            let mut keys = DatasetExport::new(dbs, &Vec::from_iter(slots.iter().map(u16::from)));
            if Bug::ForgottenDatabase.is_planted() {
                keys.skip(1);
            }
            let writes = core.keyspace.changes.writes.as_ref();
            Export {
                attempt,
                keys,
                db: writes.and_then(|it| it.db()).unwrap_or(0),
                slots,
                stage,
                backlog: Vec::new(),
                charge: MemoryCharge::new(Account::Replication, 0),
                flushes,
                has_missed_writes: false,
                sent_libraries: None,
                sent_scripts: ScriptCursor::default(),
            }
        });
        if export.attempt != attempt {
            return Ok(None);
        } else if export.flushes != flushes {
            return Err(TransferError::temporary("Data was flushed on the source"));
        } else if export.has_missed_writes {
            return Err(TransferError::temporary("a write could not be forwarded"));
        }
        export.stage = stage;
        core.consistency.is_handing_over |= stage >= ExportStage::Paused;
        let mut bytes = std::mem::take(&mut export.backlog);
        if !export.keys.is_complete() {
            // The budget for keys grows with the volume of changes, so that heavy writing cannot starve the copy.
            let budget = (bytes.len() / 2).clamp(STEP_BYTES, BACKLOG_MAX / 2);
            bytes.reserve(budget + budget / 4);
            let advanced = export.keys.advance(dbs, budget, &mut bytes);
            export.has_missed_writes = advanced.is_err();
            advanced
                .map_err(|error| TransferError::Permanent(format!("on the source, {error}")))?;
            if let Some(tier) = &core.node.tier {
                (0..SPILLS_PER_STEP)
                    .all(|_| overshoot(core, 0) > 0 && export.keys.spill(&tier.store));
            }
            if bytes.is_empty() && !export.keys.is_complete() && core.has_tier() {
                return Ok(None);
            }
        }
        export.charge.set(export.keys.memory());
        if let Some(sent) = export.keys.take_sent() {
            core.node.lazyfree.discard(sent, 0);
        }
        if stage != ExportStage::Copying {
            export.write_code(&core.scripting, &mut bytes);
        }
        Ok(Some(Chunk {
            bytes,
            is_complete: export.keys.is_complete(),
        }))
    }

    /// Stops forwarding and throttling writes for a failed attempt, without waiting for Raft to commit the failure,
    /// which takes indefinitely long without a quorum.
    pub fn abandon_export(&mut self, core: &mut Core, attempt: Attempt) {
        self.end_export_if(core, |it| {
            it.attempt == attempt && it.stage < ExportStage::Paused
        });
    }

    pub(super) fn end_export_if(
        &mut self,
        core: &mut Core,
        has_ended: impl FnOnce(&mut Export) -> bool,
    ) {
        if let Some(export) = self.export.take_if(has_ended) {
            core.writer.stop_recording();
            core.keyspace.changes.links = None;
            core.node.lazyfree.discard(export, 0);
        }
    }

    /// Passes the writes that have just been journalled to the export, if there is one.
    #[cold]
    pub(in crate::execution) fn forward_writes(&mut self, core: &mut Core) {
        if let Some(export) = &mut self.export {
            let changes = &mut core.keyspace.changes;
            let links = changes.links.get_or_insert_default();
            export.has_missed_writes |= export
                .forward(&core.keyspace.dbs, links, &core.writer.take_recorded())
                .is_none();
            // The writes of an open transaction are still to come.
            if changes
                .writes
                .as_ref()
                .is_none_or(|writes| writes.is_empty())
            {
                links.clear();
            }
        }
    }
}
