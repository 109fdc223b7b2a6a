//! Stray keys: those that a migration's target already has in the moving slots, for example because it lost them by
//! CLUSTER SETSLOT. They are no copies of the source's keys, so they are quarantined before the slots are emptied.
//! The keys of a spare under a declared layout are strays too, such as those of a node that returns after its replacement.

use almandine_cluster::id::{MigrationId, ShardId};
use almandine_cluster::slot::SlotSet;
use almandine_cluster::topology::{MigrationPhase, Migrations, SiteCause};
use almandine_storage::DatasetExport;

use super::SlotTransfers;
use super::{Chunk, TransferError, TransferStep};
use crate::cluster::ClusterView;
use crate::execution::Core;
use crate::execution::checks::own_writes::Writer;
use crate::execution::cluster::slot_transfer::may_transfer;

/// Bytes of keys per step, which bounds how long a step delays clients.
const STEP_BYTES: usize = 192 << 10;

/// The hidden slots that must not be emptied yet.
#[derive(Debug, Default)]
pub(super) struct Strays {
    slots: SlotSet,
    export: Option<StrayExport>,
}

#[derive(Debug)]
struct StrayExport {
    keys: DatasetExport,
    /// The count of flushes when the export started.
    flushes: u64,
    /// Whether it includes all visible keys, because this node is a spare.
    empties_spare: bool,
}

impl Strays {
    pub(super) fn slots(&self) -> &SlotSet {
        &self.slots
    }
}

/// Returns those of `slots` whose latest migration was to bring them to `shard`, and is not one of `started`.
fn incoming(
    migrations: &Migrations,
    shard: ShardId,
    mut slots: SlotSet,
    started: &[MigrationId],
) -> SlotSet {
    let mut found = SlotSet::default();
    for migration in migrations.all().filter(|it| it.involves(shard)) {
        if migration.target.shard == shard
            && !matches!(migration.phase, MigrationPhase::Completed { .. })
            && !started.contains(&migration.id)
        {
            found.extend(slots.iter().filter(|&slot| migration.slots.contains(slot)));
        }
        slots.subtract(&migration.slots);
    }
    found
}

impl SlotTransfers {
    /// Updates the slots with stray keys. Must be called before the slots that `view` marks as copies are hidden. A replica
    /// tracks them too, because it may be promoted before its primary has quarantined them.
    pub(super) fn find_strays(&mut self, core: &mut Core, view: &ClusterView) {
        let migrations = view.topology.migrations();
        let shard = view.topology.member(view.myself).map(|it| it.shard);
        let Some(shard) = shard else {
            self.strays = Strays::default();
            return;
        };
        let hidden = migrations.copied_slots(shard).cloned().unwrap_or_default();
        let mut new = hidden.clone();
        new.subtract(&self.hidden);
        let is_loaded = core.is_serving();
        let new = new
            .iter()
            .filter(|&slot| !is_loaded || core.keyspace.dbs.count_in_slot(slot.into()) > 0);
        let new: SlotSet = new.collect();
        let mut slots = incoming(migrations, shard, new.clone(), &[]);
        // A restart may have come between a standby's promotion and the quarantine.
        if let Some(site) = view
            .topology
            .last_site()
            .filter(|site| !is_loaded && site.cause != SiteCause::Follow)
        {
            let later = migrations
                .all()
                .filter(|migration| migration.updated_ms > site.changed_ms);
            slots.union_with(&later.fold(new, |rest, migration| rest.without(&migration.slots)));
        }
        slots.extend(self.strays.slots.iter().filter(|&it| hidden.contains(it)));
        // A standby may be promoted halfway through an import, which can hold the only copy of recent writes. The keys of
        // a shard that it has stopped mirroring are all elsewhere.
        if view.topology.standby().is_some() {
            slots = if view.topology.is_mirror(shard) {
                hidden
            } else {
                SlotSet::default()
            };
        }
        // A spare that gets a role may receive writes that its export lacks.
        let export = self.strays.export.as_ref();
        let is_outdated = export.is_some_and(|it| it.empties_spare) && !view.must_be_empty();
        if slots != self.strays.slots || is_outdated {
            self.strays = Strays {
                slots,
                export: None,
            };
        }
    }

    /// Stops counting as stray the keys in the slots of migrations whose import this node had `started` before it
    /// restarted. Those keys are copies.
    pub fn exclude_copies_from_strays(&mut self, core: &mut Core, started: &[MigrationId]) {
        let Some(view) = core.cluster.cluster_mode_view.clone() else {
            return;
        };
        let Some(member) = view.topology.member(view.myself) else {
            return;
        };
        // The keys that this site has received as a standby are no copies from an import before that.
        let site = view
            .topology
            .last_site()
            .filter(|site| site.cause != SiteCause::Follow);
        let is_recent = |id: &MigrationId| {
            let both = site.zip(view.topology.migrations().get(*id));
            both.is_none_or(|(site, migration)| migration.updated_ms > site.changed_ms)
        };
        let started = Vec::from_iter(started.iter().copied().filter(is_recent));
        let strays = &mut self.strays;
        let [all, unstarted] = [&[], &started[..]].map(|started| {
            incoming(
                view.topology.migrations(),
                member.shard,
                strays.slots.clone(),
                started,
            )
        });
        let slots = strays.slots.without(&all.without(&unstarted));
        if slots != strays.slots {
            *strays = Strays {
                slots,
                export: None,
            };
            self.refresh_slot_transfers(core, &view);
        }
    }

    /// Returns the next commands that recreate the stray keys, starting over if `is_first`. Without such keys the first
    /// chunk is empty and complete.
    ///
    /// # Errors
    /// Fails if the keys have changed since the first chunk, or if this node is not a primary.
    pub fn export_strays(&mut self, core: &mut Core, is_first: bool) -> TransferStep<Chunk> {
        let view = core.cluster.cluster_mode_view();
        if !view.is_some_and(|view| {
            view.topology.is_primary(view.myself)
                && !view
                    .shard_id()
                    .is_some_and(|shard| view.topology.is_mirror(shard))
        }) {
            return Err(TransferError::temporary("this node is a replica"));
        }
        let empties_spare =
            view.is_some_and(|view| view.must_be_empty()) && core.keyspace.dbs.visible_len() > 0;
        if (empties_spare || !self.strays.slots.is_empty()) && !may_transfer(core) {
            return Ok(None);
        }
        let (dbs, strays) = (&mut core.keyspace.dbs, &mut self.strays);
        if is_first {
            let mut slots = strays.slots.clone();
            if empties_spare {
                slots.extend(
                    SlotSet::full()
                        .iter()
                        .filter(|&slot| dbs.count_in_slot(slot.into()) > 0),
                );
            }
            let slots = Vec::from_iter(slots.iter().map(u16::from));
            let mut keys = DatasetExport::new(dbs, &slots);
            // Otherwise their SELECTs alone would make a file. The count of a hidden slot is 0.
            for (number, db) in dbs.iter().enumerate().filter(|it| !it.1.is_empty()) {
                if db.tables.visible_len() == db.len()
                    && slots.iter().all(|&it| db.tables.count_in_slot(it) == 0)
                {
                    keys.skip(number);
                }
            }
            strays.export = Some(StrayExport {
                keys,
                flushes: dbs.generation(),
                empties_spare,
            });
        }
        let export = strays.export.as_mut();
        let Some(StrayExport { keys, .. }) = export.filter(|it| it.flushes == dbs.generation())
        else {
            return Err(TransferError::temporary("the keys have changed"));
        };
        let mut bytes = Vec::new();
        if let Err(error) = keys.advance(dbs, STEP_BYTES, &mut bytes) {
            strays.export = None;
            return Err(TransferError::Permanent(error.to_string()));
        }
        let is_complete = keys.is_complete();
        Ok(Some(Chunk { bytes, is_complete }))
    }

    /// Allows the deletion of the stray keys, once everything that [`SlotTransfers::export_strays`] returned is on disk.
    /// Returns `None` if the call must be repeated later.
    pub fn release_strays(&mut self, core: &mut Core) -> Option<()> {
        let export = self.strays.export.as_ref();
        let Some(export) = export.filter(|it| it.keys.is_complete()) else {
            return Some(());
        };
        if export.empties_spare {
            Writer::Migration
                .may_write(core)
                .then(|| core.run_own(0, "FLUSHALL", &["ASYNC"]))?;
        }
        if !std::mem::take(&mut self.strays).slots.is_empty()
            && let Some(view) = core.cluster.cluster_mode_view.clone()
        {
            self.refresh_slot_transfers(core, &view);
        }
        Some(())
    }
}
