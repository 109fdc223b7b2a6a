//! Service managers on Linux and macOS.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};

pub use super::daemon::{Daemon, detach};
use super::{Definition, State};
use crate::unsupported;

const WINDOWS_ONLY: &str = "this subcommand is for Windows; here, use systemd or launchd";

/// A non-blocking socket for messages to systemd or syslog.
#[derive(Debug)]
pub struct DatagramSocket(UnixDatagram, SocketAddr);

impl DatagramSocket {
    /// Takes a path, or `@` followed by an abstract name.
    pub fn open(name: &OsStr) -> io::Result<Self> {
        let address = match name.as_encoded_bytes().strip_prefix(b"@") {
            #[cfg(target_os = "linux")]
            Some(name) => {
                <SocketAddr as std::os::linux::net::SocketAddrExt>::from_abstract_name(name)?
            }
            #[cfg(target_os = "macos")]
            Some(_) => return Err(unsupported("only Linux has abstract sockets")),
            None => SocketAddr::from_pathname(name)?,
        };
        let socket = UnixDatagram::unbound()?;
        socket.set_nonblocking(true)?;
        Ok(DatagramSocket(socket, address))
    }

    pub fn send(&self, message: &str) -> io::Result<()> {
        self.0.send_to_addr(message.as_bytes(), &self.1).map(drop)
    }
}

/// Raises SIGSTOP, which Upstart takes for readiness.
pub fn notify_upstart() {
    // SAFETY: SIGSTOP only suspends the process until SIGCONT.
    unsafe { libc::raise(libc::SIGSTOP) };
}

/// Registers a Windows service that starts at boot and restarts after a failure.
pub fn install(_: &Definition) -> io::Result<()> {
    Err(unsupported(WINDOWS_ONLY))
}

/// Stops a Windows service, waits for it, and removes it.
pub fn uninstall(_name: &str) -> io::Result<()> {
    Err(unsupported(WINDOWS_ONLY))
}

/// Connects to the Windows service manager that has started this process, and redirects the standard streams to
/// `output`. Its controls arrive as signals. The process must end with [`exit`], or it counts as crashed.
pub fn connect(_output: File) -> io::Result<()> {
    Err(unsupported(WINDOWS_ONLY))
}

/// Reports the state to the service manager after [`connect`]. Does nothing otherwise.
pub fn report(_: State) {}

/// Ends the process.
pub fn exit(code: u8) -> ! {
    std::process::exit(code.into())
}
