//! `cluster-kills`: repeatedly kills nodes with `kill -9` while the topology changes.

use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

use almandine_tests::cluster::kills::{Plan, run as run_plan};

use super::Failure;
use almandine_tests::flags::Flags;

pub(super) const HELP: &str = "\
cluster-kills [--times 200] [--seed N] [--changes 300]
    Kills one or all nodes of a cluster during a stream of CLUSTER commands, after at most --changes acknowledged
    changes. Inspects their metadata stores, restarts them, and checks that every acknowledged change survived and
    that no epoch, term or vote regressed. The default seed is the current time.
";

pub(super) fn run(args: &[String]) -> Result<ExitCode, Failure> {
    let mut flags = Flags::parse(args, &[])?;
    let time = SystemTime::now().duration_since(UNIX_EPOCH);
    let plan = Plan {
        times: flags.value("times", 200)?,
        seed: flags.value("seed", time.map_or(0, |time| time.as_secs()))?,
        changes_max: flags.value("changes", 300)?,
    };
    flags.finish()?;
    eprintln!("seed {}", plan.seed);
    let report = run_plan(&plan, |line| eprintln!("{line}"))?;
    eprintln!("{report}");
    Ok(ExitCode::SUCCESS)
}
