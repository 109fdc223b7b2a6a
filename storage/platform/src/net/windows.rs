//! Sockets on Windows.

use std::io;
pub use std::os::windows::io::OwnedSocket;
use std::os::windows::io::{AsRawSocket, AsSocket};
use std::path::Path;
use std::ptr::null_mut;

use socket2::{SockRef, Socket, TcpKeepalive};
use tokio::net::{TcpSocket, TcpStream};
use windows_sys::Win32::Networking::WinSock::{
    SIO_TCP_INITIAL_RTO, SO_EXCLUSIVEADDRUSE, SOL_SOCKET, TCP_INITIAL_RTO_PARAMETERS,
    WSAEAFNOSUPPORT, WSAIoctl, setsockopt,
};

use crate::{check, unsupported};

pub const NO_SUCH_FAMILY: i32 = WSAEAFNOSUPPORT;
const NO_UNIX_SOCKETS: &str = "Unix sockets are not supported on Windows";

pub fn socket_id(socket: &impl AsSocket) -> i32 {
    // Only the low 32 bits of a handle are significant.
    socket.as_socket().as_raw_socket() as i32
}

pub fn duplicate(socket: &impl AsSocket) -> io::Result<OwnedSocket> {
    socket.as_socket().try_clone_to_owned()
}

/// Lingering connections need no option, and `SO_REUSEADDR` would let a second node bind a port that is in use. Without
/// `SO_EXCLUSIVEADDRUSE`, a wildcard and a specific address can share a port, and the specific one gets the clients.
pub fn allow_rebind(socket: &Socket) -> io::Result<()> {
    let enabled = 1_i32;
    // SAFETY: the socket is open, and the call reads only the bytes of `enabled`.
    let result = unsafe {
        setsockopt(
            socket.as_raw_socket() as usize,
            SOL_SOCKET,
            SO_EXCLUSIVEADDRUSE,
            (&raw const enabled).cast(),
            size_of_val(&enabled) as i32,
        )
    };
    check(result == 0)
}

/// Before Windows Server 2019, and under Wine, the number of probes is fixed.
pub fn set_keepalive(stream: &TcpStream, times: TcpKeepalive, probes: u32) -> io::Result<()> {
    let socket = SockRef::from(stream);
    socket
        .set_tcp_keepalive(&times.clone().with_retries(probes))
        .or_else(|_| socket.set_tcp_keepalive(&times))
}

/// Windows reports every byte at once.
pub fn set_receive_threshold(_: &TcpStream, _: usize) -> io::Result<()> {
    Ok(())
}

/// Windows otherwise repeats a refused SYN for 2 s. A lost SYN is not repeated either.
pub fn fail_on_first_refusal(socket: &TcpSocket) {
    // `TCP_INITIAL_RTO_UNSPECIFIED_RTT` and `TCP_INITIAL_RTO_NO_SYN_RETRANSMISSIONS` of mstcpip.h.
    let input = TCP_INITIAL_RTO_PARAMETERS {
        Rtt: 0xffff,
        MaxSynRetransmissions: 0xfe,
    };
    let (socket, size, mut returned) = (
        socket.as_raw_socket() as usize,
        size_of_val(&input) as u32,
        0,
    );
    // Without this option the connect is only slower, so an error is ignored.
    // SAFETY: the socket is open, and the call is synchronous and reads `size` bytes.
    unsafe {
        WSAIoctl(
            socket,
            SIO_TCP_INITIAL_RTO,
            (&raw const input).cast(),
            size,
            null_mut(),
            0,
            &raw mut returned,
            null_mut(),
            None,
        )
    };
}

#[derive(Debug)]
pub enum UnixListener {}

impl UnixListener {
    pub fn bind(_: &Path, _: u32, _: Option<&str>, _: i32) -> io::Result<OwnedSocket> {
        Err(unsupported(NO_UNIX_SOCKETS))
    }

    pub fn register(_: OwnedSocket) -> io::Result<Self> {
        Err(unsupported(NO_UNIX_SOCKETS))
    }

    pub async fn accept(&self) -> io::Result<Socket> {
        match *self {}
    }
}
