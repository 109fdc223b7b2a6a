//! Running in the background: as a daemon, under systemd or Upstart, or as a Windows service.

#[cfg(unix)]
mod daemon;
#[cfg_attr(unix, path = "unix.rs")]
#[cfg_attr(windows, path = "windows.rs")]
mod system;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

pub use system::*;

/// Identifies the current process after a fork.
#[derive(Debug)]
pub enum Fork {
    /// The original process, which must exit with this code.
    Parent(ExitCode),
    /// The background process, which runs the node.
    Child(Daemon),
}

/// A Windows service that runs this executable.
#[derive(Debug)]
pub struct Definition {
    pub name: String,
    pub arguments: Vec<OsString>,
    /// The directory that the service's account is allowed to modify.
    pub writable: PathBuf,
    /// A file that it is allowed to read.
    pub readable: PathBuf,
}

/// What a Windows service is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    Running,
    /// Must be reported again within 30 s.
    Stopping,
}

/// The usual socket of the syslog daemon.
pub const SYSLOG_SOCKET: &str = match crate::SYSTEM {
    crate::System::MacOs => "/var/run/syslog",
    _ => "/dev/log",
};
