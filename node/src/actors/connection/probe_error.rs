//! The result of a failed test of io_uring.

use std::io;
use std::time::Duration;

/// The reason that io_uring cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ProbeError {
    /// The kernel does not support or permit it.
    #[error("io_uring is unavailable ({0})")]
    Unavailable(io::Error),
    /// Wake-ups take this long, or time out.
    #[error("with io_uring this kernel wakes sleeping threads {} ms late", .0.as_millis())]
    SlowWakeup(Duration),
}

impl From<io::Error> for ProbeError {
    fn from(error: io::Error) -> Self {
        ProbeError::Unavailable(error)
    }
}
