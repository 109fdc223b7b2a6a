//! Command rate and memory usage over the last few minutes, sampled once per second for the console.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// Number of samples retained.
pub(super) const SAMPLES: usize = 300;

#[derive(Debug, Default)]
pub struct History {
    /// Time and total command count of the last sample.
    last: Option<(Instant, u64)>,
    samples: VecDeque<Sample>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sample {
    pub at: Instant,
    /// Commands per second since the previous sample.
    pub commands: u64,
    /// Bytes in use.
    pub memory: u64,
}

impl History {
    /// The sampling interval.
    pub const INTERVAL: Duration = Duration::from_secs(1);

    /// Records a sample from the total command count and the bytes in use.
    pub fn sample(&mut self, now: Instant, commands: u64, memory: u64) {
        let last = self.last.replace((now, commands));
        let Some((then, before)) = last else { return };
        let seconds = now.saturating_duration_since(then).as_secs_f64();
        // CONFIG RESETSTAT resets the count to zero.
        let ran = commands.checked_sub(before).unwrap_or(commands);
        self.push(Sample {
            at: now,
            commands: (ran as f64 / seconds.max(1e-3)).round() as u64,
            memory,
        });
    }

    /// Appends a sample that is newer than all earlier ones.
    pub(super) fn push(&mut self, sample: Sample) {
        if self.samples.len() == SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back(sample);
    }

    /// Returns the last sample up to `time`, unless it was older than `max_age` by then.
    pub(super) fn at(&self, time: Instant, max_age: Duration) -> Option<&Sample> {
        let end = self.samples.partition_point(|sample| sample.at <= time);
        let sample = self.samples.get(end.checked_sub(1)?)?;
        (time - sample.at <= max_age).then_some(sample)
    }

    /// Returns the samples, oldest first.
    pub fn samples(&self) -> impl DoubleEndedIterator<Item = &Sample> + ExactSizeIterator {
        self.samples.iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_rates_and_drops_oldest() {
        let (mut history, start) = (History::default(), Instant::now());
        let at = |second: u64| start + Duration::from_secs(second);
        history.sample(at(0), 1000, 5);
        assert_eq!(history.samples().len(), 0, "a rate needs two readings");
        history.sample(at(2), 1500, 6);
        history.sample(at(3), 40, 7);
        let rates: Vec<u64> = history.samples().map(|sample| sample.commands).collect();
        assert_eq!(rates, [250, 40]);
        (4..400).for_each(|second| history.sample(at(second), 40, second));
        assert_eq!(history.samples().len(), SAMPLES);
        let last = history.samples().next_back().copied();
        let expected = Sample {
            at: at(399),
            commands: 0,
            memory: 399,
        };
        assert_eq!(last, Some(expected));
    }
}
