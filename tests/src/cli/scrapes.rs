//! `scrapes`: measures the effect of `/metrics` scrapes on writers.

use std::process::ExitCode;

use almandine_tests::scrapes::{Plan, measure};
use clap::Args;

use super::Failure;

/// Reports write throughput and latency for alternating periods with and without scrapes of /metrics
#[derive(Args)]
pub(super) struct Scrapes {
    #[arg(long, default_value_t = 10_000)]
    times: usize,
    /// Scrapes per second
    #[arg(long, default_value_t = 250)]
    rate: usize,
    #[arg(long, default_value_t = 1)]
    writers: usize,
}

pub(super) fn run(args: Scrapes) -> Result<ExitCode, Failure> {
    let plan = Plan {
        scrapes: args.times,
        rate: args.rate,
        writers: args.writers,
    };
    let report = measure(&plan).map_err(|error| error.to_string())?;
    eprintln!("{report}");
    Ok(ExitCode::SUCCESS)
}
