//! HOTKEYS: finds the keys that use the most CPU time or network bytes.
//!
//! Uses the Space-Saving algorithm: when the table is full, a new key replaces the cheapest one and inherits its cost.
//! A hot key is therefore never missed, and its cost may be overestimated but never underestimated.

use std::collections::HashMap;

use almandine_catalog::{Args, Description, keys};

use super::Done;
use super::process::CpuTime;

/// Number of keys tracked for each key reported.
const REMEMBERED: usize = 8;

/// The options of a HOTKEYS session.
#[derive(Debug, Clone, Copy, Default)]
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
}

/// A HOTKEYS session. On a multi-shard node each shard counts separately and the first merges the results.
#[derive(Debug, Default)]
pub struct HotKeys {
    pub plan: Plan,
    /// Start time in Unix milliseconds.
    pub began_ms: i64,
    /// Stop time, or `None` while running.
    pub ended_ms: Option<i64>,
    /// Process CPU time: the reading at the start while running, and the amount used once stopped.
    pub process: CpuTime,
    /// Microseconds of all commands.
    pub micros: u64,
    /// Bytes of all commands.
    pub bytes: u64,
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
            process: CpuTime::of_process(),
            ..HotKeys::beside(plan, now_ms)
        }
    }

    /// Creates another shard's counters for a session that the first shard started at `started_ms`.
    pub fn beside(plan: Plan, began_ms: i64) -> Self {
        HotKeys {
            plan,
            began_ms,
            ..HotKeys::default()
        }
    }

    /// Returns the counts and resets them.
    pub fn take(&mut self) -> Self {
        let fresh = HotKeys::beside(self.plan, self.began_ms);
        std::mem::replace(self, fresh)
    }

    /// Adds the counts of another shard.
    pub fn absorb(&mut self, other: HotKeys) {
        self.micros = self.micros.saturating_add(other.micros);
        self.bytes = self.bytes.saturating_add(other.bytes);
        let most = self.plan.count * REMEMBERED;
        self.by_cpu.absorb(other.by_cpu, most);
        self.by_net.absorb(other.by_net, most);
    }

    /// Returns whether the session is running.
    pub fn is_on(&self, now_ms: i64) -> bool {
        self.ended_ms.is_none() && self.plan.until_ms.is_none_or(|until| now_ms < until)
    }

    /// Stops the session if it has not been stopped yet.
    pub fn end(&mut self, now_ms: i64) {
        let end = self.plan.until_ms.map_or(now_ms, |until| until.min(now_ms));
        if self.ended_ms.is_none() {
            self.ended_ms = Some(end);
            let now = CpuTime::of_process();
            self.process = CpuTime {
                user: now.user.saturating_sub(self.process.user),
                system: now.system.saturating_sub(self.process.system),
            };
        }
    }

    /// Records a finished command.
    pub fn count(&mut self, command: &Description, done: &Done<'_>) {
        let micros = u64::try_from(done.took.as_micros()).unwrap_or(u64::MAX);
        let bytes = (done.request_bytes + done.reply_bytes) as u64;
        self.micros = self.micros.saturating_add(micros);
        self.bytes = self.bytes.saturating_add(bytes);
        self.seen += 1;
        if self.seen.is_multiple_of(self.plan.ratio.max(1)) {
            self.share(command, done.args, micros, bytes);
        }
    }

    /// Divides a command's cost evenly among its keys.
    fn share(&mut self, command: &Description, args: Args<'_>, micros: u64, bytes: u64) {
        let mut keys = Vec::new();
        // If the keys cannot be extracted, the command has been rejected.
        let _ = keys::each(command, args, |key| keys.extend(args.get(key.at)));
        let (count, most) = (keys.len().max(1) as u64, self.plan.count * REMEMBERED);
        for key in keys {
            if self.plan.cpu {
                self.by_cpu.add(key, micros / count, most);
            }
            if self.plan.net {
                self.by_net.add(key, bytes / count, most);
            }
        }
    }

    /// Returns the top keys by CPU time in microseconds.
    pub fn by_cpu(&self) -> Vec<(&[u8], u64)> {
        self.by_cpu.highest(self.plan.count)
    }

    /// Returns the top keys by network bytes.
    pub fn by_net(&self) -> Vec<(&[u8], u64)> {
        self.by_net.highest(self.plan.count)
    }
}

impl Ranking {
    fn add(&mut self, key: &[u8], cost: u64, most: usize) {
        if let Some(known) = self.costs.get_mut(key) {
            *known = known.saturating_add(cost);
            return;
        }
        let mut begins = 0;
        if self.costs.len() >= most {
            let least = self.costs.iter().min_by_key(|(_, cost)| **cost);
            if let Some((least, cost)) = least.map(|(key, cost)| (key.clone(), *cost)) {
                self.costs.remove(&least);
                begins = cost;
            }
        }
        self.costs.insert(key.to_vec(), begins.saturating_add(cost));
    }

    fn absorb(&mut self, other: Ranking, most: usize) {
        for (key, cost) in other.costs {
            self.add(&key, cost, most);
        }
    }

    fn highest(&self, count: usize) -> Vec<(&[u8], u64)> {
        let mut all: Vec<_> = self.costs.iter().collect();
        all.sort_by(|a, b| b.1.cmp(a.1).then(a.0.cmp(b.0)));
        let highest = all.into_iter().take(count);
        highest.map(|(key, cost)| (key.as_slice(), *cost)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_several_shards_count_is_one_measurement() {
        let plan = Plan {
            cpu: true,
            count: 2,
            ..Plan::default()
        };
        let mut first = HotKeys::new(plan, 5);
        let mut other = HotKeys::beside(plan, 5);
        for (keys, name) in [(&mut first, "a"), (&mut other, "b")] {
            keys.by_cpu.add(name.as_bytes(), 7, 16);
            keys.micros += 9;
        }
        first.absorb(other.take());
        first.absorb(other.take());
        assert_eq!(first.by_cpu(), [(&b"a"[..], 7), (b"b", 7)]);
        assert_eq!((first.micros, other.micros, other.began_ms), (18, 0, 5));
    }

    #[test]
    fn hot_keys_are_found_among_many_others() {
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
        let highest = ranking.highest(2);
        assert_eq!([highest[0].0, highest[1].0], [&b"hot"[..], b"warm"]);
        assert!(
            highest[0].1 >= 20_000 && highest[1].1 >= 10_000,
            "{highest:?}"
        );
    }
}
