//! Command timing. A clock read costs a quarter of a GET, so consecutive quick commands are timed together as a run:
//! one read ends the run, and its time is divided equally among them.
//!
//! ```text
//!   GET GET SET GET │ LRANGE │ GET GET │          │ = a clock read
//!   └── 4 quick ──┘   alone    └ 2 ──┘
//! ```

use std::time::{Duration, Instant};

use almandine_catalog::params::Params;
use almandine_catalog::{CommandId, CommandIndex, Description, Flags};

use super::commands::CommandStats;
use super::turn::Turn;

/// Commands with a request or reply larger than this many bytes are timed individually.
const LARGE: usize = 16 * 1024;

/// Times the commands of a command thread.
#[derive(Debug)]
pub struct Meter {
    index: &'static CommandIndex,
    pub limits: Limits,
    /// End of the time already accounted for, and start of the open run.
    since: Instant,
    /// The time after `since` must not be charged to any command.
    is_paused: bool,
    /// Size of the current batch.
    bytes: usize,
    /// Fast path: every quick command joins the run, because no request can be too large and the meter is not paused.
    skips_size_check: bool,
    /// Indexed by command ID.
    cells: Box<[Cell]>,
    /// The distinct commands in the open run.
    ids: Vec<CommandId>,
    /// Index in the batch of the open run's first request.
    first: usize,
    pub turn: Turn,
    pub batches: Batches,
}

/// Per-command state.
#[derive(Debug, Clone, Copy)]
struct Cell {
    /// Number of calls in the open run.
    count: u32,
    /// Whether the command may join a run.
    is_quick: bool,
}

/// The number and duration of the batches that a command thread has run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Batches {
    pub count: u64,
    /// Total duration.
    pub took: Duration,
}

/// Conditions under which even quick commands are timed individually.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Time every command individually.
    pub time_each_command: bool,
    /// Maximum request size in a run, in bytes.
    pub request: usize,
    /// Maximum reply size in a run, in bytes.
    pub reply: usize,
}

/// A closed run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Run {
    /// Number of commands.
    pub count: u64,
    /// Time attributed to each command.
    pub share: Duration,
}

impl Batches {
    /// Returns the total duration in microseconds.
    pub fn micros(self) -> u64 {
        u64::try_from(self.took.as_micros()).unwrap_or(u64::MAX)
    }
}

impl Limits {
    /// Derives the limits. A slow log threshold below 1 ms and the latency monitor both need every command timed
    /// individually.
    pub fn new(params: &Params) -> Self {
        let larger_than = |threshold: i64| match usize::try_from(threshold) {
            Ok(bytes) => LARGE.min(bytes.saturating_sub(1)),
            Err(_) => LARGE,
        };
        Limits {
            time_each_command: (0..1000).contains(&params.slowlog_log_slower_than)
                || params.latency_monitor_threshold > 0,
            request: larger_than(params.commandlog_request_larger_than),
            reply: larger_than(params.commandlog_reply_larger_than),
        }
    }
}

impl Meter {
    pub fn new(index: &'static CommandIndex, now: Instant) -> Self {
        let idle = Cell {
            count: 0,
            is_quick: false,
        };
        let mut meter = Meter {
            index,
            limits: Limits::new(&Params::default()),
            since: now,
            is_paused: false,
            bytes: usize::MAX,
            skips_size_check: false,
            cells: vec![idle; index.count()].into(),
            ids: Vec::new(),
            first: 0,
            turn: Turn::new(now),
            batches: Batches::default(),
        };
        meter.configure(meter.limits);
        meter
    }

    /// Applies new limits.
    pub fn configure(&mut self, limits: Limits) {
        self.limits = limits;
        self.skips_size_check = false;
        for id in self.index.ids() {
            self.cells[id.index()].is_quick =
                !limits.time_each_command && is_quick(&self.index[id]);
        }
    }

    /// Starts timing a batch of size `bytes` at request index `first`. The caller starts the turn.
    pub fn start_batch(&mut self, now: Instant, first: usize, bytes: usize) {
        debug_assert!(self.is_empty(), "the previous batch left a run open");
        (self.since, self.is_paused, self.first) = (now, false, first);
        self.bytes = bytes;
        self.skips_size_check = bytes <= self.limits.request;
    }

    /// Records the end of the batch. Returns whether it has filled its turn.
    pub fn finish_batch(&mut self) -> bool {
        debug_assert!(self.is_empty(), "the batch left a run open");
        let took = self.turn.elapsed(self.since);
        self.batches.count += 1;
        self.batches.took += took;
        took > self.turn.length
    }

    /// Excludes the time until the next command. No run may be open.
    pub fn pause(&mut self) {
        debug_assert!(self.is_empty(), "the open run must be closed first");
        (self.is_paused, self.skips_size_check) = (true, false);
    }

    /// Returns whether [`Meter::resume`] must be called before the next command.
    #[inline]
    pub fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Restarts timing at `now`.
    pub fn resume(&mut self, now: Instant) {
        (self.since, self.is_paused) = (now, false);
        self.skips_size_check = self.bytes <= self.limits.request;
    }

    #[inline]
    pub fn is_quick(&self, id: CommandId) -> bool {
        self.cells[id.index()].is_quick
    }

    /// Returns whether a command may join a run. None may while the meter is paused, because the clock must be read
    /// first.
    #[inline]
    pub fn can_join(&self, id: CommandId, request_bytes: impl FnOnce() -> usize) -> bool {
        self.cells[id.index()].is_quick
            && (self.skips_size_check
                || (!self.is_paused && request_bytes() <= self.limits.request))
    }

    /// Adds the executed request `i` to the open run.
    #[inline]
    pub fn join(&mut self, id: CommandId, i: usize) {
        let cell = &mut self.cells[id.index()];
        cell.count += 1;
        if cell.count == 1 {
            if self.ids.is_empty() {
                self.first = i;
            }
            self.ids.push(id);
        }
    }

    /// Whether no run is open.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }

    /// Returns the number of commands in the open run.
    fn total(&self) -> u32 {
        let counts = self.ids.iter().map(|id| self.cells[id.index()].count);
        counts.sum()
    }

    /// Returns the request indexes of the open run, which are contiguous.
    pub fn requests(&self) -> std::ops::Range<usize> {
        self.first..self.first + self.total() as usize
    }

    /// Returns the duration of an individually timed command that ended at `now`.
    pub fn lap(&mut self, now: Instant) -> Duration {
        debug_assert!(self.is_empty(), "the open run must be closed first");
        let took = now.saturating_duration_since(self.since);
        self.since = now;
        if self.turn.is_over(now) {
            self.turn.request_check();
        }
        took
    }

    /// Closes the open run and records it in `commands`.
    pub fn close(&mut self, now: Instant, commands: &mut CommandStats) -> Run {
        let (elapsed, total) = (now.saturating_duration_since(self.since), self.total());
        let share = elapsed / total.max(1);
        for id in self.ids.drain(..) {
            let count = std::mem::take(&mut self.cells[id.index()].count);
            commands.record(id, u64::from(count), share);
        }
        self.since = now;
        Run {
            count: u64::from(total),
            share,
        }
    }
}

/// Returns whether a command may be timed as part of a run. That covers FAST commands and O(1) commands on keys: Redis
/// does not flag SET as FAST because it may free a large value, but here that happens in the background. Blocking and
/// admin commands are always timed individually.
fn is_quick(command: &Description) -> bool {
    let flags = command.flags;
    let is_short =
        flags.contains(Flags::FAST) || (command.complexity == "O(1)" && !command.keys.is_empty());
    is_short && !flags.intersects(Flags::BLOCKING.union(Flags::ADMIN))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::table;

    fn id(name: &str) -> CommandId {
        table::index()
            .find_full(name.as_bytes())
            .expect("command exists")
    }

    fn micros(n: u64) -> Duration {
        Duration::from_micros(n)
    }

    fn meter(change: impl FnOnce(&mut Params)) -> Meter {
        let mut params = Params::default();
        change(&mut params);
        let mut meter = Meter::new(table::index(), Instant::now());
        meter.configure(Limits::new(&params));
        meter
    }

    #[test]
    fn a_run_shares_its_time_equally_among_its_commands() {
        let (mut meter, mut commands) = (meter(|_| {}), CommandStats::new(table::index().count()));
        let start = meter.since;
        meter.start_batch(start, 5, usize::MAX);
        for (i, name) in ["get", "set", "get", "get"].into_iter().enumerate() {
            meter.join(id(name), 5 + i);
        }
        assert_eq!(meter.requests(), 5..9);
        let run = meter.close(start + micros(40), &mut commands);
        assert_eq!((run.count, run.share), (4, micros(10)));
        let (get, set) = (commands.row(id("get")), commands.row(id("set")));
        assert_eq!((get.calls, get.micros()), (3, 30));
        assert_eq!((set.calls, set.micros()), (1, 10));
        assert!(meter.is_empty());
    }

    #[test]
    fn individual_timing_starts_at_end_of_previous_run() {
        let (mut meter, mut commands) = (meter(|_| {}), CommandStats::new(table::index().count()));
        let start = meter.since;
        meter.start_batch(start, 0, usize::MAX);
        meter.join(id("get"), 0);
        meter.close(start + micros(3), &mut commands);
        assert_eq!(meter.lap(start + micros(10)), micros(7));
        meter.join(id("get"), 2);
        let run = meter.close(start + micros(12), &mut commands);
        assert_eq!((run.count, run.share), (1, micros(2)));
        assert_eq!(commands.row(id("get")).micros(), 5);
    }

    #[test]
    fn paused_time_is_not_charged() {
        let mut meter = meter(|_| {});
        let start = meter.since;
        meter.start_batch(start, 0, usize::MAX);
        assert!(meter.can_join(id("get"), || 10));
        meter.pause();
        assert!(meter.is_paused() && !meter.can_join(id("get"), || 10));
        meter.resume(start + micros(1000));
        assert!(!meter.is_paused() && meter.can_join(id("get"), || 10));
        assert_eq!(meter.lap(start + micros(1004)), micros(4));
    }

    #[test]
    fn only_quick_commands_with_short_requests_join_a_run() {
        let meter = meter(|_| {});
        for name in ["get", "set", "incr", "ping", "lpush", "zadd", "multi"] {
            assert!(meter.can_join(id(name), || 100), "{name}");
        }
        for name in [
            "lrange",
            "bzpopmin",
            "blmove",
            "keys",
            "del",
            "exec",
            "info",
            "config|get",
            "sort",
            "flushall",
            "blpop",
        ] {
            assert!(!meter.can_join(id(name), || 100), "{name}");
        }
        assert!(meter.can_join(id("get"), || LARGE));
        assert!(!meter.can_join(id("get"), || LARGE + 1));
    }

    #[test]
    fn small_batches_skip_request_size_check() {
        let mut meter = meter(|_| {});
        let start = meter.since;
        meter.start_batch(start, 0, LARGE);
        assert!(meter.can_join(id("get"), || panic!("the batch is short enough")));
        meter.start_batch(start, 0, LARGE + 1);
        assert!(!meter.can_join(id("get"), || LARGE + 1));
        // Limits may change within a batch.
        meter.start_batch(start, 0, 200);
        let params = Params {
            commandlog_request_larger_than: 100,
            ..Params::default()
        };
        meter.configure(Limits::new(&params));
        assert!(!meter.can_join(id("get"), || 200));
    }

    #[test]
    fn low_log_thresholds_force_individual_timing() {
        for (micros, can_join) in [(0, false), (999, false), (1000, true), (-1, true)] {
            let meter = meter(|params| params.slowlog_log_slower_than = micros);
            assert_eq!(meter.can_join(id("get"), || 10), can_join, "{micros}");
        }
        assert!(!meter(|params| params.latency_monitor_threshold = 1).can_join(id("get"), || 10));
        let meter = meter(|params| params.commandlog_request_larger_than = 100);
        assert!(meter.can_join(id("get"), || 99));
        assert!(!meter.can_join(id("get"), || 100));
    }
}
