//! `replacements`: every node is replaced many times under load.
//!
//! A 3+3 cluster has three primaries and three replicas.

use std::process::ExitCode;

use almandine_tests::cluster::ClusterMode;
use almandine_tests::flags::Flags;
use almandine_tests::maintenance::replacement;

use super::Failure;

pub(super) const HELP: &str = "\
replacements [--rounds 10] [--seed 1]
    Replaces every node of a durable group, then of a 3+3 cluster, in random order: at the same or a new address, with its disk
    or an empty one. Fails if a write is lost, a dead member stays, or the loss of a primary is not survived at the end.
";

pub(super) fn run(args: &[String]) -> Result<ExitCode, Failure> {
    let mut flags = Flags::parse(args, &[])?;
    let (rounds, seed) = (flags.value("rounds", 10)?, flags.value("seed", 1)?);
    flags.finish()?;
    for mode in [ClusterMode::Group, ClusterMode::Cluster] {
        replacement::run(mode, rounds, seed, |line| eprintln!("{line}"));
    }
    Ok(ExitCode::SUCCESS)
}
