//! `verify-churn` and `verify-scale`: long runs of `almandine verify`.

use std::process::ExitCode;
use std::time::Duration;

use almandine_tests::verification::{churn, scale};
use clap::Args;

use super::{Failure, Seed};

/// Verifies a cluster continuously during random writes, expiry, eviction, failovers, resyncs and slot migrations
///
/// It fails if a mismatch is reported or a verification is incomplete.
#[derive(Args)]
pub(super) struct VerifyChurn {
    #[arg(long, default_value_t = 10)]
    minutes: u64,
    #[arg(long, default_value = "durable")]
    ack_mode: String,
    #[command(flatten)]
    seed: Seed,
}

pub(super) fn run_churn(args: VerifyChurn) -> Result<ExitCode, Failure> {
    let plan = churn::Plan {
        time: Duration::from_secs(60 * args.minutes),
        seed: args.seed.get(),
        ack_mode: args.ack_mode,
    };
    eprintln!("seed {}", plan.seed);
    eprintln!("{}", churn::run(&plan));
    Ok(ExitCode::SUCCESS)
}

/// Changes one byte on a large replica, and requires that verify names exactly that key
#[derive(Args)]
pub(super) struct VerifyScale {
    #[arg(long, default_value_t = 10_000_000)]
    keys: usize,
    /// The size of each of five large values
    #[arg(long, default_value_t = 2_000_000)]
    elements: usize,
    /// The longest time that a write may take meanwhile
    #[arg(long, default_value_t = 100)]
    limit_ms: u64,
    #[command(flatten)]
    seed: Seed,
}

pub(super) fn run_scale(args: VerifyScale) -> Result<ExitCode, Failure> {
    let plan = scale::Plan {
        keys: args.keys,
        elements: args.elements,
        seed: args.seed.get(),
    };
    let limit = Duration::from_millis(args.limit_ms);
    eprintln!("seed {}", plan.seed);
    let report = scale::run(plan);
    eprintln!("{report}");
    if report.longest_write > limit {
        return Err(format!("a write took longer than {limit:?}"));
    }
    Ok(ExitCode::SUCCESS)
}
