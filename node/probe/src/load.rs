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
    watch: &WriteProgress,
    action: impl FnOnce() -> Result<T, String>,
) -> Result<T, String> {
    thread::scope(|scope| {
        let threads: Vec<_> = writers
            .iter_mut()
            .map(|writer| scope.spawn(|| writer.write(watch).inspect_err(|_| watch.stop())))
            .collect();
        let result = action();
        watch.stop();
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
pub fn wait_for_writes(watch: &WriteProgress, shard: usize, count: u64) -> Result<(), String> {
    let wanted = watch.count(shard) + count;
    let is_done = || watch.is_stopped() || watch.count(shard) >= wanted;
    match wait_until(WRITES_TIMEOUT, is_done) && !watch.is_stopped() {
        true => Ok(()),
        false => Err(format!(
            "shard {shard} acknowledged only {} of {wanted} writes",
            watch.count(shard)
        )),
    }
}
