//! Lets work that cannot yield, such as loading, wait for the disk.

use std::sync::{Condvar, Mutex};
use std::time::Duration;

use super::lock;

/// A waiter checks for failures and timeouts this often.
const WAIT_MAX: Duration = Duration::from_millis(20);

/// Counts the finished writes and reads of entire blocks.
#[derive(Debug, Default)]
pub struct Completions {
    count: Mutex<u64>,
    changed: Condvar,
}

impl Completions {
    pub(super) fn notify(&self) {
        *lock(&self.count) += 1;
        self.changed.notify_all();
    }

    /// Calls `poll` after each completion until it has a result.
    pub fn wait_for<T>(&self, mut poll: impl FnMut() -> Option<T>) -> T {
        loop {
            let seen = *lock(&self.count);
            if let Some(result) = poll() {
                return result;
            }
            drop(
                self.changed
                    .wait_timeout_while(lock(&self.count), WAIT_MAX, |count| *count == seen),
            );
        }
    }
}
