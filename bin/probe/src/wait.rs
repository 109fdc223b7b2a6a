//! Polls until a condition holds or a timeout expires.

use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Polls until `condition` holds. Returns false on timeout.
pub fn wait_until(timeout: Duration, mut condition: impl FnMut() -> bool) -> bool {
    wait_for(timeout, || condition().then_some(())).is_some()
}

/// Polls until `find` returns a value. Returns `None` on timeout.
pub fn wait_for<T>(timeout: Duration, mut find: impl FnMut() -> Option<T>) -> Option<T> {
    let deadline = Instant::now() + timeout;
    loop {
        // Check once more after the deadline, so that CPU starvation does not fail a test.
        let is_last = Instant::now() >= deadline;
        let found = find();
        if found.is_some() || is_last {
            return found;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
