//! Backoff for persistent replication failures, such as an unsupported key or command or a full disk. Each attempt
//! costs the primary a full resync, so the delays are long. REPLICAOF resets them.

use std::time::Duration;

/// The first and the longest delay.
const PAUSES: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(600)];

/// The backoff state for persistent failures.
#[derive(Debug, Default)]
pub(super) struct Obstacles {
    pause: Duration,
    /// The last reason that was logged.
    told: Option<String>,
}

impl Obstacles {
    /// Records a failure. `uptime` is how long the link was up, if it came up. Returns the delay before the next
    /// attempt, and whether `reason` still needs to be logged.
    pub(super) fn meet(&mut self, what: &str, was_up: Option<Duration>) -> (Duration, bool) {
        let [first, longest] = PAUSES;
        // A link that stayed up for longer than the last delay resets the backoff.
        if was_up.is_some_and(|lasted| lasted > self.pause) {
            *self = Obstacles::default();
        }
        self.pause = (self.pause * 2).clamp(first, longest);
        let is_news = self.told.as_deref() != Some(what);
        if is_news {
            self.told = Some(what.to_owned());
        }
        (self.pause, is_news)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempts_become_rarer_and_each_reason_is_told_once() {
        let mut obstacles = Obstacles::default();
        let mut meet = |what, was_up: Option<u64>| {
            let (pause, is_news) = obstacles.meet(what, was_up.map(Duration::from_secs));
            (pause.as_secs(), is_news)
        };
        assert_eq!(meet("a stream", None), (5, true));
        assert_eq!(meet("a stream", None), (10, false));
        assert_eq!(meet("a stream", Some(7)), (20, false), "it lasted for less");
        assert_eq!(meet("an array", None), (40, true));
        let last = (0..10).map(|_| meet("an array", None)).last();
        assert_eq!(last, Some((600, false)));
        assert_eq!(meet("an array", Some(601)), (5, true));
    }
}
