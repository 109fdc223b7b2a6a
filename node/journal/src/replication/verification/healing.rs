//! The record of a mismatch that has healed, and the pace of automatic resyncs.

use std::fmt;
use std::time::{Duration, Instant};

/// The shortest and the longest pause between two automatic resyncs.
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(300);
/// After this long without an attempt, the pauses start again at the shortest.
const RESET_AFTER: Duration = Duration::from_secs(600);

/// The first key count mismatch that a resync has ended since an operator last dismissed one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Healed {
    /// One line, without keys.
    pub reason: String,
    /// The quarantine file with the replaced dataset, if that is known.
    pub file: Option<String>,
}

impl Healed {
    /// Parses the output of `Display`.
    pub fn parse(text: &str) -> Option<Healed> {
        let mut lines = text
            .lines()
            .filter(|line| !line.is_empty())
            .map(str::to_owned);
        Some(Healed {
            reason: lines.next()?,
            file: lines.next(),
        })
    }
}

impl fmt::Display for Healed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)?;
        self.file.iter().try_for_each(|file| write!(f, "\n{file}"))
    }
}

/// Keeps a cause that recurs from occupying the primary with full resyncs.
#[derive(Debug, Default)]
pub(super) struct Pace {
    last_end: Option<Instant>,
    pause: Duration,
}

impl Pace {
    /// Returns whether an attempt may start.
    pub(super) fn try_start(&mut self, now: Instant) -> bool {
        let idle = self.last_end.map_or(RESET_AFTER, |end| now - end);
        if idle >= RESET_AFTER {
            self.pause = Duration::ZERO;
        }
        idle >= self.pause
    }

    /// Records that an attempt has succeeded or failed.
    pub(super) fn end(&mut self, now: Instant) {
        self.last_end = Some(now);
        self.pause = (self.pause * 2).clamp(PAUSE_MIN, PAUSE_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_until_the_cause_stays_away() {
        let mut pace = Pace::default();
        let origin = Instant::now();
        let starts = (0..1000).chain(2000..2010).filter(|&second| {
            let now = origin + Duration::from_secs(second);
            let starts = pace.try_start(now);
            if starts {
                pace.end(now);
            }
            starts
        });
        assert_eq!(
            Vec::from_iter(starts),
            [0, 5, 15, 35, 75, 155, 315, 615, 915, 2000, 2005]
        );
    }
}
