//! `pressure`: disk-full and out-of-memory conditions.

use std::process::ExitCode;
use std::time::Duration;

use almandine_tests::flags::Flags;
use almandine_tests::pressure::{Plan, run_plan};

use super::Failure;
use super::failovers::now;

pub(super) const HELP: &str = "\
pressure [--minutes 10] [--disk-s 10] [--limit-s 5] [--life-s 60] [--timeout-s 1] [--seed N] [--writers 4]
    Writes on a disk that fills and is freed every --disk-s seconds, while maxmemory changes every --limit-s seconds, and the
    node is killed every --life-s seconds: no acknowledged write may be missing, every answer must come within --timeout-s
    seconds, and memory may never be more than 5 % above its limit.
";

pub(super) fn run(args: &[String]) -> Result<ExitCode, Failure> {
    let mut flags = Flags::parse(args, &[])?;
    let minutes: u64 = flags.value("minutes", 10)?;
    let plan = Plan {
        time: Duration::from_secs(60 * minutes),
        disk: Duration::from_secs(flags.value("disk-s", 10)?),
        limit: Duration::from_secs(flags.value("limit-s", 5)?),
        grace: Duration::from_secs(1),
        lifetime: Duration::from_secs(flags.value("life-s", 60)?),
        seed: flags.value("seed", now())?,
        writers: flags.value("writers", 4)?,
        max_latency: Duration::from_secs(flags.value("timeout-s", 1)?),
    };
    flags.finish()?;
    eprintln!("seed {}", plan.seed);
    let report = run_plan(&plan, |line| eprintln!("{line}"))?;
    eprintln!("{report}");
    Ok(ExitCode::SUCCESS)
}
