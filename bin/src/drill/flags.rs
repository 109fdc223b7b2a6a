//! Command-line flags of `almandine drill`, which tests failover on a temporary cluster.

use std::hash::{BuildHasher, RandomState};

use clap::builder::RangedU64ValueParser;

use super::scenario::Scenario;

const AFTER_HELP: &str = "\
reverse: kills the primary of two nodes, promotes the replica with CLUSTER FAILOVER FORCE and restarts the old \
primary, which rejoins as a replica. Then repeats with the roles reversed.
automatic: kills the primary of three nodes and waits for automatic failover.
region: kills both nodes of the home region of a cluster, waits until the other region serves after the \
default delay, restarts them and waits for the return. It runs only if it is selected.
--endpoint: each round has a switchover, a kill, a freeze and a reshard in a cluster. Its clients never retry \
or reconnect, and any error fails the drill.
Exits with 0 if no acknowledged write was lost or duplicated and no step timed out. Otherwise exits with 1 and keeps \
the logs.";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Options {
    /// Scenario to run
    #[arg(long, default_value = "all")]
    scenario: Selection,
    /// Instead of the scenarios, check that plain clients of the endpoint notice no failover
    #[arg(long = "endpoint", conflicts_with_all = ["scenario", "has_witness"])]
    pub(super) uses_endpoint: bool,
    /// Number of times to run each scenario
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = count_up_to(100_000))]
    pub(super) rounds: usize,
    /// Number of clients that write continuously
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = count_up_to(1000))]
    pub(super) writers: usize,
    /// Use one replica and a witness instead of two replicas in the automatic scenario
    #[arg(long = "witness")]
    pub(super) has_witness: bool,
    /// Keep logs and data after a successful run
    #[arg(long = "keep")]
    pub(super) keep_dir: bool,
    /// Seed for the number of writes before each kill; random by default
    #[arg(long, value_name = "N", default_value_t = random_seed(), hide_default_value = true)]
    pub(super) seed: u64,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Selection {
    Reverse,
    Automatic,
    Region,
    All,
}

impl Options {
    /// Returns the scenarios to run, in order.
    pub(super) fn scenarios(&self) -> &'static [Scenario] {
        match self.scenario {
            Selection::Reverse => &[Scenario::Reverse],
            Selection::Automatic => &[Scenario::Automatic],
            Selection::Region => &[Scenario::Region],
            Selection::All => &[Scenario::Reverse, Scenario::Automatic],
        }
    }
}

fn count_up_to(max: u64) -> RangedU64ValueParser<usize> {
    (1..=max).into()
}

fn random_seed() -> u64 {
    RandomState::new().hash_one(std::process::id())
}
