//! `crash-images` and `meta-store-kills`: test the metadata store against power loss and `kill -9`.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

use almandine_tests::crash_images::{
    DiskKind, KillsPlan, Plan, kill_repeatedly, run as run_plan, write,
};

use super::Failure;
use almandine_tests::flags::Flags;

pub(super) const HELP: &str = "\
crash-images [--count 10000] [--seed N] [--keep DIR]
    Records the system calls of a process that commits to a metadata store, and builds --count disk images that a
    power loss could leave. Each must open and contain every acknowledged commit. Failing images are saved in DIR.
    Needs strace.
meta-store-kills [--times 1000] [--seed N]
    Kills a metadata store writer at random moments and checks that every acknowledged commit survives.
meta-store-writer DIR --seed N --commits N
    The writer process that crash-images and meta-store-kills start.
";

fn program() -> Result<PathBuf, Failure> {
    std::env::current_exe().map_err(|error| error.to_string())
}

fn time() -> u64 {
    let time = SystemTime::now().duration_since(UNIX_EPOCH);
    time.map_or(0, |time| time.as_secs())
}

pub(super) fn run(args: &[String]) -> Result<ExitCode, Failure> {
    let mut flags = Flags::parse(args, &[])?;
    let plan = Plan {
        count: flags.value("count", 10_000)?,
        seed: flags.value("seed", time())?,
        disk: DiskKind::Reliable,
        keep: flags.optional("keep")?,
    };
    flags.finish()?;
    eprintln!("seed {}", plan.seed);
    let report = run_plan(&plan, &program()?, |line| eprintln!("{line}"))?;
    eprintln!("{report}");
    Ok(match report.failures.is_empty() {
        true => ExitCode::SUCCESS,
        false => ExitCode::FAILURE,
    })
}

pub(super) fn run_kills(args: &[String]) -> Result<ExitCode, Failure> {
    let mut flags = Flags::parse(args, &[])?;
    let plan = KillsPlan {
        times: flags.value("times", 1_000)?,
        seed: flags.value("seed", time())?,
    };
    flags.finish()?;
    eprintln!("seed {}", plan.seed);
    eprintln!("{}", kill_repeatedly(&plan, &program()?)?);
    Ok(ExitCode::SUCCESS)
}

pub(super) fn run_writer(args: &[String]) -> Result<ExitCode, Failure> {
    let mut flags = Flags::parse(args, &[])?;
    let (seed, commits) = (flags.value("seed", 0)?, flags.value("commits", 0)?);
    let dir = PathBuf::from(flags.positional("cluster.db"));
    flags.finish()?;
    write(&dir, seed, commits)?;
    Ok(ExitCode::SUCCESS)
}
