//! The keyspace's part in atomic slot migrations. The Raft log decides when an attempt starts and ends (see
//! [`almandine_cluster::topology::Migration`]), and `MigrationActor` carries the bytes.
//!
//! | module | contents |
//! |---|---|
//! | `export` | the source: produces keys and changes, and pauses writes |
//! | `import` | the target: applies them to hidden slots, and confirms that they are durable |
//! | `holds` | the requests that wait meanwhile |
//! | `strays` | the target: keeps the keys that it already had in those slots until they are quarantined |
//! | `trim` | both: deletes the copies that an attempt leaves behind |
//!
//! Hidden slots hold copies of keys that this shard does not own. Clients cannot see those keys.

mod export;
mod holds;
mod import;
mod strays;
#[cfg(test)]
mod tests;
mod trim;

use std::collections::BTreeMap;

use almandine_cluster::id::{ClusterId, MigrationId, ShardId};
use almandine_cluster::slot::{Slot, SlotSet};
use almandine_cluster::topology::{Attempt, DatabaseLayout, MigrationPhase};
use almandine_storage::Databases;

use self::export::Export;
pub use self::export::{Chunk, ExportStage};
pub use self::import::Checkpoint;
use self::import::Import;
use self::strays::Strays;
use self::trim::Trim;
use crate::cluster::ClusterView;
use crate::execution::Core;

/// Why an attempt cannot continue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransferError {
    /// Another attempt may succeed.
    Temporary(String),
    /// Another attempt would fail in the same way.
    Permanent(String),
}

impl TransferError {
    fn temporary(reason: &str) -> TransferError {
        TransferError::Temporary(reason.to_owned())
    }

    fn ended() -> TransferError {
        TransferError::temporary("the attempt has ended")
    }
}

/// The result of one step of a transfer. `None` means that the step must be repeated later.
pub type TransferStep<T> = Result<Option<T>, TransferError>;

/// The migrations that this node takes part in.
#[derive(Debug, Default)]
pub struct SlotTransfers {
    /// Whether an attempt from or to this node's shard is running.
    is_running: bool,
    export: Option<Export>,
    imports: BTreeMap<Attempt, Import>,
    /// The slots of an attempt that this node ran before it restarted. They may already belong to the target.
    in_doubt: SlotSet,
    hidden: SlotSet,
    /// The databases for which `hidden` was applied.
    databases: DatabaseLayout,
    strays: Strays,
    trim: Trim,
    /// The cluster and the shard for which `trim` was scheduled.
    home: Option<(ClusterId, ShardId)>,
}

impl SlotTransfers {
    #[inline]
    pub(in crate::execution) fn is_running(&self) -> bool {
        self.is_running
    }

    /// Whether the Raft log may already have given slots of this node to another.
    pub(in crate::execution) fn may_have_lost_slots(&self) -> bool {
        !self.in_doubt.is_empty()
            || self
                .export
                .as_ref()
                .is_some_and(|it| it.stage == ExportStage::Committing)
    }

    /// Whether no slots are being moved or deleted.
    pub(in crate::execution) fn is_idle(&self) -> bool {
        !self.is_running && self.trim.is_done()
    }

    pub(in crate::execution) fn is_importing(&self) -> bool {
        !self.imports.is_empty()
    }

    /// Returns the migration that this node is sending, and how many of its slots are sent.
    pub(in crate::execution) fn export_progress(&self) -> Option<(MigrationId, usize)> {
        let export = self.export.as_ref()?;
        Some((export.attempt.id, export.keys.progress(export.slots.len())))
    }
}

impl SlotTransfers {
    /// Applies a new cluster view. This is the only place where a migration's pause ends.
    pub(in crate::execution) fn refresh_slot_transfers(
        &mut self,
        core: &mut Core,
        view: &ClusterView,
    ) {
        self.find_strays(core, view);
        self.end_export_if(core, |it| {
            view.topology.migrations().running(it.attempt).is_none()
        });
        let migrations = view.topology.migrations();
        let own_shard = view.topology.member(view.myself).map(|member| member.shard);
        self.imports
            .retain(|&attempt, _| migrations.running(attempt).is_some());
        let hidden = own_shard
            .and_then(|shard| migrations.copied_slots(shard))
            .cloned()
            .unwrap_or_default();
        let mut obsolete = hidden.clone();
        obsolete.subtract(self.strays.slots());
        (self.is_running, self.in_doubt) = (false, SlotSet::default());
        for migration in migrations
            .active()
            .iter()
            .filter(|it| own_shard.is_some_and(|shard| it.involves(shard)))
        {
            // `incarnation` counts the source's starts, so a different value means that it has restarted.
            let MigrationPhase::Running { incarnation } = migration.phase else {
                continue;
            };
            self.is_running = true;
            obsolete.subtract(&migration.slots);
            if migration.source.primary == view.myself && incarnation != view.incarnation {
                self.in_doubt.union_with(&migration.slots);
            }
        }
        let is_paused = |export: &Export| export.stage >= ExportStage::Paused;
        core.consistency.is_handing_over =
            self.export.as_ref().is_some_and(is_paused) || !self.in_doubt.is_empty();
        let databases = &view.topology.databases().layout;
        if (&self.hidden, &self.databases) != (&hidden, databases) {
            self.databases.clone_from(databases);
            let has_lost_keys = hidden
                .iter()
                .any(|slot| core.keyspace.dbs.count_in_slot(slot.into()) > 0);
            if has_lost_keys {
                // Writes on the new owner would never invalidate what clients have cached from this node.
                core.registries.invalidate_client_caches(&core.node.clients);
            }
            core.keyspace
                .dbs
                .set_hidden(&|slot| Slot::try_from(slot).is_ok_and(|slot| hidden.contains(slot)));
            self.hidden = hidden;
        }
        self.schedule_trim(core, view, &obsolete);
    }
}

/// Returns the slots of a running attempt.
fn slots_of(core: &Core, attempt: Attempt) -> Result<SlotSet, TransferError> {
    let migration = core
        .cluster
        .cluster_mode_view()
        .and_then(|view| view.topology.migrations().running(attempt));
    Ok(migration.ok_or_else(TransferError::ended)?.slots.clone())
}

fn flushes_in(dbs: &Databases, slots: &SlotSet) -> u64 {
    dbs.flushes_in(|slot| Slot::try_from(slot).is_ok_and(|slot| slots.contains(slot)))
}

/// Whether the keyspace is a primary's, and no script is halfway through changing it.
fn may_transfer(core: &Core) -> bool {
    core.has_valid_dataset() && !core.role.is_replica() && !core.has_suspended_script()
}
