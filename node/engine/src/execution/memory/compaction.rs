//! Decides when memory is compacted, and runs the passes over the keys and the indexes.
//!
//! *Waste* is resident memory that is not in use. No pass can remove all of it, so the next one starts when there is
//! clearly more than the last one has left.

use std::time::Duration;

use almandine_platform::process::resident_memory;
use almandine_resources::memory;
use almandine_storage::CompactionPass;
use almandine_storage::primitives::compaction::{CompactInSteps, Compactor, Cursor};

use crate::execution::Core;
use crate::process::scheduler::{Priority, Work};

/// How often the resident size is read while keys change, and otherwise.
const CHECK_MS: i64 = 100;
const IDLE_CHECK_MS: i64 = 2000;
/// New waste is tolerated up to this many bytes, or the used memory divided by [`SLACK_DIVISOR`].
const SLACK_MIN: usize = 8 << 20;
const SLACK_DIVISOR: usize = 32;
/// While memory is not short, the pause after a pass is this many times its CPU time.
const REST_FACTOR: u32 = 10;
/// Steps between two readings of the clock.
const STEPS: usize = 4;

#[derive(Debug)]
pub struct Compaction {
    pass: Option<Pass>,
    priority: Priority,
    /// The waste of an empty node, which is mostly its code.
    baseline: usize,
    /// The waste that a pass would not remove.
    floor: usize,
    /// The uptime and the count of changes at the last check.
    checked: (i64, u64),
    rests_until_ms: i64,
}

#[derive(Debug, Default)]
struct Pass {
    keys: CompactionPass,
    indexes: Cursor,
    moved_bytes: usize,
    has_skipped: bool,
    took: Duration,
    /// Whether MEMORY PURGE has started it, which `activedefrag no` does not stop.
    is_requested: bool,
}

/// Returns the free pages to the OS when the lazy-free thread drops it.
struct Purge(fn());

impl Drop for Purge {
    fn drop(&mut self) {
        self.0();
    }
}

fn return_free_pages(core: &Core) {
    let allocator = &core.node.process.allocator;
    (allocator.collect)();
    core.node.lazyfree.discard(Purge(allocator.purge), 0);
}

fn waste() -> usize {
    resident_memory()
        .unwrap_or(0)
        .saturating_sub(memory::used())
}

fn slack() -> usize {
    SLACK_MIN.max(memory::used() / SLACK_DIVISOR)
}

impl Compaction {
    pub(in crate::execution) fn new() -> Compaction {
        let baseline = waste();
        Compaction {
            pass: None,
            priority: Priority::Low,
            baseline,
            floor: baseline,
            checked: (0, 0),
            rests_until_ms: 0,
        }
    }

    pub fn is_running(&self) -> bool {
        self.pass.is_some()
    }

    pub(in crate::execution) fn tick(&mut self, core: &mut Core) {
        let is_enabled = core.params.activedefrag;
        let since_ms = &mut core.stats.keyspace.compaction.since_ms;
        if self
            .pass
            .take_if(|pass| !is_enabled && !pass.is_requested)
            .is_some()
        {
            *since_ms = None;
        }
        let is_requested = since_ms.is_some();
        let is_due = is_enabled && self.check(core);
        if self.pass.is_none() && (is_requested || is_due) {
            return_free_pages(core);
            self.pass = Some(Pass {
                is_requested,
                ..Pass::default()
            });
        }
    }

    /// Updates the priority, and returns whether a pass is worthwhile.
    fn check(&mut self, core: &Core) -> bool {
        let now_ms = core.node.uptime_ms().cast_signed();
        let changes = core.keyspace.change_count();
        if now_ms - self.checked.0
            < if changes == self.checked.1 {
                IDLE_CHECK_MS
            } else {
                CHECK_MS
            }
        {
            return false;
        }
        self.checked = (now_ms, changes);
        let waste = waste();
        let used = memory::used();
        let limit = used.max(core.params.maxmemory as usize);
        self.priority =
            match (used + waste).saturating_sub(limit.saturating_add(self.baseline + SLACK_MIN)) {
                _ if core.params.maxmemory == 0 => Priority::Low,
                excess if excess > limit / 4 => Priority::High,
                excess if excess > limit / 8 => Priority::Normal,
                _ => Priority::Low,
            };
        self.floor = self.floor.min(waste);
        // An index build fills the free pages anyway, and queries are waiting for it.
        let can_wait =
            || now_ms < self.rests_until_ms || core.registries.search.indexes.has_running_build();
        waste > self.floor + slack() && !(self.priority == Priority::Low && can_wait())
    }

    pub(in crate::execution) fn compact_slice(&mut self, core: &mut Core) {
        let Some(pass) = &mut self.pass else { return };
        let slice = core.start_slice(Work::Compaction, self.priority);
        let mut compactor = Compactor::new(core.node.process.allocator.is_sparse);
        let is_complete = loop {
            let is_complete = (0..STEPS).any(|_| {
                pass.keys.step(&mut core.keyspace.dbs, &mut compactor)
                    && core
                        .registries
                        .search
                        .indexes
                        .compact_step(&mut pass.indexes, &mut compactor)
            });
            if is_complete || core.is_over(&slice) {
                break is_complete;
            }
        };
        let took = core.end_slice(&slice, !is_complete);
        pass.took += took;
        pass.has_skipped |= compactor.has_skipped;
        pass.moved_bytes += compactor.moved_bytes;
        let stats = &mut core.stats.keyspace.compaction;
        stats.time += took;
        stats.moved += compactor.moved;
        stats.kept += compactor.kept;
        stats.moved_keys += std::mem::take(&mut pass.keys.moved_keys);
        stats.kept_keys += std::mem::take(&mut pass.keys.kept_keys);
        stats.since_ms = stats
            .since_ms
            .or(Some(core.keyspace.now_ms))
            .filter(|_| !is_complete);
        if let Some(pass) = self.pass.take_if(|_| is_complete) {
            self.finish(&pass, core);
        }
    }

    fn finish(&mut self, pass: &Pass, core: &Core) {
        return_free_pages(core);
        self.rests_until_ms =
            core.node.uptime_ms().cast_signed() + (REST_FACTOR * pass.took).as_millis() as i64;
        // Pages can become sparse behind a pass, so only one that has found little shows what must stay.
        if pass.moved_bytes < slack() / 2 && !pass.has_skipped {
            self.floor = waste();
        }
    }
}
