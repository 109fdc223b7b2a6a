//! Command-line flags of `almandine dev`, which runs local nodes for development.

use std::path::PathBuf;

use clap::value_parser;

/// The highest `--port`. It leaves space for the bus ports.
pub(super) const PORT_MAX: u16 = 55_000;

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Run a cluster of three primaries with one replica each, instead of a primary with two replicas. Both also
    /// have a witness
    #[arg(long = "cluster")]
    pub(super) is_cluster: bool,
    /// Directory for data and logs, kept between runs; by default a temporary one, removed on exit
    #[arg(long)]
    pub(super) dir: Option<PathBuf>,
    /// Port of the first node. The other nodes, the consoles and the endpoint use the next ports; each cluster bus
    /// port is the node's port + 10000
    #[arg(long, default_value_t = 7001, value_parser = value_parser!(u16).range(1..=i64::from(PORT_MAX)))]
    pub(super) port: u16,
}
