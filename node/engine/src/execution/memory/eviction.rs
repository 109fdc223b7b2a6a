//! Evicts keys to enforce `maxmemory`, once compression and the tier can free no more.
//!
//! - A command that may allocate first evicts about as much as it adds, so it never increases the excess.
//! - `ShardActor` evicts in time slices between requests until no excess is left, for example after CONFIG SET or large
//!   replies.
//! - A connection that is receiving a large argument waits until all of it fits.
//!
//! Evicted memory is not always freed immediately: the lazy-free thread may still hold it, and a snapshot retains keys
//! that it has not saved. Eviction then pauses, and commands that would add to the excess wait for a limited time.

use almandine_catalog::params::{Params, Policy};
use almandine_datatypes::changes::WriteBuffer;
use almandine_resources::memory;
use almandine_storage::keyspace::compression::Swept;

use super::client_eviction::client_excess;
use super::compression;
use super::tier::spilling;
use super::victim_pool::{Eligible, Scope, all_evictable_keys, policies_in_turn};
use crate::execution::Core;
use crate::execution::checks::admission::{Restrictions, Row};
use crate::execution::checks::own_writes::Writer;
use crate::process::scheduler::{Priority, Work};
use crate::stats::latency;

/// Number of unsaved keys to skip during a snapshot before eviction waits for it.
const UNSAVED_SKIPS_MAX: usize = 16;
/// Memory that a request may need beyond its arguments: the key's entry and its position in the table.
const KEY_OVERHEAD_BYTES: usize = 256;
/// `maxmemory` divided by this is the excess tolerated while memory is about to be freed.
pub(in crate::execution) const TOLERANCE_DIVISOR: usize = 128;
/// Deleted values that are being freed do not count, up to `maxmemory` divided by this or at least this many bytes. A
/// client that refills such a key would otherwise wait, and the requests that it sends meanwhile would cause evictions.
const FREEING_DIVISOR: usize = 16;
const FREEING_MIN_BYTES: usize = 4 << 20;
/// `maxmemory` divided by this is the excess tolerated when the BLESS command protects keys from eviction.
const BLESSED_DIVISOR: usize = 4;
/// `maxmemory` divided by this is the excess at which background eviction starts.
const BACKGROUND_DIVISOR: usize = 1024;
/// The most that is evicted for one request. A larger request has already waited for memory while it was read.
const PER_REQUEST_MAX_BYTES: usize = 256 << 10;
/// How long to wait for memory to be freed. If usage has not dropped by then, eviction stops waiting.
const FREE_TIMEOUT_MS: i64 = 500;
/// With a smaller buffer, a snapshot would stall between two chunks of output.
const SNAPSHOT_BUFFER_MIN: usize = 256 << 10;

/// Returns how many bytes a snapshot may buffer: `max_bytes`, capped at a small fraction of `maxmemory`.
pub fn snapshot_buffer_limit(max_bytes: usize, params: &Params) -> usize {
    match params.maxmemory as usize {
        0 => max_bytes,
        limit => max_bytes.min((limit / TOLERANCE_DIVISOR).max(SNAPSHOT_BUFFER_MIN)),
    }
}

/// Estimates the memory that a request of `bytes` may add.
#[inline]
pub(in crate::execution) fn growth_estimate(bytes: usize) -> usize {
    2 * bytes + KEY_OVERHEAD_BYTES
}

/// Eviction state that persists between calls.
#[derive(Debug, Default)]
pub struct Eviction {
    /// While waiting for memory to be freed: the lowest usage so far, and when it was seen.
    pending_free: Option<(usize, i64)>,
    /// Whether background eviction should start.
    needs_background: bool,
    /// Whether the current request must wait until memory is freed.
    pub(in crate::execution) delays_request: bool,
}

/// The result of an eviction attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EvictionProgress {
    /// Memory usage is within the limit.
    WithinLimit,
    /// More keys must be evicted.
    InProgress,
    /// Memory is about to be freed, or eviction is paused. Retry later.
    Waiting,
    /// No key can be evicted, or none may be.
    Exhausted,
}

/// The result of one attempt to free memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::execution) enum Step {
    Done(EvictionProgress),
    /// It has looked at some keys in vain, and can go on at once. A request does not, because that can take long.
    Searching,
}

impl Step {
    pub(super) fn for_request(self) -> EvictionProgress {
        match self {
            Step::Done(progress) => progress,
            Step::Searching => EvictionProgress::Waiting,
        }
    }
}

/// A key to evict, or why there is none.
enum Choice {
    Key(usize, Vec<u8>),
    /// The running snapshot has yet to save every candidate that was tried.
    Unsaved,
    NoCandidate,
}

impl Eviction {
    /// Whether eviction waits for memory that a snapshot or lazy freeing still holds.
    pub fn eviction_waits(&self) -> bool {
        self.pending_free.is_some()
    }

    /// Returns whether memory usage exceeds the limit, and requests background eviction if the excess is large.
    pub(in crate::execution) fn check_maxmemory(&mut self, core: &mut Core) -> bool {
        let excess = excess(core);
        core.stats
            .record_over_limit(excess > 0, core.keyspace.now_ms);
        let is_large = excess > core.params.maxmemory as usize / BACKGROUND_DIVISOR;
        self.needs_background |= is_large && core.params.can_make_room();
        if core.has_tier() {
            let limit = core.params.maxmemory as usize;
            let overshoot = if enforces_maxmemory(core) {
                excess
            } else {
                overshoot(core, 0)
            };
            self.needs_background |= overshoot > limit / BACKGROUND_DIVISOR;
            core.tier.record(overshoot, limit);
        }
        if excess == 0 {
            self.pending_free = None;
        }
        excess > 0
    }

    /// Returns and clears the request to call [`Eviction::evict_for`].
    #[inline]
    pub fn take_eviction_request(&mut self) -> bool {
        std::mem::take(&mut self.needs_background)
    }

    /// Evicts until usage is within the limit, or as much has been freed as a request of `bytes` may allocate.
    pub(in crate::execution) fn evict_for_request(
        &mut self,
        core: &mut Core,
        bytes: impl FnOnce() -> usize,
    ) -> EvictionProgress {
        if !self.check_maxmemory(core) {
            return EvictionProgress::WithinLimit;
        }
        let max_bytes = growth_estimate(bytes()).min(PER_REQUEST_MAX_BYTES) as isize;
        let start = memory::used_by_thread();
        let should_continue = |_: &Core| start - memory::used_by_thread() < max_bytes;
        let mut progress = self.evict(core, 0, EvictionProgress::Waiting, should_continue);
        if progress == EvictionProgress::Exhausted && tolerates_blessed_excess(core) {
            progress = EvictionProgress::WithinLimit;
        }
        if progress == EvictionProgress::Waiting {
            let tolerated = core.params.maxmemory as usize / TOLERANCE_DIVISOR;
            self.delays_request = excess(core) > tolerated;
        }
        progress
    }

    /// Evicts for one time slice, until `bytes` more fit below the limit.
    pub fn evict_for(&mut self, core: &mut Core, bytes: usize) -> EvictionProgress {
        if core.has_suspended_script() {
            return EvictionProgress::Waiting;
        }
        let slice = core.start_slice(Work::Eviction, Priority::High);
        let should_continue = |core: &Core| core.stats.now() < slice.deadline;
        let progress = self.evict(core, bytes, EvictionProgress::InProgress, should_continue);
        core.end_slice(&slice, progress == EvictionProgress::InProgress);
        progress
    }

    /// Evicts until `bytes` more fit or `should_continue` returns false. A search counts as `while_searching`.
    fn evict(
        &mut self,
        core: &mut Core,
        bytes: usize,
        while_searching: EvictionProgress,
        should_continue: impl Fn(&Core) -> bool,
    ) -> EvictionProgress {
        let started = core.stats.start_latency_event();
        let progress = loop {
            let progress = match shrink_values(core, bytes) {
                Some(Step::Done(progress)) => progress,
                Some(Step::Searching) => while_searching,
                None => self.evict_one(core, bytes),
            };
            if progress != EvictionProgress::InProgress || !should_continue(core) {
                break progress;
            }
        };
        core.stats
            .finish_latency_event(latency::EVICTION_CYCLE, started, core.keyspace.now_ms);
        progress
    }

    fn evict_one(&mut self, core: &mut Core, bytes: usize) -> EvictionProgress {
        if excess_with(core, bytes) == 0 {
            return EvictionProgress::WithinLimit;
        }
        let stopping = Restrictions::of_writer(Writer::Eviction, core);
        if stopping.contains(Row::Pause) || stopping.contains(Row::SuspendedScript) {
            return EvictionProgress::Waiting;
        }
        let is_freeing = core.node.lazyfree.counts().0 > 0
            || core.registries.search.indexes.queued().about_to_be_freed() > 0;
        if is_freeing && self.await_memory(core) == EvictionProgress::Waiting {
            return EvictionProgress::Waiting;
        }
        // A lease may never return, and a restore that waited would never end.
        if !stopping.is_empty() {
            return EvictionProgress::Exhausted;
        }
        let (db, key) = match choose_victim(core) {
            Choice::Key(db, key) => (db, key),
            Choice::Unsaved => return self.await_memory(core),
            Choice::NoCandidate => return EvictionProgress::Exhausted,
        };
        self.pending_free = None;
        evict_key(core, db, &key);
        EvictionProgress::InProgress
    }

    /// Returns `Waiting`, or `Exhausted` once usage has failed to drop for [`FREE_TIMEOUT_MS`].
    fn await_memory(&mut self, core: &mut Core) -> EvictionProgress {
        let used = memory::used();
        match self.pending_free {
            Some((lowest, since_ms)) if used >= lowest => match core.keyspace.now_ms - since_ms {
                ..=FREE_TIMEOUT_MS => EvictionProgress::Waiting,
                _ => EvictionProgress::Exhausted,
            },
            _ => {
                self.pending_free = Some((used, core.keyspace.now_ms));
                EvictionProgress::Waiting
            }
        }
    }
}

/// Tries to compress or spill a value if `bytes` more do not fit. Returns `None` if only eviction can help.
fn shrink_values(core: &mut Core, bytes: usize) -> Option<Step> {
    if core.keyspace.dbs.compresses() && overshoot(core, bytes) > 0 {
        match compression::make_room(core, None) {
            Swept::Saved => return Some(Step::Done(EvictionProgress::InProgress)),
            Swept::Searching => return Some(Step::Searching),
            Swept::AwaitsTraining => return Some(Step::Done(EvictionProgress::Waiting)),
            Swept::Finished => {}
        }
    }
    spilling::spill_one(core, bytes)
}

/// Compresses and spills for one time slice, until `bytes` more fit. Unlike eviction, it gives up when that frees no more.
pub(in crate::execution) fn shrink_values_for(core: &mut Core, bytes: usize) -> EvictionProgress {
    let slice = core.start_slice(Work::Eviction, Priority::High);
    let progress = loop {
        let progress = match shrink_values(core, bytes) {
            Some(Step::Done(progress)) => progress,
            Some(Step::Searching) => EvictionProgress::InProgress,
            None if overshoot(core, bytes) == 0 => EvictionProgress::WithinLimit,
            None => EvictionProgress::Exhausted,
        };
        if progress != EvictionProgress::InProgress || core.is_over(&slice) {
            break progress;
        }
    };
    core.end_slice(&slice, progress == EvictionProgress::InProgress);
    progress
}

pub(super) fn evict_key(core: &mut Core, db: usize, key: &[u8]) {
    let started = core.stats.start_latency_event();
    let evicted = core
        .keyspace
        .evict(db, key, &core.params, &core.node.lazyfree);
    core.stats
        .finish_latency_event(latency::EVICTION_DEL, started, core.keyspace.now_ms);
    if evicted.is_some() {
        core.stats.count_evicted(db, 1);
        core.notify_changes();
    }
}

/// Returns the bytes that must be evicted if `more` were allocated.
pub(in crate::execution) fn excess_with(core: &Core, more: usize) -> usize {
    if enforces_maxmemory(core) {
        overshoot(core, more)
    } else {
        0
    }
}

/// Returns the bytes above `maxmemory` if `more` were allocated, also on a node that does not evict.
pub(in crate::execution) fn overshoot(core: &Core, more: usize) -> usize {
    let limit = core.node.memory_limit(&core.params) as usize;
    if limit == 0 || memory::used() + more <= limit.saturating_add(tier_buffers(core)) {
        return 0;
    }
    (counted_memory(core) + more).saturating_sub(limit)
}

/// Returns the bytes that count toward `maxmemory`. As in Redis, replication and AOF buffers do not. Neither do client
/// buffers above `maxmemory-clients`: they are freed by closing clients, not by evicting keys.
pub(in crate::execution) fn counted_memory(core: &Core) -> usize {
    // Other threads free and allocate client buffers, so read their excess before and after `used`, and exempt the
    // larger value.
    let clients = client_excess(core);
    let allowance = (core.params.maxmemory as usize / FREEING_DIVISOR).max(FREEING_MIN_BYTES);
    let freeing = core.node.lazyfree.pending_value_bytes().min(allowance);
    let (used, exempt) = core.node.journal.used_and_exempt();
    // The writes that this batch has buffered for replication are not in `exempt` yet.
    let buffered = core
        .keyspace
        .changes
        .writes
        .as_ref()
        .map_or(0, WriteBuffer::uncharged);
    let frozen = match core.is_saving() {
        true => core
            .keyspace
            .dbs
            .iter()
            .map(|db| db.snapshot.frozen_memory())
            .sum(),
        false => 0,
    };
    let exempt = exempt + tier_buffers(core) + buffered + frozen + clients.max(client_excess(core));
    used.saturating_sub(exempt + freeing)
}

/// Returns the bytes above `maxmemory`.
pub(in crate::execution) fn excess(core: &Core) -> usize {
    excess_with(core, 0)
}

#[inline]
fn tier_buffers(core: &Core) -> usize {
    core.node
        .tier
        .as_ref()
        .map_or(0, |it| it.store.buffer_memory())
}

fn enforces_maxmemory(core: &Core) -> bool {
    core.is_serving() && !ignores_maxmemory(core)
}

/// Whether this is a replica that leaves eviction to its primary.
pub(in crate::execution) fn ignores_maxmemory(core: &Core) -> bool {
    core.role.is_replica() && core.params.replica_ignore_maxmemory
}

/// Whether no key may be evicted, now or after more writes of the same kind.
pub(in crate::execution) fn cannot_evict(core: &Core) -> bool {
    let (params, dbs) = (&core.params, &core.keyspace.dbs);
    params.policies().any(Policy::only_volatile) && all_evictable_keys(dbs, params) == 0
}

/// Whether [`Eviction::evict_for_request`] would find nothing to free.
pub(in crate::execution) fn is_out_of_memory(core: &Core) -> bool {
    let is_empty = || core.keyspace.dbs.iter().all(|db| db.is_empty());
    excess(core) > 0
        && (cannot_evict(core) || is_empty())
        && core.node.tier.as_ref().is_none_or(|it| it.is_exhausted())
        && !tolerates_blessed_excess(core)
}

/// Whether the excess is tolerated because of keys protected by BLESS, as in Redis.
fn tolerates_blessed_excess(core: &Core) -> bool {
    core.params.allows_eviction()
        && excess(core) <= core.params.maxmemory as usize / BLESSED_DIVISOR
        && core.keyspace.dbs.iter().any(|db| db.no_evict_count() > 0)
}

/// Picks a key to evict from any database that allows it.
fn choose_victim(core: &mut Core) -> Choice {
    if core.params.database_maxmemory_policy.is_empty() {
        return choose_within(core, Scope::Policy(core.params.maxmemory_policy));
    }
    let keyspace = &mut core.keyspace;
    for policy in policies_in_turn(&keyspace.dbs, &mut keyspace.rng, &core.params) {
        match choose_within(core, Scope::Policy(policy)) {
            Choice::NoCandidate => {}
            choice => return choice,
        }
    }
    Choice::NoCandidate
}

/// Skips keys that a snapshot must save first, since they would free nothing; the snapshot saves them next.
fn choose_within(core: &mut Core, scope: Scope) -> Choice {
    for _ in 0..UNSAVED_SKIPS_MAX {
        let eligible = Eligible {
            scope,
            params: &core.params,
            restore: &core.registries.restore,
        };
        let mut victim = core.keyspace.next_victim(eligible);
        if victim
            .as_ref()
            .is_some_and(|(db, key)| spilling::is_futile_victim(core, *db, key))
        {
            victim = core.keyspace.next_warm_victim(eligible);
        }
        match victim {
            None => return Choice::NoCandidate,
            Some((db, key))
                if core.is_saving() && core.keyspace.dbs[db].is_retained_by_snapshot(&key) => {}
            Some((db, key)) => return Choice::Key(db, key),
        }
    }
    Choice::Unsaved
}
