//! Backoff for persistent replication failures, such as an unsupported key or command or a full disk. Each attempt
//! costs the primary a full resync, so the delays are long. REPLICAOF resets them.

use std::time::Duration;

/// The first and the longest delay.
const DELAYS: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(600)];

/// The backoff state for persistent failures.
#[derive(Debug, Default)]
pub(super) struct SlowBackoff {
    delay: Duration,
    /// The last reason that was logged.
    logged: Option<String>,
}

impl SlowBackoff {
    /// Records a failure. `uptime` is how long the link was up, if it came up. Returns the delay before the next
    /// attempt, and whether `reason` still needs to be logged.
    pub(super) fn record(&mut self, reason: &str, uptime: Option<Duration>) -> (Duration, bool) {
        let [first, longest] = DELAYS;
        // A link that stayed up for longer than the last delay resets the backoff.
        if uptime.is_some_and(|uptime| uptime > self.delay) {
            *self = SlowBackoff::default();
        }
        self.delay = (self.delay * 2).clamp(first, longest);
        let is_new = self.logged.as_deref() != Some(reason);
        if is_new {
            self.logged = Some(reason.to_owned());
        }
        (self.delay, is_new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backs_off_and_logs_each_reason_once() {
        let mut backoff = SlowBackoff::default();
        let mut record = |reason, uptime: Option<u64>| {
            let (delay, is_new) = backoff.record(reason, uptime.map(Duration::from_secs));
            (delay.as_secs(), is_new)
        };
        assert_eq!(record("a stream", None), (5, true));
        assert_eq!(record("a stream", None), (10, false));
        assert_eq!(
            record("a stream", Some(7)),
            (20, false),
            "the uptime was shorter than the delay"
        );
        assert_eq!(record("an array", None), (40, true));
        let last = (0..10).map(|_| record("an array", None)).last();
        assert_eq!(last, Some((600, false)));
        assert_eq!(record("an array", Some(601)), (5, true));
    }
}
