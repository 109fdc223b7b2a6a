//! `soak`: a fault every few seconds for a long time.

use std::process::ExitCode;
use std::time::Duration;

use almandine_tests::failovers::soak::{Plan, run_plan};
use clap::Args;

use super::{Failure, Seed};

/// Kills, freezes, partitions or switches over nodes every few seconds, under a mixed workload
///
/// The durable cluster has three shards of two nodes, and a witness. At the end, no node may have leaked memory or file
/// descriptors.
#[derive(Args)]
pub(super) struct Soak {
    #[arg(long, default_value_t = 30)]
    minutes: u64,
    /// Seconds between faults
    #[arg(long, default_value_t = 5)]
    pause_s: u64,
    /// After this many faults, the cluster must recover with all acknowledged writes
    #[arg(long, default_value_t = 12)]
    faults: usize,
    #[command(flatten)]
    seed: Seed,
    #[arg(long, default_value_t = 4)]
    writers: usize,
}

pub(super) fn run(args: Soak) -> Result<ExitCode, Failure> {
    let plan = Plan {
        time: Duration::from_secs(60 * args.minutes),
        pause: Duration::from_secs(args.pause_s),
        faults: args.faults,
        seed: args.seed.get(),
        writers: args.writers,
    };
    eprintln!("seed {}", plan.seed);
    let report = run_plan(&plan, |line| eprintln!("{line}"));
    eprintln!("{report}");
    match report.violation {
        None => Ok(ExitCode::SUCCESS),
        Some(fault) => Err(fault),
    }
}
