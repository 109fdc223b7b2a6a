//! The backoff and the deadline of requests that make no progress.

use almandine_forwarding::UNCERTAIN;
use almandine_forwarding::wire::Obstacle;

const TIMED_OUT: &str =
    "TRYAGAIN No primary was reachable within endpoint-timeout. The request has not been applied.";
const BACKOFF_MAX_MS: u64 = 32;

/// How long the endpoint waits for a primary.
#[derive(Debug, Clone, Copy, Default)]
pub struct Timeouts {
    /// `endpoint-timeout`.
    pub request_ms: u64,
    /// `cluster-region-failover-delay`, on a node that has a region.
    pub region_delay_ms: Option<u64>,
}

impl Timeouts {
    /// The longest outage that a connection's state must outlast. A failover to another region is still an ordinary one.
    pub(crate) fn outage_ms(self) -> u64 {
        self.request_ms + self.region_delay_ms.unwrap_or(0)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Stall {
    since_ms: Option<u64>,
    retry_at_ms: u64,
    backoff_ms: u64,
    /// The last refusal, which explains a timeout best.
    pub(crate) error: Option<String>,
    /// Why the last owner has ended the attachment although it was the primary.
    pub(crate) obstacle: Option<Obstacle>,
    /// Whether a primary was lost, down or unable to serve, rather than being dialled.
    pub(crate) is_outage: bool,
}

/// The replies to requests that have waited in vain.
pub(crate) struct Errors {
    pub(crate) not_applied: String,
    pub(crate) uncertain: &'static str,
}

impl Stall {
    pub(crate) fn take_errors(&mut self) -> Errors {
        let fallback = || {
            self.obstacle
                .map_or(TIMED_OUT, Obstacle::refusal)
                .to_owned()
        };
        Errors {
            not_applied: self.error.take().unwrap_or_else(fallback),
            uncertain: self.obstacle.map_or(UNCERTAIN, Obstacle::uncertain),
        }
    }

    /// Starts the timeout unless it runs already.
    pub(crate) fn start(&mut self, now_ms: u64) {
        self.since_ms.get_or_insert(now_ms);
    }

    /// Starts the timeout again, but keeps the backoff.
    pub(crate) fn extend(&mut self, now_ms: u64) {
        self.since_ms = Some(now_ms);
    }

    /// Records a failed attempt. The first retry is immediate.
    pub(crate) fn back_off(&mut self, now_ms: u64) {
        self.start(now_ms);
        self.retry_at_ms = now_ms + self.backoff_ms;
        self.backoff_ms = (2 * self.backoff_ms).clamp(1, BACKOFF_MAX_MS);
    }

    /// Lets the next requests make one attempt. They have waited as long as those that have just failed.
    pub(crate) fn skip_backoff(&mut self) {
        self.retry_at_ms = 0;
    }

    pub(crate) fn may_retry(&self, now_ms: u64) -> bool {
        now_ms >= self.retry_at_ms
    }

    pub(crate) fn is_overdue(&self, now_ms: u64, timeout_ms: u64) -> bool {
        self.since_ms
            .is_some_and(|since| now_ms >= since + timeout_ms)
    }

    pub(crate) fn next_ms(&self, now_ms: u64, timeout_ms: u64) -> Option<u64> {
        [self.retry_at_ms, self.since_ms? + timeout_ms]
            .into_iter()
            .filter(|&at| at > now_ms)
            .min()
    }
}
