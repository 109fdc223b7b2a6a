//! `kills`: repeated `kill -9` under load.

use std::process::ExitCode;

use almandine_tests::kills::{Plan, run as run_plan};
use clap::Args;

use super::{Failure, Seed};

/// Kills a node at random moments, and restarts it from its AOF
///
/// Every acknowledged write must be present exactly once.
#[derive(Args)]
pub(super) struct Kills {
    #[arg(long, default_value_t = 200)]
    times: usize,
    #[command(flatten)]
    seed: Seed,
    #[arg(long, default_value_t = 4)]
    writers: usize,
    /// The most acknowledged writes before a kill
    #[arg(long, default_value_t = 30_000)]
    writes: u64,
}

pub(super) fn run(args: Kills) -> Result<ExitCode, Failure> {
    let plan = Plan {
        times: args.times,
        seed: args.seed.get(),
        writers: args.writers,
        writes_max: args.writes,
    };
    eprintln!("seed {}", plan.seed);
    let report = run_plan(&plan, |line| eprintln!("{line}"))?;
    eprintln!("{report}");
    Ok(ExitCode::SUCCESS)
}
