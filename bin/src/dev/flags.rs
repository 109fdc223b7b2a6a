//! Command-line flags of `almandine dev`.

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
            "Starts a replication group of three nodes on this machine, to develop against; Ctrl-C ends it.",
        )
        .arg(
            Arg::new("cluster")
                .long("cluster")
                .action(ArgAction::SetTrue)
                .help("A cluster instead: three primaries with a replica each"),
        )
        .arg(
            Arg::new("dir")
                .long("dir")
                .value_parser(value_parser!(PathBuf))
                .help("Where data and logs are, and stay for the next time; without it they go at the end"),
        )
        .arg(
            Arg::new("port")
                .long("port")
                .value_parser(value_parser!(u16).range(1..=55_000))
                .default_value(FIRST_PORT)
                .help("Port of the first node; the others have the next ones, and nodes reach each other at 10000 more"),
        )
}
