//! Keeps memory within `maxmemory` by spilling. Eviction drives it, and evicts only what the tier cannot take.

use std::sync::atomic::Ordering::Relaxed;

use almandine_catalog::{Args, keys};
use almandine_resources::buffers::Account;
use almandine_storage::Usage;
use almandine_storage::keyspace::tier::{READ_MEMORY_MAX, Reads, Spill};

use crate::commands::Command;
use crate::execution::Core;
use crate::execution::memory::eviction::{EvictionProgress, Step, TOLERANCE_DIVISOR, overshoot};
use crate::process::scheduler::{Priority, Work};

/// With `maxmemory` divided by this free, memory is plentiful.
const PLENTY_DIVISOR: usize = 16;
/// The memory of a cold key, without its name, and of a cold part.
const COLD_KEY_BYTES: usize = 64;
const PART_BYTES: usize = 256;
/// With more keys, `tier-spill-all` covers only those that a command names, and the rest on the next tick.
const SPILL_ALL_KEYS_MAX: u64 = 1000;

/// Tries to spill a value if `bytes` more do not fit. Returns `None` if only eviction can help.
pub(in crate::execution) fn spill_one(core: &mut Core, bytes: usize) -> Option<Step> {
    core.node.tier.as_ref()?;
    // Eviction must not measure again: another thread may have allocated by then.
    if overshoot(core, bytes) == 0 {
        return Some(Step::Done(EvictionProgress::WithinLimit));
    }
    report_changes(core);
    let progress = match core.node.spill(&mut core.keyspace.dbs) {
        Some(Spill::Searching) => return Some(Step::Searching),
        Some(Spill::Moved) => EvictionProgress::InProgress,
        Some(Spill::Busy) => EvictionProgress::Waiting,
        Some(Spill::Full) => return None,
        Some(Spill::Exhausted) => spare_cold_keys(core)?,
        // A broken disk must not cost keys.
        None => EvictionProgress::Exhausted,
    };
    Some(Step::Done(progress))
}

/// An index takes a change of a cold key for a change of its TTL, so no value may be spilled before it is reported.
fn report_changes(core: &mut Core) {
    if core.registries.has_indexes() && !core.keyspace.changes.touched.is_empty() {
        core.notify_changes();
    }
}

/// Whether evicting this key would free next to nothing: it is cold, the tier has space, and even all cold keys together
/// take little memory, or less than the excess.
pub(in crate::execution) fn is_futile_victim(core: &Core, db: usize, key: &[u8]) -> bool {
    let Some(tier) = core.node.tier.as_ref().filter(|tier| tier.is_exhausted()) else {
        return false;
    };
    let counters = &tier.store.counters;
    let cold_memory = counters.values.get() as usize * (key.len() + COLD_KEY_BYTES)
        + counters.parts.get() as usize * PART_BYTES;
    core.keyspace.dbs[db].tables.cold_keys().contains(key)
        && cold_memory < overshoot(core, 0).max(core.params.maxmemory as usize / PLENTY_DIVISOR)
}

/// Decides whether to evict when no value can move. A cold key frees so little that a few large replies would cost the
/// whole dataset, so client buffers are no reason.
fn spare_cold_keys(core: &mut Core) -> Option<EvictionProgress> {
    if !core.has_cold_values() {
        core.tier.stop_awaiting_reports();
        return None;
    }
    let (excess, is_large) = (overshoot(core, 0), is_behind(core));
    // Only this slower sum includes the large values that replies refer to.
    let held = || {
        core.node
            .clients
            .all()
            .iter()
            .map(|it| it.buffer_memory.load(Relaxed) as usize)
            .sum::<usize>()
    };
    let is_explained = excess <= Account::Clients.total() || (is_large && excess <= 2 * held());
    if is_explained || !is_large {
        core.tier.stop_awaiting_reports();
        return is_explained.then_some(EvictionProgress::WithinLimit);
    }
    let waits = core.tier.await_reports(core.node.uptime_ms());
    waits.then_some(EvictionProgress::Waiting)
}

pub(in crate::execution) fn is_behind(core: &Core) -> bool {
    overshoot(core, 0) > core.params.maxmemory as usize / TOLERANCE_DIVISOR
}

fn has_plenty(core: &Core) -> bool {
    overshoot(core, core.params.maxmemory as usize / PLENTY_DIVISOR) == 0
}

/// Whether a value that has been read may stay in memory. Once that is full, it would cost a write.
pub(super) fn has_room_for(core: &Core, is_hot: bool) -> bool {
    let accepts = core
        .node
        .tier
        .as_ref()
        .is_some_and(|it| it.store.obstacle().is_none() && !it.is_exhausted());
    if is_hot && accepts {
        !is_behind(core)
    } else {
        has_plenty(core)
    }
}

pub(super) fn bound_overshoot(core: &mut Core) {
    let slack = if core.is_serving() {
        core.tier.slack()
    } else {
        0
    };
    if overshoot(core, 0) > slack {
        report_changes(core);
        // The command must run even if the tier is stuck.
        let _ = core.node.spill_blocking(&mut core.keyspace.dbs, slack);
    }
}

/// Spills until memory is plentiful, which ends an exhaustion. Values can arrive or become movable without exceeding the
/// limit, as at the end of a load, and no other search would find them.
fn recover_from_exhaustion(core: &mut Core) {
    let tier = core.node.tier.as_ref();
    // Far above the limit, eviction is already searching.
    let exhausted = tier.filter(|it| it.is_exhausted() && !is_behind(core));
    let Some(store) = exhausted.map(|it| it.store.clone()) else {
        return;
    };
    let slice = core.start_slice(Work::Eviction, Priority::Normal);
    // `Node::spill` would end the exhaustion at the first value, however small.
    while !has_plenty(core)
        && core.keyspace.dbs.spill(&store) == Spill::Moved
        && !core.is_over(&slice)
    {}
    core.end_slice(&slice, false);
}

pub(in crate::execution) fn tick(core: &mut Core) {
    report_changes(core);
    recover_from_exhaustion(core);
    let Some(tier) = &core.node.tier else { return };
    tier.store.limit_loads(match core.params.maxmemory {
        0 => u64::MAX,
        limit => limit.max(READ_MEMORY_MAX),
    });
    if !is_behind(core) {
        core.tier.stop_awaiting_reports();
    }
    if has_plenty(core) {
        tier.forget_exhaustion(&mut core.keyspace.dbs);
    }
    core.keyspace.dbs.clean(&tier.store);
    if core.keyspace.key_count() == 0 {
        // The open block would keep the dictionaries of its records, and they contain deleted data.
        tier.store.flush();
    }
    if core.params.tier_spill_all {
        core.keyspace
            .dbs
            .iter_mut()
            .for_each(|db| db.force_spill_all(&tier.store));
        tier.store.flush();
    }
}

/// Implements `tier-spill-all`. Waits for the write, so that the next read really comes from the disk.
#[cold]
pub(in crate::execution) fn spill_all(
    core: &mut Core,
    db: usize,
    command: &Command,
    args: Args<'_>,
) {
    let Some(tier) = core.node.tier.as_ref().map(|it| &it.store) else {
        return;
    };
    if core.keyspace.key_count() <= SPILL_ALL_KEYS_MAX {
        core.keyspace
            .dbs
            .iter_mut()
            .for_each(|db| db.force_spill_all(tier));
    } else {
        let _ = keys::for_each(command, args, |key| {
            core.keyspace.dbs[db].force_spill(args.get(key.at).unwrap_or_default(), tier)
        });
    }
    core.keyspace.dbs.clean(tier);
    tier.flush();
    let counters = &tier.counters;
    tier.completions
        .wait_for(|| (!counters.writes.are_pending() || counters.errors.get() > 0).then_some(()));
}

impl Core {
    /// Spills for a moment if memory is clearly above the limit. `Exhausted` means that the tier is stuck, and
    /// `WithinLimit` that waiting would gain nothing.
    pub fn catch_up_tier(&mut self) -> EvictionProgress {
        if !is_behind(self) {
            return EvictionProgress::WithinLimit;
        }
        let slice = self.start_slice(Work::Eviction, Priority::Normal);
        let progress = loop {
            match is_behind(self).then(|| spill_one(self, 0)).flatten() {
                Some(Step::Done(EvictionProgress::InProgress)) if !self.is_over(&slice) => {}
                Some(Step::Done(progress)) => break progress,
                Some(Step::Searching) => break EvictionProgress::Waiting,
                None => break EvictionProgress::WithinLimit,
            }
        };
        self.end_slice(&slice, progress == EvictionProgress::InProgress);
        progress
    }

    /// Makes keys as hot as they are on the primary. Cold ones need their records in `reads`.
    pub fn adopt_hot_keys(&mut self, db: usize, keys: &[(Vec<u8>, Usage)], reads: &Reads) {
        let (has_room, Some(db)) = (
            has_room_for(self, true),
            self.keyspace.dbs.iter_mut().nth(db),
        ) else {
            return;
        };
        for (key, usage) in keys {
            let cold = db.tables.cold(key);
            let is_cold = cold.is_some();
            let is_at_hand = cold.is_none_or(|cold| has_room && reads.has(cold));
            if !is_at_hand || !db.is_hotter(key, *usage) {
                continue;
            }
            if is_cold && db.thaw(key, reads).is_err() {
                continue;
            }
            db.set_usage(key, *usage);
        }
    }
}
