//! `interrupt-resyncs`: interrupts full resyncs.

use std::path::PathBuf;
use std::process::ExitCode;

use almandine_tests::process::Server;
use almandine_tests::resync_faults::{Plan, run as run_plan};
use clap::Args;

use super::{Failure, Seed};

/// Replicates from a reference server over links that break after a random number of bytes
///
/// The replica must hold the complete old or new dataset, both in memory and after a restart from its AOF.
#[derive(Args)]
pub(super) struct InterruptResyncs {
    /// The reference server instead of redis-server
    #[arg(long)]
    peer: Option<PathBuf>,
    #[arg(long, default_value_t = 100)]
    times: u64,
    #[command(flatten)]
    seed: Seed,
}

pub(super) fn run(args: InterruptResyncs) -> Result<ExitCode, Failure> {
    let peer = args.peer.map(Server::at);
    let plan = Plan {
        peer: peer.unwrap_or_else(Server::redis),
        times: args.times,
        seed: args.seed.get(),
    };
    eprintln!("seed {}", plan.seed);
    let report = run_plan(&plan, |line| eprintln!("{line}"))?;
    eprintln!("{report}");
    Ok(ExitCode::SUCCESS)
}
