//! Wall-clock times, as operators write and read them.

use std::fmt;
use std::str::FromStr;
use std::time::{Duration, SystemTime};

use chrono::{DateTime, NaiveDateTime, Utc};
use serde::{Deserialize, Serialize};

const NAME_FORMAT: &str = "%Y%m%dT%H%M%S%.3fZ";

/// Unix time in milliseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Time(pub(crate) i64);

impl Time {
    pub(crate) fn now() -> Time {
        SystemTime::now().into()
    }

    /// Returns zero if `earlier` is later.
    pub(crate) fn since(self, earlier: Time) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0).max(0).unsigned_abs())
    }

    fn date(self) -> DateTime<Utc> {
        DateTime::from_timestamp_millis(self.0).unwrap_or_default()
    }

    /// Returns a form that sorts by time and is valid in any file name.
    pub(crate) fn to_name(self) -> String {
        self.date().format(NAME_FORMAT).to_string()
    }

    pub(crate) fn from_name(name: &str) -> Option<Time> {
        let time = Time(
            NaiveDateTime::parse_from_str(name, NAME_FORMAT)
                .ok()?
                .and_utc()
                .timestamp_millis(),
        );
        (time.to_name() == name).then_some(time)
    }
}

impl From<SystemTime> for Time {
    fn from(time: SystemTime) -> Time {
        let elapsed = time
            .duration_since(SystemTime::UNIX_EPOCH)
            .unwrap_or_default();
        Time(elapsed.as_millis().try_into().unwrap_or(i64::MAX))
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.date().format("%Y-%m-%dT%H:%M:%S%.3fZ").fmt(f)
    }
}

impl FromStr for Time {
    type Err = &'static str;

    /// The time zone is required, because a wrong guess would restore the wrong hour.
    fn from_str(text: &str) -> Result<Time, Self::Err> {
        let seconds = text
            .parse::<f64>()
            .ok()
            .filter(|it| (1e9..1e10).contains(it));
        let date = text.parse::<DateTime<Utc>>().ok();
        seconds.map(|it| (it * 1000.0).round() as i64).or(date.map(|it| it.timestamp_millis())).map(Time)
            .ok_or("give a time with its zone, such as 2026-03-01T14:30:00Z or '2026-03-01 15:30:00+01:00', or Unix seconds")
    }
}

#[cfg(test)]
mod tests {
    use almandine_storage::Rng;

    use super::*;

    #[test]
    fn a_time_needs_its_zone() {
        for text in [
            "2026-03-01T14:30:00Z",
            "2026-03-01 15:30:00+01:00",
            "2026-03-01 14:30:00 UTC",
            "1772375400",
        ] {
            assert_eq!(text.parse(), Ok(Time(1_772_375_400_000)), "{text}");
        }
        for text in [
            "2026-03-01 14:30:00",
            "20260301",
            "1772375400000",
            "NaN",
            "",
        ] {
            assert!(text.parse::<Time>().is_err(), "{text}");
        }
    }

    #[test]
    fn printed_times_are_read_back() {
        for seed in 0..1000 {
            let time = Time((Rng::new(seed).bits() >> 22) as i64);
            assert_eq!(time.to_string().parse(), Ok(time), "seed {seed}");
            assert_eq!(Time::from_name(&time.to_name()), Some(time), "seed {seed}");
        }
    }
}
