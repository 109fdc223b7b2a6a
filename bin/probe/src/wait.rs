//! Polls until a condition holds or a timeout expires.

use std::time::{Duration, Instant};

const SHORTEST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(20);
/// A pause is this fraction of the time waited so far. Constant polling would take the CPU from the awaited nodes.
const PAUSE_DIVISOR: u32 = 16;

/// Polls until `condition` holds. Returns false on timeout.
pub fn wait_until(timeout: Duration, mut condition: impl FnMut() -> bool) -> bool {
    wait_for(timeout, || condition().then_some(())).is_some()
}

/// Polls until `find` returns a value. Returns `None` on timeout.
pub fn wait_for<T>(timeout: Duration, mut find: impl FnMut() -> Option<T>) -> Option<T> {
    let started = Instant::now();
    loop {
        // Check once more after the deadline, so that CPU starvation does not fail a test.
        let is_last = started.elapsed() >= timeout;
        let found = find();
        if found.is_some() || is_last {
            return found;
        }
        std::thread::sleep(
            (started.elapsed() / PAUSE_DIVISOR).clamp(SHORTEST_PAUSE, LONGEST_PAUSE),
        );
    }
}
