//! Statistics for INFO, SLOWLOG, COMMANDLOG, LATENCY and MEMORY. Reset by CONFIG RESETSTAT.
//!
//! ```text
//!   meter.rs       command timing without a clock read per command
//!   turn.rs        ends a batch that has run for long enough
//!   commands.rs    per-command calls, time and failures        errors.rs   error replies by code
//!   commandlog.rs  slow commands, large requests and replies   latency.rs  latency spikes
//!   rates.rs       per-second rates                            databases.rs  counters and sizes by database
//!   traffic.rs     per-thread network counters                 endpoint.rs  the counters of an entry node
//!   hot_keys.rs    HOTKEYS: top keys by CPU time and bytes     slots.rs    CLUSTER SLOT-STATS
//!   diagnosis.rs   DIAGNOSE: runs key_sampler.rs and big_keys.rs while their results are read
//! ```
//!
//! Each [`Stats`] is owned by one command thread, so counting needs no atomics. Only [`traffic::Traffic`] is shared.

pub mod big_keys;
pub mod commandlog;
pub mod commands;
pub mod databases;
mod diagnosis;
pub mod endpoint;
pub mod errors;
pub mod hot_keys;
pub mod key_sampler;
pub mod latency;
pub mod meter;
pub mod rates;
pub mod slots;
pub mod traffic;
pub mod turn;

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use almandine_catalog::params::Params;
use almandine_catalog::{Args, CommandError, CommandId, CommandIndex, Description, Flags, keys};
use almandine_cluster::slot::Slot;
use almandine_cluster::topology::Homes;
use almandine_resources::memory;
use almandine_storage::Databases;

use self::commandlog::CommandLog;
use self::commands::CommandStats;
use self::databases::{DatabaseActivity, SizeScan};
use self::diagnosis::Measurements;
use self::errors::ErrorStats;
use self::hot_keys::HotKeys;
use self::latency::LatencyMonitor;
use self::meter::{Batches, Limits, Meter};
use self::rates::{Rates, Readings};
use self::slots::SlotStats;
use self::traffic::Traffic;
use crate::clients::Client;

/// Sampling interval for rates and peak memory.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// The statistics of one command thread.
pub struct Stats {
    /// The command table.
    pub index: &'static CommandIndex,
    /// Calls and times.
    pub commands: CommandStats,
    /// Error replies.
    pub errors: ErrorStats,
    /// SLOWLOG and COMMANDLOG.
    pub log: CommandLog,
    /// The running or most recent HOTKEYS session.
    pub hot_keys: Option<Box<HotKeys>>,
    /// Present while `cluster-slot-stats-enabled` is set in cluster mode.
    pub slots: Option<SlotStats>,
    /// Of the cluster's whole databases.
    pub homes: Homes,
    pub databases: DatabaseActivity,
    pub sizes: SizeScan,
    /// LATENCY.
    pub latency: LatencyMonitor,
    pub rates: Rates,
    /// Times the commands of the current batch.
    pub meter: Meter,
    pub keyspace: Keyspace,
    /// Connections closed for `maxmemory-clients`.
    pub evicted_clients: u64,
    pub rounds: Rounds,
    /// Peak memory in bytes, and its time in Unix milliseconds.
    pub peak: (usize, i64),
    /// Bytes in use before the first client connected.
    pub startup_memory: usize,
    /// Values of the [`Traffic`] and lazy-free counters at the last reset. Other threads own those counters, so they
    /// are never zeroed.
    pub baseline: Baseline,
    measurements: Measurements,
    /// Whether a parameter or a HOTKEYS session needs every command timed individually.
    times_each_command: bool,
    /// The commands of clients that ran outside rounds and scripts.
    serial_commands: u64,
    sampled: Instant,
    clock: fn() -> Instant,
}

/// Counters of the rounds, in which several threads execute commands.
#[derive(Debug, Clone, Copy, Default)]
pub struct Rounds {
    pub count: u64,
    pub batches: u64,
    pub commands: u64,
    /// The duration of the parallel steps.
    pub elapsed: Duration,
    /// The time that all threads together worked in those steps.
    pub busy: Duration,
}

/// Expiry, eviction and lookup counters.
#[derive(Debug, Clone, Copy, Default)]
pub struct Keyspace {
    /// Expired keys.
    pub expired: u64,
    /// Expired hash fields.
    pub expired_fields: u64,
    /// Hash fields removed by active expiry.
    pub expired_fields_active: u64,
    /// Evicted keys.
    pub evicted: u64,
    /// Read lookups that found a key.
    pub hits: u64,
    /// Read lookups that found none.
    pub misses: u64,
    /// Expiry cycles that had not finished by the next tick.
    pub expiry_time_cap_reached: u64,
    /// Time spent in expiry cycles.
    pub expiry_time: Duration,
    pub compaction: Compaction,
    /// Total time over `maxmemory`, excluding the current period.
    pub over_limit_ms: u64,
    /// Start of the current period over `maxmemory`, in Unix milliseconds.
    pub over_limit_since_ms: Option<i64>,
}

/// The values of other threads' counters at the last CONFIG RESETSTAT.
#[derive(Debug, Clone, Copy, Default)]
pub struct Baseline {
    pub traffic: traffic::Totals,
    /// Objects freed lazily.
    pub lazyfreed: u64,
}

/// A finished command with its duration and sizes.
#[derive(Debug, Clone, Copy)]
pub struct ExecutedCommand<'a> {
    pub id: CommandId,
    pub args: Args<'a>,
    pub client: &'a Client,
    pub db: usize,
    pub took: Duration,
    /// Bytes of the request.
    pub request_bytes: usize,
    /// Bytes of the reply.
    pub reply_bytes: usize,
    /// Unix time in milliseconds.
    pub now_ms: i64,
}

impl ExecutedCommand<'_> {
    /// Returns the slot of the first key or shard channel.
    fn slot(&self, command: &Description, homes: &Homes) -> Option<Slot> {
        let is_shard_pubsub = command.flags.contains(Flags::PUBSUB) && !command.keys.is_empty();
        let mut first = is_shard_pubsub.then_some(1);
        // If the keys cannot be extracted, the command has been rejected.
        let _ = keys::for_each(command, self.args, |key| first = first.or(Some(key.at)));
        let name = self.args.get(first?)?;
        Some(match is_shard_pubsub {
            true => Slot::of(name),
            false => homes.slot(self.db, name),
        })
    }
}

impl Stats {
    pub fn new(params: &Params, index: &'static CommandIndex) -> Self {
        Stats::with_clock(params, index, Instant::now)
    }

    /// Like [`Stats::new`], with a custom clock.
    pub fn with_clock(
        params: &Params,
        index: &'static CommandIndex,
        clock: fn() -> Instant,
    ) -> Self {
        let now = clock();
        let mut stats = Stats {
            index,
            commands: CommandStats::new(index.count()),
            errors: ErrorStats::default(),
            log: CommandLog::default(),
            hot_keys: None,
            slots: None,
            latency: LatencyMonitor::default(),
            rates: Rates::default(),
            meter: Meter::new(index, now),
            keyspace: Keyspace::default(),
            evicted_clients: 0,
            rounds: Rounds::default(),
            peak: (0, 0),
            startup_memory: memory::used(),
            baseline: Baseline::default(),
            measurements: Measurements::default(),
            times_each_command: false,
            serial_commands: 0,
            sampled: now,
            homes: Homes::default(),
            databases: DatabaseActivity::default(),
            sizes: SizeScan::new(clock),
            clock,
        };
        stats.configure(params);
        stats
    }

    /// Applies new parameters.
    pub fn configure(&mut self, params: &Params) {
        self.commands.tracks_latency = params.latency_tracking;
        self.latency.threshold_ms = params.latency_monitor_threshold;
        self.log.configure(params);
        let mut limits = Limits::new(params);
        let counts_slots = params.cluster_enabled && params.cluster_slot_stats_enabled;
        self.slots = counts_slots.then(|| self.slots.take().unwrap_or_default());
        // Slot statistics and HOTKEYS need every command timed individually.
        limits.time_each_command |= counts_slots;
        limits.time_each_command |= self
            .hot_keys
            .as_ref()
            .is_some_and(|keys| keys.ended_ms.is_none());
        self.times_each_command = limits.time_each_command;
        self.meter.configure(limits);
        self.update_timing();
    }

    /// Ends a HOTKEYS session whose DURATION has passed, so that commands are no longer timed individually.
    pub fn expire_hot_keys(&mut self, now_ms: i64, params: &Params) {
        match &mut self.hot_keys {
            Some(keys) if keys.ended_ms.is_none() && !keys.is_running(now_ms) => keys.end(now_ms),
            _ => return,
        }
        self.configure(params);
    }

    /// Reads the clock used for timing.
    #[inline]
    pub fn now(&self) -> Instant {
        (self.clock)()
    }

    /// Reads the clock only if the latency monitor is on.
    #[inline]
    pub fn start_latency_event(&self) -> Option<Instant> {
        (self.latency.threshold_ms > 0).then(|| self.now())
    }

    #[inline]
    pub fn finish_latency_event(
        &mut self,
        event: &'static str,
        started: Option<Instant>,
        now_ms: i64,
    ) {
        if let Some(started) = started {
            let took = self.now().saturating_duration_since(started);
            self.latency.record(event, took, now_ms);
        }
    }

    /// Whether the turn ends after request `i`.
    #[inline]
    pub fn ends_turn(&mut self, i: usize) -> bool {
        self.meter.turn.is_check_due(i) && self.check_turn(i)
    }

    #[cold]
    fn check_turn(&mut self, i: usize) -> bool {
        let now = self.now();
        self.meter.turn.check(now, i)
    }

    /// Resumes the meter if it is paused.
    #[inline]
    pub fn resume_meter(&mut self) {
        if self.meter.is_paused() {
            self.meter.resume(self.now());
        }
    }

    /// Counts a command rejected before execution. `id` is `None` for an unknown command.
    #[cold]
    pub fn rejected(&mut self, id: Option<CommandId>, error: &CommandError) {
        self.errors.count(error.code());
        if let Some(id) = id {
            self.commands.rejected(id);
        }
    }

    /// Counts an error reply from the named command.
    #[cold]
    pub fn failed(&mut self, command: &str, code: &str) {
        self.failed_with(command, [code].into_iter());
    }

    /// Counts one failed call of the named command, and an error reply for each of `codes`.
    #[cold]
    pub fn failed_with<'a>(&mut self, command: &str, codes: impl Iterator<Item = &'a str>) {
        codes.for_each(|code| self.errors.count(code));
        // Failures are rare, so look up the ID instead of passing it around.
        if let Some(id) = self.index.find_full(command.as_bytes()) {
            self.commands.failed(id);
        }
    }

    /// Records a command that was timed individually.
    pub fn executed(&mut self, executed: ExecutedCommand<'_>) {
        self.commands.record(executed.id, 1, executed.took);
        bump(&executed.client.commands, 1);
        self.serial_commands += 1;
        self.observe(&executed);
    }

    /// Passes a command that has been counted to the latency monitor, HOTKEYS, DIAGNOSE, the slot statistics and the logs.
    pub fn observe(&mut self, executed: &ExecutedCommand<'_>) {
        let command = &self.index[executed.id];
        let event = match command.flags.contains(Flags::FAST) {
            true => latency::FAST_COMMAND,
            false => latency::COMMAND,
        };
        self.latency.record(event, executed.took, executed.now_ms);
        if let Some(keys) = &mut self.hot_keys
            && keys.is_running(executed.now_ms)
        {
            keys.count(command, executed, &self.homes);
        }
        if let Some(slots) = &mut self.slots {
            slots.count(command, executed, &self.homes);
        }
        self.sample(command, executed);
        self.log.record(command, executed);
    }

    /// Records the open run: the consecutive fast commands from `client` that were timed together. If their mean
    /// duration is slow, returns it; the caller must then pass each request to [`Stats::log_slow`].
    pub fn close_run(&mut self, client: &Client) -> Option<Duration> {
        if self.meter.is_empty() {
            return None;
        }
        let now = self.now();
        let run = self.meter.close(now, &mut self.commands);
        bump(&client.commands, run.count);
        self.serial_commands += run.count;
        self.log.is_slow(run.share).then_some(run.share)
    }

    /// Logs one command of a slow run.
    pub fn log_slow(&mut self, executed: &ExecutedCommand<'_>) {
        self.log.record(&self.index[executed.id], executed);
    }

    /// Drains the hit and miss counters of the databases.
    pub fn collect_lookups(&mut self, dbs: &mut Databases) {
        for (number, db) in dbs.iter_mut().enumerate() {
            let (hits, misses) = db.take_hits_and_misses();
            if hits + misses > 0 {
                self.keyspace.hits += hits;
                self.keyspace.misses += misses;
                let activity = self.databases.of(number);
                activity.hits += hits;
                activity.misses += misses;
            }
        }
    }

    pub fn count_evicted(&mut self, db: usize, keys: u64) {
        self.keyspace.evicted += keys;
        self.databases.of(db).evicted += keys;
    }

    /// Samples rates and memory if the interval has passed. Called on the command thread's tick.
    pub fn tick(&mut self, traffic: &Traffic, now_ms: i64) {
        self.databases.tick(now_ms);
        let now = self.now();
        let elapsed = now.saturating_duration_since(self.sampled);
        if elapsed < SAMPLE_INTERVAL {
            return;
        }
        self.sampled = now;
        let (totals, batches) = (traffic.totals(), self.meter.batches);
        let commands = self.commands.calls();
        traffic
            .commands
            .store(self.commands.client_calls(), Ordering::Relaxed);
        let readings = Readings {
            commands,
            bytes_in: totals.bytes_in,
            bytes_out: totals.bytes_out,
            batches: batches.count,
            batch_micros: batches.micros(),
        };
        self.rates.sample(elapsed, readings);
        self.update_peak(memory::used(), now_ms);
    }

    /// Updates the memory peak.
    pub fn update_peak(&mut self, used: usize, now_ms: i64) {
        if used > self.peak.0 {
            self.peak = (used, now_ms);
        }
    }

    /// Records whether memory is currently over `maxmemory`.
    pub fn record_over_limit(&mut self, is_above: bool, now_ms: i64) {
        let keyspace = &mut self.keyspace;
        match (is_above, keyspace.over_limit_since_ms) {
            (true, None) => keyspace.over_limit_since_ms = Some(now_ms),
            (false, Some(since)) => {
                keyspace.over_limit_ms += u64::try_from(now_ms - since).unwrap_or(0);
                keyspace.over_limit_since_ms = None;
            }
            _ => {}
        }
    }

    /// Implements CONFIG RESETSTAT. Keeps the command logs, latency events and memory peak.
    pub fn reset(&mut self, baseline: Baseline, dbs: &mut Databases) {
        self.collect_lookups(dbs);
        self.commands.reset();
        self.databases = DatabaseActivity::default();
        if let Some(slots) = &mut self.slots {
            *slots = SlotStats::default();
        }
        self.errors = ErrorStats::default();
        self.rates = Rates::default();
        self.meter.batches = Batches::default();
        self.keyspace = Keyspace {
            over_limit_since_ms: self.keyspace.over_limit_since_ms,
            ..Keyspace::default()
        };
        self.evicted_clients = 0;
        self.rounds = Rounds::default();
        self.baseline = baseline;
    }
}

/// Adds to a single-writer counter without an atomic read-modify-write. Other threads may read it.
#[inline]
pub fn bump(counter: &AtomicU64, by: u64) {
    counter.store(
        counter.load(Ordering::Relaxed).wrapping_add(by),
        Ordering::Relaxed,
    );
}

/// The work of memory compaction.
#[derive(Debug, Clone, Copy, Default)]
pub struct Compaction {
    /// When the running pass started. MEMORY PURGE sets it to start one.
    pub since_ms: Option<i64>,
    pub time: Duration,
    /// Counts of blocks.
    pub moved: u64,
    pub kept: u64,
    pub moved_keys: u64,
    pub kept_keys: u64,
}
