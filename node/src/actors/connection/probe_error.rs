//! The result of a failed test of io_uring.

use std::time::Duration;
use std::{fmt, io};

/// The reason that io_uring cannot be used.
#[derive(Debug)]
pub enum ProbeError {
    /// The kernel does not support or permit it.
    Unavailable(io::Error),
    /// Wake-ups take this long, or time out.
    SlowWakeup(Duration),
}

impl From<io::Error> for ProbeError {
    fn from(error: io::Error) -> Self {
        ProbeError::Unavailable(error)
    }
}

impl fmt::Display for ProbeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ProbeError::Unavailable(error) => write!(f, "io_uring is unavailable ({error})"),
            ProbeError::SlowWakeup(delay) => write!(
                f,
                "with io_uring this kernel wakes sleeping threads {} ms late",
                delay.as_millis()
            ),
        }
    }
}
