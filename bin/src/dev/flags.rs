//! Command-line flags of `almandine dev`, which runs local nodes for development.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Arg, ArgAction, Command, value_parser};

/// Default port of the first node.
const FIRST_PORT: &str = "7001";

#[derive(Debug)]
pub(super) struct Options {
    /// Data directory, or `None` for a temporary one that is removed on exit.
    pub(super) dir: Option<PathBuf>,
    pub(super) is_cluster: bool,
    /// Port of the first node.
    pub(super) port: u16,
}

/// Parses the arguments after `dev`.
pub(super) fn parse(args: impl Iterator<Item = OsString>) -> Result<Options, clap::Error> {
    let matches = command().try_get_matches_from(args)?;
    Ok(Options {
        dir: matches.get_one::<PathBuf>("dir").cloned(),
        is_cluster: matches.get_flag("cluster"),
        port: matches.get_one::<u16>("port").copied().unwrap_or_default(),
    })
}

fn command() -> Command {
    Command::new("almandine dev")
        .no_binary_name(true)
        .about(
            "Run a local three-node replication group for development. Press Ctrl-C to stop it.",
        )
        .arg(
            Arg::new("cluster")
                .long("cluster")
                .action(ArgAction::SetTrue)
                .help("Run a cluster of three primaries with one replica each instead"),
        )
        .arg(
            Arg::new("dir")
                .long("dir")
                .value_parser(value_parser!(PathBuf))
                .help("Directory for data and logs, kept between runs [default: a temporary directory, removed on exit]"),
        )
        .arg(
            Arg::new("port")
                .long("port")
                .value_parser(value_parser!(u16).range(1..=55_000))
                .default_value(FIRST_PORT)
                .help("Port of the first node. The other nodes and the status page use the next ports; each cluster bus port is the node's port + 10000"),
        )
}
