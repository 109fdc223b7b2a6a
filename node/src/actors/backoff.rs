//! Exponential backoff for reconnecting. The delays are short, because most peers return almost immediately and any
//! delay extends the outage.

use std::time::Duration;

/// The first and the longest delay. The first is short because a replica may dial its new primary a few milliseconds
/// too early, and with `ack-mode durable` writes wait until the replica has connected.
const DELAYS: [Duration; 2] = [Duration::from_millis(2), Duration::from_millis(500)];
/// A link must stay up for this long to reset the backoff.
const STABLE_AFTER: Duration = Duration::from_secs(1);

/// The backoff state of one link.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    last: Duration,
}

impl Backoff {
    /// Returns the delay before the next attempt. `uptime` is how long the last link was up, if the attempt succeeded.
    pub(super) fn next(&mut self, uptime: Option<Duration>) -> Duration {
        let [first, longest] = DELAYS;
        self.last = match uptime {
            Some(uptime) if uptime > STABLE_AFTER => Duration::ZERO,
            _ => (self.last * 2).clamp(first, longest),
        };
        self.last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_up_to_limit_and_resets() {
        let mut backoff = Backoff::default();
        let mut millis = |uptime| backoff.next(uptime).as_millis();
        let long = Some(Duration::from_secs(2));
        let delays: Vec<u128> = [
            long, None, None, None, None, None, None, None, None, None, None,
        ]
        .map(&mut millis)
        .to_vec();
        assert_eq!(delays, [0, 2, 4, 8, 16, 32, 64, 128, 256, 500, 500]);
        assert_eq!(
            millis(Some(Duration::from_millis(1))),
            500,
            "a short-lived link does not reset the backoff"
        );
        assert_eq!(millis(long), 0);
    }
}
