//! Sockets on Linux and macOS.

pub use std::os::fd::OwnedFd as OwnedSocket;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::{fs, io};

use socket2::{Domain, SockAddr, SockRef, Socket, TcpKeepalive, Type};
use tokio::net::{TcpSocket, TcpStream};

/// The error code for an address family that the host lacks.
pub const NO_SUCH_FAMILY: i32 = libc::EAFNOSUPPORT;

/// Returns the number that CLIENT LIST shows as `fd`.
pub fn socket_id(socket: &impl AsFd) -> i32 {
    socket.as_fd().as_raw_fd()
}

/// Returns a second handle that is not registered with any thread.
pub fn duplicate(socket: &impl AsFd) -> io::Result<OwnedSocket> {
    socket.as_fd().try_clone_to_owned()
}

/// Lets a listener bind a port on which connections of an earlier process linger.
pub fn allow_rebind(socket: &Socket) -> io::Result<()> {
    socket.set_reuse_address(true)
}

pub fn set_keepalive(stream: &TcpStream, times: TcpKeepalive, probes: u32) -> io::Result<()> {
    SockRef::from(stream).set_tcp_keepalive(&times.with_retries(probes))
}

/// Reports the socket as readable only with this many bytes, or at its end. Only Linux reports the waiting bytes when the
/// threshold is lowered again, so macOS ignores it.
pub fn set_receive_threshold(stream: &TcpStream, bytes: usize) -> io::Result<()> {
    if !cfg!(target_os = "linux") {
        return Ok(());
    }
    let (value, length) = (
        bytes as libc::c_int,
        size_of::<libc::c_int>() as libc::socklen_t,
    );
    // SAFETY: the call reads `length` bytes of `value`.
    let result = unsafe {
        libc::setsockopt(
            stream.as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_RCVLOWAT,
            (&raw const value).cast(),
            length,
        )
    };
    crate::check(result == 0)
}

/// Makes a connect to a closed port fail at the first refusal, as it always does on Unix.
pub fn fail_on_first_refusal(_: &TcpSocket) {}

/// A listening Unix socket.
#[derive(Debug)]
pub struct UnixListener(tokio::net::UnixListener);

impl UnixListener {
    /// Binds under a temporary name and sets `mode` before it listens, so that no client can connect with the wrong
    /// permissions.
    pub fn bind(path: &Path, mode: u32, backlog: i32) -> io::Result<OwnedSocket> {
        let private = path.with_extension(format!("{}.tmp", std::process::id()));
        let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
        socket.set_nonblocking(true)?;
        socket.bind(&SockAddr::unix(&private)?)?;
        fs::set_permissions(&private, fs::Permissions::from_mode(mode))?;
        socket.listen(backlog)?;
        fs::rename(&private, path)?;
        Ok(socket.into())
    }

    /// Registers the result of [`UnixListener::bind`] with the current thread.
    pub fn register(socket: OwnedSocket) -> io::Result<Self> {
        tokio::net::UnixListener::from_std(socket.into()).map(UnixListener)
    }

    pub async fn accept(&self) -> io::Result<Socket> {
        Ok(self.0.accept().await?.0.into_std()?.into())
    }
}
