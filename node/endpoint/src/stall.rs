//! The backoff and the deadline of requests that make no progress.

const BACKOFF_MAX_MS: u64 = 32;

#[derive(Debug, Default)]
pub(crate) struct Stall {
    since_ms: Option<u64>,
    retry_at_ms: u64,
    backoff_ms: u64,
    /// The last refusal, which explains a timeout best.
    pub(crate) error: Option<String>,
}

impl Stall {
    /// Starts the timeout unless it runs already.
    pub(crate) fn start(&mut self, now_ms: u64) {
        self.since_ms.get_or_insert(now_ms);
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
