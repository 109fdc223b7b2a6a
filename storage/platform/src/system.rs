//! The target system, and the errors of its calls.

use std::io;

/// An operating system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum System {
    Linux,
    MacOs,
    Windows,
}

/// The system that this binary is built for.
pub const SYSTEM: System = cfg_select! {
    target_os = "linux" => System::Linux,
    target_os = "macos" => System::MacOs,
    windows => System::Windows,
};

/// Fetches the error of the system call that has just returned, unless it succeeded.
pub(crate) fn check(has_succeeded: bool) -> io::Result<()> {
    match has_succeeded {
        true => Ok(()),
        false => Err(io::Error::last_os_error()),
    }
}

pub(crate) fn unsupported(reason: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, reason)
}
