//! Estimates the load on each key from a sample of the commands. It is independent of HOTKEYS.
//!
//! Timing every command is expensive, so only the first commands of each short period are timed and recorded. They are
//! weighted by the number of commands in the period. A heavy command would mostly be missed that way, and is always
//! recorded.

use std::collections::HashMap;
use std::mem;
use std::time::{Duration, Instant};

use almandine_catalog::{Description, keys};

use super::ExecutedCommand;
use super::diagnosis::{KEYS_MAX, NAME_MAX};

const PERIOD: Duration = Duration::from_millis(50);
/// The sample of a period is full at this many commands or keys.
const SAMPLE_MAX: usize = 200;
/// Keys recorded for one command.
const KEYS_PER_COMMAND: usize = 16;
/// A command that takes this long is recorded outside the sample.
const HEAVY: Duration = Duration::from_millis(1);
/// Reports cover the current window and the previous one.
const WINDOW: Duration = Duration::from_secs(5);
/// A window that has this many keys keeps only the most expensive quarter.
const TRACKED_MAX: usize = 512;

/// A database and a name.
type Key = (usize, Vec<u8>);

/// The work done for a key.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Load {
    pub calls: f64,
    pub micros: f64,
    /// Bytes of requests and replies.
    pub bytes: f64,
}

impl Load {
    fn add(&mut self, other: Load, weight: f64) {
        self.calls += other.calls * weight;
        self.micros += other.micros * weight;
        self.bytes += other.bytes * weight;
    }
}

#[derive(Debug, Clone)]
pub struct HotKey {
    pub db: usize,
    pub name: Vec<u8>,
    pub per_second: Load,
}

#[derive(Debug, Default)]
struct Window {
    loads: HashMap<Key, Load>,
    length: Duration,
}

impl Window {
    fn add(&mut self, key: Key, load: Load, weight: f64) {
        self.loads.entry(key).or_default().add(load, weight);
        if self.loads.len() >= TRACKED_MAX {
            let mut all = Vec::from_iter(self.loads.drain());
            all.select_nth_unstable_by(TRACKED_MAX / 4, |a, b| b.1.micros.total_cmp(&a.1.micros));
            self.loads.extend(all.into_iter().take(TRACKED_MAX / 4));
        }
    }
}

#[derive(Debug)]
struct Period {
    started: Instant,
    /// The node's count of commands at the start.
    commands: u64,
    sampled: usize,
    heavy: u64,
    samples: Vec<(Key, Load)>,
}

impl Period {
    fn new(started: Instant, commands: u64) -> Self {
        Period {
            started,
            commands,
            sampled: 0,
            heavy: 0,
            samples: Vec::new(),
        }
    }
}

#[derive(Debug)]
pub struct KeySampler {
    period: Period,
    current: Window,
    previous: Window,
    /// The generation of the databases that the loads refer to.
    generation: u64,
}

impl KeySampler {
    /// `commands` is the number of commands that the node has executed for clients.
    pub(super) fn new(now: Instant, commands: u64, generation: u64) -> Self {
        KeySampler {
            period: Period::new(now, commands),
            current: Window::default(),
            previous: Window::default(),
            generation,
        }
    }

    /// Whether the sample has space, so that each command must be timed and passed to [`KeySampler::record`].
    pub(super) fn is_sampling(&self) -> bool {
        self.period.sampled.max(self.period.samples.len()) < SAMPLE_MAX
    }

    pub(super) fn record(&mut self, command: &Description, executed: &ExecutedCommand<'_>) {
        let is_heavy = executed.took >= HEAVY;
        match is_heavy {
            true => self.period.heavy += 1,
            false if self.is_sampling() => self.period.sampled += 1,
            false => return,
        }
        let (mut names, mut count) = (Vec::new(), 0.0);
        // If the keys cannot be extracted, the command has been rejected.
        let _ = keys::for_each(command, executed.args, |key| {
            count += 1.0;
            if names.len() < KEYS_PER_COMMAND {
                names.extend(executed.args.get(key.at).filter(|it| it.len() <= NAME_MAX));
            }
        });
        let db = executed.client.profile().db;
        for name in names {
            let load = Load {
                calls: 1.0,
                micros: executed.took.as_secs_f64() * 1e6 / count,
                bytes: (executed.request_bytes + executed.reply_bytes) as f64 / count,
            };
            match is_heavy {
                true => self.current.add((db, name.to_vec()), load, 1.0),
                false => self.period.samples.push(((db, name.to_vec()), load)),
            }
        }
    }

    /// Starts the next period if it is due. After a flush, a swap or a resync, names refer to other keys, so the loads
    /// are discarded.
    pub(super) fn advance(&mut self, now: Instant, commands: u64, generation: u64) {
        if generation != self.generation {
            *self = KeySampler::new(now, commands, generation);
        }
        if now < self.period.started + PERIOD {
            return;
        }
        let ended = mem::replace(&mut self.period, Period::new(now, commands));
        let light = commands.saturating_sub(ended.commands + ended.heavy);
        let weight = (light as f64 / ended.sampled.max(1) as f64).max(1.0);
        for (key, load) in ended.samples {
            self.current.add(key, load, weight);
        }
        self.current.length += now - ended.started;
        if self.current.length >= WINDOW {
            self.previous = mem::take(&mut self.current);
        }
    }

    /// Returns the keys with the most execution time, highest first.
    pub(super) fn hottest(&self) -> Vec<HotKey> {
        let length = (self.previous.length + self.current.length).max(PERIOD);
        let mut rates: HashMap<&Key, Load> = HashMap::new();
        for (key, load) in self.previous.loads.iter().chain(&self.current.loads) {
            let rate = rates.entry(key).or_default();
            rate.add(*load, length.as_secs_f64().recip());
        }
        let mut rates = Vec::from_iter(rates);
        rates.sort_unstable_by(|a, b| b.1.micros.total_cmp(&a.1.micros));
        let hottest = rates.into_iter().take(KEYS_MAX);
        hottest
            .map(|((db, name), per_second)| HotKey {
                db: *db,
                name: name.clone(),
                per_second,
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use almandine_catalog::OwnedRequest;

    use super::*;
    use crate::clients::Client;
    use crate::commands::table;

    fn get(sampler: &mut KeySampler, key: &str, took: Duration) {
        let request = OwnedRequest::new([&b"get"[..], key.as_bytes()].into_iter());
        let id = table::index().find(b"get").expect("GET exists");
        let executed = ExecutedCommand {
            db: 0,
            id,
            args: request.args(),
            client: &Client::internal(),
            took,
            request_bytes: 20,
            reply_bytes: 10,
            now_ms: 0,
        };
        sampler.record(&table::index()[id], &executed);
    }

    #[test]
    fn estimates_rates_from_a_bounded_sample_and_keeps_heavy_commands() {
        let start = Instant::now();
        let mut sampler = KeySampler::new(start, 0, 0);
        for period in 1..=20 {
            for n in 0..1000 {
                let cold = format!("cold {period} {n}");
                let key = if n % 4 == 0 { "hot" } else { &cold };
                get(&mut sampler, key, Duration::from_micros(2));
            }
            get(&mut sampler, "heavy", HEAVY);
            assert!(!sampler.is_sampling());
            assert_eq!(sampler.period.samples.len(), SAMPLE_MAX);
            sampler.advance(start + PERIOD * period, u64::from(period) * 1001, 0);
            assert!(sampler.current.loads.len() < TRACKED_MAX);
        }
        let keys = sampler.hottest();
        let calls = |i: usize| (&keys[i].name[..], keys[i].per_second.calls.round());
        assert_eq!(
            [calls(0), calls(1)],
            [(&b"heavy"[..], 20.0), (b"hot", 5000.0)]
        );
        assert_eq!(keys.len(), KEYS_MAX);
    }

    #[test]
    fn forgets_keys_after_two_windows_or_a_flush() {
        let start = Instant::now();
        let mut sampler = KeySampler::new(start, 0, 0);
        get(&mut sampler, "old", HEAVY);
        for (windows, keys) in [(1, 1), (2, 0)] {
            sampler.advance(start + WINDOW * windows, 1, 0);
            assert_eq!(sampler.hottest().len(), keys);
        }
        get(&mut sampler, "flushed", HEAVY);
        sampler.advance(start + WINDOW * 2, 2, 1);
        assert!(sampler.hottest().is_empty());
    }
}
