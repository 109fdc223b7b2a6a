//! Enforces `database-maxmemory`: a database above its limit compresses or evicts its own keys, or refuses to grow.

use almandine_cluster::slot::SLOTS;
use almandine_storage::keyspace::compression::Swept;

use super::compression;
use super::eviction::{EvictionProgress, Step, TOLERANCE_DIVISOR, evict_key, growth_estimate};
use super::victim_pool::{Eligible, Scope};
use crate::execution::Core;
use crate::execution::checks::admission::{Restrictions, Row};
use crate::execution::checks::own_writes::Writer;
use crate::process::scheduler::{Priority, Work};

/// A refused request and a tick count as a change of this many bytes, so that the gauge soon notices removed elements.
const REVIEW_BYTES: usize = 1 << 20;

impl Core {
    /// Gives each database its limit and its way of tracking accesses, after the parameters or the slots have changed.
    pub(in crate::execution) fn configure_databases(&mut self) {
        let (params, dbs) = (&self.params, &mut self.keyspace.dbs);
        params.configure_tracking(dbs);
        let view = self.cluster.cluster_mode_view();
        let owned_slots = match view {
            Some(view) if !params.database_maxmemory.is_empty() => {
                view.own_shard().map_or(0, |shard| shard.slots.len())
            }
            _ => SLOTS,
        };
        for (number, db) in dbs.iter_mut().enumerate() {
            let slots = db.tables.home().map_or(owned_slots, |_| SLOTS);
            let limit = params.database_maxmemory.get(&number);
            let limit = limit.filter(|&&bytes| bytes > 0 && slots > 0);
            let share = |&bytes| (u128::from(bytes) * slots as u128 / SLOTS as u128) as usize;
            db.set_limit(limit.map(share));
        }
    }
}

/// Evicts from `db` until it is within its limit, or as much has been freed as a request of `bytes` may add.
#[inline]
pub(in crate::execution) fn make_room(
    core: &mut Core,
    db: usize,
    bytes: impl FnOnce() -> usize,
) -> EvictionProgress {
    if core.keyspace.dbs[db].is_surely_within_limit() {
        return EvictionProgress::WithinLimit;
    }
    let growth = growth_estimate(bytes());
    let keys = &mut core.keyspace.dbs[db];
    keys.charge(growth);
    if keys.excess() == 0 {
        return EvictionProgress::WithinLimit;
    }
    let tolerated = keys.excess().saturating_sub(growth);
    loop {
        match free_one(core, db, tolerated).for_request() {
            EvictionProgress::InProgress => {}
            EvictionProgress::Exhausted => {
                core.keyspace.dbs[db].charge(REVIEW_BYTES);
                return free_one(core, db, tolerated).for_request();
            }
            progress => return progress,
        }
    }
}

/// Whether a write must wait, because `db` is too far above its limit while compression has yet to free memory.
pub(in crate::execution) fn awaits_compression(core: &mut Core, db: usize) -> bool {
    let dbs = &mut core.keyspace.dbs;
    let tolerated = dbs[db].limit().unwrap_or(0) / TOLERANCE_DIVISOR;
    dbs.compresses() && dbs[db].excess() > tolerated
}

fn free_one(core: &mut Core, db: usize, tolerated: usize) -> Step {
    // A replica applies the evictions of its primary, and a replay those of its recording.
    let is_enforced =
        core.is_serving() && !core.role.is_replica() && !core.registries.restore.locks(db);
    if !is_enforced || core.keyspace.dbs[db].excess() <= tolerated {
        return Step::Done(EvictionProgress::WithinLimit);
    }
    match compression::make_room(core, Some(db)) {
        Swept::Saved => Step::Done(EvictionProgress::InProgress),
        Swept::Searching => Step::Searching,
        Swept::AwaitsTraining => Step::Done(EvictionProgress::Waiting),
        Swept::Finished => Step::Done(evict_one(core, db)),
    }
}

fn evict_one(core: &mut Core, db: usize) -> EvictionProgress {
    let stopping = Restrictions::of_writer(Writer::Eviction, core);
    if stopping.contains(Row::Pause) || stopping.contains(Row::SuspendedScript) {
        return EvictionProgress::Waiting;
    }
    if !stopping.is_empty() {
        return EvictionProgress::Exhausted;
    }
    let eligible = Eligible {
        scope: Scope::Database(db, core.params.policy_of(db)),
        params: &core.params,
        restore: &core.registries.restore,
    };
    let Some((db, key)) = core.keyspace.next_victim(eligible) else {
        return EvictionProgress::Exhausted;
    };
    evict_key(core, db, &key);
    EvictionProgress::InProgress
}

/// Removes the excess that no request does, as after a limit was lowered or a script has written.
#[derive(Debug, Default)]
pub(in crate::execution) struct Enforcer {
    pub(in crate::execution) is_evicting: bool,
}

impl Enforcer {
    pub(in crate::execution) fn tick(&mut self, core: &mut Core) {
        for &db in core.params.database_maxmemory.keys() {
            if db < core.keyspace.dbs.count() {
                core.keyspace.dbs[db].charge(REVIEW_BYTES);
                self.is_evicting |= core.keyspace.dbs[db].excess() > 0;
            }
        }
    }

    pub(in crate::execution) fn evict_slice(&mut self, core: &mut Core) {
        if !self.is_evicting {
            return;
        }
        let slice = core.start_slice(Work::Eviction, Priority::Normal);
        let mut db = 0;
        while db < core.keyspace.dbs.count() && !core.is_over(&slice) {
            match free_one(core, db, 0) {
                Step::Done(EvictionProgress::InProgress) | Step::Searching => {}
                Step::Done(_) => db += 1,
            }
        }
        self.is_evicting = db < core.keyspace.dbs.count();
        core.end_slice(&slice, self.is_evicting);
    }
}
