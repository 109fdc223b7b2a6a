//! Connects to nodes with the operator's credentials.

mod address;
mod connection;
mod fields;
mod parallel;

use std::io;
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use almandine_tls::{ClientFiles, ClientTls};
use anyhow::{Context, Result};

pub(crate) use self::address::Address;
pub(crate) use self::connection::{Connection, ErrorReply};
pub(crate) use self::fields::{Fields, field};
pub(crate) use self::parallel::in_parallel;

/// The flags that name a deployment and give access to it.
#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = "Connection")]
pub(crate) struct Target {
    /// Any node of the deployment
    #[arg(
        short = 'n',
        long,
        value_name = "HOST:PORT",
        default_value = "127.0.0.1:6379"
    )]
    pub(crate) node: Address,
    /// ACL user name
    #[arg(long, requires = "password")]
    pub(crate) user: Option<String>,
    /// Password. The environment variable keeps it out of the process list
    #[arg(short = 'a', long, env = "REDISCLI_AUTH", hide_env_values = true)]
    pub(crate) password: Option<String>,
    /// Connect with TLS. The other TLS flags imply this
    #[arg(long)]
    pub(crate) tls: bool,
    /// Trusted CA certificates [default: those of the system]
    #[arg(long, value_name = "FILE")]
    pub(crate) cacert: Option<String>,
    /// Client certificate
    #[arg(long, value_name = "FILE", requires = "key")]
    pub(crate) cert: Option<String>,
    /// Private key of the client certificate
    #[arg(long, value_name = "FILE", requires = "cert")]
    pub(crate) key: Option<String>,
    /// Name that the servers' certificates must have
    #[arg(long, value_name = "NAME")]
    pub(crate) sni: Option<String>,
    /// How long a node may take to accept a connection or report its state
    #[arg(long, value_name = "SECONDS", default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=3600))]
    pub(crate) connect_timeout: u64,
}

impl Target {
    pub(crate) fn connector(&self) -> Result<Connector> {
        let files = ClientFiles {
            ca: self.cacert.as_deref(),
            identity: self.cert.as_deref().zip(self.key.as_deref()),
        };
        let uses_tls =
            self.tls || files.ca.is_some() || files.identity.is_some() || self.sni.is_some();
        Ok(Connector {
            tls: uses_tls
                .then(|| ClientTls::load(files, self.sni.as_deref()))
                .transpose()?,
            user: self.user.clone(),
            password: self
                .password
                .clone()
                .filter(|password| !password.is_empty() || self.user.is_some()),
            timeout: Duration::from_secs(self.connect_timeout),
        })
    }
}

/// Opens authenticated connections to the nodes of one deployment.
#[derive(Clone)]
pub(crate) struct Connector {
    tls: Option<ClientTls>,
    user: Option<String>,
    password: Option<String>,
    timeout: Duration,
}

impl Connector {
    /// Connects and authenticates. Replies have the connect timeout until [`Connection::set_timeout`] changes it.
    pub(crate) fn connect(&self, address: &Address) -> Result<Connection> {
        let socket = self
            .dial(address)
            .with_context(|| format!("cannot connect to {address}"))?;
        let mut connection = Connection::new(socket, address, self.tls.as_ref())?;
        connection.set_timeout(self.timeout)?;
        if let Some(password) = &self.password {
            let request: Vec<&str> = [Some("AUTH"), self.user.as_deref(), Some(password)]
                .into_iter()
                .flatten()
                .collect();
            connection.call(&request)?;
        }
        Ok(connection)
    }

    fn dial(&self, address: &Address) -> io::Result<TcpStream> {
        let mut result = Err(io::Error::other("the name has no address"));
        for resolved in (address.host.as_str(), address.port).to_socket_addrs()? {
            result = result.or_else(|_| TcpStream::connect_timeout(&resolved, self.timeout));
        }
        result
    }
}
