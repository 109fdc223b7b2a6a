//! `pods`: runs Almandine as Kubernetes would.
//!
//! The `group` manifest deploys one primary and its replicas with automatic failover, outside cluster mode.

use std::process::ExitCode;

use almandine_tests::flags::Flags;
use almandine_tests::pods::{Plan, run_plan};

use super::Failure;

pub(super) const HELP: &str = "\
pods [--manifest group|cluster] [--rounds 10]
    Runs the pods of deploy/kubernetes in network namespaces (needs root). While clients write, replaces them at new
    addresses, one at a time and then all at once. Every acknowledged write must be present exactly once.
";

pub(super) fn run(args: &[String]) -> Result<ExitCode, Failure> {
    let mut flags = Flags::parse(args, &[])?;
    let plan = Plan {
        manifest: flags.value("manifest", "group".to_owned())?,
        rounds: flags.value("rounds", 10)?,
    };
    flags.finish()?;
    let report = run_plan(&plan, &|line| eprintln!("{line}"))?;
    let report = report.ok_or("the scenario was skipped")?;
    eprintln!("{report}");
    Ok(ExitCode::SUCCESS)
}
