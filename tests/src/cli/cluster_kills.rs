//! `cluster-kills`: repeatedly kills nodes with `kill -9` while the topology changes.

use std::process::ExitCode;

use almandine_tests::cluster::kills::{Plan, run as run_plan};
use clap::Args;

use super::{Failure, Seed};

/// Kills one or all nodes of a cluster during a stream of CLUSTER commands
///
/// Every metadata store must open, every acknowledged change must survive, and no epoch, term or vote may regress.
#[derive(Args)]
pub(super) struct ClusterKills {
    #[arg(long, default_value_t = 200)]
    times: usize,
    #[command(flatten)]
    seed: Seed,
    /// The most acknowledged changes before a kill
    #[arg(long, default_value_t = 300)]
    changes: u64,
}

pub(super) fn run(args: ClusterKills) -> Result<ExitCode, Failure> {
    let plan = Plan {
        times: args.times,
        seed: args.seed.get(),
        changes_max: args.changes,
    };
    eprintln!("seed {}", plan.seed);
    let report = run_plan(&plan, |line| eprintln!("{line}"))?;
    eprintln!("{report}");
    Ok(ExitCode::SUCCESS)
}
