//! `tier`: every long operation on more data than memory.

use std::process::ExitCode;

use almandine_tests::tier::{self, Plan};
use clap::Args;

use super::Failure;

/// Takes a group, and then a cluster restored from its backup, through every long operation with more data than memory
///
/// It fails if a value changes. Sizes are in MiB, and the disk must hold 15 times the data.
#[derive(Args)]
pub(super) struct Tier {
    #[arg(long, default_value_t = 2048)]
    megabytes: usize,
    #[arg(long, default_value_t = 256)]
    maxmemory: usize,
    /// The limit that no node's resident memory may ever exceed
    #[arg(long, default_value_t = 572)]
    resident: u64,
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

pub(super) fn run(args: Tier) -> Result<ExitCode, Failure> {
    let plan = Plan {
        data_mib: args.megabytes,
        maxmemory_mib: args.maxmemory,
        resident_mib: args.resident,
        seed: args.seed,
    };
    eprintln!("{plan:?}");
    tier::run(&plan, &|line| eprintln!("{line}"));
    Ok(ExitCode::SUCCESS)
}
