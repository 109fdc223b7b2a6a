//! Outbound TCP connections to other nodes.

use std::io;
use std::net::{IpAddr, SocketAddr};

use almandine_platform::net::fail_on_first_refusal;
use tokio::net::{TcpSocket, TcpStream, lookup_host};

/// Connects to the first reachable address of `to`, binding to `from` unless it is empty.
pub(super) async fn connect(to: (&str, u16), from: &str) -> io::Result<TcpStream> {
    let from = match from {
        "" => None,
        from => Some(from.parse().map_err(io::Error::other)?),
    };
    connect_from(to, |_| from).await
}

/// Like [`connect`], but `from` picks the source address for each destination. `None` lets the OS choose.
pub(super) async fn connect_from(
    to: (&str, u16),
    from: impl Fn(IpAddr) -> Option<IpAddr>,
) -> io::Result<TcpStream> {
    let mut last = io::Error::from(io::ErrorKind::NotFound);
    for address in lookup_host(to).await? {
        match connect_to(address, from(address.ip())).await {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Connects to one address, binding to `from` if it is given.
pub(super) async fn connect_to(address: SocketAddr, from: Option<IpAddr>) -> io::Result<TcpStream> {
    socket_for(address, from)?.connect(address).await
}

/// Like [`connect_to`], for finding out quickly whether a port is closed.
pub(super) async fn probe_port(address: SocketAddr, from: Option<IpAddr>) -> io::Result<TcpStream> {
    let socket = socket_for(address, from)?;
    fail_on_first_refusal(&socket);
    socket.connect(address).await
}

fn socket_for(address: SocketAddr, from: Option<IpAddr>) -> io::Result<TcpSocket> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    if let Some(ip) = from {
        socket.bind(SocketAddr::new(ip, 0))?;
    }
    Ok(socket)
}
