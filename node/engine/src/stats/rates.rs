//! Per-second rates, averaged over recent samples to smooth out bursts.

use std::time::Duration;

/// Number of samples averaged: 1.6 seconds at ten samples per second.
const SAMPLES: usize = 16;

#[derive(Debug, Clone, Default)]
pub struct Rates {
    commands: Rate,
    bytes_in: Rate,
    bytes_out: Rate,
    batches: Rate,
    batch_micros: Rate,
}

/// The cumulative counters from which rates are derived.
#[derive(Debug, Clone, Copy, Default)]
pub struct Readings {
    pub commands: u64,
    pub bytes_in: u64,
    pub bytes_out: u64,
    pub batches: u64,
    /// Total duration of the batches.
    pub batch_micros: u64,
}

#[derive(Debug, Clone, Default)]
struct Rate {
    /// The counter at the last sample; a rate needs two readings.
    last: Option<u64>,
    per_second: [u64; SAMPLES],
    next: usize,
}

impl Rates {
    /// Records counters that were read `elapsed` after the previous sample.
    pub fn sample(&mut self, elapsed: Duration, now: Readings) {
        self.commands.sample(elapsed, now.commands);
        self.bytes_in.sample(elapsed, now.bytes_in);
        self.bytes_out.sample(elapsed, now.bytes_out);
        self.batches.sample(elapsed, now.batches);
        self.batch_micros.sample(elapsed, now.batch_micros);
    }

    /// Commands per second.
    pub fn commands(&self) -> u64 {
        self.commands.mean()
    }

    /// Kilobytes received per second.
    pub fn kilobytes_in(&self) -> f64 {
        self.bytes_in.mean() as f64 / 1024.0
    }

    /// Kilobytes sent per second.
    pub fn kilobytes_out(&self) -> f64 {
        self.bytes_out.mean() as f64 / 1024.0
    }

    /// Batches per second.
    pub fn batches(&self) -> u64 {
        self.batches.mean()
    }

    /// Mean batch duration in microseconds.
    pub fn micros_per_batch(&self) -> u64 {
        self.batch_micros.mean() / self.batches().max(1)
    }
}

impl Rate {
    fn sample(&mut self, elapsed: Duration, reading: u64) {
        if let Some(last) = self.last {
            let delta = reading.saturating_sub(last) as f64;
            self.per_second[self.next] = (delta / elapsed.as_secs_f64().max(1e-3)) as u64;
            self.next = (self.next + 1) % SAMPLES;
        }
        self.last = Some(reading);
    }

    fn mean(&self) -> u64 {
        self.per_second.iter().sum::<u64>() / SAMPLES as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn readings(commands: u64) -> Readings {
        Readings {
            commands,
            ..Readings::default()
        }
    }

    #[test]
    fn steady_rate_converges_after_sixteen_samples() {
        let mut rates = Rates::default();
        for n in 0..=16 {
            let now = Readings {
                commands: n * 50,
                bytes_in: n * 1024,
                bytes_out: n * 2048,
                batches: n * 10,
                batch_micros: n * 300,
            };
            rates.sample(Duration::from_millis(100), now);
        }
        assert_eq!(rates.commands(), 500);
        assert_eq!((rates.kilobytes_in(), rates.kilobytes_out()), (10.0, 20.0));
        assert_eq!((rates.batches(), rates.micros_per_batch()), (100, 30));
    }

    #[test]
    fn rate_is_zero_initially_and_when_idle() {
        let mut rates = Rates::default();
        rates.sample(Duration::from_millis(100), readings(1_000_000));
        assert_eq!(rates.commands(), 0);
        rates.sample(Duration::from_millis(200), readings(1_000_320));
        assert_eq!(rates.commands(), 1600 / 16);
        for _ in 0..16 {
            rates.sample(Duration::from_millis(100), readings(1_000_320));
        }
        assert_eq!((rates.commands(), rates.micros_per_batch()), (0, 0));
    }
}
