//! Command rate and memory usage over the last minutes and the last day, for the console.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// Number of samples that each series retains.
pub(super) const SAMPLES: usize = 300;

#[derive(Debug, Default)]
pub struct ChartSamples {
    /// One sample for each [`ChartSamples::INTERVAL`].
    pub(super) recent: Series,
    /// One sample for each [`ChartSamples::DAY_INTERVAL`].
    pub(super) day: Series,
}

#[derive(Debug, Default)]
pub(super) struct Series {
    /// Time and total command count of the last sample.
    last: Option<(Instant, u64)>,
    samples: VecDeque<Sample>,
}

/// Age in milliseconds, commands per second and bytes in use. Ages need no synchronized clocks.
pub(super) type Point = (u32, u64, u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Sample {
    pub(super) at: Instant,
    /// Commands per second since the previous sample.
    pub(super) commands: u64,
    /// Bytes in use.
    pub(super) memory: u64,
}

impl ChartSamples {
    /// The sampling interval.
    pub const INTERVAL: Duration = Duration::from_secs(1);
    pub(super) const DAY_INTERVAL: Duration = Duration::from_secs(300);

    /// Records a sample from the total command count and the bytes in use.
    pub fn sample(&mut self, now: Instant, commands: u64, memory: u64) {
        self.recent.sample(now, commands, memory);
        if self
            .day
            .last
            .is_none_or(|(then, _)| now - then >= Self::DAY_INTERVAL)
        {
            self.day.sample(now, commands, memory);
        }
    }
}

impl Series {
    fn sample(&mut self, now: Instant, commands: u64, memory: u64) {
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

    /// Returns the samples up to this age in milliseconds, for a peer.
    pub(super) fn export(&self, now: Instant, max_age_ms: u64) -> Vec<Point> {
        let points = self.samples.iter().filter_map(|sample| {
            let age = u32::try_from((now - sample.at).as_millis()).ok()?;
            (u64::from(age) <= max_age_ms).then_some((age, sample.commands, sample.memory))
        });
        points.collect()
    }

    /// Appends the samples of a peer, which has taken one for each `interval`.
    pub(super) fn import(&mut self, now: Instant, points: Vec<Point>, interval: Duration) {
        for (age_ms, commands, memory) in points {
            // Network delay shifts a sample that arrives twice.
            let last = self.samples.back().map(|last| last.at);
            if let Some(at) = now.checked_sub(Duration::from_millis(age_ms.into()))
                && last.is_none_or(|last| at - last > interval / 2)
            {
                self.push(Sample {
                    at,
                    commands,
                    memory,
                });
            }
        }
    }

    /// Returns the age of the last sample.
    pub(super) fn age(&self, now: Instant) -> Option<Duration> {
        Some(now - self.samples.back()?.at)
    }

    /// Appends a sample that is newer than all earlier ones.
    fn push(&mut self, sample: Sample) {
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
    pub(super) fn samples(&self) -> impl DoubleEndedIterator<Item = &Sample> + ExactSizeIterator {
        self.samples.iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_rates_and_drops_oldest() {
        let (mut history, start) = (ChartSamples::default(), Instant::now());
        let at = |second: u64| start + Duration::from_secs(second);
        history.sample(at(0), 1000, 5);
        assert_eq!(
            history.recent.samples().len(),
            0,
            "a rate needs two readings"
        );
        history.sample(at(2), 1500, 6);
        history.sample(at(3), 40, 7);
        let rates: Vec<u64> = history
            .recent
            .samples()
            .map(|sample| sample.commands)
            .collect();
        assert_eq!(rates, [250, 40]);
        (4..400).for_each(|second| history.sample(at(second), 40, second));
        assert_eq!(history.recent.samples().len(), SAMPLES);
        let last = history.recent.samples().next_back().copied();
        let expected = Sample {
            at: at(399),
            commands: 0,
            memory: 399,
        };
        assert_eq!(last, Some(expected));
    }

    #[test]
    fn covers_a_day_with_mean_rates() {
        let (mut history, start) = (ChartSamples::default(), Instant::now());
        let at = |second: u64| start + Duration::from_secs(second);
        (0..=100_000).for_each(|second| history.sample(at(second), second / 100 * 700, 1));
        let day = history.day.export(at(100_000), u64::MAX);
        assert!(day.len() == SAMPLES && day[0].0 >= 86_400_000, "{day:?}");
        assert!(day.iter().all(|&(_, commands, _)| commands == 7), "{day:?}");
    }
}
