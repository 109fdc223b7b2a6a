//! File descriptors reserved for persistence, so that the node can keep writing when clients use all the rest.
//!
//! A spare descriptor is released when an open fails for lack of one. The reserve is refilled before the next client is
//! accepted.

use std::fs::File;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use almandine_platform::fs::NULL_DEVICE;
pub use almandine_platform::fs::is_out_of_files;

/// Size of the reserve: more than an AOF rewrite, a snapshot and a metadata store compaction need at once.
pub const RESERVED_FDS: usize = 16;

static RESERVE: Mutex<Vec<File>> = Mutex::new(Vec::new());

/// Calls `open`. While it fails for lack of descriptors, releases a spare one and retries.
///
/// # Errors
/// The last error from `open`.
pub fn open<T>(open: impl Fn() -> io::Result<T>) -> io::Result<T> {
    loop {
        match open() {
            Err(error) if is_out_of_files(&error) && release_reserved_fd() => {}
            opened => return opened,
        }
    }
}

/// Closes one spare descriptor. Returns `false` if none is left.
pub fn release_reserved_fd() -> bool {
    reserve().pop().is_some()
}

/// Refills the reserve. Returns `false` if descriptors ran out, in which case none may be given to a client.
pub fn refill_reserved_fds() -> bool {
    let mut reserve = reserve();
    while reserve.len() < RESERVED_FDS {
        match File::open(NULL_DEVICE) {
            Ok(file) => reserve.push(file),
            // Without a null device, run without a reserve.
            Err(error) => return !is_out_of_files(&error),
        }
    }
    true
}

fn reserve() -> MutexGuard<'static, Vec<File>> {
    RESERVE.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn open_falls_back_to_spare_descriptors() {
        assert!(refill_reserved_fds());
        let calls = Cell::new(0);
        let open_needing = |descriptors: usize| {
            calls.set(0);
            open(|| {
                calls.set(calls.get() + 1);
                match calls.get() > descriptors {
                    true => Ok(()),
                    false => Err(io::Error::from_raw_os_error(24)),
                }
            })
        };
        assert!(open_needing(3).is_ok());
        assert_eq!(reserve().len(), RESERVED_FDS - 3);
        let error = open_needing(RESERVED_FDS).expect_err("reserve is exhausted");
        assert!(is_out_of_files(&error) && reserve().is_empty());
        assert!(refill_reserved_fds());
        assert_eq!(reserve().len(), RESERVED_FDS);
        let error = open(|| File::open("/nowhere")).expect_err("file does not exist");
        assert!(!is_out_of_files(&error) && reserve().len() == RESERVED_FDS);
    }
}
