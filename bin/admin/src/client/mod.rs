//! Connects to nodes with the operator's credentials.

mod address;
mod connection;
mod endpoint;
mod fields;
mod parallel;

use std::io;
use std::net::{TcpStream, ToSocketAddrs};
use std::path::PathBuf;
use std::time::Duration;

use almandine_catalog::params::conf;
use almandine_catalog::params::secret_files::secret_lines;
use almandine_tls::{ClientFiles, ClientTls};
use anyhow::{Context, Result, ensure};

pub(crate) use self::address::Address;
pub(crate) use self::connection::{Connection, ErrorReply};
pub(crate) use self::endpoint::Endpoint;
pub(crate) use self::fields::{Fields, field};
pub(crate) use self::parallel::in_parallel;

/// The flags that name a deployment and give access to it.
#[derive(Debug, Clone, Default, clap::Args)]
#[command(next_help_heading = "Connection")]
pub(crate) struct Target {
    /// Any node of the deployment, also as a redis:// or rediss:// URL. Of several, the first that replies is used [default: 127.0.0.1:6379]
    #[arg(short = 'n', short_alias = 'u', long, value_name = "HOST:PORT")]
    pub(crate) node: Vec<Endpoint>,
    /// Take the value of --node from this environment variable
    #[arg(long, value_name = "NAME", conflicts_with = "node")]
    pub(crate) node_env: Option<String>,
    /// The node's host, also as -h HOST
    #[arg(long, conflicts_with_all = ["node", "node_env"])]
    pub(crate) host: Option<String>,
    /// The node's port
    #[arg(short, long, conflicts_with_all = ["node", "node_env"])]
    pub(crate) port: Option<u16>,
    /// ACL user name
    #[arg(long)]
    pub(crate) user: Option<String>,
    /// Password. The environment variable keeps it out of the process list
    #[arg(short = 'a', long, env = "REDISCLI_AUTH", hide_env_values = true)]
    pub(crate) password: Option<String>,
    /// Read the password from this file, again for each connection [default: $REDISCLI_AUTH_FILE, without another password]
    #[arg(long, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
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
    /// The source of an import, which must not be sent the deployment's password.
    #[arg(skip)]
    pub(crate) is_other_server: bool,
}

impl Target {
    /// For tasks that concern all databases.
    pub(crate) fn connector(&self) -> Result<Connector> {
        let (connector, db) = self.connector_and_database()?;
        ensure!(
            db.is_none_or(|db| db == 0),
            "this subcommand concerns all databases; remove the number from the URL"
        );
        Ok(connector)
    }

    fn endpoint(&self) -> Result<Endpoint> {
        if let Some(name) = &self.node_env {
            // The name is not shown, because it may be the URL itself by mistake.
            let text = std::env::var(name).ok().filter(|it| !it.trim().is_empty());
            return Endpoint::parse(
                &text.context("the variable that --node-env names is not set")?,
            );
        }
        let Some(first) = self.node.first() else {
            let host = self.host.as_deref().unwrap_or("127.0.0.1");
            ensure!(!host.trim().is_empty(), "the host is empty");
            return Endpoint::parse(&format!(
                "[{host}]:{}",
                self.port.unwrap_or(address::DEFAULT_PORT)
            ));
        };
        ensure!(
            self.node.iter().all(|it| it.options == first.options),
            "several URLs may differ only in host and port"
        );
        Ok(Endpoint {
            addresses: self
                .node
                .iter()
                .flat_map(|it| it.addresses.clone())
                .collect(),
            options: first.options.clone(),
        })
    }

    /// Also returns the database that a URL names. A URL's credentials take precedence.
    pub(crate) fn connector_and_database(&self) -> Result<(Connector, Option<u32>)> {
        let Endpoint { addresses, options } = self.endpoint()?;
        let user = options.user.or(self.user.clone());
        let is_given = |it: &String| !it.is_empty() || user.is_some();
        let password = options
            .password
            .filter(is_given)
            .map(Password::Text)
            .or(self.password_file.clone().map(Password::File))
            .or(self.password.clone().filter(is_given).map(Password::Text))
            .or(std::env::var_os("REDISCLI_AUTH_FILE")
                .filter(|_| !self.is_other_server)
                .map(|it| Password::File(it.into())));
        ensure!(
            self.user.is_none() || password.is_some(),
            "--user needs --password, REDISCLI_AUTH or --password-file"
        );
        let files = ClientFiles {
            ca: self.cacert.as_deref(),
            identity: self.cert.as_deref().zip(self.key.as_deref()),
        };
        let uses_tls = self.tls
            || options.uses_tls
            || files.ca.is_some()
            || files.identity.is_some()
            || self.sni.is_some();
        let mut connector = Connector {
            seed: addresses[0].clone(),
            is_seed_default: self.node.is_empty()
                && self.node_env.is_none()
                && self.host.is_none()
                && self.port.is_none(),
            tls: uses_tls
                .then(|| ClientTls::load(files, self.sni.as_deref()))
                .transpose()?,
            password: password.or(user.as_ref().map(|_| Password::Text(String::new()))),
            user,
            timeout: Duration::from_secs(self.connect_timeout),
        };
        let replies = |address: &Address| {
            let result = connector
                .connect(address)
                .and_then(|mut it| it.call(&["PING"]));
            result
                .err()
                .is_none_or(|error| ErrorReply::of(&error).is_some())
        };
        if addresses.len() > 1
            && let Some(seed) = addresses.into_iter().find(replies)
        {
            connector.seed = seed;
        }
        Ok((connector, options.db))
    }
}

#[derive(Clone)]
enum Password {
    Text(String),
    File(PathBuf),
}

impl Password {
    fn read(&self) -> Result<String> {
        let path = match self {
            Password::Text(text) => return Ok(text.clone()),
            Password::File(path) => path,
        };
        let unreadable = || format!("cannot read a password from {}", path.display());
        let bytes = conf::read_bytes(path).with_context(unreadable)?;
        let line = secret_lines(&bytes)
            .into_iter()
            .next()
            .and_then(|it| String::from_utf8(it).ok());
        line.with_context(unreadable)
    }
}

/// Opens authenticated connections to the nodes of one deployment.
#[derive(Clone)]
pub(crate) struct Connector {
    /// The node from which the others are found.
    pub(crate) seed: Address,
    is_seed_default: bool,
    tls: Option<ClientTls>,
    user: Option<String>,
    password: Option<Password>,
    timeout: Duration,
}

impl Connector {
    /// Connects and authenticates. Replies have the connect timeout until [`Connection::set_timeout`] changes it.
    pub(crate) fn connect(&self, address: &Address) -> Result<Connection> {
        let socket = self.dial(address).with_context(|| {
            match self.is_seed_default && *address == self.seed {
                true => format!("cannot connect to {address} (choose another node with --node)"),
                false => format!("cannot connect to {address}"),
            }
        })?;
        let mut connection = Connection::new(socket, address, self.tls.as_ref())?;
        connection.set_timeout(self.timeout)?;
        if let Some(password) = &self.password.as_ref().map(Password::read).transpose()? {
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
