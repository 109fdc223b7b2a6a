//! `soak`: a fault every few seconds for a long time.

use std::process::ExitCode;
use std::time::Duration;

use almandine_tests::failovers::soak::{Plan, run_plan};
use almandine_tests::flags::Flags;

use super::Failure;
use super::failovers::now;

pub(super) const HELP: &str = "\
soak [--minutes 30] [--pause-s 5] [--faults 12] [--seed N] [--writers 4]
    Runs a mixed workload on three shards of two nodes and a witness, in durable mode. Every --pause-s seconds it
    kills, freezes, partitions or switches over nodes. After every --faults faults the cluster must recover with all
    acknowledged writes. At the end, no node may have leaked memory or file descriptors.
";

pub(super) fn run(args: &[String]) -> Result<ExitCode, Failure> {
    let mut flags = Flags::parse(args, &[])?;
    let minutes: u64 = flags.value("minutes", 30)?;
    let plan = Plan {
        time: Duration::from_secs(60 * minutes),
        pause: Duration::from_secs(flags.value("pause-s", 5)?),
        faults: flags.value("faults", 12)?,
        seed: flags.value("seed", now())?,
        writers: flags.value("writers", 4)?,
    };
    flags.finish()?;
    eprintln!("seed {}", plan.seed);
    let report = run_plan(&plan, |line| eprintln!("{line}"));
    eprintln!("{report}");
    match report.violation {
        None => Ok(ExitCode::SUCCESS),
        Some(fault) => Err(fault),
    }
}
