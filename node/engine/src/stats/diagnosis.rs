//! Starts and stops the measurements behind DIAGNOSE and the console. Reading one starts it or extends its life, so all
//! viewers share it and none has to clean up.

use std::time::{Duration, Instant};

use almandine_catalog::Description;
use almandine_storage::Databases;

use super::big_keys::{BigKey, BigKeyScan};
use super::key_sampler::{HotKey, KeySampler};
use super::meter::Limits;
use super::{ExecutedCommand, Stats};

/// A measurement stops this long after it was last read.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Keys in a result. It has more than a screen shows, because the viewer's ACL may hide some.
pub(super) const KEYS_MAX: usize = 64;
/// Keys with longer names are left out, which bounds memory. An ACL cannot be checked against a truncated name.
pub(super) const NAME_MAX: usize = 4096;

/// The running measurements, each with the time at which it stops.
#[derive(Debug, Default)]
pub(super) struct Measurements {
    hot_keys: Option<(KeySampler, Instant)>,
    big_keys: Option<(BigKeyScan, Instant)>,
}

impl Stats {
    /// Returns the hottest keys. The first call starts the measurement and returns none.
    pub fn sampled_keys(&mut self, dbs: &Databases) -> Vec<HotKey> {
        let (now, commands) = (self.now(), self.client_commands());
        let running = &mut self.measurements.hot_keys;
        let (sampler, until) =
            running.get_or_insert_with(|| (KeySampler::new(now, commands, dbs.generation()), now));
        *until = now + IDLE_TIMEOUT;
        sampler.advance(now, commands, dbs.generation());
        let keys = sampler.hottest();
        self.update_timing();
        keys
    }

    /// Returns the largest keys found so far, and the progress of the scan in percent. The first call starts the scan.
    pub fn big_keys(&mut self, dbs: &Databases, now_ms: i64) -> (Vec<BigKey>, usize) {
        let now = self.now();
        let running = &mut self.measurements.big_keys;
        let (scan, until) = running.get_or_insert_with(|| (BigKeyScan::new(now), now));
        *until = now + IDLE_TIMEOUT;
        let keys = scan.refresh(dbs, now_ms, self.clock).to_vec();
        (keys, scan.percent(dbs))
    }

    /// Advances the measurements, and stops those that are no longer read. Called on the command thread's tick.
    pub fn tick_diagnosis(&mut self, dbs: &Databases, now_ms: i64) {
        if self.measurements.hot_keys.is_none() && self.measurements.big_keys.is_none() {
            return;
        }
        let (now, commands) = (self.now(), self.client_commands());
        let Measurements { hot_keys, big_keys } = &mut self.measurements;
        hot_keys.take_if(|(_, until)| now >= *until);
        big_keys.take_if(|(_, until)| now >= *until);
        if let Some((sampler, _)) = hot_keys {
            sampler.advance(now, commands, dbs.generation());
        }
        if let Some((scan, _)) = big_keys {
            scan.step(dbs, now_ms, self.clock);
        }
        self.update_timing();
    }

    /// Whether a pass of the scan for big keys is under way.
    pub fn is_scanning(&self) -> bool {
        let running = self.measurements.big_keys.as_ref();
        running.is_some_and(|(scan, _)| scan.is_running())
    }

    #[inline]
    pub(super) fn sample(&mut self, command: &Description, executed: &ExecutedCommand<'_>) {
        if let Some((sampler, _)) = &mut self.measurements.hot_keys {
            sampler.record(command, executed);
            self.update_timing();
        }
    }

    /// Times each command while a setting or the sampler needs that.
    pub(super) fn update_timing(&mut self) {
        let sampler = self.measurements.hot_keys.as_ref();
        let time_each_command =
            self.times_each_command || sampler.is_some_and(|(it, _)| it.is_sampling());
        if time_each_command != self.meter.limits.time_each_command {
            self.meter.configure(Limits {
                time_each_command,
                ..self.meter.limits
            });
        }
    }

    /// Counts the commands that the sampler could see: not those in scripts or in the replication stream.
    fn client_commands(&self) -> u64 {
        self.serial_commands + self.rounds.commands
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::LazyLock;

    use almandine_catalog::OwnedRequest;

    use super::*;
    use crate::clients::Client;
    use crate::commands::table;
    use crate::commands::testing::Fixture;

    thread_local! {
        static ELAPSED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    }

    fn clock() -> Instant {
        static START: LazyLock<Instant> = LazyLock::new(Instant::now);
        *START + ELAPSED.get()
    }

    #[test]
    fn commands_are_timed_only_for_the_sample_and_only_while_it_is_read() {
        let dbs = Fixture::new().dbs;
        let mut stats = Stats::with_clock(&Default::default(), table::index(), clock);
        let id = table::index().find(b"ping").expect("PING exists");
        let request = OwnedRequest::new([&b"ping"[..]].into_iter());
        assert!(stats.meter.is_quick(id));

        stats.sampled_keys(&dbs);
        stats.big_keys(&dbs, 0);
        let mut timed = 0;
        while !stats.meter.is_quick(id) && timed < 1000 {
            timed += 1;
            stats.executed(ExecutedCommand {
                db: 0,
                id,
                args: request.args(),
                client: &Client::internal(),
                took: Duration::ZERO,
                request_bytes: 0,
                reply_bytes: 0,
                now_ms: 0,
            });
        }
        assert_eq!(timed, 200);
        ELAPSED.set(IDLE_TIMEOUT / 2);
        stats.tick_diagnosis(&dbs, 0);
        assert!(!stats.meter.is_quick(id));

        ELAPSED.set(IDLE_TIMEOUT);
        stats.tick_diagnosis(&dbs, 0);
        assert!(stats.meter.is_quick(id));
        assert!(stats.measurements.hot_keys.is_none() && stats.measurements.big_keys.is_none());
    }
}
