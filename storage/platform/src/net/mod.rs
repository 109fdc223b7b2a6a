//! Sockets.

#[cfg_attr(unix, path = "reactor_unix.rs")]
#[cfg_attr(windows, path = "reactor_windows.rs")]
mod reactor;
#[cfg_attr(unix, path = "unix.rs")]
#[cfg_attr(windows, path = "windows.rs")]
mod system;

use std::io;
use std::mem::MaybeUninit;

pub use reactor::ReactorSocket;
use socket2::SockRef;
pub use system::*;
use tokio::net::{TcpListener, TcpStream};

use crate::{SYSTEM, System};

/// The name of the system's API behind a [`ReactorSocket`].
pub const MULTIPLEXING_API: &str = match SYSTEM {
    System::Linux => "epoll",
    System::MacOs => "kqueue",
    System::Windows => "iocp",
};

/// Registers a connected socket with the current thread. A Unix socket works too, except for addresses and TCP options.
pub fn register_stream(socket: OwnedSocket) -> io::Result<TcpStream> {
    let stream = std::net::TcpStream::from(socket);
    stream.set_nonblocking(true)?;
    TcpStream::from_std(stream)
}

/// Returns whether the peer has closed or reset the connection, and no input is left. Unlike a read, it does not rely on the
/// reactor's last poll.
pub fn is_at_end(stream: &TcpStream) -> bool {
    match SockRef::from(stream).peek(&mut [MaybeUninit::uninit()]) {
        Ok(count) => count == 0,
        Err(error) => error.kind() == io::ErrorKind::ConnectionReset,
    }
}

/// Registers a listener with the current thread. Windows does not promise that a duplicate stays non-blocking.
pub fn register_listener(listener: std::net::TcpListener) -> io::Result<TcpListener> {
    listener.set_nonblocking(true)?;
    TcpListener::from_std(listener)
}
