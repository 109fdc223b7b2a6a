//! Decides when values are compressed, and when a dictionary is trained.
//!
//! - While memory is plentiful, a sweep compresses idle values now and then.
//! - Near `maxmemory`, and while data is imported or restored, it compresses any value.
//! - Eviction first asks [`make_room`], and evicts or refuses only if nearly nothing is left to compress.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::TryRecvError;
use std::time::Duration;

use almandine_catalog::{Args, keys};
use almandine_resources::buffers::{Account, MemoryCharge};
use almandine_resources::memory;
use almandine_storage::keyspace::compression::{self, Swept};
use tracing::info;

use super::eviction::overshoot;
use super::training::RunningTraining;
use crate::commands::Command;
use crate::execution::Core;
use crate::node::effects::Urgency;
use crate::process::scheduler::{Priority, Work};

/// Memory is short once less than `maxmemory` divided by this is free. That is before `status` warns of it.
const SHORT_DIVISOR: usize = 8;
/// Memory has grown once it is higher by this many bytes, and by its size divided by [`GROWTH_DIVISOR`].
const GROWTH_MIN: usize = 1 << 20;
const GROWTH_DIVISOR: usize = 32;
/// Each growth costs a sweep over all keys, which would dominate the time of a replay if it were as frequent there.
const REPLAY_GROWTH_DIVISOR: usize = 8;
/// Under any policy, a new value has become idle after this long.
const IDLE_AFTER: Duration = Duration::from_secs(150);
/// The pause after a sweep: its least length, and a multiple of the sweep's time. One for a while after memory has
/// grown, and one for the remaining time.
const REST_AFTER_GROWTH: (Duration, u32) = (Duration::from_secs(2), 20);
const REST: (Duration, u32) = (Duration::from_secs(10), 500);
/// With more keys, `always` covers only those that a command names, and the rest on the next tick.
const ALWAYS_KEYS_MAX: u64 = 1000;

#[derive(Debug, Default)]
pub(in crate::execution) struct Compression {
    training: Option<RunningTraining>,
    /// Keeps the samples for a training from evicting keys or refusing writes.
    sample_charge: Option<MemoryCharge>,
    sweep: Option<Sweep>,
    /// The uptime at the end of the last sweep for idle values, and its time unless it has paid off.
    swept: (Duration, Duration),
    /// The lowest memory use since it has last grown, and the uptime at that growth.
    baseline: usize,
    grew_at: Duration,
    /// Whether eviction has asked for memory since the last tick.
    was_asked: bool,
    /// Whether the replay of an AOF pauses for a sweep.
    is_catching_up: bool,
}

#[derive(Debug, Clone, Copy)]
enum Sweep {
    Idle { took: Duration, used_before: usize },
    ForRoom,
}

impl Compression {
    pub(in crate::execution) fn is_running(&self) -> bool {
        match self.sweep {
            Some(Sweep::Idle { .. }) => !self.is_training(),
            Some(Sweep::ForRoom) => true,
            None => false,
        }
    }

    pub(in crate::execution) fn is_training(&self) -> bool {
        self.training.is_some()
    }

    /// Returns by how much memory has grown, if that is worth a sweep.
    fn take_growth(&mut self, now: Duration, divisor: usize) -> Option<usize> {
        let used = memory::used();
        self.baseline = self.baseline.min(used);
        let growth = used - self.baseline;
        if growth < GROWTH_MIN.max(used / divisor) {
            return None;
        }
        self.baseline = used;
        self.grew_at = now;
        Some(growth)
    }

    fn has_rested(&self, now: Duration) -> bool {
        let (least, factor) = if now < self.grew_at + IDLE_AFTER {
            REST_AFTER_GROWTH
        } else {
            REST
        };
        let (ended, took) = self.swept;
        now >= ended + least.max(factor * took)
    }
}

fn uptime(core: &Core) -> Duration {
    Duration::from_millis(core.node.uptime_ms())
}

/// `is_importing` tells whether a migration is running.
pub(in crate::execution) fn tick(core: &mut Core, is_importing: bool) {
    let is_short = overshoot(core, core.params.maxmemory as usize / SHORT_DIVISOR) > 0;
    let dbs = &mut core.keyspace.dbs;
    dbs.set_expands_hot_values(!is_short);
    dbs.release_expansions();
    publish_saving(core);
    let is_loading = is_importing || core.registries.restore.is_held();
    let urgency = if is_short || is_loading {
        Urgency::Now
    } else {
        Urgency::WhenIdle
    };
    exchange_trainings(core, urgency);
    match core.params.value_compression {
        compression::Compression::Off => core.compression.sweep = None,
        compression::Compression::Always => core.keyspace.dbs.compress_everything(),
        // The loader compresses by itself.
        compression::Compression::On if !core.is_serving() => {}
        compression::Compression::On => choose_sweep(core, urgency),
    }
}

pub(in crate::execution) fn publish_saving(core: &Core) {
    let saved = core.keyspace.dbs.compression_stats().saved_bytes() as u64;
    let published = &core.node.engine_limits.saved_by_compression;
    published.store(saved, Relaxed);
}

/// Returns whether memory has grown.
fn record_growth(core: &mut Core, divisor: usize) -> bool {
    let Some(growth) = core.compression.take_growth(uptime(core), divisor) else {
        return false;
    };
    core.keyspace.dbs.record_growth(growth);
    true
}

fn choose_sweep(core: &mut Core, urgency: Urgency) {
    record_growth(core, GROWTH_DIVISOR);
    let now = uptime(core);
    let (state, dbs) = (&mut core.compression, &mut core.keyspace.dbs);
    // A large request can need more than the memory that is free. Its search would never end if it kept starting over.
    let was_asked = std::mem::take(&mut state.was_asked);
    if urgency == Urgency::Now {
        state.sweep = Some(Sweep::ForRoom);
    } else {
        state.sweep.take_if(|it| matches!(it, Sweep::ForRoom));
        if !was_asked {
            dbs.forget_compression_searches();
        }
    }
    if state.sweep.is_none() && state.has_rested(now) {
        state.sweep = Some(Sweep::Idle {
            took: Duration::ZERO,
            used_before: memory::used(),
        });
    }
}

/// Applies a finished training, and starts one whose samples are complete.
fn exchange_trainings(core: &mut Core, urgency: Urgency) {
    collect_training(core, urgency);
    if !core.compression.is_training()
        && let Some(training) = core.keyspace.dbs.take_training()
    {
        let running = RunningTraining::start(training, urgency, uptime(core), &core.node.effects);
        core.compression.training = Some(running);
    }
    charge_samples(core);
}

fn charge_samples(core: &mut Core) {
    let bytes = core.keyspace.dbs.sample_memory();
    let charge = &mut core.compression.sample_charge;
    charge
        .get_or_insert_with(|| MemoryCharge::new(Account::Training, 0))
        .set(bytes);
}

fn collect_training(core: &mut Core, urgency: Urgency) {
    let Some(training) = &mut core.compression.training else {
        return;
    };
    let now = Duration::from_millis(core.node.uptime_ms());
    match training.poll(urgency, now, &core.node.effects) {
        Err(TryRecvError::Empty) => return,
        Err(TryRecvError::Disconnected) => core.keyspace.dbs.abandon_training(),
        Ok(trained) => {
            if core.keyspace.dbs.finish_training(trained) {
                info!("Trained a dictionary for the compression of values");
            }
        }
    }
    core.compression.training = None;
}

pub(in crate::execution) fn sweep_slice(core: &mut Core) {
    let Some(sweep) = core
        .compression
        .sweep
        .filter(|_| core.compression.is_running())
    else {
        return;
    };
    let (priority, urgency) = match sweep {
        Sweep::Idle { .. } => (Priority::Low, Urgency::WhenIdle),
        Sweep::ForRoom => (Priority::Normal, Urgency::Now),
    };
    let slice = core.start_slice(Work::Compression, priority);
    let (swept, continues) = loop {
        let swept = match sweep {
            Sweep::Idle { .. } => core.keyspace.dbs.compress_idle(),
            Sweep::ForRoom => core.keyspace.dbs.compress_for_room(None),
        };
        let continues = matches!(swept, Swept::Saved | Swept::Searching);
        if !continues || core.stats.now() >= slice.deadline {
            break (swept, continues);
        }
    };
    let slice_took = core.end_slice(&slice, continues);
    exchange_trainings(core, urgency);
    core.compression.sweep = match sweep {
        Sweep::ForRoom => continues.then_some(sweep),
        Sweep::Idle { took, used_before } if swept == Swept::Finished => {
            let has_paid_off = memory::used() < used_before - used_before / GROWTH_DIVISOR;
            let cost = if has_paid_off {
                Duration::ZERO
            } else {
                took + slice_took
            };
            core.compression.swept = (uptime(core), cost);
            None
        }
        Sweep::Idle { took, used_before } => Some(Sweep::Idle {
            took: took + slice_took,
            used_before,
        }),
    };
}

/// Takes one step to free memory, in `db` or in all databases.
pub(in crate::execution) fn make_room(core: &mut Core, db: Option<usize>) -> Swept {
    if core.params.value_compression != compression::Compression::On {
        return Swept::Finished;
    }
    core.compression.was_asked |= db.is_none();
    record_growth(core, GROWTH_DIVISOR);
    exchange_trainings(core, Urgency::Now);
    let swept = core.keyspace.dbs.compress_for_room(db);
    charge_samples(core);
    swept
}

/// Keeps the memory of an AOF that is being replayed near its compressed size. Returns whether it has taken a step, and the
/// replay should wait for the next. It blocks for a training if one is due.
pub(in crate::execution) fn catch_up_loading(core: &mut Core) -> bool {
    // A training on the other thread would never be collected here.
    if core.params.value_compression != compression::Compression::On
        || core.compression.is_training()
    {
        return false;
    }
    if !core.compression.is_catching_up && !record_growth(core, REPLAY_GROWTH_DIVISOR) {
        return false;
    }
    core.compression.is_catching_up = core.keyspace.dbs.compress_while_loading() != Swept::Finished;
    true
}

/// Implements `value-compression always`.
#[cold]
pub(in crate::execution) fn compress_all(
    core: &mut Core,
    db: usize,
    command: &Command,
    args: Args<'_>,
) {
    if core.keyspace.key_count() <= ALWAYS_KEYS_MAX {
        return core.keyspace.dbs.compress_everything();
    }
    // If the keys cannot be extracted, the command has failed.
    let _ = keys::for_each(command, args, |key| {
        let name = args.get(key.at).unwrap_or_default();
        core.keyspace.dbs.compress_key(db, name);
    });
}
