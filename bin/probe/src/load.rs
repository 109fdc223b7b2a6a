//! Keeps a deployment under write load while a fault is injected.

use std::thread;
use std::time::Duration;

use crate::{WriteProgress, Writer, wait_until};

const WRITES_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs each writer on a thread until `action` returns.
///
/// # Errors
/// Returns the first writer error, or else the error from `action`.
pub fn under_load<T>(
    writers: &mut [Writer],
    progress: &WriteProgress,
    action: impl FnOnce() -> Result<T, String>,
) -> Result<T, String> {
    thread::scope(|scope| {
        let threads: Vec<_> = writers
            .iter_mut()
            .map(|writer| scope.spawn(|| writer.write(progress).inspect_err(|_| progress.stop())))
            .collect();
        let result = action();
        progress.stop();
        for thread in threads {
            thread.join().map_err(|_| "a writer panicked")??;
        }
        result
    })
}

/// Waits until `shard` has acknowledged `count` more writes.
///
/// # Errors
/// Fails on timeout or if the writers have stopped.
pub fn wait_for_writes(progress: &WriteProgress, shard: usize, count: u64) -> Result<(), String> {
    let wanted = progress.count(shard) + count;
    let is_done = || progress.is_stopped() || progress.count(shard) >= wanted;
    match wait_until(WRITES_TIMEOUT, is_done) && !progress.is_stopped() {
        true => Ok(()),
        false => Err(format!(
            "shard {shard} acknowledged only {} of {wanted} writes",
            progress.count(shard)
        )),
    }
}
