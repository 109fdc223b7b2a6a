//! Deletes copies of keys that belong to another shard: on the source after a migration, and on the target after an
//! attempt that did not finish. The Raft log names these slots, so the work continues after a restart or a failover.
//!
//! The deletions are journalled as UNLINK, which any replica or AOF reader understands. Clients are not notified,
//! because the keys still exist on their owner.

use almandine_catalog::stream::TRIM_TAG;
use almandine_cluster::site::Marker;
use almandine_cluster::slot::{Slot, SlotSet};
use almandine_storage::Removed;

use super::SlotTransfers;
use crate::cluster::ClusterView;
use crate::execution::Core;
use crate::execution::checks::own_writes::Writer;
use crate::node::replication_id;
use crate::process::scheduler::{Priority, Work};

/// Keys per UNLINK.
const BATCH_KEYS: usize = 128;

/// Slots that have yet to be emptied.
#[derive(Debug, Default)]
pub(super) struct Trim {
    slots: Vec<Slot>,
    /// The database and the scan position in the last of `slots`. The position is reset when that database's count of
    /// flushes differs from `flushes`.
    db: usize,
    cursor: u64,
    flushes: u64,
}

impl Trim {
    pub(super) fn new(slots: &SlotSet) -> Trim {
        Trim {
            slots: slots.iter().collect(),
            ..Trim::default()
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.slots.is_empty()
    }
}

impl SlotTransfers {
    /// Replaces the slots to empty with `obsolete`.
    pub(super) fn schedule_trim(
        &mut self,
        core: &mut Core,
        view: &ClusterView,
        obsolete: &SlotSet,
    ) {
        let previous = std::mem::take(&mut self.trim);
        // Wait for an up-to-date topology: after a restart, the stored one may list slots for deletion that this node
        // has since come to own.
        if view.is_current && view.topology.is_primary(view.myself) {
            self.trim = Trim::new(obsolete);
        }
        let home = view
            .topology
            .member(view.myself)
            .map(|member| (view.topology.cluster, member.shard));
        let has_left = std::mem::replace(&mut self.home, home) != home;
        // Keys that await deletion are hidden from clients. Delete them at once if they would become visible: when this
        // node leaves its shard, or CLUSTER SETSLOT or ADDSLOTS returns their slot to it.
        let is_exposed = |slot: &Slot| {
            has_left || view.routing.owns(*slot) || view.routing.is_migrating_or_importing(*slot)
        };
        let mut exposed = Trim::new(&previous.slots.into_iter().filter(is_exposed).collect());
        if !exposed.is_done()
            && Writer::UrgentTrim.may_write(core)
            && let Some(marker) = Marker::of(&view.topology, view.myself)
        {
            // P3 in `docs/site-safety.md`. A pause may have held back the marker, and it does not hold these deletions.
            // They can join the transaction of a suspended script, so no request for acknowledgements goes with it.
            let changes = &mut core.keyspace.changes;
            changes.journal_unawaited(&[b"PING", &marker.encode()]);
        }
        while !exposed.is_done() && Writer::UrgentTrim.may_write(core) {
            trim_slice(core, &mut exposed);
        }
    }

    pub(in crate::execution) fn is_trimming(&self, core: &Core) -> bool {
        !self.trim.is_done() && Writer::Migration.may_write(core)
    }

    /// Deletes obsolete copies for one time slice.
    pub(in crate::execution) fn delete_unowned_keys(&mut self, core: &mut Core) {
        if self.is_trimming(core) {
            self.forget_history_of_old_shard(core);
            let mut trim = std::mem::take(&mut self.trim);
            trim_unowned(core, &mut trim);
            self.trim = trim;
        }
    }

    /// A replica that became a spare deletes all its keys. If it rejoined its old shard with a shared history, it would
    /// quarantine those deletions as lost writes, and replaying them would empty the shard.
    fn forget_history_of_old_shard(&mut self, core: &mut Core) {
        let is_alone = |view: &ClusterView| {
            let member = view.topology.member(view.myself);
            member.is_some_and(|it| view.topology.replicas(it.shard).next().is_none())
        };
        if self.hidden == SlotSet::full()
            && core
                .cluster
                .cluster_mode_view()
                .is_some_and(|view| is_alone(view))
            && core.node.journal.history().previous().is_some()
        {
            core.node
                .journal
                .reset_id(replication_id(&core.params, core.keyspace.rng.bits()));
        }
    }
}

/// Deletes keys of `trim` for one time slice.
///
/// # Panics
/// If this node's shard owns one of the slots.
pub(super) fn trim_unowned(core: &mut Core, trim: &mut Trim) {
    let shard = core.cluster.cluster_view().and_then(|it| it.own_shard());
    assert!(
        shard.is_none_or(|it| !trim.slots.iter().any(|&slot| it.slots.contains(slot))),
        "a migration never deletes the keys of a slot that this shard owns"
    );
    trim_slice(core, trim);
}

fn trim_slice(core: &mut Core, trim: &mut Trim) {
    let slice = core.start_slice(Work::Trim, Priority::Normal);
    // Removing one document from an index can take as long as a batch of plain keys.
    let batch = if core.registries.has_indexes() {
        1
    } else {
        BATCH_KEYS
    };
    let is_paired = core
        .cluster
        .cluster_view()
        .is_some_and(|view| view.topology.site().is_some());
    let (mut removed, mut count) = (Removed::default(), 0);
    let dbs = &core.keyspace.dbs;
    let used = Vec::from_iter((0..dbs.count()).filter(|&db| !dbs[db].is_empty()));
    while let Some(&slot) = trim.slots.last() {
        let db = &mut core.keyspace.dbs[trim.db];
        if std::mem::replace(&mut trim.flushes, db.flushes()) != db.flushes() {
            trim.cursor = 0;
        }
        let keys = db.remove_from_slot(slot.into(), &mut trim.cursor, batch, &mut removed);
        core.keyspace.changes.unlinked(trim.db, &keys);
        if trim.cursor == 0 {
            trim.db = used.iter().copied().find(|&db| db > trim.db).unwrap_or(0);
            trim.slots.pop_if(|_| trim.db == 0);
        }
        if is_paired && !keys.is_empty() {
            core.keyspace
                .changes
                .journal_unawaited(&[b"PING", TRIM_TAG]);
        }
        count += keys.len() as u64;
        if !keys.is_empty() && core.is_over(&slice) {
            break;
        }
    }
    core.end_slice(&slice, !trim.is_done());
    if count > 0 {
        core.node.lazyfree.discard(removed, count);
    }
}
