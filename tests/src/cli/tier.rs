//! `tier`: every long operation on more data than memory.

use std::process::ExitCode;

use almandine_tests::flags::Flags;
use almandine_tests::tier::{self, Plan};

use super::Failure;

pub(super) const HELP: &str = "\
tier [--megabytes 2048] [--maxmemory 256] [--resident 572] [--seed N]
    Takes a group, and then a cluster restored from its backup, through every long operation under load. Fails if a
    value changes, or a node's resident memory ever exceeds --resident. Sizes are in MiB; it needs 15 times the disk.
";

pub(super) fn run(args: &[String]) -> Result<ExitCode, Failure> {
    let mut flags = Flags::parse(args, &[])?;
    let plan = Plan {
        data_mib: flags.value("megabytes", 2048)?,
        maxmemory_mib: flags.value("maxmemory", 256)?,
        resident_mib: flags.value("resident", 572)?,
        seed: flags.value("seed", 1)?,
    };
    flags.finish()?;
    eprintln!("{plan:?}");
    tier::run(&plan, &|line| eprintln!("{line}"));
    Ok(ExitCode::SUCCESS)
}
