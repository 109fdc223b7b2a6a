//! Requests to stop or reload: signals on Unix; console events and service controls on Windows.

#[cfg_attr(unix, path = "unix.rs")]
#[cfg_attr(windows, path = "windows.rs")]
mod system;

pub use system::*;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Signal {
    /// SIGINT, Ctrl-C or Ctrl-Break.
    Interrupt,
    /// SIGTERM, a closed console window, or the stop of a service.
    Terminate,
    /// SIGHUP, or the `paramchange` control of a service.
    HangUp,
    /// SIGQUIT.
    Quit,
}

impl Signal {
    /// The signals that ask a program to exit.
    pub const EXIT: &[Signal] = &[Signal::Interrupt, Signal::Terminate];
}
