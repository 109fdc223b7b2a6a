//! Decides when a link connects again, and what it reports.

use std::time::Duration;

use super::LinkError;
use crate::actors::backoff::Backoff;

/// How often a link checks whether a rewind has finished.
const RELOAD_POLL: Duration = Duration::from_millis(10);
/// The first and the longest delay of [`SlowBackoff`].
const DELAYS: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(600)];

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Report {
    Nothing,
    Waiting,
    Lost,
    Failure { is_new: bool },
}

#[derive(Default)]
pub(super) struct Retry {
    backoff: Backoff,
    slow_backoff: SlowBackoff,
    last_reason: Option<String>,
}

impl Retry {
    /// Returns the delay before the next attempt, or `None` if the link must stop.
    pub(super) fn after(
        &mut self,
        reason: &LinkError,
        uptime: Option<Duration>,
    ) -> Option<(Duration, Report)> {
        let text = reason.to_string();
        let is_new = self.last_reason.replace(text.clone()) != self.last_reason || uptime.is_some();
        let (delay, is_new) = match reason {
            LinkError::RoleChanged | LinkError::ShuttingDown => return None,
            LinkError::Incompatible(cause) => self.slow_backoff.record(&cause.reason, uptime),
            LinkError::Disk(_) | LinkError::Quarantine(_) | LinkError::LacksData(..) => {
                self.slow_backoff.record(&text, uptime)
            }
            // These can be corrected at any moment, so attempts stay frequent.
            LinkError::WrongNode(_) | LinkError::Unauthorized(_) | LinkError::Site(_) => {
                (self.backoff.next(None), is_new)
            }
            LinkError::Postponed(_) => (DELAYS[0], is_new),
            LinkError::Rewinding => return Some((RELOAD_POLL, Report::Nothing)),
            _ if !is_new => return Some((self.backoff.next(None), Report::Nothing)),
            LinkError::NotReady(_) | LinkError::LocalSampleTimes => {
                return Some((self.backoff.next(None), Report::Waiting));
            }
            _ => return Some((self.backoff.next(uptime), Report::Lost)),
        };
        Some((delay, Report::Failure { is_new }))
    }
}

/// Backoff for persistent failures, such as a full disk, where each attempt costs a full resync. REPLICAOF resets it.
#[derive(Debug, Default)]
struct SlowBackoff {
    delay: Duration,
    /// The last reason that was logged.
    logged: Option<String>,
}

impl SlowBackoff {
    /// Records a failure. `uptime` is how long the link was up, if it came up. Returns the delay before the next
    /// attempt, and whether `reason` still needs to be logged.
    fn record(&mut self, reason: &str, uptime: Option<Duration>) -> (Duration, bool) {
        let [first, longest] = DELAYS;
        // A link that stayed up for longer than the last delay resets the backoff.
        if uptime.is_some_and(|uptime| uptime > self.delay) {
            *self = SlowBackoff::default();
        }
        self.delay = (self.delay * 2).clamp(first, longest);
        let logged = self.logged.replace(reason.to_owned());
        (self.delay, logged.as_deref() != Some(reason))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_a_lost_link_once_and_stops_after_a_role_change() {
        let mut retry = Retry::default();
        let mut report = |reason| retry.after(&reason, None).map(|(_, report)| report);
        assert_eq!(report(LinkError::Timeout), Some(Report::Lost));
        assert_eq!(report(LinkError::Timeout), Some(Report::Nothing));
        assert_eq!(report(LinkError::RoleChanged), None);
    }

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
