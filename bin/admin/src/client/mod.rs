//! Connects to nodes with the operator's credentials.

mod address;
mod connection;
mod endpoint;
mod environment;
mod errors;
mod fields;
mod parallel;
mod renewal;
#[cfg(test)]
mod tests;
mod transport;

use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;

use almandine_catalog::params::conf;
use almandine_catalog::params::secret_files::secret_lines;
use almandine_protocol::Value;
use almandine_tls::{ClientFiles, ClientTls};
use anyhow::{Context, Result, anyhow, ensure};

pub(crate) use self::address::Address;
pub(crate) use self::connection::Connection;
pub(crate) use self::endpoint::Endpoint;
use self::endpoint::UrlOptions;
use self::environment::Environment;
pub(crate) use self::errors::{ErrorReply, Wording, error_code};
pub(crate) use self::fields::{Fields, field};
pub(crate) use self::parallel::in_parallel;
use self::transport::Transport;
pub(crate) use self::transport::connect_tcp;

/// A local port below this is more likely a database number, which `-n` selects in redis-cli.
const DATABASES: u16 = 16;

/// The flags that name a deployment and give access to it.
#[derive(Debug, Clone, Default, clap::Args)]
#[command(next_help_heading = "Connection")]
pub(crate) struct Target {
    /// Any node of the deployment, also as a redis:// or rediss:// URL. Of several, the first that replies is used [default: $ALMANDINECLI_NODE, or 127.0.0.1:6379]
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
    /// ACL user name [default: $ALMANDINECLI_USER]
    #[arg(long)]
    pub(crate) user: Option<String>,
    /// Password. A file or the variable keeps it out of the process list [default: $REDISCLI_AUTH]
    #[arg(short = 'a', long)]
    pub(crate) password: Option<String>,
    /// Read the password from this file, again for each connection [default: $ALMANDINECLI_PASSWORD_FILE or $REDISCLI_AUTH_FILE]
    #[arg(long, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
    /// Connect with TLS. The other TLS flags imply this [default: $ALMANDINECLI_TLS]
    #[arg(long)]
    pub(crate) tls: bool,
    /// Trusted CA certificates [default: $ALMANDINECLI_CACERT, or those of the system]
    #[arg(long, value_name = "FILE")]
    pub(crate) cacert: Option<String>,
    /// Client certificate [default: $ALMANDINECLI_CERT]
    #[arg(long, value_name = "FILE", requires = "key")]
    pub(crate) cert: Option<String>,
    /// Private key of the client certificate [default: $ALMANDINECLI_KEY]
    #[arg(long, value_name = "FILE", requires = "cert")]
    pub(crate) key: Option<String>,
    /// Name that the servers' certificates must have [default: $ALMANDINECLI_SNI]
    #[arg(long, value_name = "NAME")]
    pub(crate) sni: Option<String>,
    /// How long a node may take to accept a connection or report its state
    #[arg(long, value_name = "SECONDS", default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=3600))]
    pub(crate) connect_timeout: u64,
    /// The source of an import, to which the deployment's settings in the environment do not apply.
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

    /// Returns the addresses of the given nodes. Unlike a [`Connector`], this needs no credentials or certificates.
    pub(crate) fn addresses(&self) -> Result<Vec<Address>> {
        let inherited = match self.names_node() {
            true => None,
            false => Environment::read()?.endpoint()?,
        };
        Ok(inherited.map_or_else(|| self.endpoint(), Ok)?.addresses)
    }

    /// Whether a process may listen on `address`. Silence may come from a firewall, so it proves nothing.
    pub(crate) fn may_be_running(&self, address: &Address) -> bool {
        match connect_tcp(address, Duration::from_secs(self.connect_timeout)) {
            Ok(_) => true,
            Err(error) => error.kind() == ErrorKind::TimedOut,
        }
    }

    fn names_node(&self) -> bool {
        !self.node.is_empty()
            || self.node_env.is_some()
            || self.host.is_some()
            || self.port.is_some()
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
            let host = self.host.as_deref().unwrap_or(address::DEFAULT_HOST);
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

    /// Also returns the database that a URL names.
    pub(crate) fn connector_and_database(&self) -> Result<(Connector, Option<u32>)> {
        match self.is_other_server {
            true => self.connector_in(&Environment::default()),
            false => self.connector_in(&Environment::read()?),
        }
    }

    fn connector_in(&self, environment: &Environment) -> Result<(Connector, Option<u32>)> {
        let inherited = match self.names_node() {
            true => None,
            false => environment.endpoint()?,
        };
        let is_seed_default = !self.names_node() && inherited.is_none();
        let Endpoint { addresses, options } = inherited.map_or_else(|| self.endpoint(), Ok)?;
        let (user, password) = self.credentials(&options, environment)?;
        let mut connector = Connector {
            seed: addresses[0].clone(),
            given: addresses,
            is_seed_default,
            other_failures: Vec::new(),
            transport: Transport {
                unix_socket: None,
                tls: self.tls(&options, environment)?,
                timeout: Duration::from_secs(self.connect_timeout),
                is_other_server: self.is_other_server,
            },
            user,
            password,
        };
        if connector.has_several_nodes() {
            connector.choose_seed();
        }
        Ok((connector, options.db))
    }

    /// A URL in a flag takes precedence over the other flags, and those over the environment and a URL in it.
    fn credentials(
        &self,
        url: &UrlOptions,
        environment: &Environment,
    ) -> Result<(Option<String>, Option<Password>)> {
        let named = match self.names_node() {
            true => url.user.as_ref().or(self.user.as_ref()),
            false => self.user.as_ref().or(url.user.as_ref()),
        };
        // A URL with only a password means the default user.
        let inherited = environment.user.as_ref().filter(|_| url.password.is_none());
        let user = named.or(inherited).cloned();
        let text = |password: &Option<String>| {
            let password = password
                .clone()
                .filter(|it| !it.is_empty() || user.is_some());
            password.map(Password::Text)
        };
        let file = |path: &Option<PathBuf>| path.clone().map(Password::File);
        let password = text(&url.password)
            .filter(|_| self.names_node())
            .or(file(&self.password_file))
            .or(text(&self.password))
            .or(text(&url.password))
            .or(file(&environment.password_file))
            .or(text(&environment.redis_password).filter(|_| self.password.is_none()))
            .or(file(&environment.redis_password_file));
        ensure!(
            self.user.is_none() || password.is_some(),
            "--user needs --password, REDISCLI_AUTH or --password-file"
        );
        ensure!(
            named.is_some() || user.is_none() || password.is_some(),
            "ALMANDINECLI_USER needs ALMANDINECLI_PASSWORD_FILE, REDISCLI_AUTH or --password"
        );
        let password = password.or(user.as_ref().map(|_| Password::Text(String::new())));
        Ok((user, password))
    }

    fn tls(&self, url: &UrlOptions, environment: &Environment) -> Result<Option<ClientTls>> {
        let files = ClientFiles {
            ca: self.cacert.as_deref().or(environment.cacert.as_deref()),
            identity: match self.cert.as_deref().zip(self.key.as_deref()) {
                None => environment.identity()?,
                given => given,
            },
        };
        let name = self.sni.as_deref().or(environment.sni.as_deref());
        let uses_tls = self.tls
            || url.uses_tls
            || files.ca.is_some()
            || files.identity.is_some()
            || name.is_some()
            || environment.uses_tls()?
            // Another node gets the same password, which must not travel in the clear then.
            || environment.endpoint().is_ok_and(|it| it.is_some_and(|it| it.options.uses_tls));
        Ok(uses_tls.then(|| ClientTls::load(files, name)).transpose()?)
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
    /// The addresses that the operator gave, including `seed`.
    given: Vec<Address>,
    is_seed_default: bool,
    /// Why the other given nodes did not reply, if `seed` did not either.
    other_failures: Vec<String>,
    transport: Transport,
    user: Option<String>,
    password: Option<Password>,
}

impl Connector {
    pub(crate) fn has_several_nodes(&self) -> bool {
        self.given.len() > 1
    }

    /// Whether several nodes were given, and none of them replied.
    pub(crate) fn was_unreachable(&self) -> bool {
        !self.other_failures.is_empty()
    }

    /// Returns the addresses that the operator gave, starting with the seed.
    pub(crate) fn given_nodes(&self) -> impl Iterator<Item = &Address> {
        let from_seed = self.given.iter().cycle().skip_while(|it| **it != self.seed);
        from_seed.take(self.given.len())
    }

    /// Makes the first node that replies the seed. One that is loading is the last resort, because it cannot list the
    /// members. A failure is left to [`Connector::connect`], which callers retry.
    fn choose_seed(&mut self) {
        let (mut failures, mut loading) = (Vec::new(), None);
        for address in &self.given {
            match self.probe(address) {
                Err(error) if ErrorReply::of(&error).is_none() => {
                    failures.push(format!("{error:#}"));
                }
                Ok((_, Value::Error(reply))) if reply.starts_with(b"LOADING") => {
                    loading = loading.or(Some(address));
                }
                _ => {
                    self.seed = address.clone();
                    return;
                }
            }
        }
        match loading {
            Some(address) => self.seed = address.clone(),
            None => self.other_failures = failures.split_off(1),
        }
    }

    /// Connects, and waits for a reply to PING, even an error.
    fn probe(&self, address: &Address) -> Result<(Connection, Value)> {
        let mut connection = self.authenticate(address)?;
        connection.request(&["PING"])?;
        let reply = connection.receive()?;
        Ok((connection, reply))
    }

    /// Connects and authenticates. Replies have the connect timeout until [`Connection::set_timeout`] changes it.
    pub(crate) fn connect(&self, address: &Address) -> Result<Connection> {
        if !self.was_unreachable() || *address != self.seed {
            return self.authenticate(address);
        }
        let probed = self.probe(address).map(|(connection, _)| connection);
        probed.map_err(|error| {
            if ErrorReply::of(&error).is_some() {
                return error;
            }
            let others = self.other_failures.join("\n  ");
            anyhow!("none of the given nodes replied:\n  {error:#}\n  {others}")
        })
    }

    /// Returns the arguments with which MIGRATE logs in to its target as this program does.
    pub(crate) fn migrate_login(&self) -> Result<Vec<String>> {
        Ok(match (&self.user, &self.password) {
            (_, None) => Vec::new(),
            (None, Some(password)) => vec!["AUTH".to_owned(), password.read()?],
            (Some(user), Some(password)) => {
                vec!["AUTH2".to_owned(), user.clone(), password.read()?]
            }
        })
    }

    fn authenticate(&self, address: &Address) -> Result<Connection> {
        let mut connection = Connection::open(&self.transport, address).with_context(|| {
            let advice = match address.port {
                _ if *address != self.seed || self.transport.is_other_server => "",
                _ if self.is_seed_default => " (choose another node with --node)",
                ..DATABASES => " (-n names a node; cli selects a database with --db)",
                _ => "",
            };
            format!("cannot connect to {address}{advice}")
        })?;
        if let Some(source) = &self.password {
            let password = &source.read()?;
            let request: Vec<&str> = [Some("AUTH"), self.user.as_deref(), Some(password)]
                .into_iter()
                .flatten()
                .collect();
            connection.call(&request)?;
            connection.renewal = renewal::Renewal::new(self.user.as_deref(), source, password);
        }
        Ok(connection)
    }
}
