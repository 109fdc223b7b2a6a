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

#[cfg(unix)]
mod confinement;
pub mod fs;
pub mod net;
pub mod process;
pub mod service;
pub mod signals;
mod system;

pub use system::{SYSTEM, System};
use system::{check, unsupported};
