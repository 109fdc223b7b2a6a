//! `scrapes`: measures the effect of `/metrics` scrapes on writers.

use std::process::ExitCode;

use almandine_tests::flags::Flags;
use almandine_tests::scrapes::{Plan, measure};

use super::Failure;

pub(super) const HELP: &str = "\
scrapes [--times 10000] [--rate 250] [--writers 1]
    Scrapes /metrics --times times, at --rate per second, while clients write. Reports write throughput and latency
    for alternating periods with and without scrapes.
";

pub(super) fn run(args: &[String]) -> Result<ExitCode, Failure> {
    let mut flags = Flags::parse(args, &[])?;
    let plan = Plan {
        scrapes: flags.value("times", 10_000)?,
        rate: flags.value("rate", 250)?,
        writers: flags.value("writers", 1)?,
    };
    flags.finish()?;
    let report = measure(&plan).map_err(|error| error.to_string())?;
    eprintln!("{report}");
    Ok(ExitCode::SUCCESS)
}
