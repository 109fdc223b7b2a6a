//! `verify-churn` and `verify-scale`: long runs of `almandine verify`.

use std::process::ExitCode;
use std::time::Duration;

use almandine_tests::flags::Flags;
use almandine_tests::verification::{churn, scale};

use super::Failure;
use super::failovers::now;

pub(super) const HELP: &str = "\
verify-churn [--minutes 10] [--ack-mode durable] [--seed N]
    Verifies a cluster continuously during random writes, expiry, eviction, failovers, resyncs and slot migrations.
    Fails if a mismatch is reported or a verification is incomplete.
verify-scale [--keys 10000000] [--elements 2000000] [--limit-ms 100] [--seed N]
    Changes one byte on a replica that has --keys keys and five values of --elements elements. Fails unless verify names
    exactly that key, or if a write meanwhile takes longer than --limit-ms.
";

pub(super) fn run_churn(args: &[String]) -> Result<ExitCode, Failure> {
    let mut flags = Flags::parse(args, &[])?;
    let plan = churn::Plan {
        time: Duration::from_secs(60 * flags.value("minutes", 10)?),
        seed: flags.value("seed", now())?,
        ack_mode: flags.value("ack-mode", "durable".to_owned())?,
    };
    flags.finish()?;
    eprintln!("seed {}", plan.seed);
    eprintln!("{}", churn::run(&plan));
    Ok(ExitCode::SUCCESS)
}

pub(super) fn run_scale(args: &[String]) -> Result<ExitCode, Failure> {
    let mut flags = Flags::parse(args, &[])?;
    let plan = scale::Plan {
        keys: flags.value("keys", 10_000_000)?,
        elements: flags.value("elements", 2_000_000)?,
        seed: flags.value("seed", now())?,
    };
    let limit = Duration::from_millis(flags.value("limit-ms", 100)?);
    flags.finish()?;
    eprintln!("seed {}", plan.seed);
    let report = scale::run(plan);
    eprintln!("{report}");
    if report.longest_write > limit {
        return Err(format!("a write took longer than {limit:?}"));
    }
    Ok(ExitCode::SUCCESS)
}
