//! Counts a primary's stray keys: those in slots of other shards, which no client can read. The copies of an atomic
//! migration are hidden, and are not counted.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use almandine_cluster::slot::{Slot, SlotSet};

use crate::cluster::ClusterView;
use crate::execution::Core;

/// The shortest time between two counts, each of which may visit all slots of all databases.
const INTERVAL_MS: i64 = 200;

#[derive(Debug, Default)]
pub(in crate::execution) struct StrayKeys {
    /// The view of the last count. No client can add a stray key, so only another view can add to `slots`.
    view: Option<Arc<ClusterView>>,
    slots: SlotSet,
    due_ms: i64,
}

impl StrayKeys {
    /// Publishes the count for the node's report.
    pub(in crate::execution) fn tick(&mut self, core: &Core) {
        if core.steady_ms < self.due_ms {
            return;
        }
        self.due_ms = core.steady_ms + INTERVAL_MS;
        let view = core.cluster.cluster_mode_view.clone();
        let view = view.filter(|it| answers_for_keys(core, it));
        let candidates = match (&view, &self.view) {
            (Some(view), Some(last)) if Arc::ptr_eq(view, last) => std::mem::take(&mut self.slots),
            (Some(view), _) => Slot::all().filter(|&it| is_foreign(view, it)).collect(),
            (None, _) => SlotSet::default(),
        };
        let (mut slots, mut count) = (SlotSet::default(), 0);
        for db in core.keyspace.dbs.iter().filter(|db| !db.is_empty()) {
            for slot in candidates.iter() {
                if let keys @ 1.. = db.tables.count_in_slot(slot.into()) {
                    slots.insert(slot);
                    count += keys as u64;
                }
            }
        }
        (self.view, self.slots) = (view, slots);
        core.node.engine_limits.stray_keys.store(count, Relaxed);
    }
}

/// Replicas and standbys copy their keys from a node that reports them, and the planner's spares quarantine theirs.
fn answers_for_keys(core: &Core, view: &ClusterView) -> bool {
    core.is_serving()
        && !core.role.is_replica()
        && view.is_current
        && view.topology.is_primary(view.myself)
        && view.topology.standby().is_none()
        && !view.must_be_empty()
}

/// Whether another shard owns `slot`, and does not redirect its clients here with ASK.
fn is_foreign(view: &ClusterView, slot: Slot) -> bool {
    let Some(owner) = view
        .routing
        .owner(slot)
        .filter(|_| !view.routing.owns(slot))
    else {
        return false;
    };
    let shard = view.topology.shards().get(&owner.shard);
    shard.and_then(|it| it.migrating.get(&slot)).copied() != view.shard_id()
}
