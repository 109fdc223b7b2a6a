//! Binds the listening sockets.

use std::io;
use std::net::{IpAddr, SocketAddr};

use almandine_catalog::params::Params;
use almandine_platform::net::{self, OwnedSocket, UnixListener};
use socket2::{Domain, Protocol, Socket as RawSocket, Type};

/// The bound sockets of a node.
#[derive(Debug, Default)]
pub struct Sockets {
    pub(super) tcp: Vec<std::net::TcpListener>,
    /// The sockets of `tls-port`.
    pub(super) tls: Vec<std::net::TcpListener>,
    pub(super) endpoint: Vec<std::net::TcpListener>,
    pub(super) endpoint_tls: Vec<std::net::TcpListener>,
    pub(super) unix: Vec<OwnedSocket>,
}

impl Sockets {
    /// Binds the Unix socket and every address of `bind`. An address with a leading `-` is optional.
    ///
    /// # Errors
    /// Fails if an address cannot be bound or none is configured.
    pub fn bind(params: &Params) -> Result<Self, String> {
        let mut sockets = Sockets::default();
        if params.port != 0 {
            sockets.tcp = bind_all(params, params.port)?;
        }
        if params.tls_port != 0 {
            sockets.tls = bind_all(params, params.tls_port)?;
        }
        if !params.unixsocket.is_empty() {
            let socket = bind_unix(params).map_err(|error| {
                format!("Failed opening Unix socket {}: {error}", params.unixsocket)
            })?;
            sockets.unix.push(socket);
        }
        if sockets.tcp.is_empty() && sockets.tls.is_empty() && sockets.unix.is_empty() {
            return Err("Configured to not listen anywhere, exiting.".into());
        }
        sockets.bind_endpoint(params)?;
        Ok(sockets)
    }

    /// Binds the endpoint's ports, unless they are bound.
    ///
    /// # Errors
    /// Fails if an address cannot be bound.
    pub fn bind_endpoint(&mut self, params: &Params) -> Result<(), String> {
        for (sockets, port) in [
            (&mut self.endpoint, params.endpoint_port),
            (&mut self.endpoint_tls, params.endpoint_tls_port),
        ] {
            if port != 0 && sockets.is_empty() {
                *sockets = bind_all(params, port)?;
            }
        }
        Ok(())
    }

    pub fn close_endpoint(&mut self) {
        self.endpoint.clear();
        self.endpoint_tls.clear();
    }

    /// Replaces the TCP and TLS sockets whose addresses differ between two configurations.
    ///
    /// # Errors
    /// Fails if an address cannot be bound. A call with the arguments swapped then restores the sockets.
    pub fn rebind(&mut self, before: &Params, after: &Params) -> Result<(), String> {
        let mut changed = vec![
            (&mut self.tcp, before.port, after.port),
            (&mut self.tls, before.tls_port, after.tls_port),
            (
                &mut self.endpoint,
                before.endpoint_port,
                after.endpoint_port,
            ),
            (
                &mut self.endpoint_tls,
                before.endpoint_tls_port,
                after.endpoint_tls_port,
            ),
        ];
        changed.retain(|(_, old, new)| old != new || before.bind != after.bind);
        changed.iter_mut().for_each(|(sockets, ..)| sockets.clear());
        for (sockets, _, port) in changed {
            if port != 0 {
                *sockets = bind_all(after, port)?;
            }
        }
        Ok(())
    }

    /// Duplicates the sockets, so that the listener can be restarted.
    pub fn try_clone(&self) -> io::Result<Self> {
        let clone_all = |sockets: &[std::net::TcpListener]| -> io::Result<Vec<_>> {
            sockets.iter().map(|socket| socket.try_clone()).collect()
        };
        Ok(Sockets {
            tcp: clone_all(&self.tcp)?,
            tls: clone_all(&self.tls)?,
            endpoint: clone_all(&self.endpoint)?,
            endpoint_tls: clone_all(&self.endpoint_tls)?,
            unix: self
                .unix
                .iter()
                .map(|socket| socket.try_clone())
                .collect::<io::Result<_>>()?,
        })
    }

    /// Returns the kinds of bound sockets: `tcp`, `unix` and `tls`.
    pub fn kinds(&self) -> impl Iterator<Item = &'static str> + use<> {
        let kinds = [
            (!self.tcp.is_empty()).then_some("tcp"),
            (!self.unix.is_empty()).then_some("unix"),
            (!self.tls.is_empty()).then_some("tls"),
        ];
        kinds.into_iter().flatten()
    }

    /// Returns the bound TCP addresses, for logging.
    pub fn addresses(&self) -> Vec<String> {
        (self.tcp.iter())
            .chain(&self.tls)
            .chain(&self.endpoint)
            .chain(&self.endpoint_tls)
            .filter_map(|socket| socket.local_addr().ok())
            .map(|address| address.to_string())
            .collect()
    }
}

/// Binds a port on every address of `bind`. An address with a leading `-` is optional.
///
/// # Errors
/// Fails if a required address cannot be bound.
pub fn bind_all(params: &Params, port: u16) -> Result<Vec<std::net::TcpListener>, String> {
    let mut sockets = Vec::new();
    for address in &params.bind {
        let (name, is_optional) = match address.strip_prefix('-') {
            Some(name) => (name, true),
            None => (address.as_str(), false),
        };
        match bind_tcp(name, port, params.tcp_backlog) {
            Ok(bound) => sockets.extend(bound),
            Err(error) if is_optional && is_absent(&error) => {}
            Err(error) => {
                return Err(format!(
                    "Failed listening on port {port} (tcp), aborting: {name}: {error}"
                ));
            }
        }
    }
    Ok(sockets)
}

/// Returns the IP addresses in `bind`, or none if it contains a wildcard or a host name.
pub fn bound_addresses(params: &Params) -> Vec<IpAddr> {
    let named = params
        .bind
        .iter()
        .map(|name| name.trim_start_matches('-').parse::<IpAddr>());
    let named: Result<Vec<IpAddr>, _> = named.collect();
    let named = named.unwrap_or_default();
    match named.iter().any(IpAddr::is_unspecified) {
        true => Vec::new(),
        false => named,
    }
}

fn bind_tcp(name: &str, port: u16, backlog: u32) -> io::Result<Vec<std::net::TcpListener>> {
    let addresses: Vec<SocketAddr> = match name {
        "*" => vec![SocketAddr::from(([0, 0, 0, 0], port))],
        "::*" => vec![SocketAddr::from(([0_u16; 8], port))],
        name => std::net::ToSocketAddrs::to_socket_addrs(&(name, port))?.collect(),
    };
    addresses
        .into_iter()
        .map(|address| listen(address, backlog))
        .collect()
}

fn listen(address: SocketAddr, backlog: u32) -> io::Result<std::net::TcpListener> {
    let socket = RawSocket::new(
        Domain::for_address(address),
        Type::STREAM,
        Some(Protocol::TCP),
    )?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    net::allow_rebind(&socket)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(i32::try_from(backlog).unwrap_or(i32::MAX))?;
    Ok(socket.into())
}

fn bind_unix(params: &Params) -> io::Result<OwnedSocket> {
    let mode = match params.unixsocketperm {
        0 => 0o700,
        mode => mode,
    };
    UnixListener::bind(
        params.unixsocket.as_ref(),
        mode,
        Some(params.unixsocketgroup.as_str()).filter(|name| !name.is_empty()),
        i32::try_from(params.tcp_backlog).unwrap_or(i32::MAX),
    )
}

/// Returns whether the error means that this host lacks the address or its address family.
fn is_absent(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::AddrNotAvailable | io::ErrorKind::Unsupported
    ) || error.raw_os_error() == Some(net::NO_SUCH_FAMILY)
}
