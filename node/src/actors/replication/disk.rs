//! Keeps the disk I/O of replication off the command thread.

use std::io;

/// Runs `work` on the runtime's pool for blocking calls.
pub(super) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}

/// Drops open files on the blocking pool, because closing a large unlinked file is slow. During shutdown they are
/// dropped inline.
pub(super) fn close_in_background(files: impl Send + 'static) {
    if let Ok(runtime) = tokio::runtime::Handle::try_current() {
        runtime.spawn_blocking(move || drop(files));
    }
}
