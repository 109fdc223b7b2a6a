//! Opens sockets to nodes, and names the likely cause when one fails.

use std::io;
use std::net::{TcpStream, ToSocketAddrs};
use std::path::PathBuf;
use std::time::Duration;

use almandine_probe::{Client, ClientError, Layer};
use almandine_tls::ClientTls;
use anyhow::{Error, anyhow};
use socket2::{Domain, SockAddr, Socket, Type};

use super::Address;

const LINE_MAX: usize = 64 * 1024;

/// Parts of the errors of rustls, and their causes. `--` stands for the prefix of the flags.
const TLS_CAUSES: [(&str, &str); 9] = [
    ("UnknownIssuer", "give its CA with --cacert"),
    ("BadSignature", "give its CA with --cacert"),
    (
        "CaUsedAsEndEntity",
        "give its self-signed certificate with --cacert",
    ),
    ("CertificateRequired", "pass --cert and --key"),
    (
        "alert: CertificateExpired",
        "renew the certificate in --cert",
    ),
    (
        "alert: UnknownCA",
        "the node does not trust the CA of --cert",
    ),
    ("certificate expired", "renew the node's certificate"),
    (
        "not valid for name",
        "give a name in its certificate with --sni",
    ),
    ("InvalidContentType", "check that this is its TLS port"),
];

/// The way to the nodes of one deployment, below authentication.
#[derive(Clone)]
pub(super) struct Transport {
    /// Replaces the address of the node.
    pub(super) unix_socket: Option<PathBuf>,
    pub(super) tls: Option<ClientTls>,
    /// How long a node may take to accept a connection.
    pub(super) timeout: Duration,
    /// Whether this leads to the source of an import, which has its own flags and no reserved slots.
    pub(super) is_other_server: bool,
}

impl Transport {
    pub(super) fn open(&self, address: &Address) -> io::Result<Client> {
        let socket = self.connect(address)?;
        socket.set_read_timeout(Some(self.timeout))?;
        socket.set_write_timeout(Some(self.timeout))?;
        let layer: Option<Box<dyn Layer>> = match &self.tls {
            Some(tls) => Some(Box::new(tls.wrap(socket.try_clone()?, &address.host)?)),
            None => None,
        };
        Ok(Client::new(socket, layer, Some(LINE_MAX)))
    }

    fn connect(&self, address: &Address) -> io::Result<Socket> {
        if let Some(path) = &self.unix_socket {
            let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
            // This also limits the wait for a listener whose backlog is full.
            socket.set_write_timeout(Some(self.timeout))?;
            socket.connect(&SockAddr::unix(path)?)?;
            return Ok(socket);
        }
        let socket = connect_tcp(address, self.timeout)?;
        socket.set_nodelay(true)?;
        Ok(socket.into())
    }

    /// Returns what messages call the node at `address`.
    pub(super) fn name(&self, address: &Address) -> String {
        match &self.unix_socket {
            Some(path) => path.display().to_string(),
            None => address.to_string(),
        }
    }

    /// Describes a failed read or write.
    pub(super) fn describe(&self, address: &Address, error: &ClientError, stage: Stage) -> Error {
        let address = self.name(address);
        let (event, is_closed) = match error {
            ClientError::TimedOut => ("did not reply in time", false),
            ClientError::Closed => ("closed the connection", true),
            ClientError::Malformed(_) => {
                return anyhow!(
                    "{address}: the reply is not RESP; check the port and the TLS flags"
                );
            }
            ClientError::Io(error) => {
                let text = error.to_string();
                return match TLS_CAUSES.iter().find(|(part, _)| text.contains(part)) {
                    Some((_, cause)) => anyhow!("{address}: {text}; {}", self.with_flags(cause)),
                    None => anyhow!("{address}: {text}"),
                };
            }
        };
        let cause = match (stage, &self.tls) {
            (Stage::Unused, Some(_)) => "; check that this is its TLS port",
            (Stage::Unused | Stage::Unanswered, None) if is_closed => {
                "; if this is its TLS port, pass --tls or --cacert"
            }
            _ => "",
        };
        anyhow!("{address} {event}{}", self.with_flags(cause))
    }

    /// Fails if the first bytes that a server sends belong to another protocol.
    pub(super) fn check_protocol(&self, address: &Address, start: &[u8]) -> Result<(), Error> {
        let cause = match start {
            [b'H', b'T', b'T', b'P', ..] => "an HTTP port; give the node's data port",
            [b'A', b'L', b'M', ..] => "a cluster bus port; give the node's data port",
            // The header of a TLS alert.
            [0x15, 0x03, ..] => "a TLS port; pass --tls or --cacert",
            _ => return Ok(()),
        };
        Err(anyhow!(
            "{} is {}",
            self.name(address),
            self.with_flags(cause)
        ))
    }

    fn with_flags(&self, advice: &str) -> String {
        match self.is_other_server {
            true => advice.replace("--", "--from-"),
            false => advice.to_owned(),
        }
    }
}

pub(crate) fn connect_tcp(address: &Address, timeout: Duration) -> io::Result<TcpStream> {
    let mut result = Err(io::Error::other("the name has no address"));
    for resolved in (address.host.as_str(), address.port).to_socket_addrs()? {
        result = result.or_else(|_| TcpStream::connect_timeout(&resolved, timeout));
    }
    result
}

/// How far a connection has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// Nothing has been sent, so a TLS handshake is still to come.
    Unused,
    /// No reply has arrived.
    Unanswered,
    Established,
}
