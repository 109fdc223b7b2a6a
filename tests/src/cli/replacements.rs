//! `replacements`: every node is replaced many times under load.
//!
//! A 3+3 cluster has three primaries and three replicas.

use std::process::ExitCode;

use almandine_tests::cluster::ClusterMode;
use almandine_tests::maintenance::replacement;
use clap::Args;

use super::Failure;

/// Replaces every node of a durable group, and then of a 3+3 cluster, under load
///
/// The order is random. A node returns at the same or a new address, with its disk or an empty one. The tool fails if a
/// write is lost, a dead member stays, or the loss of a primary is not survived at the end.
#[derive(Args)]
pub(super) struct Replacements {
    #[arg(long, default_value_t = 10)]
    rounds: usize,
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

pub(super) fn run(args: Replacements) -> Result<ExitCode, Failure> {
    for mode in [ClusterMode::Group, ClusterMode::Cluster] {
        replacement::run(mode, args.rounds, args.seed, |line| eprintln!("{line}"));
    }
    Ok(ExitCode::SUCCESS)
}
