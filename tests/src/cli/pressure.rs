//! `pressure`: disk-full and out-of-memory conditions.

use std::process::ExitCode;
use std::time::Duration;

use almandine_tests::pressure::{DiskKind, Plan, run_plan};
use clap::Args;

use super::{Failure, Seed};

/// Fills the disk, changes maxmemory and kills a node, all under write load
///
/// It fails if an acknowledged write is lost, a reply is late, or memory exceeds its limit by more than 5 %.
#[derive(Args)]
pub(super) struct Pressure {
    #[arg(long, default_value_t = 10)]
    minutes: u64,
    /// Seconds between filling and freeing the disk
    #[arg(long, default_value_t = 10)]
    disk_s: u64,
    /// Seconds between changes of maxmemory
    #[arg(long, default_value_t = 5)]
    limit_s: u64,
    /// Seconds between kills
    #[arg(long, default_value_t = 60)]
    life_s: u64,
    /// Seconds that a reply may take
    #[arg(long, default_value_t = 1)]
    timeout_s: u64,
    #[command(flatten)]
    seed: Seed,
    #[arg(long, default_value_t = 4)]
    writers: usize,
    /// Uses a small file system instead of a file size limit; needs root
    #[arg(long)]
    tmpfs: bool,
}

pub(super) fn run(args: Pressure) -> Result<ExitCode, Failure> {
    let plan = Plan {
        disk_kind: if args.tmpfs {
            DiskKind::Tmpfs
        } else {
            DiskKind::FileLimit
        },
        time: Duration::from_secs(60 * args.minutes),
        disk: Duration::from_secs(args.disk_s),
        limit: Duration::from_secs(args.limit_s),
        eviction_grace: Duration::from_secs(1),
        lifetime: Duration::from_secs(args.life_s),
        seed: args.seed.get(),
        writers: args.writers,
        max_latency: Duration::from_secs(args.timeout_s),
    };
    eprintln!("seed {}", plan.seed);
    let report = run_plan(&plan, |line| eprintln!("{line}"))?;
    eprintln!("{report}");
    Ok(ExitCode::SUCCESS)
}
