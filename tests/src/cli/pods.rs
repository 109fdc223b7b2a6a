//! `pods`: runs Almandine as Kubernetes would.

use std::process::ExitCode;

use almandine_tests::flags::Flags;
use almandine_tests::pods::{Plan, run_plan};

use super::Failure;

pub(super) const HELP: &str = "\
pods [--manifest group|cluster] [--rounds 10]
    Starts the pods of deploy/kubernetes in network namespaces (root), gives each a new address, one after the other and
    all at once, while clients write, and looks whether every acknowledged write is there, and none twice.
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
