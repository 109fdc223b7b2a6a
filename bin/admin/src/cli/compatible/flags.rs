//! The supported flags of redis-cli.

use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::time::Duration;

use almandine_catalog::{REDIS_VERSION, VERSION};
use anyhow::{Context, Result};
use clap::{ArgAction, ArgMatches, FromArgMatches};

use super::style::Style;
use crate::client::{Address, Endpoint};

/// Almandine's client, with the common flags of redis-cli
#[derive(clap::Parser)]
#[command(name = "redis-cli", args_override_self = true)]
#[command(version = format!("{REDIS_VERSION} (Almandine {VERSION})"))]
#[command(disable_help_flag = true, disable_version_flag = true)]
pub(super) struct Flags {
    /// A command and its arguments, after all flags [default: read commands from standard input]
    #[arg(trailing_var_arg = true, conflicts_with_all = ["scan", "bigkeys", "pipe"])]
    pub(super) command: Vec<OsString>,
    /// The node's host [default: 127.0.0.1]
    #[arg(short)]
    host: Option<String>,
    /// The node's port [default: 6379]
    #[arg(short)]
    port: Option<u16>,
    /// The node's Unix socket, in place of its host and port
    #[arg(short)]
    pub(super) socket: Option<PathBuf>,
    /// A redis:// or rediss:// URL. Its parts override the flags before it, and its query is ignored
    #[arg(short, long)]
    url: Option<String>,
    /// Password [default: $VALKEYCLI_AUTH or $REDISCLI_AUTH]
    #[arg(short = 'a', long, allow_hyphen_values = true)]
    pub(super) pass: Option<String>,
    /// ACL user name
    #[arg(long)]
    pub(super) user: Option<String>,
    /// Omit the warning about a password among the arguments
    #[arg(long)]
    pub(super) no_auth_warning: bool,
    /// The database to select
    #[arg(short = 'n')]
    pub(super) db: Option<u32>,
    /// Follow a cluster's redirects
    #[arg(short)]
    pub(super) cluster: bool,
    /// Use RESP2, which is the default
    #[arg(short = '2', conflicts_with = "resp3")]
    _resp2: bool,
    /// Use RESP3
    #[arg(short = '3')]
    pub(super) resp3: bool,
    /// Seconds that connecting may take
    #[arg(short, value_parser = seconds)]
    pub(super) timeout: Option<Duration>,
    /// Connect with TLS
    #[arg(long)]
    pub(super) tls: bool,
    /// Accept any certificate from the server
    #[arg(long)]
    pub(super) insecure: bool,
    /// Trusted CA certificates [default: those of the system]
    #[arg(long)]
    pub(super) cacert: Option<String>,
    /// Client certificate
    #[arg(long, requires = "key")]
    pub(super) cert: Option<String>,
    /// Private key of the client certificate
    #[arg(long, requires = "cert")]
    pub(super) key: Option<String>,
    /// Name that the server's certificate must have
    #[arg(long)]
    pub(super) sni: Option<String>,
    /// Exit with 1 if the command in the arguments gets an error reply
    #[arg(short)]
    pub(super) exit_on_error: bool,
    /// Append standard input to the command as one argument
    #[arg(short = 'x', requires = "command")]
    pub(super) append_input: bool,
    /// How often to run the command; -1 never stops
    #[arg(short, default_value_t = 1, allow_negative_numbers = true)]
    pub(super) repeat: i64,
    /// Seconds to pause between repeats, between the pages of --scan, or after 100 pages of --bigkeys
    #[arg(short, default_value = "0", value_parser = seconds)]
    pub(super) interval: Duration,
    /// Print strings unchanged. This is the default unless the output is a terminal
    #[arg(long, overrides_with_all = ["no_raw", "csv"])]
    raw: bool,
    /// Print replies as on a terminal
    #[arg(long, overrides_with = "csv")]
    no_raw: bool,
    /// Print each reply as a line of comma-separated values
    #[arg(long)]
    csv: bool,
    /// Run this Lua script. The arguments are its keys, a lone comma, and its other arguments
    #[arg(long, value_name = "FILE", group = "task")]
    pub(super) eval: Option<PathBuf>,
    /// Print the names of the node's keys
    #[arg(long, group = "task")]
    pub(super) scan: bool,
    /// Find the largest key of each type
    #[arg(long, group = "task")]
    pub(super) bigkeys: bool,
    /// Limit --scan or --bigkeys to the keys that match
    #[arg(long, default_value = "*", allow_hyphen_values = true)]
    pub(super) pattern: OsString,
    /// The page size of --scan and --bigkeys
    #[arg(long, default_value_t = 10)]
    pub(super) count: u32,
    /// Pipeline the RESP or inline requests on standard input, and count the errors
    #[arg(long, group = "task")]
    pub(super) pipe: bool,
    /// Seconds that --pipe waits for a reply; 0 is no limit
    #[arg(long, default_value = "30", value_parser = seconds)]
    pub(super) pipe_timeout: Duration,
    /// Print this help
    #[arg(long, action = ArgAction::Help)]
    help: Option<bool>,
    /// Print the version
    #[arg(short, long, action = ArgAction::Version)]
    version: Option<bool>,
}

fn seconds(text: &str) -> Result<Duration> {
    Ok(Duration::try_from_secs_f64(text.parse()?)?)
}

/// Removes the query, which holds the options of client libraries. A password may contain the same characters.
fn without_query(url: &str) -> &str {
    let host = url.rfind('@').unwrap_or(0);
    url[host..]
        .find(['?', '#'])
        .map_or(url, |at| &url[..host + at])
}

impl Flags {
    /// Reads the flags, and merges the URL into them. As in redis-cli, the later of two values wins.
    pub(super) fn new(matches: &ArgMatches) -> Result<Flags> {
        let mut flags = Flags::from_arg_matches(matches)?;
        let Some(url) = &flags.url else {
            return Ok(flags);
        };
        let Endpoint { addresses, options } =
            Endpoint::parse_with_default(without_query(url), &flags.address()).context("-u")?;
        let yields = |flag: &str| matches.index_of(flag) < matches.index_of("url");
        for (name, flag, part) in [
            ("host", &mut flags.host, Some(addresses[0].host.clone())),
            ("user", &mut flags.user, options.user),
            ("pass", &mut flags.pass, options.password),
        ] {
            if part.is_some() && yields(name) {
                *flag = part;
            }
        }
        if yields("port") {
            flags.port = Some(addresses[0].port);
        }
        if yields("db") {
            flags.db = options.db.or(flags.db);
        }
        flags.tls |= options.uses_tls;
        Ok(flags)
    }

    pub(super) fn address(&self) -> Address {
        let default = Address::default();
        Address {
            host: self.host.clone().unwrap_or(default.host),
            port: self.port.unwrap_or(default.port),
        }
    }

    pub(super) fn style(&self) -> Style {
        if self.csv {
            Style::Csv
        } else if self.no_raw || (!self.raw && io::stdout().is_terminal()) {
            Style::Formatted
        } else {
            Style::Raw
        }
    }
}
