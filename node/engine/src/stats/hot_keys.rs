//! HOTKEYS: finds the keys that use the most CPU time or network bytes.
//!
//! Uses the Space-Saving algorithm: when the table is full, a new key replaces the cheapest one and inherits its cost.
//! A hot key is therefore never missed, and its cost may be overestimated but never underestimated.

use std::collections::HashMap;

use almandine_catalog::{Args, Description, keys};
use almandine_cluster::slot::SlotSet;
use almandine_cluster::topology::Homes;
use almandine_platform::process::CpuTime;

use super::ExecutedCommand;

/// Number of keys tracked for each key reported.
const CAPACITY_FACTOR: usize = 8;

/// The options of a HOTKEYS session.
#[derive(Debug, Clone, Default)]
pub struct Plan {
    /// Whether to rank by CPU time.
    pub cpu: bool,
    /// Whether to rank by request and reply bytes.
    pub net: bool,
    /// Number of keys to report.
    pub count: usize,
    /// Automatic stop time in Unix milliseconds.
    pub until_ms: Option<i64>,
    /// One in `ratio` commands is sampled.
    pub ratio: u64,
    /// The slots whose keys are ranked, or `None` for all.
    pub slots: Option<SlotSet>,
}

/// The execution time and the traffic of some commands.
#[derive(Debug, Clone, Copy, Default)]
pub struct Usage {
    pub micros: u64,
    pub bytes: u64,
}

impl Usage {
    fn add(&mut self, other: Usage) {
        self.micros = self.micros.saturating_add(other.micros);
        self.bytes = self.bytes.saturating_add(other.bytes);
    }
}

/// A HOTKEYS session.
#[derive(Debug, Default)]
pub struct HotKeys {
    pub plan: Plan,
    /// Start time in Unix milliseconds.
    pub started_ms: i64,
    /// Stop time, or `None` while running.
    pub ended_ms: Option<i64>,
    /// Process CPU time: the reading at the start while running, and the amount used once stopped.
    pub process_cpu_time: CpuTime,
    /// The usage of all commands.
    pub all: Usage,
    /// The usage of the commands in the selected slots.
    pub selected: Usage,
    /// The part of `selected` that was sampled.
    pub sampled: Usage,
    by_cpu: Ranking,
    by_net: Ranking,
    seen: u64,
}

#[derive(Debug, Default)]
struct Ranking {
    costs: HashMap<Vec<u8>, u64>,
}

impl HotKeys {
    /// Starts a session.
    pub fn new(plan: Plan, now_ms: i64) -> Self {
        HotKeys {
            process_cpu_time: CpuTime::of_process(),
            plan,
            started_ms: now_ms,
            ..HotKeys::default()
        }
    }

    /// Returns whether the session is running.
    pub fn is_running(&self, now_ms: i64) -> bool {
        self.ended_ms.is_none() && self.plan.until_ms.is_none_or(|until| now_ms < until)
    }

    /// Stops the session if it has not been stopped yet.
    pub fn end(&mut self, now_ms: i64) {
        let end = self.plan.until_ms.map_or(now_ms, |until| until.min(now_ms));
        if self.ended_ms.is_none() {
            self.ended_ms = Some(end);
            let now = CpuTime::of_process();
            self.process_cpu_time = CpuTime {
                user: now.user.saturating_sub(self.process_cpu_time.user),
                system: now.system.saturating_sub(self.process_cpu_time.system),
            };
        }
    }

    /// Records a finished command.
    pub fn count(&mut self, command: &Description, executed: &ExecutedCommand<'_>, homes: &Homes) {
        let micros = u64::try_from(executed.took.as_micros()).unwrap_or(u64::MAX);
        let bytes = (executed.request_bytes + executed.reply_bytes) as u64;
        let usage = Usage { micros, bytes };
        self.all.add(usage);
        if let Some(slots) = &self.plan.slots
            && !executed
                .slot(command, homes)
                .is_some_and(|slot| slots.contains(slot))
        {
            return;
        }
        self.selected.add(usage);
        self.seen += 1;
        if self.seen.is_multiple_of(self.plan.ratio.max(1)) {
            self.sampled.add(usage);
            self.charge_keys(command, executed.args, micros, bytes);
        }
    }

    /// Divides a command's cost evenly among its keys.
    fn charge_keys(&mut self, command: &Description, args: Args<'_>, micros: u64, bytes: u64) {
        let mut keys = Vec::new();
        // If the keys cannot be extracted, the command has been rejected.
        let _ = keys::for_each(command, args, |key| keys.extend(args.get(key.at)));
        let (count, capacity) = (keys.len().max(1) as u64, self.plan.count * CAPACITY_FACTOR);
        for key in keys {
            if self.plan.cpu {
                self.by_cpu.add(key, micros / count, capacity);
            }
            if self.plan.net {
                self.by_net.add(key, bytes / count, capacity);
            }
        }
    }

    /// Returns the top keys by CPU time in microseconds.
    pub fn by_cpu(&self) -> Vec<(&[u8], u64)> {
        self.by_cpu.top(self.plan.count)
    }

    /// Returns the top keys by network bytes.
    pub fn by_net(&self) -> Vec<(&[u8], u64)> {
        self.by_net.top(self.plan.count)
    }
}

impl Ranking {
    fn add(&mut self, key: &[u8], cost: u64, capacity: usize) {
        if let Some(known) = self.costs.get_mut(key) {
            *known = known.saturating_add(cost);
            return;
        }
        let mut inherited = 0;
        if self.costs.len() >= capacity {
            let cheapest = self.costs.iter().min_by_key(|(_, cost)| **cost);
            if let Some((cheapest, cost)) = cheapest.map(|(key, cost)| (key.clone(), *cost)) {
                self.costs.remove(&cheapest);
                inherited = cost;
            }
        }
        self.costs
            .insert(key.to_vec(), inherited.saturating_add(cost));
    }

    fn top(&self, count: usize) -> Vec<(&[u8], u64)> {
        let mut all: Vec<_> = self.costs.iter().collect();
        all.sort_by(|a, b| b.1.cmp(a.1).then(a.0.cmp(b.0)));
        let top = all.into_iter().take(count);
        top.map(|(key, cost)| (key.as_slice(), *cost)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expired_session_stops_timing_each_command() {
        let (params, index) = (Default::default(), crate::commands::table::index());
        let get = index.find(b"get").expect("GET exists");
        let mut stats = crate::stats::Stats::new(&params, index);
        let plan = Plan {
            until_ms: Some(10),
            ..Plan::default()
        };
        stats.hot_keys = Some(Box::new(HotKeys::new(plan, 0)));
        stats.configure(&params);
        for (now_ms, has_expired) in [(9, false), (10, true)] {
            stats.expire_hot_keys(now_ms, &params);
            stats.meter.start_batch(stats.now(), 0, 0);
            assert_eq!(stats.meter.can_join(get, || 0), has_expired);
        }
    }

    #[test]
    fn finds_hot_keys_among_many_cold_ones() {
        let mut ranking = Ranking::default();
        for n in 0_u32..10_000 {
            ranking.add(format!("cold {n}").as_bytes(), 1, 80);
            if n.is_multiple_of(50) {
                ranking.add(b"hot", 100, 80);
            }
            if n.is_multiple_of(100) {
                ranking.add(b"warm", 100, 80);
            }
        }
        assert_eq!(ranking.costs.len(), 80);
        let top = ranking.top(2);
        assert_eq!([top[0].0, top[1].0], [&b"hot"[..], b"warm"]);
        assert!(top[0].1 >= 20_000 && top[1].1 >= 10_000, "{top:?}");
    }
}
