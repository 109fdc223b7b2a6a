//! Everything that differs between Linux, macOS and Windows, except io_uring.
//!
//! ```text
//!   fs/       fsync, renames, locks, permissions     net/      socket options, Unix sockets, client I/O
//!   process/  CPU time, memory, limits, priorities   signals/  signals and console events
//!   service/  daemons, systemd, Windows services
//! ```
//!
//! Each module exports the same functions on every system. Their contracts are documented in the files for Unix and
//! Linux; the other files say only what differs.
#![expect(unsafe_code, reason = "wraps the system calls that std lacks")]

pub mod fs;
pub mod net;
pub mod process;
pub mod service;
pub mod signals;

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
fn check(has_succeeded: bool) -> io::Result<()> {
    match has_succeeded {
        true => Ok(()),
        false => Err(io::Error::last_os_error()),
    }
}

fn unsupported(reason: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, reason)
}
