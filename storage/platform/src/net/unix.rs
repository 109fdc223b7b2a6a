//! Sockets on Linux and macOS.

use std::ffi::CString;
use std::mem::MaybeUninit;
pub use std::os::fd::OwnedFd as OwnedSocket;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::Path;
use std::{fs, io, ptr};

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
    /// Binds under a temporary name and sets `mode` and `group` before it listens, so that no client can connect with
    /// the wrong permissions.
    pub fn bind(
        path: &Path,
        mode: u32,
        group: Option<&str>,
        backlog: i32,
    ) -> io::Result<OwnedSocket> {
        let group = group.map(group_id).transpose()?;
        let private = path.with_extension(format!("{}.tmp", std::process::id()));
        let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
        socket.set_nonblocking(true)?;
        socket.bind(&SockAddr::unix(&private)?)?;
        if group.is_some()
            && let Err(error) = chown(&private, None, group)
        {
            fs::remove_file(&private)?;
            return Err(io::Error::other(format!(
                "cannot change its group: {error}"
            )));
        }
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

fn group_id(name: &str) -> io::Result<u32> {
    let text = CString::new(name)?;
    let (mut group, mut found) = (MaybeUninit::uninit(), ptr::null_mut());
    // Receives the names of all members.
    let mut buffer = vec![0; 1 << 20];
    // SAFETY: all pointers are valid during the call, and the size of the buffer is passed.
    let code = unsafe {
        libc::getgrnam_r(
            text.as_ptr(),
            group.as_mut_ptr(),
            buffer.as_mut_ptr(),
            buffer.len(),
            &mut found,
        )
    };
    // SAFETY: `found` is null, or points to `group`, which the call has then initialized.
    match unsafe { found.as_ref() } {
        Some(group) => Ok(group.gr_gid),
        None if code == 0 => Err(io::Error::other(format!("no group is named '{name}'"))),
        None => Err(io::Error::from_raw_os_error(code)),
    }
}
