//! `crash-points`: crashes each long operation at each of its steps.

use std::process::ExitCode;

use almandine_tests::crash_points::{self, Plan, Sample};
use almandine_tests::flags::Flags;

use super::Failure;

pub(super) const HELP: &str = "\
crash-points [--only CASE,...] [--points TEXT] [--sample N | --list] [--seed N] [--jobs 4]
    Kills a node, or cuts the power of all, before each disk operation and message of every long operation. --only
    selects cases by a part of their name, such as rewrite-aof or snapshots/durable, and --points by a part of a
    point's description. --sample runs N points in one setting of each operation, and --list only prints the points.
";

pub(super) fn run(args: &[String]) -> Result<ExitCode, Failure> {
    let mut flags = Flags::parse(args, &["list"])?;
    let only: Option<String> = flags.optional("only")?;
    let all = if flags.switch("list") {
        Sample::Listed
    } else {
        Sample::All
    };
    let plan = Plan {
        only: only
            .iter()
            .flat_map(|it| it.split(','))
            .map(str::to_owned)
            .collect(),
        points: flags.value("points", String::new())?,
        sample: flags.optional("sample")?.map_or(all, Sample::PerOperation),
        seed: flags.value("seed", 1)?,
        jobs: flags.value("jobs", 4)?,
    };
    flags.finish()?;
    if !crash_points::is_supported() {
        return Err("this test needs seccomp user notifications (Linux 5.9) and permission to trace children".to_owned());
    }
    eprintln!("seed {}", plan.seed);
    let report = crash_points::run(&plan, |line| eprintln!("{line}"));
    eprintln!("{report}");
    Ok(if report.failures.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}
